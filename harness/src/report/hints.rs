//! Builds the hints after a report: commands that the user may want to run next, ready to paste. A
//! hint never suggests the command that has just run.

use std::path::Path;

use anstyle::AnsiColor;
use serde_json::Value;
use squall_checker::history::mark::Header;
use squall_checker::verdict::Verdict;
use squall_workloads::MISMATCH;

use super::Report;
use super::text::set_off;
use super::untried;
use super::words::{shown, wrapped};
use crate::plan::PLAN;
use crate::results::{RunFolder, STANDARD_INPUT};

/// The command that produced the report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Done {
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
pub fn text(report: &Report, done: Done, typed: &Path, folder: Option<&RunFolder>) -> String {
    set_off(&list(report, done, typed, folder).iter().map(|hint| styled(hint)).collect::<Vec<_>>())
}

/// Returns at most two hints for the brief output. `--numbers` is suggested only if nothing else
/// is.
pub(super) fn brief(report: &Report, folder: &RunFolder) -> String {
    let mut hints = list(report, Done::Run, &folder.typed(), Some(folder));
    hints.pop();
    if hints.is_empty() {
        hints.push(numbers_hint(&report.objects.check_command(&pasted(&folder.typed()))));
    }
    hints.iter().take(2).map(|hint| styled(hint) + "\n").collect()
}

fn numbers_hint(check: &str) -> String {
    format!("show latencies and the effect of each fault: `{check} --numbers`")
}

fn styled(hint: &str) -> String {
    let style = AnsiColor::Cyan.on_default();
    let lines = wrapped(&shown(hint), "hint: ", "  ");
    lines.trim_end().replacen("hint:", &format!("{style}hint:{style:#}"), 1)
}

/// Returns all hints, most specific first. After a run, the last one says how to check it again.
fn list(report: &Report, done: Done, typed: &Path, folder: Option<&RunFolder>) -> Vec<String> {
    let mut hints = Vec::new();
    let named = pasted(&folder.map_or_else(|| typed.to_path_buf(), RunFolder::typed));
    let verdict = report.judgement.verdict;
    let check = report.objects.check_command(&named);
    // A replay is checked against the built-in model, not an external one.
    let can_replay = verdict == Verdict::Invalid && report.objects.model_program.is_none();
    if folder.is_some_and(|folder| folder.exact().is_dir()) {
        hints.push(format!(
            "replay the recording deterministically: `squall replay {named} --exact`"
        ));
    } else if can_replay && folder.is_some_and(|folder| folder.plan().exists()) {
        hints.push(format!(
            "see how often the violation reproduces: `squall replay {named} --runs 10`"
        ));
    }
    let is_file = folder.is_none() && typed != Path::new(STANDARD_INPUT);
    if verdict == Verdict::Invalid && is_file && matches!(done, Done::Check { .. }) {
        if can_replay && report.header.is_some() {
            hints
                .push(format!("try to reproduce the violation: `squall replay {named} --runs 10`"));
        }
        hints.push(format!("write an HTML report: `{check} --report report.html`"));
    }
    if has_failed_write(report) && is_described(report) {
        hints.push(
            "a read returned a value whose write was reported as failed; `squall doctor FILE` \
             shows whether the store or its client is at fault"
                .into(),
        );
    }
    // A vacuous verdict already includes its own advice.
    if verdict == Verdict::HarnessError && is_described(report) {
        // The cluster file is a more likely cause than the machine.
        hints.push(format!("read the node logs: `tail {named}/nodes/*/log.txt`"));
    } else if verdict == Verdict::HarnessError && report.header.is_some() {
        hints.push("check what this machine supports: `squall doctor`".into());
    }
    if let Some(untried) = untried::of(report) {
        hints.push(format!("this run did not test {}; try `{}`", untried.what, untried.command));
    }
    match done {
        Done::Run => hints.push(format!("check the saved history again: `squall check {named}`")),
        Done::Check { numbers: false } => hints.push(numbers_hint(&check)),
        Done::Check { numbers: true } => {}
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

/// Returns whether the run used a cluster file, and therefore a third-party client.
pub(super) fn is_described(report: &Report) -> bool {
    has_cluster_file(report.header.as_ref())
}

/// Returns whether the plan in `header` includes a cluster file.
pub(super) fn has_cluster_file(header: Option<&Header>) -> bool {
    let plan = header.and_then(|header| header.extra.get(PLAN));
    plan.is_some_and(|plan| !plan["system"]["cluster-file"].is_null())
}

/// Formats a path as a shell argument, quoting it only if necessary.
pub(crate) fn pasted(path: &Path) -> String {
    // An empty path means the current directory.
    let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
    let text = path.to_string_lossy();
    let plain = |char: char| char.is_ascii_alphanumeric() || "_./-=:+@,%".contains(char);
    if !text.is_empty() && text.chars().all(plain) {
        text.into_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_quoted_only_where_a_shell_needs_it() {
        assert_eq!(pasted(Path::new("results/latest")), "results/latest");
        assert_eq!(pasted(Path::new("")), ".");
        assert_eq!(pasted(Path::new("my runs/it's")), r"'my runs/it'\''s'");
    }
}
