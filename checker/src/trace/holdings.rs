//! Indexes the versions that each replica held durably, and since when.
//!
//! Events are ordered by Lamport timestamp (Lamport 1978), not by clocks. A replica traces its
//! `put` before it sends the acknowledgement or reply that depends on it. Every reply that a
//! coordinator counted therefore has a `put` with a smaller timestamp, despite clock skew and
//! kills.

use std::collections::BTreeSet;

use rustc_hash::FxHashMap;

use super::NodeTraces;
use super::event::{QuorumEventKind, TraceVersion};
use crate::sorting::LightSort as _;

/// Nodes ignore Lamport timestamps above this limit (node/src/lamport.rs), so larger ones do not
/// reflect causality. Only a client that forges timestamps can reach it.
const STAMP_MAX: u64 = 1 << 53;

/// The durable versions of every replica.
pub(super) struct DurableVersions<'a> {
    /// The versions per node and key, sorted. Never iterated, so hash order does not matter.
    held: FxHashMap<(&'a str, &'a str), Vec<DurableVersion<'a>>>,
    /// Nodes with a complete trace. Only for these does a missing event prove anything.
    complete_nodes: BTreeSet<&'a str>,
    /// Whether the Lamport timestamps are consistent with causality.
    ordered: bool,
}

struct DurableVersion<'a> {
    version: &'a TraceVersion,
    /// The smallest Lamport timestamp of a `put` of this version.
    stamp: u64,
    /// The smallest Lamport timestamp of a `put` of this version or a newer one.
    stamp_or_newer: u64,
}

impl<'a> DurableVersions<'a> {
    /// Indexes all `put` events. `settled` says that all nodes had exited when the traces were
    /// read; otherwise no trace counts as complete.
    pub(super) fn from_traces(traces: &'a NodeTraces, settled: bool) -> DurableVersions<'a> {
        let mut holdings = DurableVersions {
            held: FxHashMap::default(),
            complete_nodes: BTreeSet::new(),
            ordered: true,
        };
        for trace in traces.nodes.values() {
            if settled && trace.error.is_none() {
                holdings.complete_nodes.insert(&trace.node);
            }
            // After a simultaneous power loss, nodes may restart with lower timestamps, unless
            // their launcher counts the starts (node/src/lamport.rs).
            holdings.ordered &= trace.events.is_sorted_by_key(|event| event.lamport);
            for event in &trace.events {
                holdings.ordered &= event.lamport <= STAMP_MAX;
                if let QuorumEventKind::Put { key, version, .. } = &event.kind {
                    holdings.held.entry((&trace.node, key)).or_default().push(DurableVersion {
                        version,
                        stamp: event.lamport,
                        stamp_or_newer: event.lamport,
                    });
                }
            }
        }
        holdings.held.values_mut().for_each(sort_and_dedup);
        holdings
    }

    /// Returns whether `node` held `version` or a newer one before `stamp`; true if unknown.
    pub(super) fn held_at_least(
        &self,
        node: &str,
        key: &str,
        version: &TraceVersion,
        stamp: u64,
    ) -> bool {
        self.lower_bound_matches(node, key, version, |held| {
            self.is_before(held.stamp_or_newer, stamp)
        })
    }

    /// Returns whether `node` held exactly `version` before `stamp`; true if unknown.
    pub(super) fn held_exactly(
        &self,
        node: &str,
        key: &str,
        version: &TraceVersion,
        stamp: u64,
    ) -> bool {
        self.lower_bound_matches(node, key, version, |held| {
            held.version == version && self.is_before(held.stamp, stamp)
        })
    }

    fn lower_bound_matches(
        &self,
        node: &str,
        key: &str,
        version: &TraceVersion,
        accept: impl Fn(&DurableVersion<'_>) -> bool,
    ) -> bool {
        if !self.complete_nodes.contains(node) {
            return true;
        }
        let Some(held) = self.held.get(&(node, key)) else { return false };
        let index = held.partition_point(|held| held.version < version);
        held.get(index).is_some_and(accept)
    }

    fn is_before(&self, stamp: u64, other: u64) -> bool {
        stamp < other || !self.ordered
    }
}

/// Sorts by version, removes duplicates and computes `stamp_or_newer`.
fn sort_and_dedup(held: &mut Vec<DurableVersion<'_>>) {
    held.light_sort_by(|a, b| a.version.cmp(b.version).then(a.stamp.cmp(&b.stamp)));
    held.dedup_by(|later, first| later.version == first.version);
    let mut suffix_min = u64::MAX;
    for held in held.iter_mut().rev() {
        suffix_min = suffix_min.min(held.stamp);
        held.stamp_or_newer = suffix_min;
    }
}
