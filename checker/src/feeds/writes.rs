//! Collects the clients' writes, bounds when each took effect, and matches feed events to them.

use std::cell::OnceCell;

use rustc_hash::FxHashMap;

use super::clock::{FeedClock, NEVER};
use super::index::{PREFETCH_BATCH, WriteIndex};
use super::steps::{KeyReadOrWrite, ReadWriteExtractor};
use crate::history::History;
use crate::history::feeds::{FeedItem, FeedPayload, FeedValue};
use crate::history::operation::{Operation, Outcome};

/// Sentinel index for "no operation" or "no group".
pub(super) const NONE: u32 = u32::MAX;

/// A write or delete of one key by an operation that did not fail.
#[derive(Debug, Clone, Copy)]
pub(super) struct ClientWrite {
    pub(super) value: FeedValue,
    /// Earliest time at which the write can have taken effect.
    pub(super) earliest_ns: u64,
    /// Latest time at which the write can have taken effect: when it completed or a read returned
    /// its value. [`NEVER`] if neither happened.
    pub(super) deadline_ns: u64,
    pub(super) key: u32,
    /// Index of the writing operation in the history.
    pub(super) operation: u32,
    /// Index of the operation that proves that the write had taken effect by `deadline_ns`: the
    /// write itself, or a read of its value.
    pub(super) confirmed_by: u32,
    /// Operation index of the latest read, by invocation time, that returned this write's value;
    /// [`NONE`] if no read did.
    pub(super) last_read: u32,
    /// Index of the [`WriteGroup`] that holds this write and those indistinguishable from it;
    /// [`NONE`] if it is in no group.
    pub(super) group: u32,
    /// Whether a feed event with this write's key and value could also come from another write, or
    /// from before the history began.
    pub(super) is_ambiguous: bool,
    /// Whether the same transaction writes the key again later.
    pub(super) is_intermediate: bool,
    /// Whether the same transaction has other writes.
    pub(super) has_siblings: bool,
    /// Whether feeds must deliver an event for this write if it takes effect.
    pub(super) causes_event: bool,
}

/// A value that a client observed for a key. A transaction's reads of its own writes are left out.
#[derive(Debug, Clone, Copy)]
pub(super) struct ClientRead {
    pub(super) value: FeedValue,
    pub(super) key: u32,
    pub(super) operation: u32,
    /// True if the client saw `value`. False if it learned only that the key did not hold `value`,
    /// as from a failed compare-and-set.
    pub(super) saw_value: bool,
}

/// Writes of one key that would produce identical feed events, such as two deletes.
#[derive(Default)]
pub(super) struct WriteGroup {
    pub(super) writes: Vec<u32>,
    /// Element `i` is the latest `deadline_ns` among `writes[..=i]`. It is sorted, so it allows
    /// binary search.
    pub(super) max_deadlines_ns: Vec<u64>,
}

/// Summary of how the clients used one key.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct KeyAccessSummary {
    pub(super) is_used: bool,
    is_opaque: bool,
    /// Whether some transaction writes the key more than once.
    pub(super) is_rewritten: bool,
    /// Set if the feed sent an event without a value for this key. Any write of the key could have
    /// caused that event, so they all go into one [`WriteGroup`], which has this index.
    pub(super) group: Option<u32>,
}

/// The client writes that could have caused a feed item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CandidateWrites {
    /// No write was looked for. Either the item is only a progress notification, or the history
    /// does not reveal all writes of its key.
    NotApplicable,
    /// A value that no client wrote to the key.
    Unwritten,
    /// The item matches exactly one write, which has this index.
    Unique(u32),
    /// Several writes may have caused the item. Holds the index of their [`WriteGroup`].
    Ambiguous(u32),
}

/// All writes and reads of a history, and the writes that each feed event matches.
pub(super) struct WriteTable<'a> {
    pub(super) translator: ReadWriteExtractor<'a>,
    /// The writes in invocation order, and in program order within a transaction.
    pub(super) writes: Vec<ClientWrite>,
    pub(super) reads: Vec<ClientRead>,
    pub(super) groups: Vec<WriteGroup>,
    pub(super) keys: Vec<KeyAccessSummary>,
    /// `matches[s][i]` holds the writes that could have caused item `i` of subscription `s`.
    pub(super) matches: Vec<Vec<CandidateWrites>>,
    /// The first failed operation that tried to write each (key, value).
    pub(super) failed: FxHashMap<(u32, FeedValue), u32>,
    by_key: OnceCell<Vec<Vec<u32>>>,
}

