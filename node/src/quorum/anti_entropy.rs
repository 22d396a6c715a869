//! Anti-entropy: home replicas compare their data and send each other what is missing (Demers et
//! al., PODC 1987).
//!
//! A node contacts its peers round-robin. It sends its versions for the next range of keys that
//! both replicate. The peer sends the values that it has in addition, and requests those that it
//! lacks. Repairs are ordinary `Write` messages. They spread only values that are already durable
//! somewhere, as a delayed message of the original put could have done, so they make no new outcome
//! possible and never count towards W.
//!
//! Key ranges are compared directly, without a Merkle tree: there are only thousands of keys, and a
//! version is about as long as a hash.

use std::collections::BTreeMap;

use squall_record::trace::ValueVersion;

use super::cell::SiblingSet;
use super::message::QuorumMessage;
use super::replica::LocalReplica;
use crate::members::{NodeIndex, SharedStr};

/// Maximum number of keys scanned for one comparison.
const KEYS_MAX: usize = 1024;

/// Approximate size limit for the keys and versions in one message. A message may exceed it by one
/// key, and even then stays far below the maximum frame size.
const BYTES_MAX: usize = 128 << 10;

/// Approximate encoded size of a version.
const VERSION_BYTES: usize = 100;

/// A node's anti-entropy schedule, and its position in the key space for each peer.
#[derive(Debug)]
pub(super) struct AntiEntropyScheduler {
    /// Interval between comparisons, in ns; 0 disables them.
    interval_ns: u64,
    /// Monotonic time at which the next comparison is due.
    next_ns: u64,
    peers: Vec<NodeIndex>,
    n_rounds: usize,
    /// For each peer, the key after which the next comparison starts.
    cursors: BTreeMap<NodeIndex, SharedStr>,
}

/// The keys on which two replicas differ.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ReplicaDiff {
    /// Keys for which this node has a version that the peer lacks.
    pub(super) send: Vec<SharedStr>,
    /// Keys for which the peer has a version that this node lacks.
    pub(super) want: Vec<SharedStr>,
}

impl AntiEntropyScheduler {
    pub(super) fn new(interval_ns: u64, peers: Vec<NodeIndex>) -> AntiEntropyScheduler {
        AntiEntropyScheduler {
            interval_ns,
            next_ns: 0,
            peers,
            n_rounds: 0,
            cursors: BTreeMap::new(),
        }
    }

    /// Schedules the first comparison one interval after `mono_ns`.
    pub(super) fn start(&mut self, mono_ns: u64) {
        self.next_ns = mono_ns.saturating_add(self.interval_ns);
    }

    pub(super) fn wake_at_ns(&self) -> Option<u64> {
        (self.interval_ns > 0 && !self.peers.is_empty()).then_some(self.next_ns)
    }

    /// Starts an anti-entropy round if one is due. Returns the next peer, and a message with this
    /// replica's versions for the next range of keys. `is_replicated_by` returns whether a peer
    /// also stores a key.
    pub(super) fn start_round_if_due(
        &mut self,
        mono_ns: u64,
        replica: &LocalReplica,
        is_replicated_by: impl Fn(&SharedStr, NodeIndex) -> bool,
    ) -> Option<(NodeIndex, QuorumMessage)> {
        if self.wake_at_ns().is_none_or(|at_ns| at_ns > mono_ns) {
            return None;
        }
        self.next_ns = mono_ns.saturating_add(self.interval_ns);
        let peer = self.peers[self.n_rounds % self.peers.len()];
        self.n_rounds += 1;
        let after = self.cursors.remove(&peer);
        let (mut held, mut bytes, mut last) = (Vec::new(), 0, None);
        for (count, (key, cell)) in replica.iter_after(after.as_ref()).enumerate() {
            if count >= KEYS_MAX || bytes > BYTES_MAX {
                break;
            }
            last = Some(key.clone());
            if is_replicated_by(key, peer) {
                let versions = cell.versions();
                bytes += key.len() + versions.len() * VERSION_BYTES;
                held.push((key.clone(), versions));
            }
        }
        // If no key follows, leave the range open, so that the peer also covers keys after our last
        // one.
        let until = last.filter(|last| replica.iter_after(Some(last)).next().is_some());
        if let Some(until) = &until {
            self.cursors.insert(peer, until.clone());
        }
        Some((peer, QuorumMessage::Compare { after, until, held }))
    }
}

/// Compares a peer's versions for a key range with those of the local replica.
pub(super) fn diff_with_peer(
    replica: &LocalReplica,
    (after, until): (Option<&SharedStr>, Option<&SharedStr>),
    peer_versions: &[(SharedStr, Vec<ValueVersion>)],
    is_shared: impl Fn(&SharedStr) -> bool,
) -> ReplicaDiff {
    let peer_versions: BTreeMap<&SharedStr, &Vec<ValueVersion>> =
        peer_versions.iter().map(|(key, versions)| (key, versions)).collect();
    let mut difference = ReplicaDiff::default();
    let in_range =
        replica.iter_after(after).take_while(|(key, _)| until.is_none_or(|until| *key <= until));
    for (key, cell) in in_range.filter(|(key, _)| is_shared(key)).take(KEYS_MAX) {
        let theirs = peer_versions.get(key).map_or(&[][..], |versions| versions.as_slice());
        if peer_needs_repair(cell, theirs) {
            difference.send.push(key.clone());
        }
    }
    for (key, theirs) in peer_versions {
        if is_shared(key) && local_needs_repair(replica.read(key), theirs) {
            difference.want.push(key.clone());
        }
    }
    difference
}

/// Returns whether `cell` has a version that the peer lacks. With version vectors the peer may hold
/// a superseding one, in which case it just acknowledges the repair.
fn peer_needs_repair(cell: &SiblingSet, theirs: &[ValueVersion]) -> bool {
    let is_ordered = cell.iter().all(|stored| stored.vector.is_empty());
    match (cell.newest(), theirs.iter().max()) {
        (Some(newest), Some(largest)) if is_ordered => newest.version > *largest,
        _ => cell.iter().any(|stored| !theirs.contains(&stored.version)),
    }
}

/// Returns whether the peer has a version of a key that the `local` siblings lack.
fn local_needs_repair(local: Option<&SiblingSet>, peer_versions: &[ValueVersion]) -> bool {
    let Some(local) = local.filter(|local| !local.is_empty()) else {
        return !peer_versions.is_empty();
    };
    let is_ordered = local.iter().all(|stored| stored.vector.is_empty());
    if is_ordered {
        return local.newest().map(|newest| &newest.version) < peer_versions.iter().max();
    }
    peer_versions.iter().any(|version| !local.iter().any(|stored| stored.version == *version))
}
