//! Rule K10: every version on a replica was created for a client's write.
//!
//! A coordinator traces each version that it assigns before any replica receives it. Versions carry
//! sequence numbers, so a number that was passed without an `assign` event for the key belongs to
//! no write. Numbers above an incarnation's last traced one are not checked, because the trace may
//! be truncated. A version that a coordinator replays from its own log counts as assigned.

use rustc_hash::{FxHashMap, FxHashSet};
use squall_record::trace::quorum::QuorumEvent;
use squall_record::trace::{SharedStr, ValueVersion};

use super::context::{QuorumEventRef, QuorumTraceContext};
use super::violations::QuorumViolations;

pub(super) fn check<'a>(context: &'a QuorumTraceContext<'a>) -> QuorumViolations<'a> {
    let mut violations = QuorumViolations::default();
    // Never iterated, so the hash order cannot affect the result.
    let mut assigned: FxHashSet<(&SharedStr, &ValueVersion)> = FxHashSet::default();
    let mut last: FxHashMap<(&SharedStr, u64), u64> = FxHashMap::default();
    for event_ref in context.events() {
        match &event_ref.event.kind {
            QuorumEvent::Assign { key, version, .. } => {
                assigned.insert((key, version));
                let last = last.entry((&version.node, version.incarnation)).or_default();
                *last = version.sequence.max(*last);
            }
            QuorumEvent::Put { key, version, replayed: true, .. }
                if version.node == event_ref.trace.node =>
            {
                assigned.insert((key, version));
            }
            _ => {}
        }
    }
    for event_ref in context.events() {
        let QuorumEvent::Put { key, version, .. } = &event_ref.event.kind else { continue };
        let last_traced = last.get(&(&version.node, version.incarnation));
        if last_traced.is_some_and(|last| version.sequence <= *last)
            && !assigned.contains(&(key, version))
        {
            report_unassigned_version(context, event_ref, (key, version), &mut violations);
        }
    }
    violations
}

fn report_unassigned_version<'a>(
    context: &'a QuorumTraceContext<'a>,
    event_ref: QuorumEventRef<'a>,
    (key, version): (&'a SharedStr, &'a ValueVersion),
    violations: &mut QuorumViolations<'a>,
) {
    violations.add(event_ref, move || {
        let message = format!(
            "{} holds version {version} of key `{key}`, but {} never created that version for a \
             client request",
            event_ref.trace.node, version.node
        );
        let same = context.events().find(|other| {
            matches!(
                &other.event.kind, QuorumEvent::Assign { version: made, .. } if made == version
            )
        });
        let same = same.map(|same| context.format_evidence(same));
        (message, same.into_iter().chain([context.format_evidence(event_ref)]).collect())
    });
}
