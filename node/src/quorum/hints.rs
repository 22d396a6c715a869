//! Hinted handoff: the coordinator stores a write that a home replica did not acknowledge, and
//! resends it later (Dynamo, SOSP 2007, §4.6).
//!
//! The coordinator stores the hint itself, not on a substitute node. This needs no message that
//! could be lost or delayed, and each coordinator knows its own hints, which tombstone purging
//! relies on. **A hint never counts towards W**, because no get can read it. Hints therefore change
//! neither what is acknowledged nor what can be read; they only update a replica sooner than
//! anti-entropy would.
//!
//! Hints survive a restart. Their number and size are bounded, and anti-entropy repairs what does
//! not fit.

use std::collections::BTreeMap;

use super::cell::{SiblingSet, VersionedValue};
use super::log::PendingLog;
use super::outgoing::StepOutput;
use super::record::QuorumRecord;
use crate::members::{MemberTable, NodeIndex, SharedStr};

/// Maximum number of hints. Anti-entropy catches up a node that misses more writes than this.
const HINTS_MAX: usize = 4096;

/// Maximum total size of the keys and values in hints.
const BYTES_MAX: usize = 32 << 20;

/// The hints that this node holds for other replicas, by target node and key.
#[derive(Debug, Default)]
pub(super) struct HintStore {
    by_target: BTreeMap<(NodeIndex, SharedStr), Hint>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct Hint {
    cell: SiblingSet,
    /// Sequence number of the log record that deletes this hint, once one is written. The hint is
    /// kept until that record is durable, because a crash would bring it back.
    removal_record: Option<u64>,
}

impl HintStore {
    /// Restores a hint during log replay.
    pub(super) fn restore_from_log(
        &mut self,
        to: NodeIndex,
        key: SharedStr,
        stored: VersionedValue,
    ) {
        self.merge_value_into_hint(to, key, stored);
    }

    /// Applies a hint's removal during log replay.
    pub(super) fn replay_removal_from_log(&mut self, to: NodeIndex, key: SharedStr) {
        self.remove(to, key);
    }

    /// Stores and logs a hint that `value` must be delivered to replica `target`. Returns false if
    /// there is no room, or if an existing hint already holds or supersedes the value.
    pub(super) fn add_hint(
        &mut self,
        target: NodeIndex,
        key: &SharedStr,
        value: &VersionedValue,
        (members, log): (&MemberTable, &mut PendingLog),
        out: &mut StepOutput<'_>,
    ) -> bool {
        let is_full = self.by_target.len() >= HINTS_MAX
            || self.bytes + key.len() + value.byte_count() > BYTES_MAX;
        if is_full || !self.merge_value_into_hint(target, key.clone(), value.clone()) {
            return false;
        }
        let entry = QuorumRecord::Hint {
            to: members.name(target).clone(),
            key: key.clone(),
            stored: value.clone(),
        };
        log.append_record(entry, out);
        true
    }

    /// Handles node `to` acknowledging the hinted values `delivered`. Logs the removal of the hint,
    /// unless the hint has gained newer values in the meantime.
    pub(super) fn on_delivered(
        &mut self,
        to: NodeIndex,
        key: &SharedStr,
        delivered: &SiblingSet,
        (members, log): (&MemberTable, &mut PendingLog),
        out: &mut StepOutput<'_>,
    ) {
        let Some(hint) = self.by_target.get_mut(&(to, key.clone())) else {
            return;
        };
        if hint.removal_record.is_none() && delivered.contains_or_supersedes_all(&hint.cell) {
            let to = members.name(to).clone();
            hint.removal_record =
                Some(log.append_record(QuorumRecord::HintEnd { to, key: key.clone() }, out));
        }
    }

    /// Drops a hint once the log record that deletes it is durable.
    pub(super) fn on_removal_durable(
        &mut self,
        record_number: u64,
        target: NodeIndex,
        key: &SharedStr,
    ) {
        let is_over = |hint: &Hint| hint.removal_record == Some(record_number);
        if self.by_target.get(&(target, key.clone())).is_some_and(is_over) {
            self.remove(target, key.clone());
        }
    }

    /// Returns the hints that have not been delivered to `to`.
    pub(super) fn undelivered(
        &self,
        to: NodeIndex,
    ) -> impl Iterator<Item = (&SharedStr, &SiblingSet)> {
        let range = (to, SharedStr::from(""))..(NodeIndex(to.0 + 1), SharedStr::from(""));
        let due = self.by_target.range(range).filter(|(_, hint)| hint.removal_record.is_none());
        due.map(|((_, key), hint)| (key, &hint.cell))
    }

