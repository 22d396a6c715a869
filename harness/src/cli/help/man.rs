//! Implements `squall man`, which generates man pages from the command-line help.

use std::path::Path;
use std::{fs, io};

use anyhow::Result;
use clap::{Command, CommandFactory};
use clap_mangen::Man;

use crate::cli::Cli;
use crate::exit::{self, usage};
use crate::report::stdout;

/// Version shown in the man pages. It omits the build details, so that the pages are the same for
/// all targets.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Writes `squall.1`, and `squall-COMMAND.1` for every visible command.
pub(in crate::cli) fn write_man_pages(directory: &Path) -> Result<u8> {
    let mut program = Cli::command().version(VERSION);
    program.build();
    let written =
        fs::create_dir_all(directory).and_then(|()| write_command_pages(&program, directory));
    let n_pages = written.map_err(|error| {
        usage(
            format!("cannot write man pages to `{}`: {error}", directory.display()),
            "choose a writable directory",
        )
    })?;
    stdout::print(&format!("wrote {n_pages} man pages to {}\n", directory.display()));
    Ok(exit::VALID)
}

/// Writes the pages of a command and of its subcommands, and returns their number.
fn write_command_pages(command: &Command, directory: &Path) -> io::Result<usize> {
    // clap_mangen drops an empty date, which would shift the source and the manual's name.
    let page = Man::new(command.clone())
        .date(" ")
        .source(format!("Squall {VERSION}"))
        .manual("Squall Manual");
    let mut roff = Vec::new();
    page.render(&mut roff)?;
    let roff = String::from_utf8_lossy(&roff).replace("\n.SH EXTRA\n", "\n.SH NOTES\n");
    fs::write(directory.join(page.get_filename()), roff)?;

    let mut n_pages = 1;
    for subcommand in command.get_subcommands().filter(|it| !it.is_hide_set()) {
        n_pages += write_command_pages(subcommand, directory)?;
    }
    Ok(n_pages)
}
