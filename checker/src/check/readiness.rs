//! Checks that every node becomes ready at the start, and again within the recovery bound once all
//! faults are verifiably healed. The first failure is a harness error, the second a liveness
//! violation (docs/verdicts.md).
//!
//! Liveness is checked only if the harness itself never stalled, because a starved machine makes
//! any store look dead.

use super::crash::log_evidence;
use super::timeline::{InjectionRecord, ReadinessTrigger, ReadinessWait, Timeline};
use crate::finding::{RuleFinding, ViolationClass};
use crate::seconds::seconds;
use crate::verdict::Verdict;

const RULE: &str = "readiness";

/// Delay of the harness's ticker at which the system's slowness stops being evidence: four
/// heartbeats of 50 ms.
pub const STALL_MS: u64 = 200;

const NS_PER_MS: u64 = 1_000_000;

/// Returns a reason why a healthy store might have been slow at the end of the run: a harness
/// stall, or the first of the readiness and heal findings.
pub(super) fn slowness_excuse(
    timeline: &Timeline,
    recovery_findings: &[RuleFinding],
) -> Option<String> {
    let stalled = (timeline.worst_stall_ms >= STALL_MS)
        .then(|| format!("the harness itself stalled for {} ms", timeline.worst_stall_ms));
    stalled.or_else(|| recovery_findings.first().map(|finding| finding.message.clone()))
}

/// Returns a finding for each node that was not ready in time, in history order.
pub(super) fn check_readiness(timeline: &Timeline) -> Vec<RuleFinding> {
    let failed = timeline.readiness.iter().filter(|readiness| !readiness.ok);
    failed.filter_map(|readiness| not_ready_finding(readiness, timeline)).collect()
}

fn not_ready_finding(readiness: &ReadinessWait, timeline: &Timeline) -> Option<RuleFinding> {
    let found = match readiness.after {
        ReadinessTrigger::Start => {
            let message = format!(
                "node {} was not ready within {} of its start",
                readiness.node,
                format_wait_time(readiness)
            );
            RuleFinding::new(RULE, Verdict::HarnessError, message)
        }
        ReadinessTrigger::Restart | ReadinessTrigger::Recovery => {
            match heal_status_during_wait(readiness, timeline) {
                // A node that restarts during other faults may be waiting for its peers, so only the
                // wait after the last heal counts.
                HealStatus::StillActive(_) if readiness.after == ReadinessTrigger::Restart => {
                    return None;
                }
                HealStatus::StillActive(name) => {
                    inconclusive_finding(readiness, &format!("{name} was still active"))
                }
                HealStatus::Unverified(name) => inconclusive_finding(
                    readiness,
                    &format!("Squall could not confirm that {name} was healed"),
                ),
                HealStatus::Verified if timeline.worst_stall_ms >= STALL_MS => {
                    inconclusive_finding(
                        readiness,
                        &format!("the harness itself stalled for {} ms", timeline.worst_stall_ms),
                    )
                }
                HealStatus::Verified => {
                    let after = if readiness.after == ReadinessTrigger::Restart {
                        "its restart"
                    } else {
                        "the last heal"
                    };
                    let message = format!(
                        "node {} was not ready within {} of {after}",
                        readiness.node,
                        format_wait_time(readiness)
                    );
                    RuleFinding::violation(RULE, ViolationClass::Liveness, message)
                }
            }
        }
    };
    let reason = readiness.reason.iter().map(|reason| {
        format!(
            "last readiness check of {} at {}: {reason}",
            readiness.node,
            seconds(readiness.time_ns)
        )
    });
    Some(found.with_evidence(reason.chain(log_evidence(&readiness.node, &readiness.log_tail))))
}

fn inconclusive_finding(readiness: &ReadinessWait, why: &str) -> RuleFinding {
    let message = format!(
        "node {} was not ready within {}, but liveness cannot be checked: {why}",
        readiness.node,
        format_wait_time(readiness)
    );
    RuleFinding::new(RULE, Verdict::Unknown, message)
}

fn format_wait_time(readiness: &ReadinessWait) -> String {
    seconds(readiness.waited_ms.saturating_mul(NS_PER_MS))
}

/// Whether all faults were healed while the harness waited for a node.
enum HealStatus {
    Verified,
    StillActive(String),
    Unverified(String),
}

/// Examines every fault that started before the wait ended. Its heal must have been requested
/// before the wait started, and verified at any time.
fn heal_status_during_wait(readiness: &ReadinessWait, timeline: &Timeline) -> HealStatus {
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
