//! Indexes the versions that each replica held durably, and since when.
//!
//! Events are ordered by Lamport timestamp (Lamport 1978), not by clocks. A replica traces its
//! `put` before it sends the acknowledgement or reply that depends on it. Every reply that a
//! coordinator counted therefore has a `put` with a smaller timestamp, despite clock skew and
//! kills.

use std::collections::BTreeSet;

use rustc_hash::FxHashMap;
use squall_record::trace::ValueVersion;
use squall_record::trace::quorum::QuorumEvent;

use super::NodeTraces;
use crate::sorting::LightSort as _;

/// Nodes ignore Lamport timestamps above this limit (node/src/lamport.rs), so larger ones do not
/// reflect causality. Only a client that forges timestamps can reach it.
const STAMP_MAX: u64 = 1 << 53;

/// The durable versions of every replica.
pub(super) struct DurableVersions<'a> {
    /// The versions per node and key, sorted. Never iterated, so hash order does not matter.
    held: FxHashMap<(&'a str, &'a str), Vec<DurableVersion<'a>>>,
    /// The nodes whose traces are complete. For any other node, a `put` that is missing from the
    /// trace may still have happened.
    complete_nodes: BTreeSet<&'a str>,
    /// Whether the Lamport timestamps can be trusted to order events. False if a node's timestamps
    /// go backwards or exceed `STAMP_MAX`.
    timestamps_are_reliable: bool,
}

struct DurableVersion<'a> {
    version: &'a ValueVersion,
    /// Lamport timestamp at which the replica first stored this version.
    first_stored_lamport: u64,
    /// Lamport timestamp at which the replica first stored this version or any newer one.
    first_at_least_lamport: u64,
}

impl<'a> DurableVersions<'a> {
    /// Indexes the `put` events of all traces. `all_nodes_exited` tells whether every node had
    /// exited when the traces were read; if not, no trace counts as complete.
    pub(super) fn from_traces(
        traces: &'a NodeTraces,
        all_nodes_exited: bool,
    ) -> DurableVersions<'a> {
        let mut holdings = DurableVersions {
            held: FxHashMap::default(),
            complete_nodes: BTreeSet::new(),
            timestamps_are_reliable: true,
        };
        for trace in traces.nodes.values() {
            if all_nodes_exited && trace.error.is_none() {
                holdings.complete_nodes.insert(&trace.node);
            }
            // After a simultaneous power loss, nodes may restart with lower timestamps, unless
            // their launcher counts the starts (node/src/lamport.rs).
            holdings.timestamps_are_reliable &=
                trace.events.is_sorted_by_key(|event| event.lamport);
            for event in &trace.events {
                holdings.timestamps_are_reliable &= event.lamport <= STAMP_MAX;
                if let QuorumEvent::Put { key, version, .. } = &event.kind {
                    holdings.held.entry((&trace.node, key)).or_default().push(DurableVersion {
                        version,
                        first_stored_lamport: event.lamport,
                        first_at_least_lamport: event.lamport,
                    });
                }
            }
        }
        holdings.held.values_mut().for_each(sort_and_dedup);
        holdings
    }

    /// Returns whether `node` may have durably stored `version` of `key`, or a newer one, before
    /// the Lamport timestamp `lamport`. True if the traces cannot tell.
    pub(super) fn may_have_held_version_or_newer(
        &self,
        node: &str,
        key: &str,
        version: &ValueVersion,
        lamport: u64,
    ) -> bool {
        self.may_have_matching_version(node, key, version, |held| {
            self.may_have_happened_before(held.first_at_least_lamport, lamport)
        })
    }

    /// Returns whether `node` may have durably stored exactly `version` of `key` before the Lamport
    /// timestamp `lamport`. True if the traces cannot tell.
    pub(super) fn may_have_held_version(
        &self,
        node: &str,
        key: &str,
        version: &ValueVersion,
        lamport: u64,
    ) -> bool {
        self.may_have_matching_version(node, key, version, |held| {
            held.version == version
                && self.may_have_happened_before(held.first_stored_lamport, lamport)
        })
    }

    /// Applies `predicate` to the lowest version of `key` on `node` that is at least `version`.
    /// Returns true if the node's trace is incomplete.
    fn may_have_matching_version(
        &self,
        node: &str,
        key: &str,
        version: &ValueVersion,
        predicate: impl Fn(&DurableVersion<'_>) -> bool,
    ) -> bool {
        if !self.complete_nodes.contains(node) {
            return true;
        }
        let Some(held) = self.held.get(&(node, key)) else { return false };
        let index = held.partition_point(|held| held.version < version);
        held.get(index).is_some_and(predicate)
    }

    fn may_have_happened_before(&self, lamport: u64, other_lamport: u64) -> bool {
        lamport < other_lamport || !self.timestamps_are_reliable
    }
}

/// Sorts `held` by version and keeps only the earliest entry for each. Then computes, for each
/// entry, when that version or any newer one was first stored.
fn sort_and_dedup(held: &mut Vec<DurableVersion<'_>>) {
    held.light_sort_by(|a, b| {
        a.version.cmp(b.version).then(a.first_stored_lamport.cmp(&b.first_stored_lamport))
    });
    held.dedup_by(|later, first| later.version == first.version);
    let mut suffix_min = u64::MAX;
    for held in held.iter_mut().rev() {
        suffix_min = suffix_min.min(held.first_stored_lamport);
        held.first_at_least_lamport = suffix_min;
    }
}
