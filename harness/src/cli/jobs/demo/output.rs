//! Prints what a demo ran and found. The affected release and the control get the same details.

use std::path::Path;

use anyhow::Result;

use super::DemoLocation;
use crate::jobs::checking::{check_history_file, check_run_then};
use crate::jobs::gate::{ExpectedVerdict, GateCheck, GateCheckResult};
use crate::report::WitnessLocation;
use crate::results::RunDirectory;
use crate::support::command_line::SquallCommand;
use crate::support::console::formatting::{escape_text, plural, wrap_text};
use crate::support::console::stdout;

/// Prints the result of one check, with the verdict, duration and directory of its kept run.
pub(super) fn print_check_result(
    check: &GateCheck,
    result: &GateCheckResult,
    location: &DemoLocation,
) -> Result<()> {
    let role = match check.expect {
        ExpectedVerdict::Invalid => "affected release",
        ExpectedVerdict::Valid => "control",
    };
    stdout::print(&format!("\n{role}: {}\n", escape_text(&result.name)));
    result.reasons.iter().for_each(|reason| print_fact(reason));
    if let Some(program) = &result.program {
        let package = program.release.as_ref().map(|it| format!(", from {it}")).unwrap_or_default();
        let version = Some(program.version.as_str()).filter(|version| !version.is_empty());
        print_fact(&format!("release: {}{package}", version.unwrap_or("version unknown")));
    }
    let Some(example) = result.examples.last() else { return Ok(()) };
    let run = RunDirectory::from_path(&example.run);
    check_run_then(&run, |report, _| {
        let (operations, load_ms) = (report.numbers.outcomes.total(), report.numbers.load_ms);
        let operations = plural(operations, "operation");
        print_fact(&format!("duration: {:.1} s, for {operations}", load_ms as f64 / 1e3));
        let shown = |path: &Path| escape_text(&location.display_path(path).to_string_lossy());
        stdout::print(&format!("  folder: {}\n", shown(run.root())));
        stdout::print(&report.verdict_text(&WitnessLocation::Inline));
        stdout::print(&format!("report: {}#why\n", shown(&run.report_page())));
        Ok(())
    })
}

fn print_fact(text: &str) {
    stdout::print(&wrap_text(&escape_text(text), "  ", "    "));
}

/// Checks a demo's recorded history, prints its verdict, and returns the verdict's exit code.
/// `may_run_live` is false if the affected release could not be fetched.
pub(super) fn print_recorded_history(
    history: &Path,
    location: &DemoLocation,
    may_run_live: bool,
) -> Result<u8> {
    let report = check_history_file(history)?;
    stdout::print(&(report.verdict_text(&WitnessLocation::Inline) + "\n"));
    let check = SquallCommand::new("check").path(location.display_path(history));
    let page = location.display_path(Path::new("report.html"));
    let hints = [
        may_run_live.then(|| ("reproduce the bug on this machine", location.command.clone())),
        Some(("write an HTML report", check.clone().path_option("--report", page))),
        Some(("show latencies and the effect of each fault", check.arg("--numbers"))),
    ];
    for (purpose, command) in hints.into_iter().flatten() {
        stdout::print(&wrap_text(&escape_text(&format!("{purpose}: `{command}`")), "hint: ", "  "));
    }
    Ok(report.exit_code())
}
