//! Finds the candidate writers of a read when values are not unique.

use rustc_hash::FxHashMap;

use super::script::{Held, Script};
use crate::transactions::data::{Key, Outcome, Transaction, Transactions, Value};
use crate::transactions::level::{Isolation, Level, Order};

/// Maximum number of successful, and of indeterminate, earlier writes to consider for one read.
const TRIED_MAX: usize = 64;

/// A write that a read may have observed, or the initial state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Source {
    /// The writing transaction; `None` for the initial state.
    pub(super) writer: Option<u32>,
    /// The unique value assigned to the write; `None` for the initial state.
    pub(super) value: Option<Value>,
}

/// A write, with the unique value that identifies it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Write {
    pub(super) transaction: u32,
    pub(super) value: Value,
    /// Whether this is the transaction's last write to the key.
    pub(super) is_last: bool,
}

/// The writes that produced the same state in one key.
#[derive(Default)]
struct Same {
    /// Id of the state that the writes produced.
    number: u32,
    /// Final writes of successful transactions in invocation order, each with the latest completion
    /// time so far.
    certain: Vec<(Write, u64)>,
    /// Final writes of indeterminate transactions.
    possible: Vec<Write>,
    /// Aborted and intermediate writes, which no read should observe.
    odd: Vec<Write>,
}

/// An index of all writes by key and resulting state.
#[derive(Default)]
pub(super) struct Sources {
    writes: FxHashMap<(Key, Held), Same>,
    /// For each key, the completion times of its writers in order, each with the latest invocation
    /// time so far.
    ended: FxHashMap<Key, Vec<(u64, u64)>>,
}

impl Sources {
    /// Adds a write and returns the id of the state that it produced. Writes must be added in the
    /// invocation order of their transactions.
    pub(super) fn add(&mut self, all: &Transactions, key: Key, held: &Held, write: Write) -> u32 {
        let one = &all.transactions[write.transaction as usize];
        let ended_ns = one.returned_ns.saturating_add(all.clock_error_ns);
        let number = self.writes.len() as u32;
        let same = self.writes.entry((key, held.clone()));
        let same = same.or_insert_with(|| Same { number, ..Same::default() });
        let number = same.number;
        match one.outcome {
            Outcome::Ok if write.is_last => {
                let latest_ns = same.certain.last().map_or(0, |last| last.1);
                same.certain.push((write, latest_ns.max(ended_ns)));
            }
            Outcome::Unknown if write.is_last => same.possible.push(write),
            _ => same.odd.push(write),
        }
        if one.outcome == Outcome::Ok {
            self.ended.entry(key).or_default().push((ended_ns, one.invoked_ns));
        }
        number
    }

    /// Returns the id of `state` in `key`, if some transaction wrote it.
    pub(super) fn number(&self, key: Key, held: &Held) -> Option<u32> {
        self.writes.get(&(key, held.clone())).map(|same| same.number)
    }

    /// Sorts the write times. Call this once after adding all writes.
    pub(super) fn finish(&mut self) {
        for ended in self.ended.values_mut() {
            ended.sort_unstable();
            let mut latest_ns = 0;
            for (_, invoked_ns) in ended {
                latest_ns = latest_ns.max(*invoked_ns);
                *invoked_ns = latest_ns;
            }
        }
    }

    /// Returns the latest invocation time among the writers of `key` that completed before
    /// `reader_txn` was invoked.
    fn newest_ns(&self, key: Key, reading: &Transaction) -> Option<u64> {
        let ended = self.ended.get(&key)?;
        let n_ended = ended.partition_point(|&(ended_ns, _)| ended_ns < reading.invoked_ns);
        Some(ended[n_ended.checked_sub(1)?].1)
    }

