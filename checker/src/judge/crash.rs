//! The rule that a node process ends only when somebody ends it, or when a fault in force declares
//! its end expected.
//!
//! Source: docs/verdicts.md. Whether a fault explains an exit is decided where
//! it is seen, because only the harness knows what it has just done to the process; the word stands
//! in the history.

use super::timeline::{NodeExit, Readiness, Timeline, WaitedAfter};
use crate::escape::visible;
use crate::finding::{Class, RuleFinding};
use crate::seconds::seconds;

const RULE: &str = "crash";

/// The log lines that go with a crash: enough for a panic message and what led to it, few enough
/// for a CI log.
const LOG_TAIL_LINES_MAX: usize = 10;

/// One finding per unasked end of a node, in their order.
///
/// A node that never became ready at the start has not been under test yet: that it ended is for
/// the readiness rule to report, as a harness error (a wrong flag and a port in use look just like
/// that).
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

/// Words with which programs in Go, C and C++ say why they give up.
const LAST_WORDS: [&str; 4] = ["panic: ", "fatal error: ", "Assertion ", "terminate called"];

/// What Python prints before the calls that led to an error; the error stands on the last line.
const TRACEBACK: &str = "Traceback (most recent call last)";

/// Most of such words that stand in the message.
const CAUSE_CHARS_MAX: usize = 100;

/// Why the process ended, as its log says: failures at different places are different ones. Of a panic
/// in Rust only the place, as its text may hold anything.
fn cause(log_tail: &[String]) -> Option<String> {
    let panicked = log_tail.iter().find_map(|line| line.split_once("panicked at "));
    if let Some((_, rest)) = panicked {
        // Before Rust 1.73 the text stood before the place.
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

/// The last lines of a node's log, for the evidence of a finding about it.
pub(super) fn log_evidence(node: &str, log_tail: &[String]) -> Vec<String> {
    if log_tail.is_empty() {
        return vec![format!("node {node} wrote no log output")];
    }
    let skipped = log_tail.len().saturating_sub(LOG_TAIL_LINES_MAX);
    log_tail.iter().skip(skipped).map(|line| format!("{node}: {line}")).collect()
}

/// Whether the run ended before a node was under test.
pub(super) fn never_started(node: &str, timeline: &Timeline) -> bool {
    let failed = |readiness: &Readiness| readiness.after == WaitedAfter::Start && !readiness.ok;
    match timeline.readiness.iter().find(|readiness| readiness.node == node) {
        Some(first) => failed(first),
        // The run may have ended at another node that did not start, before this one was asked.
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
        // Why it talked to nobody is not why it ended.
        assert_eq!(of(&["ready", "Error: n3 refused the connection"]), "");
    }
}
