//! Collects the clients' writes, bounds when each took effect, and matches feed events to them.

use std::cell::OnceCell;

use rustc_hash::FxHashMap;

use super::clock::{FeedClock, NEVER};
use super::index::{PREFETCH_BATCH, WriteIndex};
use super::steps::{AccessTranslator, KeyEffect};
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
    /// Time by which the write had completed or been read, or [`NEVER`] if neither happened.
    pub(super) deadline_ns: u64,
    pub(super) key: u32,
    /// Index of the writing operation in the history.
    pub(super) operation: u32,
    /// The operation whose completion determines `deadline_ns`.
    pub(super) confirmed_by: u32,
    /// The last-invoked read that returned this write's value, or [`NONE`].
    pub(super) last_read: u32,
    /// Index of the write's [`WriteGroup`], or [`NONE`].
    pub(super) group: u32,
    /// Whether an event with this key and value may also come from another change.
    pub(super) is_ambiguous: bool,
    /// Whether the same transaction writes the key again later.
    pub(super) is_intermediate: bool,
    /// Whether the same transaction has other writes.
    pub(super) has_siblings: bool,
    /// Whether the write must produce an event if it takes effect.
    pub(super) causes_event: bool,
}

/// The value of a key that an operation observed before writing that key itself.
#[derive(Debug, Clone, Copy)]
pub(super) struct ClientRead {
    pub(super) value: FeedValue,
    pub(super) key: u32,
    pub(super) operation: u32,
    /// False if the key is only known to differ from `value`.
    pub(super) is_equal: bool,
}

/// Writes of one key whose events are indistinguishable, in invocation order.
#[derive(Default)]
pub(super) struct WriteGroup {
    pub(super) writes: Vec<u32>,
    /// Running maximum of `deadline_ns` over `writes`.
    pub(super) max_deadlines_ns: Vec<u64>,
}

/// Summary of how the clients used one key.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct KeyUsage {
    pub(super) is_used: bool,
    is_opaque: bool,
    /// Whether some transaction writes the key more than once.
    pub(super) is_rewritten: bool,
    /// Group of all writes of the key, if one of its events has no value.
    pub(super) group: Option<u32>,
}

/// The writes that a feed item may correspond to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteMatch {
    /// A bookmark, or an event on a key whose writes are not known.
    Uncompared,
    /// A value that no client wrote to the key.
    Unwritten,
    /// Exactly the write with this index.
    Unique(u32),
    /// One of the writes in the group with this index.
    Ambiguous(u32),
}

/// All writes and reads of a history, and the writes that each feed event matches.
pub(super) struct WriteTable<'a> {
    pub(super) translator: AccessTranslator<'a>,
    /// The writes in invocation order, and in program order within a transaction.
    pub(super) writes: Vec<ClientWrite>,
    pub(super) reads: Vec<ClientRead>,
    pub(super) groups: Vec<WriteGroup>,
    pub(super) keys: Vec<KeyUsage>,
    /// The match of each item, indexed by subscription and then by item.
    pub(super) matches: Vec<Vec<WriteMatch>>,
    /// The first failed operation that tried to write each (key, value).
    pub(super) failed: FxHashMap<(u32, FeedValue), u32>,
    by_key: OnceCell<Vec<Vec<u32>>>,
}

