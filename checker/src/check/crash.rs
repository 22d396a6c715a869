//! Reports the processes of nodes and services that end although nothing explains that
//! (docs/verdicts.md).
//!
//! The harness decides whether an exit was expected and records that in the history, because only
//! the harness knows what it has just done to the process.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::escape::printable;
use crate::finding::ViolationKind;
use crate::finding::{FindingDetail, Rule};
use crate::finding::{RuleFinding, ViolationClass};
use crate::history::History;
use crate::history::crashes::{CrashContext, CrashIdentity, NodeCrashEvent};
use crate::history::mark::HarnessEvent;
use crate::history::mark::ReadinessWaitReason;
use crate::history::operation::Outcome;
use crate::history::timeline::{NodeExit, NodeReadinessWait, Timeline};
use crate::note::{Excuse, Note};
use crate::seconds::seconds;
use crate::stored::crash_kinds;
use crate::verdict::Verdict;

const NAME_CHARS_MAX: usize = 40;
const REQUEST_CHARS_MAX: usize = 160;

/// Maximum number of log lines shown for a crash: enough for a panic and its context, few enough
/// for a CI log.
const LOG_TAIL_LINES_MAX: usize = 10;

/// The end of a process that nothing excuses.
struct Crash<'a> {
    node: &'a str,
    exit: NodeExit,
    /// Histories up to release 0.2.2 have none.
    event: Option<&'a NodeCrashEvent>,
}

/// Returns a finding for each crash, in history order.
pub(super) fn check_crashes(history: &History) -> Vec<RuleFinding> {
    let timeline = history.timeline();
    let has_begun = !history.operations.is_empty()
        || !timeline.phases.is_empty()
        || !timeline.injections.is_empty();
    let mut findings = Vec::new();
    let mut keys = BTreeSet::new();
    for crash in find_crashes(history, timeline) {
        // A process that is started again can crash in the same way many times.
        let is_repeated = match crash.event {
            Some(event) => !keys.insert(&event.crash.key) && event.context != CrashContext::Exit,
            None => false,
        };
        if !is_repeated {
            findings.push(describe_crash(&crash, has_begun));
        }
    }
    findings
}

/// Returns the node and the time of each crash, the earliest first.
pub fn crash_times<'a>(history: &'a History, timeline: &'a Timeline) -> Vec<(&'a str, u64)> {
    find_crashes(history, timeline).iter().map(|it| (it.node, it.exit.time_ns)).collect()
}

/// A node that never became ready at the start was not yet under test. The readiness rule reports
/// its exit as a harness error, since a wrong flag or a port in use has the same symptom.
fn find_crashes<'a>(history: &'a History, timeline: &'a Timeline) -> Vec<Crash<'a>> {
    let events = Vec::from_iter(history.events().filter_map(|(time_ns, event)| match event {
        HarnessEvent::CrashReport(report) => Some((time_ns, report)),
        _ => None,
    }));
    let mut crashes = find_unexpected_exits(timeline, &events);
    for &(time_ns, event) in &events {
        let time_ns = match event.context {
            CrashContext::Child => event.began_ns,
            CrashContext::Survived => time_ns,
            CrashContext::FailedJoin if has_served(history, timeline, event, time_ns) => time_ns,
            _ => continue,
        };
        if !node_never_became_ready(&event.node, timeline) {
            let exit = NodeExit {
                time_ns,
                node: event.node.clone(),
                expected: false,
                status: event.status.clone(),
                log_tail: event.log_tail.clone(),
            };
            crashes.push(Crash { node: &event.node, exit, event: Some(event) });
        }
    }
    crashes.sort_by_key(|it| it.exit.time_ns);
    crashes
}

fn find_unexpected_exits<'a>(
    timeline: &'a Timeline,
    events: &[(u64, &'a NodeCrashEvent)],
) -> Vec<Crash<'a>> {
    let mut crashes = Vec::new();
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
        crashes.push(Crash { node: &exit.node, exit: exit.clone(), event: own.map(|it| it.1) });
    }
    crashes
}

/// Returns whether the process of `event`, which exited at `exit_ns`, has completed an operation.
fn has_served(
    history: &History,
    timeline: &Timeline,
    event: &NodeCrashEvent,
    exit_ns: u64,
) -> bool {
    let Some(started_ns) = event.started_ns else { return false };
    let has_success_in = |span: Range<u64>| {
        history.operations.iter().any(|it| {
            it.outcome == Outcome::Ok
                && it.invoked_ns >= span.start
                && it.returned_ns().is_some_and(|returned_ns| returned_ns < span.end)
                && history.node(it) == Some(&event.node)
        })
    };
    // A client that succeeds while its node is down asks other nodes too.
    let previous =
        timeline.exits.iter().rfind(|it| it.node == event.node && it.time_ns <= started_ns);
    let asks_others = previous.is_some_and(|it| has_success_in(it.time_ns..started_ns));
    has_success_in(started_ns..exit_ns) && !asks_others
}

