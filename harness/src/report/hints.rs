//! What the reader may want to type next, ready to paste. A hint never names what the reader has
//! just done.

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

/// What the reader has just done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Done {
    /// `squall run`.
    Run,
    /// `squall check`.
    Check {
        /// With `--numbers`.
        numbers: bool,
    },
}

/// The hints, one line each, set off by an empty line, styled for [`super::stdout::print`].
///
/// `typed` is what the reader typed to name the input. A run folder is named by its path instead:
/// what was typed may be short for one in a results folder that another option named.
pub fn text(report: &Report, done: Done, typed: &Path, folder: Option<&RunFolder>) -> String {
    set_off(&list(report, done, typed, folder).iter().map(|hint| styled(hint)).collect::<Vec<_>>())
}

/// The hints of the brief output: at most two, and the way to the numbers only if there is no
/// better advice.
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

/// All hints, the most specific first. After a run, the last one says how to check it again.
fn list(report: &Report, done: Done, typed: &Path, folder: Option<&RunFolder>) -> Vec<String> {
    let mut hints = Vec::new();
    let named = pasted(&folder.map_or_else(|| typed.to_path_buf(), RunFolder::typed));
    let verdict = report.judgement.verdict;
    let check = report.objects.check_command(&named);
    // A replay is judged by the built-in model.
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
    // A vacuous verdict names its own remedy.
    if verdict == Verdict::HarnessError && is_described(report) {
        // The cluster file is the likelier cause than the machine.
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

/// Whether the proof holds a write that certainly did not happen, as its client said.
fn has_failed_write(report: &Report) -> bool {
    let lines = report.judgement.witness.as_ref().map(|witness| witness.history_lines());
    let lines = String::from_utf8_lossy(lines.as_deref().unwrap_or_default()).into_owned();
    lines.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()).any(|event| {
        event["type"] == "fail" && event["f"] != "read" && event["error"]["kind"] != MISMATCH
    })
}

/// Whether a cluster file described the store, whose clients somebody else has written.
pub(super) fn is_described(report: &Report) -> bool {
    has_cluster_file(report.header.as_ref())
}

/// The same of a header.
pub(super) fn has_cluster_file(header: Option<&Header>) -> bool {
    let plan = header.and_then(|header| header.extra.get(PLAN));
    plan.is_some_and(|plan| !plan["system"]["cluster-file"].is_null())
}

/// A path as a shell takes it: quoted only where it must be.
pub(crate) fn pasted(path: &Path) -> String {
    // `.` without its dot.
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
