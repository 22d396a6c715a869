//! Collects the clients' writes, bounds when each took effect, and matches feed events to them.

use std::cell::OnceCell;

use rustc_hash::FxHashMap;

use super::clock::{Clock, NEVER};
use super::index::{BATCH, WriteIndex};
use super::steps::{Step, Translator};
use crate::history::History;
use crate::history::feeds::{Content, Item, What};
use crate::history::operation::{Operation, Outcome};

/// Sentinel index for "no operation" or "no group".
pub(super) const NONE: u32 = u32::MAX;

/// A write or delete of one key by an operation that did not fail.
#[derive(Debug, Clone, Copy)]
pub(super) struct Write {
    pub(super) value: Content,
    /// Earliest time at which the write can have taken effect.
    pub(super) after_ns: u64,
    /// Time by which the write had completed or been read, or [`NEVER`] if neither happened.
    pub(super) by_ns: u64,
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
pub(super) struct Read {
    pub(super) value: Content,
    pub(super) key: u32,
    pub(super) operation: u32,
    /// False if the key is only known to differ from `value`.
    pub(super) is_equal: bool,
}

/// Writes of one key whose events are indistinguishable, in invocation order.
#[derive(Default)]
pub(super) struct Group {
    pub(super) writes: Vec<u32>,
    /// Running maximum of `deadline_ns` over `writes`.
    pub(super) latest_by_ns: Vec<u64>,
}

/// Summary of how the clients used one key.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct KeyUse {
    pub(super) is_used: bool,
    is_opaque: bool,
    /// Whether some transaction writes the key more than once.
    pub(super) is_rewritten: bool,
    /// Group of all writes of the key, if one of its events has no value.
    pub(super) group: Option<u32>,
}

/// The writes that a feed item may correspond to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Match {
    /// A bookmark, or an event on a key whose writes are not known.
    Uncompared,
    /// A value that no client wrote to the key.
    Unwritten,
    /// Exactly the write with this index.
    Unique(u32),
    /// One of the writes in the group with this index.
    Among(u32),
}

/// All writes and reads of a history, and the writes that each feed event matches.
pub(super) struct Written<'a> {
    pub(super) names: Translator<'a>,
    /// The writes in invocation order, and in program order within a transaction.
    pub(super) writes: Vec<Write>,
    pub(super) reads: Vec<Read>,
    pub(super) groups: Vec<Group>,
    pub(super) keys: Vec<KeyUse>,
    /// The match of each item, indexed by subscription and then by item.
    pub(super) matches: Vec<Vec<Match>>,
    /// The first failed operation that tried to write each (key, value).
    pub(super) failed: FxHashMap<(u32, Content), u32>,
    by_key: OnceCell<Vec<Vec<u32>>>,
}