/// An exit before the workload `has_begun` is a failed start, unless it shows a bug or follows a
/// request.
fn describe_crash(crash: &Crash<'_>, has_begun: bool) -> RuleFinding {
    let Crash { node, exit, event } = crash;
    let status = &exit.status;
    let identity = event.map(|it| &it.crash);
    let context = event.map_or(CrashContext::Exit, |it| it.context);
    let request = event.and_then(|it| it.trial_request.as_ref());
    let ending = match identity {
        None => crash_kinds::describe_ending(exit),
        Some(crash) if status.is_empty() => describe_identity(crash),
        Some(crash) if crash.frame.is_none() && status.contains(&crash.error) => status.clone(),
        Some(crash) => format!("{status}, {}", describe_identity(crash)),
    };
    let at = seconds(exit.time_ns);
    let is_failed_start = !has_begun
        && matches!(context, CrashContext::Exit | CrashContext::Removal)
        && request.is_none()
        && !identity.is_some_and(|it| it.is_bug());
    let finding = if is_failed_start {
        let message = format!("node {node} exited before the first operation: {status}");
        let last_words = exit.log_tail.last().unwrap_or(status).clone();
        RuleFinding::new(Rule::Readiness, Verdict::HarnessError, message)
            .with_detail(FindingDetail::LastWords(last_words))
    } else {
        let mut message = match context {
            CrashContext::Child => format!("a child process of {node} crashed at {at}: {ending}"),
            _ => format!("node {node} exited unexpectedly at {at}: {ending}"),
        };
        match context {
            CrashContext::Removal => message += "; a membership change does not excuse that",
            CrashContext::FailedJoin => message += "; it had served, so it did not fail to join",
            _ => {}
        }
        if let Some(request) = request {
            message += &format!(
                "; this followed Squall's trial {}",
                printable(request, REQUEST_CHARS_MAX)
            );
        }
        RuleFinding::violation(Rule::Crash, ViolationClass::Crash, message)
    };
    let is_silent_child = context == CrashContext::Child && exit.log_tail.is_empty();
    let evidence = if is_silent_child { Vec::new() } else { log_evidence(node, &exit.log_tail) };
    // No earlier release has named the crash of a child.
    let earlier_kind = match identity {
        Some(identity) if context == CrashContext::Child => identity.key.clone(),
        _ => crash_kinds::kind_of(exit),
    };
    finding
        .with_evidence(evidence)
        .with_kind(ViolationKind::from_crash(identity, Some(earlier_kind)))
}

/// Returns a note on each crash that is no violation, by the crash's key.
pub fn crash_notes(history: &History, timeline: &Timeline) -> BTreeMap<String, Note> {
    let events = history.crash_reports();
    let forbidden = super::logs::find_forbidden_lines(history, timeline);
    let has_other_account = |event: &NodeCrashEvent| {
        let marker = event.pattern.replace('\\', "");
        let is_forbidden = forbidden.iter().any(|it| it.line.contains(&marker));
        is_forbidden
            || events.iter().any(|(time_ns, other)| match other.context {
                CrashContext::PortProbe => other.crash.key == event.crash.key,
                CrashContext::Child | CrashContext::ExcusedChild
                    if other.crash.key == event.crash.key =>
                {
                    true
                }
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
            CrashContext::Removal if !event.crash.is_bug() => {
                Note::excused(format!("{node} aborted at {at}: {what}"), Excuse::NotAMember)
            }
            CrashContext::Exit | CrashContext::Removal | CrashContext::Shortage
                if is_excused && event.crash.is_bug() =>
            {
                Note::excused(format!("{node} crashed at {at}: {what}"), Excuse::ExitAllowedByFault)
            }
            CrashContext::ExcusedChild => {
                let observation = format!("a child process of {node} crashed at {at}: {what}");
                Note::excused(observation, Excuse::ExitAllowedByFault)
            }
            CrashContext::Printed if !has_other_account(event) => {
                let observation =
                    format!("{node} logged a crash at {at} that did not end it: {what}");
                let pattern = event.pattern.replace(|it: char| it.is_control() || it == '\'', ".");
                Note::excused(observation, Excuse::NoBugEndedProcess(pattern))
            }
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