impl<'a> WriteTable<'a> {
    /// Collects the writes and reads of `history`. If `reads_are_linearizable`, a write must have
    /// taken effect before any read of its value returned.
    pub(super) fn new(
        history: &'a History,
        clock: FeedClock<'_>,
        reads_are_linearizable: bool,
    ) -> WriteTable<'a> {
        let mut table = WriteTable {
            translator: ReadWriteExtractor::new(history),
            writes: Vec::with_capacity(history.operations.len()),
            reads: Vec::new(),
            groups: Vec::new(),
            keys: Vec::new(),
            matches: Vec::new(),
            failed: FxHashMap::default(),
            by_key: OnceCell::new(),
        };
        table.collect_reads_and_writes(history, clock, reads_are_linearizable);
        if !table.writes.is_sorted_by_key(|write| write.earliest_ns) {
            table.writes.sort_by_key(|write| write.earliest_ns);
        }
        let index = table.group_indistinguishable_writes(history);
        table.narrow_write_times_using_reads(history, clock, &index);
        let subscriptions = history.feeds.openings.iter();
        table.matches =
            subscriptions.map(|it| table.candidate_writes_per_item(&index, &it.items)).collect();
        for group in &mut table.groups {
            let mut latest_ns = 0;
            for &write in &group.writes {
                latest_ns = table.writes[write as usize].deadline_ns.max(latest_ns);
                group.max_deadlines_ns.push(latest_ns);
            }
        }
        table.mark_writes_that_feeds_must_deliver();
        table
    }

    fn collect_reads_and_writes(
        &mut self,
        history: &'a History,
        clock: FeedClock<'_>,
        reads_are_linearizable: bool,
    ) {
        let is_recorded = history.is_recorded_by_squall();
        let mut doubted: Vec<usize> = history.doubts.iter().map(|doubt| doubt.place).collect();
        doubted.sort_unstable();
        let mut accesses = Vec::new();
        // For each key, the operation that wrote it last and the index of that write.
        let mut last_writes: Vec<(u32, u32)> = Vec::new();
        for (index, operation) in (0..).zip(&history.operations) {
            accesses.clear();
            self.translator.append_reads_and_writes(operation, &mut accesses);
            self.keys.resize(self.translator.key_count(), KeyAccessSummary::default());
            last_writes.resize(self.keys.len(), (NONE, 0));
            let is_txn = operation.key.is_none() && history.function(operation) == "txn";
            // In a combined workload, transactions may run at a weaker isolation level.
            let uses_reads =
                reads_are_linearizable && !(is_txn && self.translator.is_mixed_workload);
            let is_doubted = doubted.binary_search(&(index as usize)).is_ok();
            let first = self.writes.len();
            for &(key, access) in &accesses {
                // A client may store transaction keys somewhere that its feeds do not watch.
                let is_unwatched =
                    is_recorded && is_txn && key as usize >= history.feeds.keys.len();
                let usage = &mut self.keys[key as usize];
                usage.is_used = true;
                usage.is_opaque |= access == KeyReadOrWrite::Opaque || is_doubted || is_unwatched;
                let (writer, earlier) = last_writes[key as usize];
                match access {
                    KeyReadOrWrite::Read(value) | KeyReadOrWrite::ReadOther(value)
                        if uses_reads && writer != index =>
                    {
                        let is_equal = access == KeyReadOrWrite::Read(value);
                        self.reads.push(ClientRead {
                            value,
                            key,
                            operation: index,
                            saw_value: is_equal,
                        });
                    }
                    KeyReadOrWrite::Write(value) if operation.outcome == Outcome::Fail => {
                        self.failed.entry((key, value)).or_insert(index);
                    }
                    KeyReadOrWrite::Write(value) => {
                        if writer == index {
                            usage.is_rewritten = true;
                            let earlier = &mut self.writes[earlier as usize];
                            if (earlier.value, value) == (FeedValue::Null, FeedValue::Null) {
                                continue;
                            }
                            earlier.is_intermediate = true;
                        }
                        last_writes[key as usize] = (index, self.writes.len() as u32);
                        self.writes.push(ClientWrite::new((index, operation), key, value, clock));
                    }
                    _ => {}
                }
            }
            if self.writes.len() > first + 1 {
                self.writes[first..].iter_mut().for_each(|write| write.has_siblings = true);
            }
        }
        self.keys.resize(self.translator.key_count(), KeyAccessSummary::default());
    }

    /// Groups the writes that would produce indistinguishable feed events. Returns an index for
    /// finding a write by key and value.
    fn group_indistinguishable_writes(&mut self, history: &History) -> WriteIndex {
        for item in history.feeds.openings.iter().flat_map(|subscription| &subscription.items) {
            if let FeedPayload::Event { key, value: FeedValue::UNSPECIFIED, .. } = item.what {
                self.keys[key as usize]
                    .group
                    .get_or_insert_with(|| push_empty_write_group(&mut self.groups));
            }
        }
        let mut index = WriteIndex::with_capacity(self.writes.len());
        for number in 0..self.writes.len() as u32 {
            if (number as usize).is_multiple_of(PREFETCH_BATCH) {
                index.prefetch(self.writes[number as usize..].iter().map(|it| (it.key, it.value)));
            }
            let first = index.insert(&self.writes, number);
            let ClientWrite { key, value, .. } = self.writes[number as usize];
            let is_ambiguous = first != number || self.may_be_initial_value(value);
            let key_group = self.keys[key as usize].group;
            if !is_ambiguous && key_group.is_none() {
                continue;
            }
            if self.writes[first as usize].group == NONE {
                let group = key_group.unwrap_or_else(|| push_empty_write_group(&mut self.groups));
                self.writes[first as usize].group = group;
                self.groups[group as usize].writes.push(first);
            }
            let group = self.writes[first as usize].group;
            if first != number {
                self.groups[group as usize].writes.push(number);
            }
            for write in [first, number] {
                let write = &mut self.writes[write as usize];
                (write.group, write.is_ambiguous) = (group, is_ambiguous);
            }
        }
        index
    }

    /// Returns whether a feed event with `value` could describe the state before the history began:
    /// `value` is null, omitted or the initial value.
    pub(super) fn may_be_initial_value(&self, value: FeedValue) -> bool {
        [FeedValue::Null, FeedValue::UNSPECIFIED, self.translator.initial].contains(&value)
    }

    fn narrow_write_times_using_reads(
        &mut self,
        history: &History,
        clock: FeedClock<'_>,
        index: &WriteIndex,
    ) {
        for read in self.reads.iter().filter(|read| read.saw_value) {
            let Some(write) = index.find(&self.writes, read.key, read.value) else { continue };
            let write = &mut self.writes[write as usize];
            let operation = &history.operations[read.operation as usize];
            let returned_ns = clock.returned_ns(operation);
            if write.is_ambiguous || returned_ns == NEVER || returned_ns < write.earliest_ns {
                continue;
            }
            if returned_ns < write.deadline_ns {
                (write.deadline_ns, write.confirmed_by) = (returned_ns, read.operation);
            }
            let last = history.operations.get(write.last_read as usize);
            if last.is_none_or(|last| last.invoked_ns <= operation.invoked_ns) {
                write.last_read = read.operation;
            }
        }
    }

    fn candidate_writes_per_item(
        &self,
        index: &WriteIndex,
        items: &[FeedItem],
    ) -> Vec<CandidateWrites> {
        let mut matches = Vec::with_capacity(items.len());
        for batch in items.chunks(PREFETCH_BATCH) {
            index.prefetch(batch.iter().filter_map(|item| match item.what {
                FeedPayload::Event { key, value, .. } => Some((key, value)),
                FeedPayload::Bookmark => None,
            }));
            matches.extend(batch.iter().map(|item| self.candidate_writes(index, item)));
        }
        matches
    }

    fn candidate_writes(&self, index: &WriteIndex, item: &FeedItem) -> CandidateWrites {
        let FeedPayload::Event { key, value, .. } = item.what else {
            return CandidateWrites::NotApplicable;
        };
        if !self.has_only_known_writes(key) {
            return CandidateWrites::NotApplicable;
        }
        if let (FeedValue::UNSPECIFIED, Some(group)) = (value, self.keys[key as usize].group) {
            return CandidateWrites::Ambiguous(group);
        }
        match index.find(&self.writes, key, value) {
            None => CandidateWrites::Unwritten,
            Some(number) => match &self.writes[number as usize] {
                write if write.is_ambiguous => CandidateWrites::Ambiguous(write.group),
                _ => CandidateWrites::Unique(number),
            },
        }
    }

    /// Sets `causes_event` on each write that feeds must deliver.
    ///
    /// If a transaction writes a key twice, some stores send only the last change, so the earlier
    /// one is expected only if some feed has sent such a change. A delete is expected only if the
    /// key certainly existed.
    fn mark_writes_that_feeds_must_deliver(&mut self) {
        let is_intermediate = |matched: &CandidateWrites| {
            matches!(
                matched,
                CandidateWrites::Unique(write) if self.writes[*write as usize].is_intermediate
            )
        };
        let sends_intermediate = self.keys.iter().any(|key| key.is_rewritten)
            && self.matches.iter().flatten().any(is_intermediate);
        let mut deletes: FxHashMap<u32, Vec<u32>> = FxHashMap::default();
        for number in 0..self.writes.len() {
            let is_compared = self.has_only_known_writes(self.writes[number].key);
            let write = &mut self.writes[number];
            write.causes_event = is_compared && (sends_intermediate || !write.is_intermediate);
            if write.value == FeedValue::Null {
                deletes.entry(write.key).or_default().push(number as u32);
            }
        }
        for (key, deletes) in deletes {
            for delete in self.possible_no_op_deletes(key, &deletes) {
                self.writes[delete as usize].causes_event = false;
            }
        }
    }

    /// Returns those `deletes` that may have changed nothing, because `key` may not have existed. A
    /// delete is known to change the key only if a put preceded it with no other delete possibly in
    /// between.
    fn possible_no_op_deletes(&self, key: u32, deletes: &[u32]) -> Vec<u32> {
        let write = |index: &u32| &self.writes[*index as usize];
        let puts = self.writes_of_key(key).iter().map(write);
        let puts = puts.filter(|put| put.value != FeedValue::Null && !put.is_intermediate);
        // Puts sorted by deadline, each with the running maximum of the invocation times.
        let mut puts: Vec<(u64, u64)> =
            puts.map(|put| (put.deadline_ns, put.earliest_ns)).collect();
        puts.sort_unstable();
        for next in 1..puts.len() {
            puts[next].1 = puts[next].1.max(puts[next - 1].1);
        }
        let mut latest = TwoLatestTimes::default();
        let running = deletes.iter().map(|delete| {
            latest.insert(write(delete).deadline_ns);
            latest
        });
        let running: Vec<TwoLatestTimes> = running.collect();
        let may_be_absent = |index: &&u32| {
            let delete = write(index);
            let n_before =
                puts.partition_point(|&(deadline_ns, _)| deadline_ns < delete.earliest_ns);
            let n_invoked =
                deletes.partition_point(|other| write(other).earliest_ns <= delete.deadline_ns);
            let other_ns =
                running[n_invoked.saturating_sub(1)].latest_excluding(delete.deadline_ns);
            puts[..n_before].last().is_none_or(|&(_, put_ns)| other_ns >= Some(put_ns))
        };
        deletes.iter().filter(may_be_absent).copied().collect()
    }

    /// Returns whether the history reveals every value written to `key`. False if no client used
    /// the key, or if an operation such as an append may have changed it to an unknown value.
    pub(super) fn has_only_known_writes(&self, key: u32) -> bool {
        let usage = self.keys[key as usize];
        usage.is_used && !usage.is_opaque && self.translator.unknown_global_write.is_none()
    }

    /// Returns the indices of the writes of `key`, in invocation order.
    pub(super) fn writes_of_key(&self, key: u32) -> &[u32] {
        let by_key = self.by_key.get_or_init(|| {
            let mut by_key = vec![Vec::new(); self.keys.len()];
            for (number, write) in (0..).zip(&self.writes) {
                by_key[write.key as usize].push(number);
            }
            by_key
        });
        &by_key[key as usize]
    }
}