impl<'a> Written<'a> {
    /// Builds the table. With `trust_reads`, reads are linearizable and so bound a write's time.
    pub(super) fn new(history: &'a History, clock: Clock<'_>, reads_hold: bool) -> Written<'a> {
        let mut written = Written {
            names: Translator::new(history),
            writes: Vec::with_capacity(history.operations.len()),
            reads: Vec::new(),
            groups: Vec::new(),
            keys: Vec::new(),
            matches: Vec::new(),
            failed: FxHashMap::default(),
            by_key: OnceCell::new(),
        };
        written.collect(history, clock, reads_hold);
        if !written.writes.is_sorted_by_key(|write| write.after_ns) {
            written.writes.sort_by_key(|write| write.after_ns);
        }
        let index = written.group(history);
        written.bound_by_reads(history, clock, &index);
        let openings = history.feeds.openings.iter();
        written.matches = openings.map(|it| written.find_all(&index, &it.items)).collect();
        for group in &mut written.groups {
            let mut latest_ns = 0;
            for &write in &group.writes {
                latest_ns = written.writes[write as usize].by_ns.max(latest_ns);
                group.latest_by_ns.push(latest_ns);
            }
        }
        written.decide_which_cause_events();
        written
    }

    fn collect(&mut self, history: &'a History, clock: Clock<'_>, reads_hold: bool) {
        let is_recorded = history.is_recorded();
        let mut doubted: Vec<usize> = history.doubts.iter().map(|doubt| doubt.place).collect();
        doubted.sort_unstable();
        let mut steps = Vec::new();
        // For each key, the operation that wrote it last and the index of that write.
        let mut last_writes: Vec<(u32, u32)> = Vec::new();
        for (number, operation) in (0..).zip(&history.operations) {
            steps.clear();
            self.names.translate(operation, &mut steps);
            self.keys.resize(self.names.key_count(), KeyUse::default());
            last_writes.resize(self.keys.len(), (NONE, 0));
            let is_txn = operation.key.is_none() && history.function(operation) == "txn";
            // In a combined workload, transactions may run at a weaker isolation level.
            let uses_reads = reads_hold && !(is_txn && self.names.has_parts);
            let is_doubted = doubted.binary_search(&(number as usize)).is_ok();
            let first = self.writes.len();
            for &(key, step) in &steps {
                // A client may store transaction keys somewhere that its feeds do not watch.
                let is_elsewhere =
                    is_recorded && is_txn && key as usize >= history.feeds.keys.len();
                let usage = &mut self.keys[key as usize];
                usage.is_used = true;
                usage.is_opaque |= step == Step::Opaque || is_doubted || is_elsewhere;
                let (writer, earlier) = last_writes[key as usize];
                match step {
                    Step::Read(value) | Step::ReadOther(value)
                        if uses_reads && writer != number =>
                    {
                        let is_equal = step == Step::Read(value);
                        self.reads.push(Read { value, key, operation: number, is_equal });
                    }
                    Step::Write(value) if operation.outcome == Outcome::Fail => {
                        self.failed.entry((key, value)).or_insert(number);
                    }
                    Step::Write(value) => {
                        if writer == number {
                            usage.is_rewritten = true;
                            let earlier = &mut self.writes[earlier as usize];
                            if (earlier.value, value) == (Content::Null, Content::Null) {
                                continue;
                            }
                            earlier.is_intermediate = true;
                        }
                        last_writes[key as usize] = (number, self.writes.len() as u32);
                        self.writes.push(Write::new((number, operation), key, value, clock));
                    }
                    _ => {}
                }
            }
            if self.writes.len() > first + 1 {
                self.writes[first..].iter_mut().for_each(|write| write.has_siblings = true);
            }
        }
        self.keys.resize(self.names.key_count(), KeyUse::default());
    }

    /// Groups the writes whose events are indistinguishable, and returns an index of all writes.
    fn group(&mut self, history: &History) -> WriteIndex {
        for item in history.feeds.openings.iter().flat_map(|opening| &opening.items) {
            if let What::Event { key, value: Content::UNSTATED, .. } = item.what {
                self.keys[key as usize].group.get_or_insert_with(|| add_group(&mut self.groups));
            }
        }
        let mut index = WriteIndex::with_capacity(self.writes.len());
        for number in 0..self.writes.len() as u32 {
            if (number as usize).is_multiple_of(BATCH) {
                index.prefetch(self.writes[number as usize..].iter().map(|it| (it.key, it.value)));
            }
            let first = index.insert(&self.writes, number);
            let Write { key, value, .. } = self.writes[number as usize];
            let is_ambiguous = first != number || self.may_predate_recording(value);
            let of_key = self.keys[key as usize].group;
            if !is_ambiguous && of_key.is_none() {
                continue;
            }
            if self.writes[first as usize].group == NONE {
                let group = of_key.unwrap_or_else(|| add_group(&mut self.groups));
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
    pub(super) fn may_predate_recording(&self, value: Content) -> bool {
        [Content::Null, Content::UNSTATED, self.names.initial].contains(&value)
    }

    fn bound_by_reads(&mut self, history: &History, clock: Clock<'_>, index: &WriteIndex) {
        for read in self.reads.iter().filter(|read| read.is_equal) {
            let Some(write) = index.find(&self.writes, read.key, read.value) else { continue };
            let write = &mut self.writes[write as usize];
            let operation = &history.operations[read.operation as usize];
            let returned_ns = clock.returned(operation);
            if write.is_ambiguous || returned_ns == NEVER || returned_ns < write.after_ns {
                continue;
            }
            if returned_ns < write.by_ns {
                (write.by_ns, write.confirmed_by) = (returned_ns, read.operation);
            }
            let last = history.operations.get(write.last_read as usize);
            if last.is_none_or(|last| last.invoked_ns <= operation.invoked_ns) {
                write.last_read = read.operation;
            }
        }
    }

    fn find_all(&self, index: &WriteIndex, items: &[Item]) -> Vec<Match> {
        let mut matches = Vec::with_capacity(items.len());
        for batch in items.chunks(BATCH) {
            index.prefetch(batch.iter().filter_map(|item| match item.what {
                What::Event { key, value, .. } => Some((key, value)),
                What::Bookmark => None,
            }));
            matches.extend(batch.iter().map(|item| self.find(index, item)));
        }
        matches
    }

    fn find(&self, index: &WriteIndex, item: &Item) -> Match {
        let What::Event { key, value, .. } = item.what else { return Match::Uncompared };
        if !self.is_compared(key) {
            return Match::Uncompared;
        }
        if let (Content::UNSTATED, Some(group)) = (value, self.keys[key as usize].group) {
            return Match::Among(group);
        }
        match index.find(&self.writes, key, value) {
            None => Match::Unwritten,
            Some(number) => match &self.writes[number as usize] {
                write if write.is_ambiguous => Match::Among(write.group),
                _ => Match::Unique(number),
            },
        }
    }

    /// Sets `causes_event`. Some stores send only a transaction's last change of each key, so
    /// intermediate writes are required only if some feed delivered one. A delete is required only
    /// if the key definitely had a value.
    fn decide_which_cause_events(&mut self) {
        let is_intermediate = |found: &Match| matches!(found, Match::Unique(write) if self.writes[*write as usize].is_intermediate);
        let sends_intermediate = self.keys.iter().any(|key| key.is_rewritten)
            && self.matches.iter().flatten().any(is_intermediate);
        let mut deletes: FxHashMap<u32, Vec<u32>> = FxHashMap::default();
        for number in 0..self.writes.len() {
            let is_compared = self.is_compared(self.writes[number].key);
            let write = &mut self.writes[number];
            write.causes_event = is_compared && (sends_intermediate || !write.is_intermediate);
            if write.value == Content::Null {
                deletes.entry(write.key).or_default().push(number as u32);
            }
        }
        for (key, deletes) in deletes {
            for delete in self.deletes_of_possibly_absent(key, &deletes) {
                self.writes[delete as usize].causes_event = false;
            }
        }
    }

    /// Returns the deletes that may have found `key` absent: either no put definitely preceded
    /// them, or another delete may have followed the last such put.
    fn deletes_of_possibly_absent(&self, key: u32, deletes: &[u32]) -> Vec<u32> {
        let write = |number: &u32| &self.writes[*number as usize];
        let puts = self.of_key(key).iter().map(write);
        let puts = puts.filter(|put| put.value != Content::Null && !put.is_intermediate);
        // Puts sorted by deadline, each with the running maximum of the invocation times.
        let mut puts: Vec<(u64, u64)> = puts.map(|put| (put.by_ns, put.after_ns)).collect();
        puts.sort_unstable();
        for next in 1..puts.len() {
            puts[next].1 = puts[next].1.max(puts[next - 1].1);
        }
        let mut latest = LatestTwo::default();
        let running = deletes.iter().map(|delete| {
            latest.add(write(delete).by_ns);
            latest
        });
        let running: Vec<LatestTwo> = running.collect();
        let may_be_absent = |number: &&u32| {
            let delete = write(number);
            let n_before = puts.partition_point(|&(by_ns, _)| by_ns < delete.after_ns);
            let n_begun = deletes.partition_point(|other| write(other).after_ns <= delete.by_ns);
            let other_ns = running[n_begun.saturating_sub(1)].without(delete.by_ns);
            puts[..n_before].last().is_none_or(|&(_, put_ns)| other_ns >= Some(put_ns))
        };
        deletes.iter().filter(may_be_absent).copied().collect()
    }

    /// Returns whether clients used `key`, and only with operations whose effect is known.
    pub(super) fn is_compared(&self, key: u32) -> bool {
        let usage = self.keys[key as usize];
        usage.is_used && !usage.is_opaque && self.names.opaque_for_all.is_none()
    }

    /// Returns the indices of the writes of `key`, in invocation order.
    pub(super) fn of_key(&self, key: u32) -> &[u32] {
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

impl Write {
    fn new(operation: (u32, &Operation), key: u32, value: Content, clock: Clock<'_>) -> Write {
        let (number, operation) = operation;
        Write {
            value,
            after_ns: clock.invoked(operation),
            by_ns: clock.returned(operation),
            key,
            operation: number,
            confirmed_by: number,
            last_read: NONE,
            group: NONE,
            is_ambiguous: false,
            is_intermediate: false,
            has_siblings: false,
            causes_event: false,
        }
    }
}

fn add_group(groups: &mut Vec<Group>) -> u32 {
    groups.push(Group::default());
    groups.len() as u32 - 1
}

/// The two latest timestamps added so far.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LatestTwo([Option<u64>; 2]);

impl LatestTwo {
    pub(super) fn add(&mut self, time_ns: u64) {
        let [first, second] = self.0;
        self.0 = [first.max(Some(time_ns)), second.max(first.min(Some(time_ns)))];
    }

    /// Returns the latest timestamp after removing one occurrence of `time_ns`.
    pub(super) fn without(self, time_ns: u64) -> Option<u64> {
        self.0[usize::from(self.0[0] == Some(time_ns))]
    }
}
