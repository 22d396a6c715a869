//! Checks that every node becomes ready at the start, and again within the recovery bound once all
//! faults are verifiably healed. The first failure is a harness error, the second a liveness
//! violation (docs/verdicts.md).
//!
//! Liveness is checked only if the harness itself never stalled, because a starved machine makes
//! any store look dead.

use super::crash::log_evidence;
use crate::finding::{FindingDetail, Rule};
use crate::finding::{RuleFinding, ViolationClass};
use crate::history::History;
use crate::history::mark::HarnessEvent;
use crate::history::mark::ReadinessWaitReason;
use crate::history::timeline::{InjectionRecord, NodeReadinessWait, Timeline};
use crate::seconds::seconds;
use crate::verdict::Verdict;

/// Shortest harness stall that excuses a slow response from the system under test. A stall is a
/// period in which the harness gets no CPU time. The value equals four heartbeat intervals of 50
/// ms.
pub const STALL_MS: u64 = 200;

const NS_PER_MS: u64 = 1_000_000;

/// Returns an explanation for slowness at the end of the run that is not the store's fault, if
/// there is one. Either the harness was starved of CPU, or `recovery_findings` shows that a node
/// was not ready or a fault was not healed.
pub(super) fn excuse_for_slow_recovery(
    timeline: &Timeline,
    recovery_findings: &[RuleFinding],
) -> Option<String> {
    describe_stall(timeline).or_else(|| recovery_findings.first().map(|it| it.message.clone()))
}

/// Describes the harness's longest stall, if that could make any store look dead.
pub(super) fn describe_stall(timeline: &Timeline) -> Option<String> {
    match timeline.worst_stall_ms {
        ..STALL_MS => None,
        stall_ms => Some(format!("the harness itself stalled for {stall_ms} ms")),
    }
}

/// Returns a finding for each node that was not ready in time, in history order.
pub(super) fn check_readiness(history: &History) -> Vec<RuleFinding> {
    let timeline = history.timeline();
    let lacks_members = history.has_event(|it| matches!(it, HarnessEvent::NotRejoined(_)));
    let failed = timeline.readiness.iter().filter(|readiness| !readiness.ok);
    failed.filter_map(|readiness| not_ready_finding(readiness, timeline, lacks_members)).collect()
}

fn not_ready_finding(
    readiness: &NodeReadinessWait,
    timeline: &Timeline,
    lacks_members: bool,
) -> Option<RuleFinding> {
    let found = match readiness.after {
        ReadinessWaitReason::Start => {
            let message = describe_failure(readiness, Some("its start"));
            RuleFinding::new(Rule::Readiness, Verdict::HarnessError, message)
        }
        ReadinessWaitReason::Restart | ReadinessWaitReason::Recovery => {
            match heal_status_during_wait(readiness, timeline) {
                // A node that restarts during other faults may be waiting for its peers, so only
                // the wait after the last heal counts.
                HealStatus::StillActive(_) if readiness.after == ReadinessWaitReason::Restart => {
                    return None;
                }
                HealStatus::StillActive(name) => {
                    inconclusive_finding(readiness, &format!("{name} was still active"))
                }
                HealStatus::Unverified(name) => inconclusive_finding(
                    readiness,
                    &format!("Squall could not confirm that {name} was healed"),
                ),
                HealStatus::Verified if lacks_members => {
                    inconclusive_finding(readiness, "a member that Squall removed has not rejoined")
                }
                HealStatus::Verified => {
                    let after = if readiness.after == ReadinessWaitReason::Restart {
                        "its restart"
                    } else {
                        "the last heal"
                    };
                    let message = describe_failure(readiness, Some(after));
                    RuleFinding::violation(Rule::Readiness, ViolationClass::Liveness, message)
                }
            }
        }
    };
    let node = &readiness.node;
    let last_check = match &readiness.reason {
        Some(reason) if !readiness.has_exited() => Some(format!(
            "last readiness check of {node} at {}: {reason}",
            seconds(readiness.time_ns)
        )),
        _ => None,
    };
    let mut evidence = log_evidence(node, &readiness.log_tail);
    let last_words = match (readiness.log_tail.last(), &readiness.reason) {
        (Some(line), _) => line.clone(),
        (None, Some(response)) if last_check.is_some() => response.clone(),
        (None, _) => evidence.concat(),
    };
    // Summaries quote the last line, so it must be the one that names the cause.
    let at = if readiness.log_tail.is_empty() { evidence.len() } else { 0 };
    evidence.splice(at..at, last_check);
    Some(found.with_detail(FindingDetail::LastWords(last_words)).with_evidence(evidence))
}

fn inconclusive_finding(readiness: &NodeReadinessWait, why: &str) -> RuleFinding {
    let failure = describe_failure(readiness, None);
    RuleFinding::new(
        Rule::Readiness,
        Verdict::Unknown,
        format!("{failure}, but liveness cannot be checked: {why}"),
    )
}

/// Says how the node failed to become ready. `event` names what the wait followed.
fn describe_failure(readiness: &NodeReadinessWait, event: Option<&str>) -> String {
    let node = &readiness.node;
    if readiness.has_exited()
        && let Some(reason) = &readiness.reason
    {
        let after = event.map(|event| format!(" after {event}")).unwrap_or_default();
        return format!("node {node} did not become ready{after}: {reason}");
    }
    let waited = seconds(readiness.waited_ms.saturating_mul(NS_PER_MS));
    let of = event.map(|event| format!(" of {event}")).unwrap_or_default();
    format!("node {node} was not ready within {waited}{of}")
}

/// Whether the cluster was free of faults while the harness waited for a node to become ready. If
/// not, or if unsure, the variant holds the name of the fault in question.
enum HealStatus {
    Verified,
    StillActive(String),
    Unverified(String),
}

/// Returns whether the cluster was free of faults while the harness waited for a node to become
/// ready.
///
/// Each fault's heal must have been requested before the wait began. The probe that confirms the
/// heal may come later. Faults that began after the wait are ignored.
fn heal_status_during_wait(readiness: &NodeReadinessWait, timeline: &Timeline) -> HealStatus {
    // The wait is recorded in whole milliseconds; subtract one to allow for rounding.
    let wait_ns = readiness.waited_ms.saturating_sub(1).saturating_mul(NS_PER_MS);
    let wait_began_ns = readiness.time_ns.saturating_sub(wait_ns);
    let began = |injection: &&InjectionRecord| {
        injection.began_ns().is_some_and(|began_ns| began_ns <= readiness.time_ns)
    };
    let mut unverified = None;
    for injection in timeline.injected().filter(began) {
        match injection.heal_asked_ns {
            Some(heal_asked_ns) if heal_asked_ns <= wait_began_ns => {
                if injection.healed != Some(true) {
                    unverified.get_or_insert_with(|| injection.name());
                }
            }
            _ => return HealStatus::StillActive(injection.name()),
        }
    }
    unverified.map_or(HealStatus::Verified, HealStatus::Unverified)
}
