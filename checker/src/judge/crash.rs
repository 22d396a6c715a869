//! Reports node processes that exit without being stopped and without an active fault that explains
//! the exit (docs/verdicts.md).
//!
//! The harness decides whether an exit was expected and records that in the history, because only
//! the harness knows what it has just done to the process.

use super::timeline::{NodeExit, Readiness, Timeline, WaitedAfter};
use crate::escape::visible;
use crate::finding::{Class, RuleFinding};
use crate::seconds::seconds;

const RULE: &str = "crash";

/// Maximum number of log lines shown for a crash: enough for a panic and its context, few enough
/// for a CI log.
const LOG_TAIL_LINES_MAX: usize = 10;

/// Returns a finding for each unexpected node exit, in history order.
///
/// A node that never became ready at the start was not yet under test. The readiness rule reports
/// its exit as a harness error, since a wrong flag or a port in use has the same symptom.
pub(super) fn findings(timeline: &Timeline) -> Vec<RuleFinding> {
    timeline
        .exits
        .iter()
        .filter(|exit| !exit.expected && !never_started(&exit.node, timeline))
        .map(finding)
        .collect()
}

fn finding(exit: &NodeExit) -> RuleFinding {
    let why = cause(&exit.log_tail).map(|why| format!(", {why}")).unwrap_or_default();
    let (node, at, status) = (&exit.node, seconds(exit.time_ns), &exit.status);
    let message = format!("node {node} exited unexpectedly at {at}: {status}{why}");
    RuleFinding::broken(RULE, Class::Crash, message)
        .with_evidence(log_evidence(&exit.node, &exit.log_tail))
}

/// Substrings that start the fatal error messages of Go, C and C++ programs.
const LAST_WORDS: [&str; 4] = ["panic: ", "fatal error: ", "Assertion ", "terminate called"];

/// The first line of a Python traceback. The error itself is on the last line.
const TRACEBACK: &str = "Traceback (most recent call last)";

/// Maximum length of the crash cause in a message, in characters.
const CAUSE_CHARS_MAX: usize = 100;

/// Extracts the cause of a crash from a log, so that different failures get different messages. For
/// a Rust panic it returns only the source location, since the panic message may contain anything.
fn cause(log_tail: &[String]) -> Option<String> {
    let panicked = log_tail.iter().find_map(|line| line.split_once("panicked at "));
    if let Some((_, rest)) = panicked {
        // Before Rust 1.73, the message preceded the location.
        let place = rest.rsplit(", ").next().unwrap_or(rest).trim_end_matches(':');
        return Some(format!("panicked at {}", visible(place, CAUSE_CHARS_MAX)));
    }
    let said = log_tail.iter().find_map(|line| {
        let begin = LAST_WORDS.iter().filter_map(|words| line.find(words)).min()?;
        Some(&line[begin..])
    });
    let has_traceback = || log_tail.iter().any(|line| line.contains(TRACEBACK));
    let raised = || log_tail.last().filter(|_| has_traceback()).map(String::as_str);
    said.or_else(raised).map(|said| visible(said, CAUSE_CHARS_MAX))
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
pub(super) fn never_started(node: &str, timeline: &Timeline) -> bool {
    let failed = |readiness: &Readiness| readiness.after == WaitedAfter::Start && !readiness.ok;
    match timeline.readiness.iter().find(|readiness| readiness.node == node) {
        Some(first) => failed(first),
        // Another node's failed start may have ended the run before this node was polled.
        None => timeline.readiness.iter().any(failed),
    }
}

#[cfg(test)]
mod tests {
    use super::cause;

    #[test]
    fn a_log_says_where_a_program_gave_up() {
        let of = |lines: &[&str]| {
            let lines: Vec<String> = lines.iter().map(|line| (*line).to_owned()).collect();
            cause(&lines).unwrap_or_default()
        };
        let rust = ["thread 'main' (7) panicked at src/log.rs:31:5:", "index out of bounds"];
        assert_eq!(of(&rust), "panicked at src/log.rs:31:5");
        assert_eq!(
            of(&["thread 'x' panicked at 'a, b', src/log.rs:31:5"]),
            "panicked at src/log.rs:31:5"
        );
        assert_eq!(
            of(&["ready", "panic: runtime error: nil map", "goroutine 1 [running]:"]),
            "panic: runtime error: nil map"
        );
        assert_eq!(of(&["Traceback (most recent call last):", "KeyError: 'k3'"]), "KeyError: 'k3'");
        // An ordinary error message is not the cause of the exit.
        assert_eq!(of(&["ready", "Error: n3 refused the connection"]), "");
    }
}
