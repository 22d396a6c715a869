//! Suggests commands that the reader of a report may want to run next, ready to paste.

use std::path::Path;

use serde::Serialize;
use squall_checker::verdict::Verdict;

use crate::report::Report;
use crate::report::follow_up::FollowUpCommands;
use crate::report::page::to_sentence;
use crate::results::RunDirectory;

/// A suggested shell command and its purpose.
#[derive(Debug, Serialize)]
pub(in crate::report) struct SuggestedCommand {
    pub(in crate::report) what: String,
    pub(in crate::report) command: String,
}

/// Returns shell commands that the user may want to run next on the run or history at `input_path`,
/// most useful first.
pub(super) fn suggest_commands(
    report: &Report,
    input_path: &str,
    run_dir: Option<&RunDirectory>,
) -> Vec<SuggestedCommand> {
    let commands = FollowUpCommands::new(report, Path::new(input_path), run_dir);
    let mut next = Vec::new();
    let mut add = |what: &str, command: String| {
        let what = to_sentence(what).trim_end_matches('.').to_owned();
        next.push(SuggestedCommand { what, command });
    };
    if let Some(replay) = commands.exact_replay() {
        add("replay the recording deterministically", replay.to_string());
    } else if let Some(replay) = commands.replay() {
        add("see how often the violation reproduces", replay.to_string());
    }
    if report.judgement.verdict == Verdict::Unknown
        && let Some(check) = commands.check_with_budget("10m,8GiB")
    {
        add("give the checker more time and memory", check.to_string());
    }
    if let Some(shrink) = commands.shrink() {
        add("find the faults that the violation needs", shrink.to_string());
    }
    if let Some((why, check)) = commands.weaker_check() {
        add(why, check.to_string());
    }
    if let Some((why, doctor)) = commands.self_test() {
        add(why, doctor.to_string());
    }
    if let Some((what, command)) = commands.diagnosis() {
        add(what, command);
    }
    if let Some(check) = commands.check() {
        add("check the saved history again", check.to_string());
    }
    next
}
