//! Builds the hints after a report: commands that the user may want to run next, ready to paste. A
//! hint never suggests the command that has just run.

use std::path::Path;

use anstyle::AnsiColor;
use serde_json::Value;
use squall_checker::history::mark::HistoryHeader;
use squall_checker::verdict::Verdict;
use squall_workloads::MISMATCH;

use super::Report;
use super::formatting::{escape_text, wrap_text};
use super::text::join_after_blank_line;
use super::untested;
pub(crate) use crate::command_line::shell_quote_path;
use crate::plan::PLAN_FIELD;
use crate::results::{RunDirectory, STANDARD_INPUT};

/// The command that produced the report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReportingSubcommand {
    /// `squall run`.
    Run,
    /// `squall check`.
    Check {
        /// Whether `--numbers` was given.
        numbers: bool,
    },
}

/// Returns the hints, one per line after a blank line, styled for [`super::stdout::print`].
///
/// `input` is the input path as the user typed it. A run directory is named by its own path
/// instead, because `input` may be a short name that depends on a results directory given in
/// another option.
pub fn format_hints(
    report: &Report,
    command: ReportingSubcommand,
    input: &Path,
    run_dir: Option<&RunDirectory>,
) -> String {
    join_after_blank_line(
        &collect_hints(report, command, input, run_dir)
            .iter()
            .map(|hint| style_hint(hint))
            .collect::<Vec<_>>(),
    )
}

/// Formats at most two suggested follow-up commands for the short output of `squall run`. If there
/// is no other suggestion, it suggests `squall check --numbers`.
pub(super) fn format_brief_hints(report: &Report, run_dir: &RunDirectory) -> String {
    let mut hints =
        collect_hints(report, ReportingSubcommand::Run, &run_dir.display_path(), Some(run_dir));
    hints.pop();
    if hints.is_empty() {
        hints.push(statistics_hint(
            &report.objects.recheck_command_line(&shell_quote_path(&run_dir.display_path())),
        ));
    }
    hints.iter().take(2).map(|hint| style_hint(hint) + "\n").collect()
}

fn statistics_hint(check_command: &str) -> String {
    format!("show latencies and the effect of each fault: `{check_command} --numbers`")
}

fn style_hint(hint: &str) -> String {
    let style = AnsiColor::Cyan.on_default();
    let lines = wrap_text(&escape_text(hint), "hint: ", "  ");
    lines.trim_end().replacen("hint:", &format!("{style}hint:{style:#}"), 1)
}

/// Returns all hints, most specific first. After a run, the last one says how to check it again.
fn collect_hints(
    report: &Report,
    command: ReportingSubcommand,
    input: &Path,
    run_dir: Option<&RunDirectory>,
) -> Vec<String> {
    let mut hints = Vec::new();
    let path_arg =
        shell_quote_path(&run_dir.map_or_else(|| input.to_path_buf(), RunDirectory::display_path));
    let verdict = report.judgement.verdict;
    let check = report.objects.recheck_command_line(&path_arg);
    // A replay is checked against the built-in model, not an external one.
    let can_replay = verdict == Verdict::Invalid && report.objects.model_program.is_none();
    if run_dir.is_some_and(|run_dir| run_dir.replay_recording_dir().is_dir()) {
        hints.push(format!(
            "replay the recording deterministically: `squall replay {path_arg} --exact`"
        ));
    } else if can_replay && run_dir.is_some_and(|run_dir| run_dir.plan().exists()) {
        hints.push(format!(
            "see how often the violation reproduces: `squall replay {path_arg} --runs 10`"
        ));
    }
    let is_file = run_dir.is_none() && input != Path::new(STANDARD_INPUT);
    if verdict == Verdict::Invalid
        && is_file
        && matches!(command, ReportingSubcommand::Check { .. })
    {
        if can_replay && report.header.is_some() {
            hints.push(format!(
                "try to reproduce the violation: `squall replay {path_arg} --runs 10`"
            ));
        }
        hints.push(format!("write an HTML report: `{check} --report report.html`"));
    }
    if has_failed_write(report) && run_used_cluster_file(report) {
        hints.push(
            "a read returned a value whose write was reported as failed; `squall doctor FILE` \
             shows whether the store or its client is at fault"
                .into(),
        );
    }
    // A vacuous verdict already includes its own advice.
    if verdict == Verdict::HarnessError && run_used_cluster_file(report) {
        // The cluster file is a more likely cause than the machine.
        hints.push(format!("read the node logs: `tail {path_arg}/nodes/*/log.txt`"));
    } else if verdict == Verdict::HarnessError && report.header.is_some() {
        hints.push("check what this machine supports: `squall doctor`".into());
    }
    if let Some(untried) = untested::find_untested(report) {
        let (names, command) = (untried.names, untried.command);
        let advice = untried.advice.map(|advice| format!("; {advice}")).unwrap_or_default();
        hints.push(format!("this run did not test {names}; try `{command}`{advice}"));
    }
    match command {
        ReportingSubcommand::Run => {
            hints.push(format!("check the saved history again: `squall check {path_arg}`"))
        }
        ReportingSubcommand::Check { numbers: false } => hints.push(statistics_hint(&check)),
        ReportingSubcommand::Check { numbers: true } => {}
    }
    hints
}

/// Returns whether the witness contains a write that its client reported as definitely failed.
fn has_failed_write(report: &Report) -> bool {
    let lines = report.judgement.witness.as_ref().map(|witness| witness.history_lines());
    let lines = String::from_utf8_lossy(lines.as_deref().unwrap_or_default()).into_owned();
    lines.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()).any(|event| {
        event["type"] == "fail" && event["f"] != "read" && event["error"]["kind"] != MISMATCH
    })
}

/// Returns whether the tested system was defined in a cluster file (the configuration file for a
/// user's own system). Such a run uses a third-party client instead of a built-in one.
pub(super) fn run_used_cluster_file(report: &Report) -> bool {
    plan_has_cluster_file(report.header.as_ref())
}

/// Returns whether the plan in `header` includes a cluster file.
pub(super) fn plan_has_cluster_file(header: Option<&HistoryHeader>) -> bool {
    let plan = header.and_then(|header| header.extra.get(PLAN_FIELD));
    plan.is_some_and(|plan| !plan["system"]["cluster-file"].is_null())
}

// Names from earlier releases.
#[doc(hidden)]
pub use self::{ReportingSubcommand as Done, format_hints as text};
