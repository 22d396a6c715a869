//! The replica: a node's local copy of its keys.
//!
//! **Only durable values are visible**, because a crash could otherwise lose a value after a get
//! has returned it. **Versions never go backwards.** A write that is already durable or superseded
//! changes nothing, but is acknowledged, because the coordinator only needs this version or a
//! superseding one to be durable. A key is removed only by purging its tombstone, when
//! [`reaper`](super::reaper) allows it; `floor` and `fences` retain what must be remembered
//! afterwards.

use std::collections::BTreeMap;
use std::ops::Bound;

use squall_record::trace::ValueVersion;

use super::cell::{SIBLINGS_MAX, SiblingSet, VersionedValue};
use super::log::PendingLog;
use super::message::OpId;
use super::outgoing::StepOutput;
use super::record::QuorumRecord;
use crate::members::{MemberTable, NodeIndex, SharedStr};

/// The node and operation to acknowledge once a write is durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AckRecipient {
    pub(super) to: NodeIndex,
    pub(super) op: OpId,
}

/// The result of applying a write to the local replica.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ReplicaWriteResult {
    /// The write or a superseding one is already durable; acknowledge it now.
    Durable,
    /// The write or a superseding one is being logged; it is acknowledged once durable.
    Pending,
    /// The write is dropped without a reply, as if its message were lost. Either it could resurrect
    /// a key whose tombstone was purged, or the key would have too many concurrent values
    /// (siblings).
    Refused,
}

/// A node's local key-value data. Keys are ordered, because the startup trace and anti-entropy
/// iterate over them.
#[derive(Debug, Default)]
pub(super) struct LocalReplica {
    durable: BTreeMap<SharedStr, SiblingSet>,
    /// The keys that have log records waiting for an fsync. Each maps to the values that it will
    /// hold afterwards, and to the number of its last log record.
    pending: BTreeMap<SharedStr, (SiblingSet, u64)>,
    /// The highest version counter of any purged tombstone. A new write needs a higher counter, or
    /// a replica that still holds the tombstone would hide the new value.
    max_purged_counter: u64,
    /// For each member, an operation ID up to which its writes are rejected. Such a write could be
    /// older than a purged tombstone, and would resurrect the deleted key.
    fences: BTreeMap<NodeIndex, OpId>,
    /// The purges found while replaying the log at startup: for each key, the version of the last
    /// purged tombstone. They are kept only until they have been written to the trace.
    replayed_purges: BTreeMap<SharedStr, ValueVersion>,
}

impl LocalReplica {
    /// Returns the durable siblings of `key`.
    pub(super) fn read(&self, key: &str) -> Option<&SiblingSet> {
        self.durable.get(key)
    }

