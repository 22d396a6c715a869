//! Rule K3: a version of a key has the same value on every node.

use rustc_hash::FxHashMap;
use squall_record::trace::quorum::QuorumEvent;
use squall_record::trace::{SharedStr, ValueVersion};

use super::context::{QuorumEventRef, QuorumTraceContext};
use super::violations::QuorumViolations;

pub(super) fn check<'a>(context: &'a QuorumTraceContext<'a>) -> QuorumViolations<'a> {
    let mut violations = QuorumViolations::default();
    // Never iterated, so the hash order cannot affect the result.
    let mut first: FxHashMap<(&SharedStr, &ValueVersion), (&SharedStr, QuorumEventRef<'a>)> =
        FxHashMap::default();
    for event_ref in context.events() {
        let (QuorumEvent::Assign { key, version, value_id: value, .. }
        | QuorumEvent::Put { key, version, value_id: value, .. }) = &event_ref.event.kind
        else {
            continue;
        };
        let (expected, seen) = *first.entry((key, version)).or_insert((value, event_ref));
        if expected != value {
            violations.add(event_ref, move || {
                let message = format!(
                    "version {version} of key `{key}` has two different values, `{expected}` and \
                     `{value}`"
                );
                (message, vec![context.format_evidence(seen), context.format_evidence(event_ref)])
            });
        }
    }
    violations
}
