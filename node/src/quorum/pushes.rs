//! Tracks pushes: the background writes that deliver hints and anti-entropy repairs.
//!
//! Each push is a `Write` with its own operation ID, so that its acknowledgement can be matched and
//! a fence can reject it. A push is sent once and dropped if it is not acknowledged in time. The
//! next round of hinted handoff or anti-entropy finds the value still missing.

use std::collections::{BTreeMap, BTreeSet};

use super::cell::SiblingSet;
use crate::members::{NodeIndex, SharedStr};

/// Maximum number of unacknowledged background writes to one node. It allows 10,000 keys per second
/// at a round trip of a few ms, but does not flood a link that has just recovered.
const IN_FLIGHT_PER_NODE_MAX: usize = 256;

/// The mechanism that started a background write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum BackgroundWriteCause {
    Hint,
    Repair,
}

/// An in-flight background write of a hint or repair.
#[derive(Debug)]
pub(super) struct BackgroundWrite {
    pub(super) to: NodeIndex,
    pub(super) key: SharedStr,
    pub(super) cell: SiblingSet,
    pub(super) cause: BackgroundWriteCause,
    /// Monotonic time, in ns, at which the write is dropped if unacknowledged.
    pub(super) expires_ns: u64,
}

/// The in-flight background writes, by operation number. All have the same timeout, so they expire
/// in that order.
#[derive(Debug, Default)]
pub(super) struct BackgroundWriteTracker {
    in_flight: BTreeMap<u64, BackgroundWrite>,
    /// The target, key and cause of each in-flight write, to avoid sending duplicates.
    targets: BTreeSet<(NodeIndex, SharedStr, BackgroundWriteCause)>,
    per_node: BTreeMap<NodeIndex, usize>,
}

impl BackgroundWriteTracker {
    /// Returns whether a background write of `key` may be sent to `target`. False if too many
    /// writes to that node are unacknowledged, or if this one is already among them.
    pub(super) fn can_send(
        &self,
        target: NodeIndex,
        key: &SharedStr,
        cause: BackgroundWriteCause,
    ) -> bool {
        let n_in_flight = self.per_node.get(&target).copied().unwrap_or(0);
        n_in_flight < IN_FLIGHT_PER_NODE_MAX
            && !self.targets.contains(&(target, key.clone(), cause))
    }

    pub(super) fn insert(&mut self, op_number: u64, write: BackgroundWrite) {
        self.targets.insert((write.to, write.key.clone(), write.cause));
        *self.per_node.entry(write.to).or_default() += 1;
        self.in_flight.insert(op_number, write);
    }

    /// Removes and returns the acknowledged write, provided that it was sent to `from`.
    pub(super) fn on_ack(&mut self, from: NodeIndex, op_number: u64) -> Option<BackgroundWrite> {
        self.in_flight.get(&op_number).filter(|push| push.to == from)?;
        self.remove(op_number)
    }

    /// Drops the writes that were not acknowledged in time.
    pub(super) fn expire(&mut self, mono_ns: u64) {
        while let Some((number, _)) =
            self.in_flight.first_key_value().filter(|(_, push)| push.expires_ns <= mono_ns)
        {
            self.remove(*number);
        }
    }

    pub(super) fn wake_at_ns(&self) -> Option<u64> {
        self.in_flight.first_key_value().map(|(_, push)| push.expires_ns)
    }

    /// Returns the lowest operation number that is still in flight.
    pub(super) fn oldest_in_flight(&self) -> Option<u64> {
        self.in_flight.first_key_value().map(|(number, _)| *number)
    }

    fn remove(&mut self, number: u64) -> Option<BackgroundWrite> {
        let push = self.in_flight.remove(&number)?;
        self.targets.remove(&(push.to, push.key.clone(), push.cause));
        if let Some(n_in_flight) = self.per_node.get_mut(&push.to) {
            *n_in_flight -= 1;
        }
        Some(push)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(to: u16, ends_ns: u64) -> BackgroundWrite {
        BackgroundWrite {
            to: NodeIndex(to),
            key: "k".into(),
            cell: SiblingSet::default(),
            cause: BackgroundWriteCause::Hint,
            expires_ns: ends_ns,
        }
    }

    #[test]
    fn a_push_is_not_duplicated_and_completes_only_on_its_own_ack() {
        let mut pushes = BackgroundWriteTracker::default();
        let has_room = |pushes: &BackgroundWriteTracker| {
            pushes.can_send(NodeIndex(1), &"k".into(), BackgroundWriteCause::Hint)
        };
        pushes.insert(7, push(1, 50));
        assert!(!has_room(&pushes));
        assert!(
            pushes.on_ack(NodeIndex(2), 7).is_none() && pushes.on_ack(NodeIndex(1), 8).is_none()
        );
        assert!(pushes.on_ack(NodeIndex(1), 7).is_some());
        assert!(has_room(&pushes) && pushes.oldest_in_flight().is_none());
    }

    #[test]
    fn an_unacknowledged_push_expires() {
        let mut pushes = BackgroundWriteTracker::default();
        pushes.insert(7, push(1, 50));
        pushes.insert(9, push(2, 60));
        assert_eq!((pushes.wake_at_ns(), pushes.oldest_in_flight()), (Some(50), Some(7)));
        pushes.expire(50);
        assert_eq!((pushes.wake_at_ns(), pushes.oldest_in_flight()), (Some(60), Some(9)));
        assert!(pushes.can_send(NodeIndex(1), &"k".into(), BackgroundWriteCause::Hint));
    }
}
