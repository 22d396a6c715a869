//! Writes `report.html` after every check, and implements `squall report`, which regenerates it.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::Result;
use squall_checker::history::History;
use squall_checker::trace::NodeTraces;

use crate::jobs::checking::check_run_then;
use crate::jobs::checking::history_file::{self};
use crate::jobs::fuzz::triage::TriageFile;
use crate::jobs::trends::{self, CampaignArchive};
use crate::report::{HtmlReportInputs, Report};
use crate::results::OutputFolder;
use crate::results::RenderedReport;
use crate::results::RunDirectory;
use crate::results::results_error_to_anyhow;
use crate::support::command_line::SquallCommand;
use crate::support::console::formatting::escape_text;
use crate::support::console::stdout;
use crate::support::exit::{self, usage};
use crate::support::files;

const TRENDS_PAGE: &str = "nights.html";

/// Arguments of `squall report`.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ReportArgs {
    /// Run directory, or a directory that contains fuzzing campaigns; `latest` is the most recent
    /// run
    #[arg(value_name = "RUN", default_value = "latest")]
    run: PathBuf,

    /// Directory that contains the saved runs and `latest`
    #[arg(long, value_name = "DIR", default_value = "results")]
    out: PathBuf,

    #[command(flatten)]
    triage: crate::cli::triage::TriageFileArgs,
}

/// Rechecks a run to regenerate its HTML report, or reports the failure trends of many campaigns.
pub(in crate::cli) fn run_report(args: &ReportArgs) -> Result<u8> {
    let is_run = RunDirectory::from_path(&args.run).history().exists();
    if args.run.is_dir()
        && !is_run
        && write_failure_trends_report(&args.run, &args.triage.read()?.unwrap_or_default())?
    {
        return Ok(exit::VALID);
    }
    let input = history_file::resolve_input(&args.run, &args.out)?;
    let Some(dir) = input.own_run_dir() else {
        let check = SquallCommand::new("check").path(&args.run);
        return Err(usage(
            format!("`{}` is not a run directory", args.run.display()),
            format!("for a history file, use `{}`", check.option("--report", "report.html")),
        ));
    };
    check_run_then(dir, |report, material| {
        dir.write_html_and_json_report(&report.page(material)).map_err(results_error_to_anyhow)
    })?;
    stdout::print(&report_link_line(&dir.display_path_of(&dir.report_page())));
    Ok(exit::VALID)
}

/// Prints and saves the failure trends of the campaigns in `root`. Returns `false` if there are
/// none.
fn write_failure_trends_report(root: &Path, triage: &TriageFile) -> Result<bool> {
    let Some(archive) = CampaignArchive::load_triaged(root, triage)? else { return Ok(false) };
    let folder = OutputFolder::open(root, None)?;
    folder.ensure_available(&[TRENDS_PAGE, trends::CACHE_FILE])?;
    let trends = trends::FailureTrends::from_triaged(&archive.campaigns, triage);
    stdout::print(&trends::render_text(&archive.campaigns, &trends));
    let path = root.join(TRENDS_PAGE);
    let html = trends::render_html(root, &archive.campaigns, &trends);
    match archive.save_cache(&folder, &trends).and_then(|()| folder.write(TRENDS_PAGE, &html)) {
        Ok(()) => stdout::print(&report_link_line(&path).replace("#why", "")),
        Err(error) => stdout::print_note(&format!(
            "cannot save the HTML report of the fuzzing campaigns: {error:#}"
        )),
    }
    Ok(true)
}

/// Writes the HTML report to the run directory and to `output`, where given. Returns the line that
/// links to it, or an empty string if nothing was written.
pub(in crate::cli) fn save_report(
    report: &Report,
    history: &History,
    traces: Option<&NodeTraces>,
    dir: Option<&RunDirectory>,
    display_path: &Path,
    output: &Option<PathBuf>,
) -> Result<String> {
    if dir.is_none() && output.is_none() {
        return Ok(String::new());
    }
    let named = dir.map_or_else(|| display_path.to_path_buf(), RunDirectory::display_path);
    let named = named.display().to_string();
    let page = report.page(&HtmlReportInputs { history, traces, folder: dir, named: &named });
    let mut written = None;
    if let Some(dir) = dir {
        match dir.write_html_and_json_report(&page) {
            Ok(()) => written = Some(dir.display_path_of(&dir.report_page())),
            Err(error) => stdout::print_note(&format!("cannot save the HTML report: {error}")),
        }
    }
    if let Some(path) = output {
        write_report_file(path, &page)?;
        written = Some(path.clone());
    }
    Ok(written.map_or_else(String::new, |path| report_link_line(&path)))
}

fn write_report_file(path: &Path, page: &RenderedReport) -> Result<()> {
    let is_json = path.extension().is_some_and(|extension| extension == "json");
    let text = if is_json { &page.json } else { &page.html };
    write_chosen_file(path, &mut |file| file.write_all(text.as_bytes()))
}

/// Writes a file that the user has named with an option.
pub(super) fn write_chosen_file(
    path: &Path,
    write: &mut dyn FnMut(&mut File) -> io::Result<()>,
) -> Result<()> {
    files::replace_chosen(path, write).map_err(|error| {
        let message = format!("cannot write `{}`: {error}", path.display());
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                anyhow::Error::msg(message)
            }
            _ => usage(message, "choose a writable path"),
        }
    })
}

/// Formats the final line of output, which links to the report.
fn report_link_line(path: &Path) -> String {
    format!("\nreport: {}\n", escape_text(&path.display().to_string()))
}
