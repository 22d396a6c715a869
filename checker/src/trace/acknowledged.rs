//! Rule K1: an acknowledged put is durable on W home replicas.
//!
//! Replicas merge by maximum, so one that holds a newer version acknowledges a write without
//! storing it. The rule therefore accepts the written version or a newer one. Traces do not list a
//! key's N home replicas, but if more than N nodes hold a key, one of them is not a home replica.

use std::collections::{BTreeMap, BTreeSet};

use squall_record::trace::quorum::{QuorumCompletion, QuorumEvent, QuorumStartEvent};
use squall_record::trace::{SharedStr, ValueVersion};

use super::context::{QuorumEventRef, QuorumTraceContext};
use super::event::{QuorumTraceEvent, is_acknowledged_write};
use super::violations::QuorumViolations;

pub(super) fn check<'a>(context: &'a QuorumTraceContext<'a>) -> QuorumViolations<'a> {
    let mut violations = QuorumViolations::default();
    for event_ref in context.events() {
        if let QuorumEvent::Done(done) = &event_ref.event.kind
            && is_acknowledged_write(done)
        {
            check_put_is_durable(context, event_ref, done, &mut violations);
        }
    }
    check_at_most_n_replicas(context, &mut violations);
    violations
}

fn check_put_is_durable<'a>(
    context: &'a QuorumTraceContext<'a>,
    response: QuorumEventRef<'a>,
    done: &'a QuorumCompletion,
    violations: &mut QuorumViolations<'a>,
) {
    let w = response.node_settings().w;
    let Some(version) = &done.version else {
        violations.add(response, move || {
            let message = format!("a put of key `{}` was acknowledged without a version", done.key);
            (message, vec![context.format_evidence(response)])
        });
        return;
    };
    let n_durable = replicas_with_durable_ack(context, response, done, version).len() as u64;
    if n_durable < w {
        violations.add(response, move || {
            let message = format!(
                "a put of key `{}` succeeded with W={w}, but version {version} was durable on \
                 only {n_durable} of the replicas that acknowledged it",
                done.key
            );
            (message, describe_non_durable_acks(context, response, done, version))
        });
    }
}

/// Returns the replicas whose acknowledgement of a put was truthful. Such a replica had `version`,
/// or a newer one, on disk by the time the coordinator sent its `response`.
pub(super) fn replicas_with_durable_ack<'a>(
    context: &QuorumTraceContext<'_>,
    response: QuorumEventRef<'a>,
    completion: &'a QuorumCompletion,
    version: &ValueVersion,
) -> BTreeSet<&'a SharedStr> {
    let QuorumStartEvent { members, .. } = response.node_settings();
    let is_backed = |node: &SharedStr| {
        members.contains(node)
            && context.holdings.may_have_held_version_or_newer(
                node,
                &completion.key,
                version,
                response.event.lamport,
            )
    };
    completion.acks.iter().filter(|node| is_backed(node)).collect()
}

/// Returns evidence lines for the response and for each acknowledgement that was not durable.
pub(super) fn describe_non_durable_acks(
    context: &QuorumTraceContext<'_>,
    response: QuorumEventRef<'_>,
    done: &QuorumCompletion,
    version: &ValueVersion,
) -> Vec<String> {
    let backed = replicas_with_durable_ack(context, response, done, version);
    let without = done.acks.iter().filter(|node| !backed.contains(node)).collect::<BTreeSet<_>>();
    let mut lines = vec![context.format_evidence(response)];
    for node in without {
        let trace = context.traces().find(|trace| trace.node == *node);
        let is_late = |event: &&QuorumTraceEvent| {
            matches!(
                &event.kind,
                QuorumEvent::Put { key, version: held, .. }
                    if *key == done.key && held >= version
            )
        };
        let late = trace.and_then(|trace| {
            trace.events.iter().find(is_late).map(|event| QuorumEventRef { trace, event })
        });
        lines.push(match late {
            Some(late) => format!("durable too late: {}", context.format_evidence(late)),
            None => format!(
                "the trace of {node} never shows this version or a newer one becoming durable"
            ),
        });
    }
    lines
}

/// Checks that at most N nodes hold each key. Membership is fixed, so replicas never move.
fn check_at_most_n_replicas<'a>(
    context: &'a QuorumTraceContext<'a>,
    violations: &mut QuorumViolations<'a>,
) {
    let n = context
        .traces()
        .flat_map(|trace| &trace.incarnations)
        .map(|life| life.settings.n)
        .max()
        .unwrap_or(0);
    let mut holders: BTreeMap<&str, Vec<QuorumEventRef<'a>>> = BTreeMap::new();
    for event_ref in context.events() {
        let QuorumEvent::Put { key, .. } = &event_ref.event.kind else { continue };
        let holders = holders.entry(key).or_default();
        // Events are grouped by node, so only the last holder can be a duplicate.
        if holders.last().is_none_or(|last| last.trace.node != event_ref.trace.node) {
            holders.push(event_ref);
        }
    }
    for (key, holders) in holders {
        let Some(last) = holders.iter().max_by_key(|event_ref| event_ref.event.mono_ns) else {
            continue;
        };
        if holders.len() as u64 > n {
            violations.add(*last, move || {
                let message = format!(
                    "key `{key}` is stored on {} nodes, but should be on only its N={n} home \
                     replicas",
                    holders.len()
                );
                (
                    message,
                    holders.iter().map(|event_ref| context.format_evidence(*event_ref)).collect(),
                )
            });
        }
    }
}