impl<'a> WriteTable<'a> {
    /// Builds the table. With `trust_reads`, reads are linearizable and so bound a write's time.
    pub(super) fn new(
        history: &'a History,
        clock: FeedClock<'_>,
        trust_reads: bool,
    ) -> WriteTable<'a> {
        let mut table = WriteTable {
            translator: AccessTranslator::new(history),
            writes: Vec::with_capacity(history.operations.len()),
            reads: Vec::new(),
            groups: Vec::new(),
            keys: Vec::new(),
            matches: Vec::new(),
            failed: FxHashMap::default(),
            by_key: OnceCell::new(),
        };
        table.collect_accesses(history, clock, trust_reads);
        if !table.writes.is_sorted_by_key(|write| write.earliest_ns) {
            table.writes.sort_by_key(|write| write.earliest_ns);
        }
        let index = table.group_writes(history);
        table.tighten_deadlines_by_reads(history, clock, &index);
        let subscriptions = history.feeds.openings.iter();
        table.matches = subscriptions.map(|it| table.match_items(&index, &it.items)).collect();
        for group in &mut table.groups {
            let mut latest_ns = 0;
            for &write in &group.writes {
                latest_ns = table.writes[write as usize].deadline_ns.max(latest_ns);
                group.max_deadlines_ns.push(latest_ns);
            }
        }
        table.mark_required_writes();
        table
    }

    fn collect_accesses(&mut self, history: &'a History, clock: FeedClock<'_>, trust_reads: bool) {
        let is_recorded = history.is_native();
        let mut doubted: Vec<usize> = history.doubts.iter().map(|doubt| doubt.place).collect();
        doubted.sort_unstable();
        let mut accesses = Vec::new();
        // For each key, the operation that wrote it last and the index of that write.
        let mut last_writes: Vec<(u32, u32)> = Vec::new();
        for (index, operation) in (0..).zip(&history.operations) {
            accesses.clear();
            self.translator.translate(operation, &mut accesses);
            self.keys.resize(self.translator.key_count(), KeyUsage::default());
            last_writes.resize(self.keys.len(), (NONE, 0));
            let is_txn = operation.key.is_none() && history.function(operation) == "txn";
            // In a combined workload, transactions may run at a weaker isolation level.
            let uses_reads = trust_reads && !(is_txn && self.translator.has_parts);
            let is_doubted = doubted.binary_search(&(index as usize)).is_ok();
            let first = self.writes.len();
            for &(key, access) in &accesses {
                // A client may store transaction keys somewhere that its feeds do not watch.
                let is_unwatched =
                    is_recorded && is_txn && key as usize >= history.feeds.keys.len();
                let usage = &mut self.keys[key as usize];
                usage.is_used = true;
                usage.is_opaque |= access == KeyEffect::Opaque || is_doubted || is_unwatched;
                let (writer, earlier) = last_writes[key as usize];
                match access {
                    KeyEffect::Read(value) | KeyEffect::ReadOther(value)
                        if uses_reads && writer != index =>
                    {
                        let is_equal = access == KeyEffect::Read(value);
                        self.reads.push(ClientRead { value, key, operation: index, is_equal });
                    }
                    KeyEffect::Write(value) if operation.outcome == Outcome::Fail => {
                        self.failed.entry((key, value)).or_insert(index);
                    }
                    KeyEffect::Write(value) => {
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
        self.keys.resize(self.translator.key_count(), KeyUsage::default());
    }

    /// Groups the writes whose events are indistinguishable, and returns an index of all writes.
    fn group_writes(&mut self, history: &History) -> WriteIndex {
        for item in history.feeds.openings.iter().flat_map(|subscription| &subscription.items) {
            if let FeedPayload::Event { key, value: FeedValue::UNSTATED, .. } = item.what {
                self.keys[key as usize].group.get_or_insert_with(|| add_group(&mut self.groups));
            }
        }
        let mut index = WriteIndex::with_capacity(self.writes.len());
        for number in 0..self.writes.len() as u32 {
            if (number as usize).is_multiple_of(PREFETCH_BATCH) {
                index.prefetch(self.writes[number as usize..].iter().map(|it| (it.key, it.value)));
            }
            let first = index.insert(&self.writes, number);
            let ClientWrite { key, value, .. } = self.writes[number as usize];
            let is_ambiguous = first != number || self.may_predate_history(value);
            let key_group = self.keys[key as usize].group;
            if !is_ambiguous && key_group.is_none() {
                continue;
            }
            if self.writes[first as usize].group == NONE {
                let group = key_group.unwrap_or_else(|| add_group(&mut self.groups));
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

    /// Returns whether an event with `value` may predate the history even if a client wrote it.
    pub(super) fn may_predate_history(&self, value: FeedValue) -> bool {
        [FeedValue::Null, FeedValue::UNSTATED, self.translator.initial].contains(&value)
    }

    fn tighten_deadlines_by_reads(
        &mut self,
        history: &History,
        clock: FeedClock<'_>,
        index: &WriteIndex,
    ) {
        for read in self.reads.iter().filter(|read| read.is_equal) {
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

    fn match_items(&self, index: &WriteIndex, items: &[FeedItem]) -> Vec<WriteMatch> {
        let mut matches = Vec::with_capacity(items.len());
        for batch in items.chunks(PREFETCH_BATCH) {
            index.prefetch(batch.iter().filter_map(|item| match item.what {
                FeedPayload::Event { key, value, .. } => Some((key, value)),
                FeedPayload::Bookmark => None,
            }));
            matches.extend(batch.iter().map(|item| self.match_item(index, item)));
        }
        matches
    }

    fn match_item(&self, index: &WriteIndex, item: &FeedItem) -> WriteMatch {
        let FeedPayload::Event { key, value, .. } = item.what else {
            return WriteMatch::Uncompared;
        };
        if !self.is_comparable(key) {
            return WriteMatch::Uncompared;
        }
        if let (FeedValue::UNSTATED, Some(group)) = (value, self.keys[key as usize].group) {
            return WriteMatch::Ambiguous(group);
        }
        match index.find(&self.writes, key, value) {
            None => WriteMatch::Unwritten,
            Some(number) => match &self.writes[number as usize] {
                write if write.is_ambiguous => WriteMatch::Ambiguous(write.group),
                _ => WriteMatch::Unique(number),
            },
        }
    }

    /// Sets `causes_event`. Some stores send only a transaction's last change of each key, so
    /// intermediate writes are required only if some feed delivered one. A delete is required only
    /// if the key definitely had a value.
    fn mark_required_writes(&mut self) {
        let is_intermediate = |matched: &WriteMatch| matches!(matched, WriteMatch::Unique(write) if self.writes[*write as usize].is_intermediate);
        let sends_intermediate = self.keys.iter().any(|key| key.is_rewritten)
            && self.matches.iter().flatten().any(is_intermediate);
        let mut deletes: FxHashMap<u32, Vec<u32>> = FxHashMap::default();
        for number in 0..self.writes.len() {
            let is_compared = self.is_comparable(self.writes[number].key);
            let write = &mut self.writes[number];
            write.causes_event = is_compared && (sends_intermediate || !write.is_intermediate);
            if write.value == FeedValue::Null {
                deletes.entry(write.key).or_default().push(number as u32);
            }
        }
        for (key, deletes) in deletes {
            for delete in self.possible_noop_deletes(key, &deletes) {
                self.writes[delete as usize].causes_event = false;
            }
        }
    }

    /// Returns the deletes that may have found `key` absent: either no put definitely preceded
    /// them, or another delete may have followed the last such put.
    fn possible_noop_deletes(&self, key: u32, deletes: &[u32]) -> Vec<u32> {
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
            latest.add(write(delete).deadline_ns);
            latest
        });
        let running: Vec<TwoLatestTimes> = running.collect();
        let may_be_absent = |index: &&u32| {
            let delete = write(index);
            let n_before =
                puts.partition_point(|&(deadline_ns, _)| deadline_ns < delete.earliest_ns);
            let n_invoked =
                deletes.partition_point(|other| write(other).earliest_ns <= delete.deadline_ns);
            let other_ns = running[n_invoked.saturating_sub(1)].latest_except(delete.deadline_ns);
            puts[..n_before].last().is_none_or(|&(_, put_ns)| other_ns >= Some(put_ns))
        };
        deletes.iter().filter(may_be_absent).copied().collect()
    }

    /// Returns whether clients used `key`, and only with operations whose effect is known.
    pub(super) fn is_comparable(&self, key: u32) -> bool {
        let usage = self.keys[key as usize];
        usage.is_used && !usage.is_opaque && self.translator.opaque_for_all.is_none()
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
            earliest_ns: clock.invoked_ns(operation),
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

fn add_group(groups: &mut Vec<WriteGroup>) -> u32 {
    groups.push(WriteGroup::default());
    groups.len() as u32 - 1
}

/// The two latest timestamps added so far.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct TwoLatestTimes([Option<u64>; 2]);

impl TwoLatestTimes {
    pub(super) fn add(&mut self, time_ns: u64) {
        let [first, second] = self.0;
        self.0 = [first.max(Some(time_ns)), second.max(first.min(Some(time_ns)))];
    }

    /// Returns the latest timestamp after removing one occurrence of `time_ns`.
    pub(super) fn latest_except(self, time_ns: u64) -> Option<u64> {
        self.0[usize::from(self.0[0] == Some(time_ns))]
    }
}
