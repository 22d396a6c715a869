//! Reports node processes that exit without being stopped and without an active fault that explains
//! the exit (docs/verdicts.md).
//!
//! The harness decides whether an exit was expected and records that in the history, because only
//! the harness knows what it has just done to the process.

use std::collections::BTreeMap;

use crate::escape::printable;
use crate::finding::FindingDetail;
use crate::finding::ViolationKind;
use crate::finding::{RuleFinding, ViolationClass};
use crate::history::History;
use crate::history::crashes::{CrashContext, CrashIdentity, NodeCrashEvent};
use crate::history::timeline::{NodeExit, NodeReadinessWait, ReadinessWaitReason, Timeline};
use crate::seconds::seconds;
use crate::stored::crash_kinds;
use crate::verdict::Verdict;

const RULE: &str = "crash";

const NAME_CHARS_MAX: usize = 40;

/// Maximum number of log lines shown for a crash: enough for a panic and its context, few enough
/// for a CI log.
const LOG_TAIL_LINES_MAX: usize = 10;

/// Returns a finding for each unexpected node exit, in history order.
///
/// A node that never became ready at the start was not yet under test. The readiness rule reports
/// its exit as a harness error, since a wrong flag or a port in use has the same symptom.
pub(super) fn check_crashes(history: &History, timeline: &Timeline) -> Vec<RuleFinding> {
    let events = history.crash_reports();
    let has_begun = !history.operations.is_empty()
        || !timeline.phases.is_empty()
        || !timeline.injections.is_empty();
    let mut findings = Vec::new();
    let mut previous_exits_ns: BTreeMap<&str, u64> = BTreeMap::new();
    for exit in &timeline.exits {
        let previous_ns = previous_exits_ns.insert(&exit.node, exit.time_ns);
        if exit.expected || node_never_became_ready(&exit.node, timeline) {
            continue;
        }
        let own = events.iter().rfind(|(time_ns, event)| {
            event.node == exit.node
                && event.is_of_exit()
                && Some(*time_ns) > previous_ns
                && *time_ns <= exit.time_ns
        });
        findings.push(describe_crash(exit, own.map(|it| &it.1), has_begun));
    }
    findings
}

/// An exit before the workload `has_begun` is a failed start, unless it shows a defect.
fn describe_crash(exit: &NodeExit, event: Option<&NodeCrashEvent>, has_begun: bool) -> RuleFinding {
    let NodeExit { node, status, .. } = exit;
    let crash = event.map(|it| &it.crash);
    let ending = match crash {
        None => crash_kinds::describe_ending(exit),
        Some(crash) if crash.frame.is_none() && status.contains(&crash.error) => status.clone(),
        Some(crash) => format!("{status}, {}", describe_identity(crash)),
    };
    let finding = if has_begun || crash.is_some_and(|it| it.is_defect) {
        let is_removed = event.is_some_and(|it| it.context == CrashContext::Removal);
        let remark = if is_removed { "; a membership change does not excuse that" } else { "" };
        let message = format!(
            "node {node} exited unexpectedly at {}: {ending}{remark}",
            seconds(exit.time_ns)
        );
        RuleFinding::violation(RULE, ViolationClass::Crash, message)
    } else {
        let message = format!("node {node} exited before the first operation: {status}");
        let last_words = exit.log_tail.last().unwrap_or(status).clone();
        RuleFinding::new(super::readiness::RULE, Verdict::HarnessError, message)
            .with_detail(FindingDetail::LastWords(last_words))
    };
    let kind = ViolationKind::from_crash(crash, Some(crash_kinds::kind_of(exit)));
    finding.with_evidence(log_evidence(node, &exit.log_tail)).with_kind(kind)
}

/// Returns a note on each crash that is no violation, by the crash's key.
pub fn crash_notes(history: &History, timeline: &Timeline) -> BTreeMap<String, String> {
    let events = history.crash_reports();
    let forbidden = super::logs::find_forbidden_lines(history, timeline);
    let has_other_account = |event: &NodeCrashEvent| {
        let marker = event.pattern.replace('\\', "");
        let is_forbidden = forbidden.iter().any(|it| it.line.contains(&marker));
        is_forbidden
            || events.iter().any(|(time_ns, other)| match other.context {
                CrashContext::PortProbe => other.crash.key == event.crash.key,
                // Threads that print at once garble each other's reports.
                CrashContext::Printed => {
                    other.began_ns < event.began_ns
                        && other.crash.error == event.crash.error
                        && (event.crash.frame.is_none() || other.crash.frame == event.crash.frame)
                }
                _ => {
                    other.node == event.node
                        && (other.began_ns..=*time_ns).contains(&event.began_ns)
                }
            })
    };
    let mut notes = BTreeMap::new();
    notes.extend(
        forbidden.iter().rev().filter_map(|it| Some((it.pattern.clone(), it.note_if_excused()?))),
    );
    for (time_ns, event) in &events {
        let exit = timeline.exits.iter().find(|it| it.node == event.node && it.time_ns >= *time_ns);
        let is_excused = exit.is_some_and(|it| it.expected);
        let node = printable(&event.node, NAME_CHARS_MAX);
        let at = seconds(event.began_ns);
        let what = describe_identity(&event.crash);
        let note = match event.context {
            CrashContext::Removal if !event.crash.is_defect => {
                format!(
                    "{node} aborted at {at} while it was leaving or joining the cluster, which excuses that: {what}"
                )
            }
            CrashContext::Exit | CrashContext::Removal if is_excused && event.crash.is_defect => {
                format!("{node} crashed at {at}, when it was allowed to exit: {what}")
            }
            CrashContext::Printed if !has_other_account(event) => format!(
                "{node} logged a crash at {at} that did not end it: {what}; to make that a \
                 violation, add `log.never = ['{}']` to the cluster file",
                event.pattern.replace(|it: char| it.is_control() || it == '\'', ".")
            ),
            _ => continue,
        };
        notes.entry(event.crash.key.clone()).or_insert(note);
    }
    notes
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

/// Returns the error of `crash` and its frame, or else the exit status.
pub fn describe_identity(crash: &CrashIdentity) -> String {
    let shorten = |text: &str| printable(text, 160);
    match &crash.frame {
        _ if crash.error.is_empty() => shorten(&crash.key),
        Some(frame) => format!("{} ({})", shorten(&crash.error), shorten(frame)),
        None => shorten(&crash.error),
    }
}