    /// Iterates over all durable keys, in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&SharedStr, &SiblingSet)> {
        self.durable.iter()
    }

    /// Applies a purge record during log replay.
    pub(super) fn replay_purge_record(
        &mut self,
        key: SharedStr,
        version: ValueVersion,
        fences: &[(SharedStr, OpId)],
        members: &MemberTable,
    ) {
        self.on_purge_durable(0, &key, &version, fences, members);
        self.replayed_purges.insert(key, version);
    }

    /// Takes the purges found during log replay: the last one of each key.
    pub(super) fn take_replayed_purges(&mut self) -> BTreeMap<SharedStr, ValueVersion> {
        std::mem::take(&mut self.replayed_purges)
    }

    /// Iterates over the durable keys greater than `after`, in order.
    pub(super) fn iter_after(
        &self,
        after: Option<&SharedStr>,
    ) -> impl Iterator<Item = (&SharedStr, &SiblingSet)> {
        let from = after.map_or(Bound::Unbounded, |after| Bound::Excluded(after.clone()));
        self.durable.range((from, Bound::Unbounded))
    }

    /// Returns the number of durable keys.
    pub(super) fn key_count(&self) -> usize {
        self.durable.len()
    }

    /// Returns the highest counter of any purged tombstone.
    pub(super) fn max_purged_counter(&self) -> u64 {
        self.max_purged_counter
    }

    /// Appends to the log those values of `incoming` that the replica does not have yet. If the
    /// write is not durable yet, remembers to send `waiter` an acknowledgement once it is.
    pub(super) fn write(
        &mut self,
        key: SharedStr,
        incoming: &SiblingSet,
        waiter: AckRecipient,
        log: &mut PendingLog,
        out: &mut StepOutput<'_>,
    ) -> ReplicaWriteResult {
        if self.fences.get(&waiter.to).is_some_and(|fence| waiter.op <= *fence) {
            return ReplicaWriteResult::Refused;
        }
        let durable = self.durable.get(&key);
        if durable.is_some_and(|durable| durable.contains_or_supersedes_all(incoming)) {
            return ReplicaWriteResult::Durable;
        }
        let pending = self.pending.get(&key);
        if let Some((cell, number)) = pending
            && cell.contains_or_supersedes_all(incoming)
        {
            log.add_waiter(*number, waiter);
            return ReplicaWriteResult::Pending;
        }
        let mut cell = pending.map(|(cell, _)| cell).or(durable).cloned().unwrap_or_default();
        let new: Vec<VersionedValue> =
            incoming.iter().filter(|stored| cell.merge((*stored).clone())).cloned().collect();
        if cell.len() > SIBLINGS_MAX {
            return ReplicaWriteResult::Refused;
        }
        for stored in new {
            let number = log.append_record(QuorumRecord::Put { key: key.clone(), stored }, out);
            self.pending.insert(key.clone(), (cell.clone(), number));
        }
        if let Some((_, number)) = self.pending.get(&key) {
            log.add_waiter(*number, waiter);
        }
        ReplicaWriteResult::Pending
    }

    /// Logs the purge of a tombstone, if it is the key's only sibling and no write is pending. The
    /// purge takes effect once it is durable.
    pub(super) fn log_tombstone_purge(
        &mut self,
        key: &SharedStr,
        version: &ValueVersion,
        fences: Vec<(SharedStr, OpId)>,
        log: &mut PendingLog,
        out: &mut StepOutput<'_>,
    ) {
        let held = self.durable.get(key).and_then(SiblingSet::tombstone_if_only_sibling);
        if self.pending.contains_key(key) || held.is_none_or(|held| held.version != *version) {
            return;
        }
        let (key, version) = (key.clone(), version.clone());
        let entry = QuorumRecord::Reap { key: key.clone(), version, fences };
        let number = log.append_record(entry, out);
        self.pending.insert(key, (SiblingSet::default(), number));
    }

    /// Makes a value visible once its record `record_number` is durable.
    pub(super) fn on_put_durable(
        &mut self,
        record_number: u64,
        key: &SharedStr,
        stored: VersionedValue,
    ) {
        self.clear_pending_if_last_record(record_number, key);
        self.durable.entry(key.clone()).or_default().merge(stored);
    }

    /// Removes a tombstone now that the log record of its purge is durable. Returns `false` if the
    /// tombstone was no longer the key's only value, in which case nothing is removed.
    pub(super) fn on_purge_durable(
        &mut self,
        record_number: u64,
        key: &SharedStr,
        version: &ValueVersion,
        fences: &[(SharedStr, OpId)],
        members: &MemberTable,
    ) -> bool {
        self.clear_pending_if_last_record(record_number, key);
        self.max_purged_counter = self.max_purged_counter.max(version.counter);
        for (node, op) in fences {
            if let Some(node) = members.index(node) {
                let fence = self.fences.entry(node).or_insert(*op);
                *fence = (*fence).max(*op);
            }
        }
        let is_only_sibling = self
            .durable
            .get(key)
            .and_then(SiblingSet::tombstone_if_only_sibling)
            .is_some_and(|held| held.version == *version);
        is_only_sibling && self.durable.remove(key).is_some()
    }

    fn clear_pending_if_last_record(&mut self, record_number: u64, key: &SharedStr) {
        if self.pending.get(key).is_some_and(|(_, last)| *last == record_number) {
            self.pending.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::cell::tests::ordered_value;
    use super::super::log::DurableRecord;
    use super::*;
    use crate::core::CoreEffect;

    /// A replica and its log, without a surrounding core.
    #[derive(Default)]
    struct ReplicaFixture {
        replica: LocalReplica,
        log: PendingLog,
        records: Vec<Vec<u8>>,
    }

    impl ReplicaFixture {
        fn run<T>(
            &mut self,
            act: impl FnOnce(&mut LocalReplica, &mut PendingLog, &mut StepOutput<'_>) -> T,
        ) -> T {
            let (mut effects, mut to_self) = (Vec::new(), std::collections::VecDeque::new());
            let mut out =
                StepOutput { me: NodeIndex(0), effects: &mut effects, to_self: &mut to_self };
            let result = act(&mut self.replica, &mut self.log, &mut out);
            self.records.extend(effects.into_iter().filter_map(|effect| match effect {
                CoreEffect::Append { record } => Some(record),
                _ => None,
            }));
            result
        }

        fn write(&mut self, stored: VersionedValue, op: u64) -> ReplicaWriteResult {
            self.run(|replica, log, out| {
                replica.write("k".into(), &SiblingSet::from_value(stored), waiter(op), log, out)
            })
        }

        fn reap(&mut self, counter: u64, fence: u64) {
            let fences = vec![(SharedStr::from("n2"), op(fence))];
            self.run(|replica, log, out| {
                replica.log_tombstone_purge(
                    &"k".into(),
                    &ordered_value(counter).version,
                    fences,
                    log,
                    out,
                )
            });
        }

        /// Makes the first `appended` records durable. Returns each put's counter and number of
        /// waiters.
        fn make_durable(&mut self, appended: u64) -> Vec<(u64, usize)> {
            let mut settled = Vec::new();
            while let Some(DurableRecord { number, entry, waiters }) =
                self.log.pop_durable(appended)
            {
                match entry {
                    QuorumRecord::Put { key, stored } => {
                        settled.push((stored.version.counter, waiters.len()));
                        self.replica.on_put_durable(number, &key, stored);
                    }
                    QuorumRecord::Reap { key, version, fences } => {
                        let members = MemberTable::new(["n1", "n2"]).unwrap();
                        assert!(
                            self.replica
                                .on_purge_durable(number, &key, &version, &fences, &members)
                        );
                    }
                    other => panic!("{other:?}"),
                }
            }
            settled
        }

        fn visible_value(&self) -> Option<&VersionedValue> {
            self.replica.read("k").and_then(SiblingSet::newest)
        }
    }

    fn op(number: u64) -> OpId {
        OpId { incarnation: 1, number }
    }

    fn waiter(number: u64) -> AckRecipient {
        AckRecipient { to: NodeIndex(1), op: op(number) }
    }

    fn tombstone(counter: u64) -> VersionedValue {
        VersionedValue { value: None, ..ordered_value(counter) }
    }

    #[test]
    fn shows_a_version_only_once_it_is_durable() {
        let mut fixture = ReplicaFixture::default();
        assert_eq!(fixture.write(ordered_value(1), 1), ReplicaWriteResult::Pending);
        assert_eq!((fixture.visible_value(), fixture.records.len()), (None, 1));
        assert_eq!(fixture.make_durable(1), [(1, 1)]);
        assert_eq!(fixture.visible_value(), Some(&ordered_value(1)));
    }

    #[test]
    fn acknowledges_an_older_write_at_once_and_keeps_the_newer() {
        let mut fixture = ReplicaFixture::default();
        fixture.write(ordered_value(5), 1);
        fixture.make_durable(1);
        assert_eq!(fixture.write(ordered_value(4), 2), ReplicaWriteResult::Durable);
        assert_eq!(fixture.write(ordered_value(5), 3), ReplicaWriteResult::Durable);
        assert_eq!(fixture.visible_value(), Some(&ordered_value(5)));
    }

    #[test]
    fn a_write_behind_a_pending_newer_one_waits_for_that_one() {
        let mut fixture = ReplicaFixture::default();
        fixture.write(ordered_value(3), 1);
        fixture.write(ordered_value(5), 2);
        assert_eq!(fixture.write(ordered_value(4), 3), ReplicaWriteResult::Pending);
        assert_eq!(
            fixture.write(ordered_value(5), 4),
            ReplicaWriteResult::Pending,
            "the same write again"
        );
        assert_eq!(fixture.records.len(), 2);
        assert_eq!(fixture.make_durable(1), [(3, 1)]);
        assert_eq!(fixture.make_durable(2), [(5, 3)]);
        fixture.write(ordered_value(6), 5);
        assert_eq!(fixture.records.len(), 3, "nothing is pending any more");
    }

    #[test]
    fn a_purge_keeps_the_floor_and_the_fences() {
        let mut fixture = ReplicaFixture::default();
        fixture.write(tombstone(7), 3);
        fixture.make_durable(1);
        fixture.reap(7, 9);
        assert_eq!(fixture.visible_value(), Some(&tombstone(7)), "until that is durable");
        fixture.make_durable(2);
        assert_eq!((fixture.visible_value(), fixture.replica.max_purged_counter()), (None, 7));
        assert_eq!(
            fixture.write(ordered_value(6), 9),
            ReplicaWriteResult::Refused,
            "sent before the fence"
        );
        assert_eq!(fixture.write(ordered_value(8), 10), ReplicaWriteResult::Pending);
    }

    #[test]
    fn a_tombstone_is_not_purged_while_a_newer_write_is_pending() {
        let mut fixture = ReplicaFixture::default();
        fixture.write(tombstone(7), 3);
        fixture.make_durable(1);
        fixture.write(ordered_value(8), 4);
        fixture.reap(7, 9);
        assert_eq!(fixture.make_durable(2), [(8, 1)]);
        fixture.reap(7, 9);
        assert_eq!((fixture.visible_value(), fixture.records.len()), (Some(&ordered_value(8)), 2));
    }

    #[test]
    fn a_write_behind_a_pending_reap_survives_it() {
        let mut fixture = ReplicaFixture::default();
        fixture.write(tombstone(7), 3);
        fixture.make_durable(1);
        fixture.reap(7, 9);
        assert_eq!(fixture.write(ordered_value(8), 10), ReplicaWriteResult::Pending);
        assert_eq!(fixture.make_durable(3), [(8, 1)]);
        assert_eq!(fixture.visible_value(), Some(&ordered_value(8)));
    }

    #[test]
    fn a_sibling_too_many_is_refused() {
        let mut fixture = ReplicaFixture::default();
        let sibling = |number: u64| {
            let mut stored = ordered_value(1);
            (stored.version.sequence, stored.version.node) = (1, format!("n{number}").into());
            stored.vector.include(&stored.version);
            stored
        };
        for number in 0..SIBLINGS_MAX as u64 {
            assert_eq!(fixture.write(sibling(number), number), ReplicaWriteResult::Pending);
        }
        assert_eq!(fixture.write(sibling(1000), 1000), ReplicaWriteResult::Refused);
    }
}
