//! Rule K5: a get returns the newest version among the replies of at least R replicas. Each replied
//! version must be durable, and any required write-back must be complete.
//!
//! Following Attiya, Bar-Noy and Dolev (1995), a read makes its result durable on a write quorum
//! before returning, or a later read could return an older value. The write-back may be skipped if
//! enough replies already carry the version (`min_replies_to_skip_write_back`), and is not required
//! of a node that has it disabled.

use std::collections::{BTreeMap, BTreeSet};

use squall_record::trace::quorum::{QuorumCompletion, QuorumEvent, QuorumFunction, TracedReply};
use squall_record::trace::{SharedStr, TraceOutcome, ValueVersion};

use super::acknowledged::{describe_non_durable_acks, replicas_with_durable_ack};
use super::context::{QuorumEventRef, QuorumTraceContext};
use super::event::min_replies_to_skip_write_back;
use super::read::NodeTrace;
use super::violations::QuorumViolations;

/// The traced state of a get that has not completed yet.
#[derive(Clone, Copy)]
struct InFlightQuorumGet<'a> {
    event_ref: QuorumEventRef<'a>,
    replies: &'a [TracedReply],
    write_back: Option<bool>,
}

/// Checks that every get returned the newest version among its replicas' replies.
pub(super) fn check<'a>(context: &'a QuorumTraceContext<'a>) -> QuorumViolations<'a> {
    let mut violations = QuorumViolations::default();
    for trace in context.traces() {
        check_node(context, trace, &mut violations);
    }
    violations
}

fn check_node<'a>(
    context: &'a QuorumTraceContext<'a>,
    trace: &'a NodeTrace,
    violations: &mut QuorumViolations<'a>,
) {
    let mut pending: BTreeMap<u64, InFlightQuorumGet<'_>> = BTreeMap::new();
    for event in &trace.events {
        let event_ref = QuorumEventRef { trace, event };
        match &event.kind {
            // Gets from an earlier incarnation never complete.
            QuorumEvent::Start(_) => pending.clear(),
            QuorumEvent::Get { op, key, replies } => {
                check_replies(context, event_ref, key, replies, violations);
                pending
                    .insert(op.number, InFlightQuorumGet { event_ref, replies, write_back: None });
            }
            QuorumEvent::WriteBack { op, needed, .. } => {
                if let Some(get) = pending.get_mut(&op.number) {
                    get.write_back = Some(*needed);
                }
            }
            QuorumEvent::Done(done) if done.f == QuorumFunction::Get => {
                let get = pending.remove(&done.op.number);
                if done.outcome == TraceOutcome::Ok {
                    check_get_response(context, event_ref, done, get, violations);
                }
            }
            _ => {}
        }
    }
}

/// Checks that each replica replied with a version that it held durably.
fn check_replies<'a>(
    context: &'a QuorumTraceContext<'a>,
    event_ref: QuorumEventRef<'a>,
    key: &'a SharedStr,
    replies: &'a [TracedReply],
    violations: &mut QuorumViolations<'a>,
) {
    for TracedReply { node, version, .. } in replies {
        if let Some(version) = version
            && !context.holdings.may_have_held_version(node, key, version, event_ref.event.lamport)
        {
            violations.add(event_ref, move || {
                let message = format!(
                    "{node} returned version {version} of key `{key}` before that version was \
                     durable on the node"
                );
                let put = |other: &QuorumEventRef<'_>| {
                    let candidate = (&other.trace.node, &other.event.kind);
                    matches!(
                        candidate,
                        (at, QuorumEvent::Put { key: put, version: held, .. })
                            if at == node && put == key && held == version
                    )
                };
                let held = context.events().find(put).map_or_else(
                    || format!("the trace of {node} never shows this version becoming durable"),
                    |put| format!("durable too late: {}", context.format_evidence(put)),
                );
                (message, vec![context.format_evidence(event_ref), held])
            });
        }
    }
}

fn check_get_response<'a>(
    context: &'a QuorumTraceContext<'a>,
    response: QuorumEventRef<'a>,
    done: &'a QuorumCompletion,
    get: Option<InFlightQuorumGet<'a>>,
    violations: &mut QuorumViolations<'a>,
) {
    let (r, key) = (response.node_settings().r, &done.key);
    let evidence = move || {
        get.map(|get| get.event_ref)
            .into_iter()
            .chain([response])
            .map(|event_ref| context.format_evidence(event_ref))
            .collect()
    };
    let replies = get.map_or(&[][..], |get| get.replies);
    let n_replies = count_distinct_nodes(replies.iter());
    let newest = replies.iter().filter_map(|reply| reply.version.as_ref()).max();
    if n_replies < r {
        violations.add(response, move || {
            let nodes = if n_replies == 1 { "node" } else { "nodes" };
            let message = format!(
                "a get of key `{key}` completed with replies from only {n_replies} {nodes}, \
                 although R={r}"
            );
            (message, evidence())
        });
    } else if done.version.as_ref() != newest {
        violations.add(response, move || {
            let describe = |version: Option<_>| {
                version.map_or_else(|| "nothing".into(), |version| format!("version {version}"))
            };
            let (returned, newest) = (describe(done.version.as_ref()), describe(newest));
            let message = format!(
                "a get of key `{key}` returned {returned}, but the newest version in the \
                 replicas' replies was {newest}"
            );
            (message, evidence())
        });
    } else if let (Some(get), Some(newest)) = (get, newest) {
        check_write_back(context, response, done, (get, newest), violations);
    }
}

fn check_write_back<'a>(
    context: &'a QuorumTraceContext<'a>,
    response: QuorumEventRef<'a>,
    done: &'a QuorumCompletion,
    (get, newest): (InFlightQuorumGet<'a>, &'a ValueVersion),
    violations: &mut QuorumViolations<'a>,
) {
    let settings = response.node_settings();
    let n_holders = count_distinct_nodes(
        get.replies.iter().filter(|reply| reply.version.as_ref() == Some(newest)),
    );
    let needs_write_back =
        settings.write_back && n_holders < min_replies_to_skip_write_back(settings);
    if !needs_write_back && get.write_back != Some(true) {
        return;
    }
    let n_durable = replicas_with_durable_ack(context, response, done, newest).len() as u64;
    if n_durable < settings.w {
        violations.add(response, move || {
            let message = format!(
                "a get of key `{}` returned version {newest} before the write-back was complete: \
                 {n_holders} of the {} replicas that replied had that version, and the write-back \
                 needed W={} durable copies but had only {n_durable}",
                done.key,
                count_distinct_nodes(get.replies.iter()),
                settings.w
            );
            let get = context.format_evidence(get.event_ref);
            (
                message,
                [get]
                    .into_iter()
                    .chain(describe_non_durable_acks(context, response, done, newest))
                    .collect(),
            )
        });
    }
}

fn count_distinct_nodes<'a>(replies: impl Iterator<Item = &'a TracedReply>) -> u64 {
    replies.map(|reply| &reply.node).collect::<BTreeSet<_>>().len() as u64
}
