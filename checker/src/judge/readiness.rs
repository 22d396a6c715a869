//! Checks that every node becomes ready at the start, and again within the recovery bound once all
//! faults are verifiably healed. The first failure is a harness error, the second a liveness
//! violation (docs/verdicts.md).
//!
//! Liveness is checked only if the harness itself never stalled, because a starved machine makes
//! any store look dead.

use super::crash::log_evidence;
use super::timeline::{Injection, Readiness, Timeline, WaitedAfter};
use crate::finding::{Class, RuleFinding};
use crate::seconds::seconds;
use crate::verdict::Verdict;

const RULE: &str = "readiness";

/// Delay of the harness's ticker at which the system's slowness stops being evidence: four
/// heartbeats of 50 ms.
pub const STALL_MS: u64 = 200;

const NS_PER_MS: u64 = 1_000_000;

/// Returns a reason why a healthy store might have been slow at the end of the run: a harness
/// stall, or the first of the readiness and heal findings.
pub(super) fn restless(timeline: &Timeline, upkeep: &[RuleFinding]) -> Option<String> {
    let stalled = (timeline.worst_stall_ms >= STALL_MS)
        .then(|| format!("the harness itself stalled for {} ms", timeline.worst_stall_ms));
    stalled.or_else(|| upkeep.first().map(|finding| finding.message.clone()))
}

/// Returns a finding for each node that was not ready in time, in history order.
pub(super) fn findings(timeline: &Timeline) -> Vec<RuleFinding> {
    let failed = timeline.readiness.iter().filter(|readiness| !readiness.ok);
    failed.filter_map(|readiness| finding(readiness, timeline)).collect()
}

fn finding(readiness: &Readiness, timeline: &Timeline) -> Option<RuleFinding> {
    let found = match readiness.after {
        WaitedAfter::Start => {
            let message = format!(
                "node {} was not ready within {} of its start",
                readiness.node,
                bound(readiness)
            );
            RuleFinding::new(RULE, Verdict::HarnessError, message)
        }
        WaitedAfter::Restart | WaitedAfter::Recovery => match heal_before(readiness, timeline) {
            // A node that restarts during other faults may be waiting for its peers, so only the
            // wait after the last heal counts.
            Heal::StillInForce(_) if readiness.after == WaitedAfter::Restart => return None,
            Heal::StillInForce(name) => unknown(readiness, &format!("{name} was still active")),
            Heal::Unproved(name) => {
                unknown(readiness, &format!("Squall could not confirm that {name} was healed"))
            }
            Heal::Proved if timeline.worst_stall_ms >= STALL_MS => unknown(
                readiness,
                &format!("the harness itself stalled for {} ms", timeline.worst_stall_ms),
            ),
            Heal::Proved => {
                let after = if readiness.after == WaitedAfter::Restart {
                    "its restart"
                } else {
                    "the last heal"
                };
                let message = format!(
                    "node {} was not ready within {} of {after}",
                    readiness.node,
                    bound(readiness)
                );
                RuleFinding::broken(RULE, Class::Liveness, message)
            }
        },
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

fn unknown(readiness: &Readiness, why: &str) -> RuleFinding {
    let message = format!(
        "node {} was not ready within {}, but liveness cannot be checked: {why}",
        readiness.node,
        bound(readiness)
    );
    RuleFinding::new(RULE, Verdict::Unknown, message)
}

fn bound(readiness: &Readiness) -> String {
    seconds(readiness.waited_ms.saturating_mul(NS_PER_MS))
}

/// Whether all faults were healed while the harness waited for a node.
enum Heal {
    Proved,
    StillInForce(String),
    Unproved(String),
}

/// Examines every fault that started before the wait ended. Its heal must have been requested
/// before the wait started, and verified at any time.
fn heal_before(readiness: &Readiness, timeline: &Timeline) -> Heal {
    // The wait is recorded in whole milliseconds; subtract one to allow for rounding.
    let wait_ns = readiness.waited_ms.saturating_sub(1).saturating_mul(NS_PER_MS);
    let wait_began_ns = readiness.time_ns.saturating_sub(wait_ns);
    let began = |injection: &&Injection| {
        injection.began_ns().is_some_and(|began_ns| began_ns <= readiness.time_ns)
    };
    let mut unproved = None;
    for injection in timeline.injected().filter(began) {
        match injection.heal_asked_ns {
            Some(heal_asked_ns) if heal_asked_ns <= wait_began_ns => {
                if injection.healed != Some(true) {
                    unproved.get_or_insert_with(|| injection.name());
                }
            }
            _ => return Heal::StillInForce(injection.name()),
        }
    }
    unproved.map_or(Heal::Proved, Heal::Unproved)
}