    /// Returns the candidate sources of a read, most likely first, and whether the list was
    /// truncated. It is empty if no transaction wrote the state. A dirty write is returned only if
    /// no other fits.
    ///
    /// Under real-time order, a write is hidden if another write began after it completed and
    /// completed before the read began. If all candidates are hidden, the newest is kept.
    pub(super) fn of_read(
        &self,
        all: &Transactions,
        script: &Script,
        level: Level,
        (reader, key, held): (u32, Key, &Held),
    ) -> (Vec<Source>, bool) {
        let nobody = Same::default();
        let same = self.writes.get(&(key, held.clone())).unwrap_or(&nobody);
        let reading = &all.transactions[reader as usize];
        let one = |write: &Write| &all.transactions[write.transaction as usize];
        let in_time = level.order == Order::RealTime && level.isolation >= Isolation::ReadAtomic;
        let latest_ns = reading.returned_ns.saturating_add(all.clock_error_ns);
        let newest_ns = self.newest_ns(key, reading).filter(|_| in_time);

        let n_begun = same.certain.partition_point(|(write, _)| one(write).invoked_ns <= latest_ns);
        let first = n_begun.saturating_sub(TRIED_MAX);
        let last = if in_time { n_begun } else { same.certain.len().min(n_begun + TRIED_MAX / 8) };
        let is_past_cut = first.checked_sub(1).is_some_and(|before| {
            newest_ns.is_none_or(|newest_ns| same.certain[before].1 >= newest_ns)
        });
        let n_possible = same.possible.partition_point(|write| one(write).invoked_ns <= latest_ns);
        let has_more = is_past_cut
            || !in_time && last < same.certain.len()
            || n_possible.max(same.possible.len() - n_possible) > TRIED_MAX;
        let is_seen = |write: &Write| {
            let ended_ns = one(write).returned_ns.saturating_add(all.clock_error_ns);
            !in_time
                || one(write).invoked_ns <= latest_ns
                    && newest_ns.is_none_or(|newest_ns| ended_ns >= newest_ns)
        };
        let certain = same.certain[first..last].iter().rev().map(|(write, _)| write);
        let possible = same.possible[..n_possible].iter().rev().take(TRIED_MAX);
        let later = same.possible[n_possible..].iter().filter(|_| !in_time).take(TRIED_MAX);
        let others = certain.chain(possible).chain(later);
        let mut usual: Vec<((bool, u64), u32, Write)> = others
            .filter(|write| write.transaction != reader)
            .map(|write| (nearness(reading, one(write)), write.transaction, *write))
            .collect();
        let stale = usual.iter().min_by_key(|(near, place, _)| (*near, *place)).map(|one| one.2);
        usual.retain(|(.., write)| is_seen(write));
        usual.sort_unstable_by_key(|(near, place, _)| (*near, *place));
        let usual: Vec<Write> = usual.into_iter().map(|(.., write)| write).collect();

        let source =
            |write: Write| Source { writer: Some(write.transaction), value: Some(write.value) };
        let mut sources: Vec<Source> = usual.iter().copied().map(source).collect();
        let at_first = Source { writer: None, value: None };
        let is_first = script.first(key) == *held;
        if is_first && newest_ns.is_none() {
            let is_past = |write: &Write| one(write).invoked_ns <= reading.returned_ns;
            sources.insert(usual.partition_point(is_past), at_first);
        }
        if sources.is_empty() && !has_more {
            let odd = same.odd.iter().find(|write| one(write).outcome != Outcome::Fail);
            let own =
                same.certain.iter().map(|(write, _)| write).find(|own| own.transaction == reader);
            let later = same.certain.get(last).map(|(write, _)| *write);
            let other = stale.or(later).or(odd.copied()).or(own.copied());
            let other = other.or(same.odd.first().copied());
            sources.extend(if is_first && stale.is_none() {
                Some(at_first)
            } else {
                other.map(source)
            });
        }
        (sources, has_more)
    }
}

/// Returns a sort key that ranks writes completed shortly before the read first and later writes
/// last.
fn nearness(reading: &Transaction, writing: &Transaction) -> (bool, u64) {
    if writing.invoked_ns > reading.returned_ns {
        return (true, writing.invoked_ns);
    }
    let ended_ns = match writing.outcome {
        Outcome::Ok => writing.returned_ns.min(reading.returned_ns),
        _ => writing.invoked_ns,
    };
    (false, u64::MAX - ended_ns)
}