impl ClientWrite {
    fn new(
        operation: (u32, &Operation),
        key: u32,
        value: FeedValue,
        clock: FeedClock<'_>,
    ) -> ClientWrite {
        let (index, operation) = operation;
        ClientWrite {
            value,
            earliest_ns: clock.earliest_effect_ns(operation),
            deadline_ns: clock.returned_ns(operation),
            key,
            operation: index,
            confirmed_by: index,
            last_read: NONE,
            group: NONE,
            is_ambiguous: false,
            is_intermediate: false,
            has_siblings: false,
            causes_event: false,
        }
    }
}

fn push_empty_write_group(groups: &mut Vec<WriteGroup>) -> u32 {
    groups.push(WriteGroup::default());
    groups.len() as u32 - 1
}

/// The two latest timestamps added so far.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct TwoLatestTimes([Option<u64>; 2]);

impl TwoLatestTimes {
    pub(super) fn insert(&mut self, time_ns: u64) {
        let [first, second] = self.0;
        self.0 = [first.max(Some(time_ns)), second.max(first.min(Some(time_ns)))];
    }

    /// Returns the latest time, or the second latest if the latest equals `time_ns`.
    pub(super) fn latest_excluding(self, time_ns: u64) -> Option<u64> {
        self.0[usize::from(self.0[0] == Some(time_ns))]
    }
}
