//! Rule K2 for version vectors: a write's vector covers the vectors of all writes that it includes.
//!
//! Happened-before is transitive (Lamport 1978). A pruned vector breaks this and makes overwritten
//! values look concurrent again (basho/riak_core#613). A replica that then keeps both values is
//! correct according to the vectors, so the rule is checked at the coordinator that creates them.

use rustc_hash::FxHashMap;

use super::context::{QuorumEventRef, QuorumTraceContext};
use super::event::{InternedName, QuorumEventKind, TraceVersionVector, covers};
use super::violations::QuorumViolations;

/// Identifies a write by its key and by the node, incarnation and sequence number of its version.
type VectorWriteId<'a> = (&'a InternedName, &'a InternedName, u64, u64);

pub(super) fn check<'a>(
    context: &'a QuorumTraceContext<'a>,
    violations: &mut QuorumViolations<'a>,
) {
    let assignments =
        || context.events().filter_map(|event_ref| Some((event_ref, assigned_vector(event_ref)?)));
    // Never iterated, so the hash order cannot affect the result.
    let known: FxHashMap<VectorWriteId<'a>, (QuorumEventRef<'a>, &'a TraceVersionVector)> =
        assignments().map(|(event_ref, (write, vector))| (write, (event_ref, vector))).collect();
    for (event_ref, (write, vector)) in assignments() {
        let (key, node, incarnation, _) = write;
        let others = vector.iter().filter(|((other, other_incarnation), _)| {
            (other, *other_incarnation) != (node, incarnation)
        });
        let forgotten = others
            .filter_map(|((node, incarnation), count)| {
                known.get(&(key, node, *incarnation, *count))
            })
            .find(|(_, seen)| !covers(vector, seen));
        if let Some((seen, _)) = forgotten.copied() {
            violations.add(event_ref, move || {
                let message = format!(
                    "the version vector of a write to key `{key}` includes an earlier write, but \
                     omits writes that are in that earlier write's own version vector"
                );
                (message, vec![context.format_evidence(seen), context.format_evidence(event_ref)])
            });
        }
    }
}

fn assigned_vector(
    event_ref: QuorumEventRef<'_>,
) -> Option<(VectorWriteId<'_>, &TraceVersionVector)> {
    match &event_ref.event.kind {
        QuorumEventKind::Assign { key, version, vector, .. } if !vector.is_empty() => {
            Some(((key, &version.node, version.incarnation, version.sequence), vector))
        }
        _ => None,
    }
}
