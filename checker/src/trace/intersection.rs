//! Rule K4: with R + W > N, every read quorum intersects the quorum of the preceding write.
//!
//! W and R of the N home replicas always share a node, but need not if a reply or acknowledgement
//! came from another node, as with hinted handoff. Each get is compared with the last successful
//! put whose Lamport timestamp is below the get's. With fixed home replicas this is sound even if
//! the two are concurrent.

use std::collections::BTreeMap;

use squall_record::trace::quorum::{QuorumCompletion, QuorumEvent, QuorumFunction};
use squall_record::trace::{SharedStr, TraceOutcome};

use super::context::{QuorumEventRef, QuorumTraceContext};
use super::event::is_acknowledged_write;
use super::violations::QuorumViolations;
use crate::sorting::LightSort as _;

pub(super) fn check<'a>(context: &'a QuorumTraceContext<'a>) -> QuorumViolations<'a> {
    let mut violations = QuorumViolations::default();
    let puts = acknowledged_puts(context);
    for trace in context.traces() {
        let mut pending: BTreeMap<u64, QuorumEventRef<'a>> = BTreeMap::new();
        for event in &trace.events {
            let event_ref = QuorumEventRef { trace, event };
            match &event.kind {
                QuorumEvent::Start(_) => pending.clear(),
                QuorumEvent::Get { op, .. } => {
                    pending.insert(op.number, event_ref);
                }
                QuorumEvent::Done(done) if done.f == QuorumFunction::Get => {
                    let get = pending.remove(&done.op.number);
                    if let (Some(get), TraceOutcome::Ok) = (get, done.outcome) {
                        check_get_overlaps_last_put(
                            context,
                            get,
                            puts.get(&done.key),
                            &mut violations,
                        );
                    }
                }
                _ => {}
            }
        }
    }
    violations
}

/// Returns each key's successful puts, sorted by Lamport timestamp.
fn acknowledged_puts<'a>(
    context: &QuorumTraceContext<'a>,
) -> BTreeMap<&'a SharedStr, Vec<(QuorumEventRef<'a>, &'a QuorumCompletion)>> {
    let mut puts: BTreeMap<&SharedStr, Vec<(QuorumEventRef<'a>, &QuorumCompletion)>> =
        BTreeMap::new();
    for event_ref in context.events() {
        if let QuorumEvent::Done(done) = &event_ref.event.kind
            && is_acknowledged_write(done)
        {
            puts.entry(&done.key).or_default().push((event_ref, done));
        }
    }
    for puts in puts.values_mut() {
        puts.light_sort_by_key(|(event_ref, _)| event_ref.event.lamport);
    }
    puts
}

fn check_get_overlaps_last_put<'a>(
    context: &'a QuorumTraceContext<'a>,
    get: QuorumEventRef<'a>,
    puts: Option<&Vec<(QuorumEventRef<'a>, &'a QuorumCompletion)>>,
    violations: &mut QuorumViolations<'a>,
) {
    let QuorumEvent::Get { key, replies, .. } = &get.event.kind else { return };
    let settings = get.node_settings();
    if settings.r.saturating_add(settings.w) <= settings.n {
        return;
    }
    let Some(puts) = puts else { return };
    let n_before = puts.partition_point(|(put, _)| put.event.lamport < get.event.lamport);
    let Some((put, done)) = n_before.checked_sub(1).map(|last| puts[last]) else {
        return;
    };
    let intersects = replies.iter().any(|reply| done.acks.contains(&reply.node));
    if !intersects {
        violations.add(get, move || {
            let message = format!(
                "read and write quorums did not intersect: none of the nodes that replied to a \
                 get of key `{key}` had acknowledged the last put before that get"
            );
            (message, vec![context.format_evidence(put), context.format_evidence(get)])
        });
    }
}
