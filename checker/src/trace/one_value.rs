//! Rule K3: a version of a key has the same value on every node.

use rustc_hash::FxHashMap;

use super::context::{QuorumEventRef, QuorumTraceContext};
use super::event::{InternedName, QuorumEventKind, TraceVersion};
use super::violations::QuorumViolations;

pub(super) fn check<'a>(context: &'a QuorumTraceContext<'a>) -> QuorumViolations<'a> {
    let mut violations = QuorumViolations::default();
    // Never iterated, so the hash order cannot affect the result.
    let mut first: FxHashMap<(&InternedName, &TraceVersion), (&InternedName, QuorumEventRef<'a>)> =
        FxHashMap::default();
    for event_ref in context.events() {
        let (QuorumEventKind::Assign { key, version, value, .. }
        | QuorumEventKind::Put { key, version, value, .. }) = &event_ref.event.kind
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
