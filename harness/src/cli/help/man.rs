//! Implements `squall man`, which generates man pages from the command-line help.

use std::path::Path;
use std::{fs, io};

use anyhow::Result;
use clap::{Command, CommandFactory};
use clap_mangen::Man;

use crate::cli::Cli;
use crate::results::ownership;
use crate::support::console::stdout;
use crate::support::exit::{self, usage};
use crate::support::files;

/// Version shown in the man pages. It omits the build details, so that the pages are the same for
/// all targets.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The title of the manual, which is at the top of each page.
const MANUAL: &str = "Squall Manual";

struct ManPage {
    file_name: String,
    roff: String,
}

/// Writes `squall.1`, and `squall-COMMAND.1` for every visible command.
pub(in crate::cli) fn write_man_pages(directory: &Path) -> Result<u8> {
    let mut program = Cli::command().version(VERSION);
    program.build();
    let mut pages = Vec::new();
    render_pages(&program, &mut pages)?;
    for page in &pages {
        ownership::ensure_replaceable(&directory.join(&page.file_name), MANUAL, None)?;
    }
    let write = |page: &ManPage| files::replace(&directory.join(&page.file_name), &page.roff);
    let written = fs::create_dir_all(directory).and_then(|()| pages.iter().try_for_each(write));
    let n_pages = pages.len();
    written.map_err(|error| {
        usage(
            format!("cannot write man pages to `{}`: {error}", directory.display()),
            "choose a writable directory",
        )
    })?;
    stdout::print(&format!("wrote {n_pages} man pages to {}\n", directory.display()));
    Ok(exit::VALID)
}

/// Adds the pages of a command and of its subcommands to `pages`.
fn render_pages(command: &Command, pages: &mut Vec<ManPage>) -> io::Result<()> {
    // clap_mangen drops an empty date, which would shift the source and the manual's name.
    let page =
        Man::new(command.clone()).date(" ").source(format!("Squall {VERSION}")).manual(MANUAL);
    let mut roff = Vec::new();
    page.render(&mut roff)?;
    let roff = String::from_utf8_lossy(&roff).replace("\n.SH EXTRA\n", "\n.SH NOTES\n");
    pages.push(ManPage { file_name: page.get_filename(), roff });
    for subcommand in command.get_subcommands().filter(|it| !it.is_hide_set()) {
        render_pages(subcommand, pages)?;
    }
    Ok(())
}
