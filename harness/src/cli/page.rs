//! Writes `report.html` after every check, and implements `squall report`, which regenerates it.

use std::path::{Path, PathBuf};

use anyhow::Result;
use squall_checker::history::History;
use squall_checker::trace::NodeTraces;

use crate::campaign::nights::{self, Shelf};
use crate::exit::{self, usage};
use crate::judging::of_report;
use crate::options::history_file::{self};
use crate::report::words::shown;
use crate::report::{Material, Report, stdout};
use crate::results::Page;
use crate::results::RunFolder;
use crate::results::results_error;

/// What `squall report` takes.
#[derive(Debug, clap::Args)]
pub(super) struct ReportArgs {
    /// Run directory, or a directory that contains fuzzing campaigns; `latest` is the most recent
    /// run
    #[arg(value_name = "RUN", default_value = "latest")]
    run: PathBuf,

    /// Directory that contains the saved runs and `latest`
    #[arg(long, value_name = "DIR", default_value = "results")]
    out: PathBuf,
}

/// Rechecks a run to regenerate its HTML report, or reports the failure trends of many campaigns.
pub(super) fn report(args: &ReportArgs) -> Result<u8> {
    let is_run = RunFolder::at(&args.run).history().exists();
    if args.run.is_dir() && !is_run && of_nights(&args.run)? {
        return Ok(exit::VALID);
    }
    let input = history_file::open(&args.run, &args.out)?;
    let Some(folder) = input.folder() else {
        return Err(usage(
            format!("`{}` is not a run directory", args.run.display()),
            "for a history file, use `squall check FILE --report OUT.html`",
        ));
    };
    of_report(folder, |report, material| {
        folder.write_page(&report.page(material)).map_err(results_error)
    })?;
    stdout::print(&link(&folder.as_typed(&folder.report_page())));
    Ok(exit::VALID)
}

/// Prints and saves the failure trends of the campaigns in `root`. Returns `false` if there are
/// none.
fn of_nights(root: &Path) -> Result<bool> {
    let Some(shelf) = Shelf::open(root)? else { return Ok(false) };
    let history = nights::History::of(&shelf.nights);
    stdout::print(&nights::text(&shelf.nights, &history));
    let path = root.join("nights.html");
    let html = nights::page(root, &shelf.nights, &history);
    let written = std::fs::write(&path, html).map_err(anyhow::Error::from);
    match written.and_then(|()| shelf.keep(&history)) {
        Ok(()) => stdout::print(&link(&path).replace("#why", "")),
        Err(error) => stdout::note(&format!(
            "cannot save the HTML report of the fuzzing campaigns: {error:#}"
        )),
    }
    Ok(true)
}

/// Writes the HTML report to the run directory and to `output`, where given. Returns the line that
/// links to it, or an empty string if nothing was written.
pub(super) fn store(
    report: &Report,
    history: &History,
    traces: Option<&NodeTraces>,
    folder: Option<&RunFolder>,
    typed: &Path,
    wanted: &Option<PathBuf>,
) -> Result<String> {
    if folder.is_none() && wanted.is_none() {
        return Ok(String::new());
    }
    let named = folder.map_or_else(|| typed.to_path_buf(), RunFolder::typed);
    let named = named.display().to_string();
    let page = report.page(&Material { history, traces, folder, named: &named });
    let mut written = None;
    if let Some(folder) = folder {
        match folder.write_page(&page) {
            Ok(()) => written = Some(folder.as_typed(&folder.report_page())),
            Err(error) => stdout::note(&format!("cannot save the HTML report: {error}")),
        }
    }
    if let Some(path) = wanted {
        write(path, &page)?;
        written = Some(path.clone());
    }
    Ok(written.map_or_else(String::new, |path| link(&path)))
}

fn write(path: &Path, page: &Page) -> Result<()> {
    let is_json = path.extension().is_some_and(|extension| extension == "json");
    std::fs::write(path, if is_json { &page.json } else { &page.html }).map_err(|error| {
        usage(format!("cannot write `{}`: {error}", path.display()), "choose a writable path")
    })
}

/// Formats the final line of output, which links to the report.
fn link(path: &Path) -> String {
    let part =
        if path.extension().is_some_and(|extension| extension == "html") { "#why" } else { "" };
    format!("\nreport: {}{part}\n", shown(&path.display().to_string()))
}
