//! Reports node processes that exit without being stopped and without an active fault that explains
//! the exit (docs/verdicts.md).
//!
//! The harness decides whether an exit was expected and records that in the history, because only
//! the harness knows what it has just done to the process.

use super::normalized_message::normalize_message;
use super::timeline::{NodeExit, NodeReadinessWait, ReadinessWaitReason, Timeline};
use crate::escape::printable;
use crate::finding::{RuleFinding, ViolationClass};
use crate::seconds::seconds;

const RULE: &str = "crash";

/// Maximum number of log lines shown for a crash: enough for a panic and its context, few enough
/// for a CI log.
const LOG_TAIL_LINES_MAX: usize = 10;

/// Returns a finding for each unexpected node exit, in history order.
///
/// A node that never became ready at the start was not yet under test. The readiness rule reports
/// its exit as a harness error, since a wrong flag or a port in use has the same symptom.
pub(super) fn check_crashes(timeline: &Timeline) -> Vec<RuleFinding> {
    crashes_with_kinds(timeline).into_iter().map(|(finding, _)| finding).collect()
}

pub(super) fn crashes_with_kinds(timeline: &Timeline) -> Vec<(RuleFinding, String)> {
    timeline
        .exits
        .iter()
        .filter(|exit| !exit.expected && !node_never_became_ready(&exit.node, timeline))
        .map(describe_crash)
        .collect()
}

fn describe_crash(exit: &NodeExit) -> (RuleFinding, String) {
    let why = crash_cause(&exit.log_tail).map(|why| format!(", {why}")).unwrap_or_default();
    let (node, at, ending) = (&exit.node, seconds(exit.time_ns), format!("{}{why}", exit.status));
    let message = format!("node {node} exited unexpectedly at {at}: {ending}");
    let finding = RuleFinding::violation(RULE, ViolationClass::Crash, message)
        .with_evidence(log_evidence(&exit.node, &exit.log_tail));
    let frame = innermost_python_frame(&exit.log_tail).unwrap_or_default();
    (finding, crash_signature(&normalize_message(&ending)).to_owned() + &frame)
}

/// Returns the source location in the normalized `ending` of a process, or else its fatal message,
/// its signal or all of it.
pub fn crash_signature(ending: &str) -> &str {
    let mut words = ending.split([' ', ',', ';', '(', ')']);
    let is_location = |word: &&str| word.contains(['/', '.']) && word.contains(':');
    let place = words.clone().find(is_location).map(|word| word.trim_end_matches(':'));
    let fatal = || FATAL_MARKERS.iter().filter_map(|marker| ending.find(marker)).min();
    // Python exceptions start with their type, as in `ValueError: …`.
    let is_type = |word: &&str| {
        ["Error", "Exception"].iter().any(|it| word.trim_end_matches(':').ends_with(it))
    };
    let raised = || ending.find(words.clone().find(is_type)?);
    let message = fatal().or_else(raised).map(|at| &ending[at..]);
    let signal = || words.find(|word| word.len() > 3 && word.starts_with("SIG"));
    place.or(message).or_else(signal).unwrap_or(ending)
}

/// Returns the place of a Python exception, such as ` in store.py:apply`. The line would change with
/// every edit, and the directory with every checkout.
fn innermost_python_frame(log_tail: &[String]) -> Option<String> {
    let frame = log_tail.iter().rev().find_map(|line| line.trim_start().strip_prefix("File \""))?;
    let (path, function) = (frame.split_once('"')?.0, frame.rsplit_once(", in ")?.1);
    let file = path.rsplit('/').next()?;
    Some(printable(&format!(" in {file}:{function}"), CAUSE_CHARS_MAX))
}

/// Substrings that start the fatal error messages of Go, C and C++ programs.
const FATAL_MARKERS: [&str; 4] = ["panic: ", "fatal error: ", "Assertion ", "terminate called"];

/// The first line of a Python traceback. The error itself is on the last line.
const TRACEBACK: &str = "Traceback (most recent call last)";

/// Maximum length of the crash cause in a message, in characters.
const CAUSE_CHARS_MAX: usize = 100;

/// Extracts the cause of a crash from a log, so that different failures get different messages. For
/// a Rust panic it returns only the source location, since the panic message may contain anything.
fn crash_cause(log_tail: &[String]) -> Option<String> {
    let panicked = log_tail.iter().find_map(|line| line.split_once("panicked at "));
    if let Some((_, rest)) = panicked {
        // Before Rust 1.73, the message preceded the location.
        let location = rest.rsplit(", ").next().unwrap_or(rest).trim_end_matches(':');
        return Some(format!("panicked at {}", printable(location, CAUSE_CHARS_MAX)));
    }
    let fatal = log_tail.iter().find_map(|line| {
        let begin = FATAL_MARKERS.iter().filter_map(|marker| line.find(marker)).min()?;
        Some(&line[begin..])
    });
    let has_traceback = || log_tail.iter().any(|line| line.contains(TRACEBACK));
    let raised = || {
        log_tail
            .iter()
            .rfind(|it| !it.trim().is_empty())
            .filter(|_| has_traceback())
            .map(String::as_str)
    };
    fatal.or_else(raised).map(|fatal| printable(fatal, CAUSE_CHARS_MAX))
}

/// Formats the last lines of a node's log as evidence for a finding.
pub(super) fn log_evidence(node: &str, log_tail: &[String]) -> Vec<String> {
    if log_tail.is_empty() {
        return vec![format!("node {node} wrote no log output")];
    }
    let skipped = log_tail.len().saturating_sub(LOG_TAIL_LINES_MAX);
    log_tail.iter().skip(skipped).map(|line| format!("{node}: {line}")).collect()
}

/// Returns whether the run ended before `node` first became ready.
pub(super) fn node_never_became_ready(node: &str, timeline: &Timeline) -> bool {
    let failed = |readiness: &NodeReadinessWait| {
        readiness.after == ReadinessWaitReason::Start && !readiness.ok
    };
    match timeline.readiness.iter().find(|readiness| readiness.node == node) {
        Some(first) => failed(first),
        // Another node's failed start may have ended the run before this node was polled.
        None => timeline.readiness.iter().any(failed),
    }
}

#[cfg(test)]
mod tests {
    use super::crash_cause;

    #[test]
    fn extracts_crash_cause_from_log() {
        let cause_of = |lines: &[&str]| {
            let lines: Vec<String> = lines.iter().map(|line| (*line).to_owned()).collect();
            crash_cause(&lines).unwrap_or_default()
        };
        let rust = ["thread 'main' (7) panicked at src/log.rs:31:5:", "index out of bounds"];
        assert_eq!(cause_of(&rust), "panicked at src/log.rs:31:5");
        assert_eq!(
            cause_of(&["thread 'x' panicked at 'a, b', src/log.rs:31:5"]),
            "panicked at src/log.rs:31:5"
        );
        assert_eq!(
            cause_of(&["ready", "panic: runtime error: nil map", "goroutine 1 [running]:"]),
            "panic: runtime error: nil map"
        );
        assert_eq!(
            cause_of(&["Traceback (most recent call last):", "KeyError: 'k3'"]),
            "KeyError: 'k3'"
        );
        // An ordinary error message is not the cause of the exit.
        assert_eq!(cause_of(&["ready", "Error: n3 refused the connection"]), "");
    }
}
