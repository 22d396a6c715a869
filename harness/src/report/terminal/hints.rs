//! Builds the hints after a report: commands that the user may want to run next, ready to paste. A
//! hint never suggests the command that has just run.

use std::path::Path;

use anstyle::AnsiColor;
use squall_checker::verdict::Verdict;

use super::follow_up::FollowUpCommands;
use crate::report::Report;
use crate::results::RunDirectory;
use crate::support::console::formatting::{escape_text, wrap_text};

/// The command that produced the report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReportingSubcommand {
    /// `squall run`.
    Run,
    /// `squall check`.
    Check {
        /// Whether `--numbers` was given.
        numbers: bool,
    },
}

/// Returns the hints, one per line after a blank line, styled for [`crate::support::console::stdout::print`].
///
/// `input` is the input path as the user typed it. A run directory is named by its own path
/// instead, because `input` may be a short name that depends on a results directory given in
/// another option.
pub(crate) fn format_hints(
    report: &Report,
    command: ReportingSubcommand,
    input: &Path,
    run_dir: Option<&RunDirectory>,
) -> String {
    let hints = collect_hints(report, command, input, run_dir);
    let text: String = hints.iter().map(|hint| style_hint(hint)).collect();
    if text.is_empty() { text } else { format!("\n{text}") }
}

fn statistics_hint(commands: &FollowUpCommands<'_>) -> String {
    let what = "show latencies and the effect of each fault";
    match commands.check() {
        Some(check) => format!("{what}: `{}`", check.arg("--numbers")),
        None => format!("to {what}, add `--numbers`"),
    }
}

fn style_hint(hint: &str) -> String {
    let style = AnsiColor::Cyan.on_default();
    let lines = wrap_text(&escape_text(hint), "hint: ", "  ");
    lines.replacen("hint:", &format!("{style}hint:{style:#}"), 1)
}

/// Returns all hints, most specific first.
fn collect_hints(
    report: &Report,
    command: ReportingSubcommand,
    input: &Path,
    run_dir: Option<&RunDirectory>,
) -> Vec<String> {
    let input = run_dir.map_or_else(|| input.to_path_buf(), RunDirectory::display_path);
    let commands = FollowUpCommands::new(report, &input, run_dir);
    let mut hints = Vec::new();
    if let Some(replay) = commands.exact_replay() {
        hints.push(format!("replay the recording deterministically: `{replay}`"));
    } else if let Some(replay) = commands.replay() {
        hints.push(match run_dir {
            Some(_) => format!("see how often the violation reproduces: `{replay}`"),
            None => format!("try to reproduce the violation: `{replay}`"),
        });
    }
    hints.extend(commands.weaker_check().map(|(why, check)| format!("{why}: `{check}`")));
    let shrink = commands.shrink();
    hints.extend(shrink.map(|it| format!("find the faults that the violation needs: `{it}`")));
    if report.judgement.verdict == Verdict::Invalid
        && run_dir.is_none()
        && let Some(check) = commands.check()
    {
        hints.push(format!("write an HTML report: `{}`", check.option("--report", "report.html")));
    }
    hints.extend(commands.self_test().map(|(why, doctor)| format!("{why}: `{doctor}`")));
    hints.extend(commands.diagnosis().map(|(what, command)| format!("{what}: `{command}`")));
    hints.extend(report.evidence.client_hints.iter().cloned());
    match command {
        ReportingSubcommand::Run => hints
            .extend(commands.check().map(|it| format!("check the saved history again: `{it}`"))),
        ReportingSubcommand::Check { .. } if report.has_only_drivers() => {}
        ReportingSubcommand::Check { numbers: false } => hints.push(statistics_hint(&commands)),
        ReportingSubcommand::Check { numbers: true } => {}
    }
    hints
}
