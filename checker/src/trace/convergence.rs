//! Rule K7: some time after the last heal, all home replicas hold the same version of each key.
//!
//! The rule applies only to stores with anti-entropy, whose `start` event has `anti_entropy_ms`:
//! the longest interval between two exchanges of a pair of replicas. It needs a fault-free period
//! of at least [`ROUNDS`] intervals, and checks the keys that were not written in that time. Traces
//! do not list home replicas, so every node that ever held the key counts; K1 checks that there are
//! at most N.

use std::collections::BTreeMap;

use squall_record::trace::quorum::QuorumEvent;
use squall_record::trace::{SharedStr, ValueVersion};

use super::TraceCheckRunInfo;
use super::context::{QuorumEventRef, QuorumTraceContext};
use super::violations::QuorumViolations;

/// Anti-entropy rounds allowed for convergence. An update may need one round per hop, and N is at
/// most about five.
const ROUNDS: u64 = 8;

/// Extra time allowed for convergence on a loaded machine.
const GRACE_NS: u64 = 2_000_000_000;

const NS_PER_MS: u64 = 1_000_000;

pub(super) fn check<'a>(
    context: &'a QuorumTraceContext<'a>,
    conditions: &TraceCheckRunInfo,
) -> QuorumViolations<'a> {
    let mut violations = QuorumViolations::default();
    let Some(due_ns) = convergence_cutoff_ns(context, conditions) else {
        return violations;
    };
    for (key, holders) in final_versions(context) {
        let newest_of_all = holders.values().map(|held| held.newest).max();
        let is_quiet = holders.values().all(|held| held.first_put.event.mono_ns <= due_ns);
        let Some(newest) = newest_of_all.filter(|_| is_quiet) else {
            continue;
        };
        let behind = holders.values().find(|held| held.newest < newest);
        let ahead = holders.values().find(|held| held.newest == newest);
        if let (Some(behind), Some(ahead)) = (behind, ahead) {
            let (behind, ahead) = (*behind, *ahead);
            violations.add(behind.first_put, move || {
                let node = &behind.first_put.trace.node;
                let message = format!(
                    "replicas did not converge: after a long period without writes or partitions, \
                     {node} still holds version {} of key `{key}`, while other replicas hold \
                     {newest}",
                    behind.newest
                );
                (
                    message,
                    vec![
                        context.format_evidence(ahead.first_put),
                        context.format_evidence(behind.first_put),
                    ],
                )
            });
        }
    }
    violations
}

/// The newest version of a key on one replica, and the event that first stored it.
#[derive(Clone, Copy)]
struct ReplicaFinalVersion<'a> {
    newest: &'a ValueVersion,
    first_put: QuorumEventRef<'a>,
}

fn final_versions<'a>(
    context: &'a QuorumTraceContext<'a>,
) -> BTreeMap<&'a SharedStr, BTreeMap<&'a SharedStr, ReplicaFinalVersion<'a>>> {
    let mut holders: BTreeMap<&SharedStr, BTreeMap<&SharedStr, ReplicaFinalVersion<'a>>> =
        BTreeMap::new();
    for event_ref in context.events() {
        let QuorumEvent::Put { key, version, .. } = &event_ref.event.kind else {
            continue;
        };
        let first = ReplicaFinalVersion { newest: version, first_put: event_ref };
        let held = holders.entry(key).or_default().entry(&event_ref.trace.node).or_insert(first);
        if held.newest < version {
            *held = first;
        }
    }
    holders
}

/// Returns the time before which a write must have happened for its replicas to be required to
/// converge. Later writes had too little time before the run ended.
///
/// Returns `None` if convergence cannot be required at all: the fault-free period is too short, or
/// some node has no anti-entropy, was down or has an incomplete trace.
fn convergence_cutoff_ns(
    context: &QuorumTraceContext<'_>,
    run_info: &TraceCheckRunInfo,
) -> Option<u64> {
    let period = run_info.calm.as_ref().filter(|_| run_info.settled)?;
    let mut longest_ms = 0;
    for trace in context.traces() {
        let interval_ms = trace.incarnations.last()?.settings.anti_entropy_ms;
        if interval_ms == 0 {
            return None;
        }
        let is_live = trace.error.is_none() && period.live.contains(trace.node.as_ref());
        longest_ms = longest_ms.max(interval_ms);
        if !is_live {
            return None;
        }
    }
    let until_ns = run_info.origin_ns.saturating_add(period.until_ns);
    let from_ns = run_info.origin_ns.saturating_add(period.from_ns);
    let need_ns = longest_ms.saturating_mul(ROUNDS * NS_PER_MS).saturating_add(GRACE_NS);
    let due_ns = until_ns.checked_sub(need_ns)?;
    (due_ns >= from_ns).then_some(due_ns)
}
