//! Checks rule K2 for deleted keys: a value superseded by a tombstone must not reappear after the
//! tombstone is garbage-collected (reaped).
//!
//! Reaping a tombstone while an older value is still stored or in flight resurrects that value
//! (basho/riak_kv#1094). If nodes are configured to reap safely, a replica that reaped a tombstone
//! must never accept a version that it superseded, even in a later incarnation. The tombstone
//! itself may return, from a home replica that missed the reaping. With version vectors, a smaller
//! version may be concurrent, so the tombstone's vector decides, if the trace contains it.

use std::collections::BTreeMap;

use squall_record::trace::quorum::QuorumEvent;
use squall_record::trace::{ValueVersion, VersionVector};

use super::context::{QuorumEventRef, QuorumTraceContext};
use super::event::{QuorumTraceEvent, reaps_safely};
use super::read::NodeTrace;
use super::violations::QuorumViolations;

/// The newest garbage-collected tombstone of a key.
struct ReapedTombstone<'a> {
    version: &'a ValueVersion,
    /// The version vector of the tombstone, if known.
    vector: Option<&'a VersionVector>,
    event: &'a QuorumTraceEvent,
}

impl ReapedTombstone<'_> {
    fn supersedes(&self, version: &ValueVersion, vector: &VersionVector) -> bool {
        if vector.is_empty() {
            version < self.version
        } else {
            self.vector.is_some_and(|seen| seen != vector && seen.covers(vector))
        }
    }
}

pub(super) fn check_node<'a>(
    context: &'a QuorumTraceContext<'a>,
    trace: &'a NodeTrace,
    violations: &mut QuorumViolations<'a>,
) {
    let mut last_put: BTreeMap<&str, (&ValueVersion, &VersionVector)> = BTreeMap::new();
    let mut reaped: BTreeMap<&str, ReapedTombstone<'a>> = BTreeMap::new();
    for event in &trace.events {
        let event_ref = QuorumEventRef { trace, event };
        match &event.kind {
            QuorumEvent::Reap { key, version, .. } if reaps_safely(event_ref.node_settings()) => {
                let last = last_put.get(key.as_ref()).filter(|(last, _)| *last == version);
                let vector = last.map(|(_, vector)| *vector);
                if reaped.get(key.as_ref()).is_none_or(|before| before.version < version) {
                    reaped.insert(key, ReapedTombstone { version, vector, event });
                }
            }
            QuorumEvent::Put { key, version, vector, .. } => {
                last_put.insert(key, (version, vector));
                if let Some(gone) = reaped.get(key.as_ref())
                    && gone.supersedes(version, vector)
                {
                    let (reap, tombstone) =
                        (QuorumEventRef { trace, event: gone.event }, gone.version);
                    violations.add(event_ref, move || {
                        let message = format!(
                            "a deleted value came back: {} accepted version {version} of key \
                             `{key}` after the tombstone {tombstone}, which superseded that \
                             version, had been garbage-collected",
                            trace.node
                        );
                        (
                            message,
                            vec![context.format_evidence(reap), context.format_evidence(event_ref)],
                        )
                    });
                }
            }
            _ => {}
        }
    }
}
