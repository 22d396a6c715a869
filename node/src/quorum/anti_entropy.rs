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

use super::cell::Cell;
use super::message::QuorumMessage;
use super::replica::Replica;
use crate::members::{NodeIndex, Text};
use crate::version::Version;

/// Maximum number of keys scanned for one comparison.
const KEYS_MAX: usize = 1024;

/// Approximate limit on the keys and versions in one message. It stays far below the frame limit,
/// even with one more key of maximum length.
const BYTES_MAX: usize = 128 << 10;

/// Approximate encoded size of a version.
const VERSION_BYTES: usize = 100;

/// A node's anti-entropy schedule, and its position in the key space for each peer.
#[derive(Debug)]
pub(super) struct AntiEntropy {
    /// Interval between comparisons, in ns; 0 disables them.
    interval_ns: u64,
    /// Monotonic time at which the next comparison is due.
    next_ns: u64,
    peers: Vec<NodeIndex>,
    turn: usize,
    /// For each peer, the key after which the next comparison starts.
    cursors: BTreeMap<NodeIndex, Text>,
}

/// The keys on which two replicas differ.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Difference {
    /// Keys for which this node has a version that the peer lacks.
    pub(super) send: Vec<Text>,
    /// Keys for which the peer has a version that this node lacks.
    pub(super) want: Vec<Text>,
}

impl AntiEntropy {
    pub(super) fn new(interval_ns: u64, peers: Vec<NodeIndex>) -> AntiEntropy {
        AntiEntropy { interval_ns, next_ns: 0, peers, turn: 0, cursors: BTreeMap::new() }
    }

    /// Schedules the first comparison one interval after `mono_ns`.
    pub(super) fn start(&mut self, mono_ns: u64) {
        self.next_ns = mono_ns.saturating_add(self.interval_ns);
    }

    pub(super) fn wake_at_ns(&self) -> Option<u64> {
        (self.interval_ns > 0 && !self.peers.is_empty()).then_some(self.next_ns)
    }

    /// Returns the peer and message of the next comparison, if one is due. `is_shared` returns
    /// whether a peer also replicates a key.
    pub(super) fn next(
        &mut self,
        mono_ns: u64,
        replica: &Replica,
        shares: impl Fn(&Text, NodeIndex) -> bool,
    ) -> Option<(NodeIndex, QuorumMessage)> {
        if self.wake_at_ns().is_none_or(|at_ns| at_ns > mono_ns) {
            return None;
        }
        self.next_ns = mono_ns.saturating_add(self.interval_ns);
        let peer = self.peers[self.turn % self.peers.len()];
        self.turn += 1;
        let after = self.cursors.remove(&peer);
        let (mut held, mut bytes, mut last) = (Vec::new(), 0, None);
        for (count, (key, cell)) in replica.behind(after.as_ref()).enumerate() {
            if count >= KEYS_MAX || bytes > BYTES_MAX {
                break;
            }
            last = Some(key.clone());
            if shares(key, peer) {
                let versions = cell.versions();
                bytes += key.len() + versions.len() * VERSION_BYTES;
                held.push((key.clone(), versions));
            }
        }
        // If no key follows, leave the range open, so that the peer also covers keys after our last
        // one.
        let until = last.filter(|last| replica.behind(Some(last)).next().is_some());
        if let Some(until) = &until {
            self.cursors.insert(peer, until.clone());
        }
        Some((peer, QuorumMessage::Compare { after, until, held }))
    }
}

/// Compares a peer's versions for a key range with those of the local replica.
pub(super) fn compare(
    replica: &Replica,
    (after, until): (Option<&Text>, Option<&Text>),
    told: &[(Text, Vec<Version>)],
    shares: impl Fn(&Text) -> bool,
) -> Difference {
    let told: BTreeMap<&Text, &Vec<Version>> =
        told.iter().map(|(key, versions)| (key, versions)).collect();
    let mut difference = Difference::default();
    let in_range =
        replica.behind(after).take_while(|(key, _)| until.is_none_or(|until| *key <= until));
    for (key, cell) in in_range.filter(|(key, _)| shares(key)).take(KEYS_MAX) {
        let theirs = told.get(key).map_or(&[][..], |versions| versions.as_slice());
        if has_more(cell, theirs) {
            difference.send.push(key.clone());
        }
    }
    for (key, theirs) in told {
        if shares(key) && lacks(replica.read(key), theirs) {
            difference.want.push(key.clone());
        }
    }
    difference
}

/// Returns whether `cell` has a version that the peer lacks. With version vectors the peer may hold
/// a superseding one, in which case it just acknowledges the repair.
fn has_more(cell: &Cell, theirs: &[Version]) -> bool {
    let is_ordered = cell.iter().all(|stored| stored.vector.is_empty());
    match (cell.newest(), theirs.iter().max()) {
        (Some(newest), Some(largest)) if is_ordered => newest.version > *largest,
        _ => cell.iter().any(|stored| !theirs.contains(&stored.version)),
    }
}

/// Returns whether the peer has a version that the local `cell` lacks.
fn lacks(cell: Option<&Cell>, theirs: &[Version]) -> bool {
    let Some(cell) = cell.filter(|cell| !cell.is_empty()) else {
        return !theirs.is_empty();
    };
    let is_ordered = cell.iter().all(|stored| stored.vector.is_empty());
    if is_ordered {
        return cell.newest().map(|newest| &newest.version) < theirs.iter().max();
    }
    theirs.iter().any(|version| !cell.iter().any(|stored| stored.version == *version))
}
