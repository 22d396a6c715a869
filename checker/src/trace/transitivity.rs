//! Rule K2 for version vectors: a write's vector covers the vectors of all writes that it includes.
//!
//! Happened-before is transitive (Lamport 1978). A pruned vector breaks this and makes overwritten
//! values look concurrent again (basho/riak_core#613). A replica that then keeps both values is
//! correct according to the vectors, so the rule is checked at the coordinator that creates them.

use rustc_hash::FxHashMap;
use squall_record::trace::quorum::QuorumEvent;
use squall_record::trace::{SharedStr, VersionVector};

use super::context::{QuorumEventRef, QuorumTraceContext};
use super::violations::QuorumViolations;

/// Identifies a write by its key and by the node, incarnation and sequence number of its version.
type QuorumWriteId<'a> = (&'a SharedStr, &'a SharedStr, u64, u64);

pub(super) fn check<'a>(
    context: &'a QuorumTraceContext<'a>,
    violations: &mut QuorumViolations<'a>,
) {
    let assignments = || {
        context
            .events()
            .filter_map(|event_ref| Some((event_ref, write_id_and_version_vector(event_ref)?)))
    };
    // Never iterated, so the hash order cannot affect the result.
    let known: FxHashMap<QuorumWriteId<'a>, (QuorumEventRef<'a>, &'a VersionVector)> =
        assignments().map(|(event_ref, (write, vector))| (write, (event_ref, vector))).collect();
    for (event_ref, (write, vector)) in assignments() {
        let (key, node, incarnation, _) = write;
        let others = vector.counts().filter(|&(other, other_incarnation, _)| {
            (other, other_incarnation) != (node, incarnation)
        });
        let forgotten = others
            .filter_map(|(node, incarnation, count)| known.get(&(key, node, incarnation, count)))
            .find(|(_, seen)| !vector.covers(seen));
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

/// If the event assigns a non-empty version vector to a write, returns the write's ID and that
/// vector.
fn write_id_and_version_vector(
    event_ref: QuorumEventRef<'_>,
) -> Option<(QuorumWriteId<'_>, &VersionVector)> {
    match &event_ref.event.kind {
        QuorumEvent::Assign { key, version, vector, .. } if !vector.is_empty() => {
            Some(((key, &version.node, version.incarnation, version.sequence), vector))
        }
        _ => None,
    }
}
