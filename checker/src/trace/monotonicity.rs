//! Rule K2: a replica's version of a key never decreases, even across restarts.
//!
//! Replicas merge by maximum. A restarted replica first traces the versions that it recovered from
//! its log (`replayed`), in one batch with `start`. The first event of another kind therefore marks
//! the end of recovery.
//!
//! A replica only drops a key by reaping its tombstone; [`reaped`] checks that the
//! deleted values do not return. For version vectors, [`replaced`] takes over the
//! comparison, and [`transitivity`] checks the vectors themselves.

use std::collections::{BTreeMap, BTreeSet};

use squall_record::trace::ValueVersion;
use squall_record::trace::quorum::QuorumEvent;

use super::context::{QuorumEventRef, QuorumTraceContext};
use super::event::QuorumTraceEvent;
use super::read::NodeTrace;
use super::violations::QuorumViolations;
use super::{reaped, replaced, transitivity};

pub(super) fn check<'a>(context: &'a QuorumTraceContext<'a>) -> QuorumViolations<'a> {
    let mut violations = QuorumViolations::default();
    for trace in context.traces() {
        check_node(context, trace, &mut violations);
        replaced::check_node(context, trace, &mut violations);
        reaped::check_node(context, trace, &mut violations);
    }
    transitivity::check(context, &mut violations);
    violations
}

fn check_node<'a>(
    context: &'a QuorumTraceContext<'a>,
    trace: &'a NodeTrace,
    violations: &mut QuorumViolations<'a>,
) {
    let mut newest: BTreeMap<&str, (&ValueVersion, &QuorumTraceEvent)> = BTreeMap::new();
    // Keys stored in this incarnation, and keys of earlier incarnations that are not recovered yet.
    let mut stored: Vec<&str> = Vec::new();
    let mut unrecovered: BTreeSet<&str> = BTreeSet::new();
    for event in &trace.events {
        let event_ref = QuorumEventRef { trace, event };
        let put = match &event.kind {
            QuorumEvent::Start(_) => {
                unrecovered.extend(stored.drain(..));
                continue;
            }
            QuorumEvent::Reap { key, replayed, .. } => {
                newest.remove(key.as_ref());
                stored.retain(|stored| *stored != key.as_ref());
                unrecovered.remove(key.as_ref());
                if *replayed {
                    continue;
                }
                None
            }
            // Version vectors are only partially ordered; `replaced` checks those puts.
            QuorumEvent::Put { vector, .. } if !vector.is_empty() => continue,
            QuorumEvent::Put { key, version, replayed, .. } => Some((key, version, *replayed)),
            _ => None,
        };
        if !put.is_some_and(|(.., replayed)| replayed) {
            for key in std::mem::take(&mut unrecovered) {
                // Forget the lost version, so that later puts are not compared with it.
                if let Some(held) = newest.remove(key) {
                    report_key_lost_in_restart(context, event_ref, key, held, violations);
                }
            }
        }
        if let Some((key, version, _)) = put {
            unrecovered.remove(key.as_ref());
            stored.push(key);
            check_put_does_not_regress(context, event_ref, (key, version), &mut newest, violations);
        }
    }
}

fn report_key_lost_in_restart<'a>(
    context: &'a QuorumTraceContext<'a>,
    event_ref: QuorumEventRef<'a>,
    key: &'a str,
    last_stored: (&'a ValueVersion, &'a QuorumTraceEvent),
    violations: &mut QuorumViolations<'a>,
) {
    let QuorumEventRef { trace, event } = event_ref;
    violations.add(event_ref, move || {
        let (version, last_stored) = last_stored;
        let message = format!(
            "{} lost key `{key}` in a restart; it held version {version} before the restart",
            trace.node
        );
        let is_start = |other: &&QuorumTraceEvent| {
            other.incarnation_index == event.incarnation_index
                && matches!(other.kind, QuorumEvent::Start(_))
        };
        let start = trace.events.iter().find(is_start).map(|event| QuorumEventRef { trace, event });
        let start = start.map(|start| {
            format!("{}; the node's log had no record of this key", context.format_evidence(start))
        });
        let last_stored = context.format_evidence(QuorumEventRef { trace, event: last_stored });
        (message, [last_stored].into_iter().chain(start).collect())
    });
}

fn check_put_does_not_regress<'a>(
    context: &'a QuorumTraceContext<'a>,
    event_ref: QuorumEventRef<'a>,
    (key, version): (&'a str, &'a ValueVersion),
    latest_by_key: &mut BTreeMap<&'a str, (&'a ValueVersion, &'a QuorumTraceEvent)>,
    violations: &mut QuorumViolations<'a>,
) {
    if let Some((before, held)) = latest_by_key.insert(key, (version, event_ref.event))
        && version < before
    {
        violations.add(event_ref, move || {
            let message = format!(
                "{} regressed from version {before} to version {version} of key `{key}`",
                event_ref.trace.node
            );
            let held = QuorumEventRef { event: held, ..event_ref };
            (message, vec![context.format_evidence(held), context.format_evidence(event_ref)])
        });
    }
}