    /// Returns whether a hint for `key` is stored for any node.
    pub(super) fn contains_key(&self, key: &SharedStr, members: &MemberTable) -> bool {
        members.indices().any(|to| self.by_target.contains_key(&(to, key.clone())))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_target.is_empty()
    }

    fn merge_value_into_hint(
        &mut self,
        target: NodeIndex,
        key: SharedStr,
        value: VersionedValue,
    ) -> bool {
        let key_bytes = key.len();
        let hint = self.by_target.entry((target, key)).or_default();
        let before = if hint.cell.is_empty() { 0 } else { key_bytes + hint.cell.byte_count() };
        if !hint.cell.merge(value) {
            return false;
        }
        hint.removal_record = None;
        self.bytes = self.bytes + key_bytes + hint.cell.byte_count() - before;
        true
    }

    fn remove(&mut self, to: NodeIndex, key: SharedStr) {
        let bytes = key.len();
        if let Some(hint) = self.by_target.remove(&(to, key)) {
            self.bytes -= bytes + hint.cell.byte_count();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::super::cell::tests::ordered_value;
    use super::*;

    #[derive(Default)]
    struct HintFixture {
        hints: HintStore,
        log: PendingLog,
    }

    impl HintFixture {
        fn run<T>(
            &mut self,
            act: impl FnOnce(&mut HintStore, (&MemberTable, &mut PendingLog), &mut StepOutput<'_>) -> T,
        ) -> T {
            let (mut effects, mut to_self) = (Vec::new(), VecDeque::new());
            let mut out =
                StepOutput { me: NodeIndex(0), effects: &mut effects, to_self: &mut to_self };
            let members = MemberTable::new(["n1", "n2", "n3"]).unwrap();
            act(&mut self.hints, (&members, &mut self.log), &mut out)
        }

        fn store(&mut self, counter: u64) -> bool {
            self.run(|hints, disk, out| {
                hints.add_hint(NodeIndex(1), &"k".into(), &ordered_value(counter), disk, out)
            })
        }

        fn deliver(&mut self, counter: u64) {
            self.run(|hints, disk, out| {
                hints.on_delivered(
                    NodeIndex(1),
                    &"k".into(),
                    &SiblingSet::from_value(ordered_value(counter)),
                    disk,
                    out,
                )
            });
        }

        fn is_stored(&self) -> bool {
            self.hints.contains_key(&"k".into(), &MemberTable::new(["n1", "n2", "n3"]).unwrap())
        }

        fn undelivered_counters(&self) -> Vec<u64> {
            self.hints
                .undelivered(NodeIndex(1))
                .map(|(_, cell)| cell.newest().unwrap().version.counter)
                .collect()
        }
    }

    #[test]
    fn a_hint_is_kept_until_its_end_is_durable() {
        let mut fixture = HintFixture::default();
        assert!(fixture.store(5));
        assert!(!fixture.store(5) && !fixture.store(4), "it is kept already");
        assert_eq!(fixture.undelivered_counters(), [5]);
        fixture.deliver(5);
        assert!(fixture.undelivered_counters().is_empty() && fixture.is_stored());
        fixture.hints.on_removal_durable(2, NodeIndex(1), &"k".into());
        assert!(!fixture.is_stored() && fixture.hints.is_empty());
        assert_eq!(fixture.hints.bytes, 0);
    }

    #[test]
    fn a_newer_hint_outlives_the_delivery_of_the_older() {
        let mut fixture = HintFixture::default();
        fixture.store(5);
        fixture.store(7);
        fixture.deliver(5);
        assert_eq!(fixture.undelivered_counters(), [7]);
        fixture.deliver(7);
        fixture.store(8);
        fixture.hints.on_removal_durable(3, NodeIndex(1), &"k".into());
        assert_eq!(fixture.undelivered_counters(), [8], "the record that ended 7 does not end 8");
    }

    #[test]
    fn hints_are_bounded() {
        let mut fixture = HintFixture::default();
        for number in 0..HINTS_MAX {
            let key: SharedStr = format!("k{number}").into();
            assert!(fixture.run(|hints, disk, out| hints.add_hint(
                NodeIndex(2),
                &key,
                &ordered_value(1),
                disk,
                out
            )));
        }
        assert!(!fixture.store(1));
        assert!(
            fixture.undelivered_counters().is_empty(),
            "those of another node are not due here"
        );
    }
}
