//! Finds the candidate writers of a read when values are not unique.

use rustc_hash::FxHashMap;

use super::extended::{MicroOpTable, TxnKeyState};
use crate::transactions::data::{Outcome, Transaction, TxnHistory, TxnKey, TxnValue};
use crate::transactions::level::{Isolation, IsolationLevel, OrderConstraint};

/// Maximum number of earlier writes to consider as the source of one read. The limit applies
/// separately to successful and to indeterminate writes.
const CANDIDATES_MAX: usize = 64;

/// A write that a read may have observed, or the initial state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CandidateWrite {
    /// The writing transaction; `None` for the initial state.
    pub(super) writer: Option<u32>,
    /// The unique ID that replaces the written value in the rewritten history; `None` for the
    /// initial state.
    pub(super) value: Option<TxnValue>,
}

/// A write, with the unique value that identifies it.
#[derive(Debug, Clone, Copy)]
pub(super) struct WriteWithUniqueId {
    pub(super) transaction: u32,
    pub(super) value: TxnValue,
    /// Whether this is the transaction's last write to the key.
    pub(super) is_last: bool,
}

/// The writes that produced the same state in one key.
#[derive(Default)]
struct WritesOfSameValue {
    /// ID of the value that all these writes left in the key.
    value_id: u32,
    /// The writes of successful transactions, in invocation order, excluding those that the same
    /// transaction overwrote. The `u64` is the running maximum of the writers' completion times.
    successful: Vec<(WriteWithUniqueId, u64)>,
    /// Final writes of indeterminate transactions.
    indeterminate: Vec<WriteWithUniqueId>,
    /// Aborted and intermediate writes, which no read should observe.
    dirty: Vec<WriteWithUniqueId>,
}

/// An index of all writes by key and resulting state.
#[derive(Default)]
pub(super) struct WritesByState {
    writes: FxHashMap<(TxnKey, TxnKeyState), WritesOfSameValue>,
    /// For each key, its writers' `(completion time, invocation time)` pairs, sorted by completion.
    /// After sorting, each invocation time is replaced by the running maximum up to that entry.
    write_times: FxHashMap<TxnKey, Vec<(u64, u64)>>,
}

impl WritesByState {
    /// Adds a write and returns the id of the state that it produced. Writes must be added in the
    /// invocation order of their transactions.
    pub(super) fn add(
        &mut self,
        history: &TxnHistory,
        key: TxnKey,
        state: &TxnKeyState,
        write: WriteWithUniqueId,
    ) -> u32 {
        let txn = &history.transactions[write.transaction as usize];
        let ended_ns = txn.returned_ns.saturating_add(history.clock_error_ns);
        let value_id = self.writes.len() as u32;
        let equal = self.writes.entry((key, state.clone()));
        let equal =
            equal.or_insert_with(|| WritesOfSameValue { value_id, ..WritesOfSameValue::default() });
        let value_id = equal.value_id;
        match txn.outcome {
            Outcome::Ok if write.is_last => {
                let latest_ns = equal.successful.last().map_or(0, |last| last.1);
                equal.successful.push((write, latest_ns.max(ended_ns)));
            }
            Outcome::Unknown if write.is_last => equal.indeterminate.push(write),
            _ => equal.dirty.push(write),
        }
        if txn.outcome == Outcome::Ok {
            self.write_times.entry(key).or_default().push((ended_ns, txn.invoked_ns));
        }
        value_id
    }

    /// Returns the id of `state` in `key`, if some transaction wrote it.
    pub(super) fn value_id(&self, key: TxnKey, state: &TxnKeyState) -> Option<u32> {
        self.writes.get(&(key, state.clone())).map(|equal| equal.value_id)
    }

    /// Sorts `write_times` and computes its running maxima. Call this once after adding all writes.
    pub(super) fn finish_indexing(&mut self) {
        for ended in self.write_times.values_mut() {
            ended.sort_unstable();
            let mut latest_ns = 0;
            for (_, invoked_ns) in ended {
                latest_ns = latest_ns.max(*invoked_ns);
                *invoked_ns = latest_ns;
            }
        }
    }

    /// Considers the writers of `key` that completed before `reader_txn` began, and returns the
    /// time at which the last of them was invoked. A write that completed before that time was
    /// overwritten before the read.
    fn last_invocation_of_preceding_writers_ns(
        &self,
        key: TxnKey,
        reader_txn: &Transaction,
    ) -> Option<u64> {
        let ended = self.write_times.get(&key)?;
        let n_ended = ended.partition_point(|&(ended_ns, _)| ended_ns < reader_txn.invoked_ns);
        Some(ended[n_ended.checked_sub(1)?].1)
    }

    /// Finds the writes that transaction `reader` may have observed when it read `state` from
    /// `key`.
    ///
    /// Returns `(writes, is_truncated)`, with the most likely write first. The list is empty if no
    /// transaction wrote `state`. Aborted and intermediate writes are used only as a last resort.
    ///
    /// Under real-time order, writes that were certainly overwritten before the read began are left
    /// out. If that leaves none, the newest is kept.
    pub(super) fn possible_writes_for_read(
        &self,
        history: &TxnHistory,
        ops: &MicroOpTable,
        level: IsolationLevel,
        (reader, key, state): (u32, TxnKey, &TxnKeyState),
    ) -> (Vec<CandidateWrite>, bool) {
        let no_writes = WritesOfSameValue::default();
        let equal = self.writes.get(&(key, state.clone())).unwrap_or(&no_writes);
        let reader_txn = &history.transactions[reader as usize];
        let txn_of = |write: &WriteWithUniqueId| &history.transactions[write.transaction as usize];
        let is_real_time =
            level.order == OrderConstraint::RealTime && level.isolation >= Isolation::ReadAtomic;
        let latest_ns = reader_txn.returned_ns.saturating_add(history.clock_error_ns);
        let newest_ns =
            self.last_invocation_of_preceding_writers_ns(key, reader_txn).filter(|_| is_real_time);

        let n_begun =
            equal.successful.partition_point(|(write, _)| txn_of(write).invoked_ns <= latest_ns);
        let first = n_begun.saturating_sub(CANDIDATES_MAX);
        let last = if is_real_time {
            n_begun
        } else {
            equal.successful.len().min(n_begun + CANDIDATES_MAX / 8)
        };
        let is_past_cut = first.checked_sub(1).is_some_and(|before| {
            newest_ns.is_none_or(|newest_ns| equal.successful[before].1 >= newest_ns)
        });
        let n_possible =
            equal.indeterminate.partition_point(|write| txn_of(write).invoked_ns <= latest_ns);
        let has_more = is_past_cut
            || !is_real_time && last < equal.successful.len()
            || n_possible.max(equal.indeterminate.len() - n_possible) > CANDIDATES_MAX;
        let is_visible = |write: &WriteWithUniqueId| {
            let ended_ns = txn_of(write).returned_ns.saturating_add(history.clock_error_ns);
            !is_real_time
                || txn_of(write).invoked_ns <= latest_ns
                    && newest_ns.is_none_or(|newest_ns| ended_ns >= newest_ns)
        };
        let certain = equal.successful[first..last].iter().rev().map(|(write, _)| write);
        let possible = equal.indeterminate[..n_possible].iter().rev().take(CANDIDATES_MAX);
        let later =
            equal.indeterminate[n_possible..].iter().filter(|_| !is_real_time).take(CANDIDATES_MAX);
        let others = certain.chain(possible).chain(later);
        let mut candidates: Vec<((bool, u64), u32, WriteWithUniqueId)> = others
            .filter(|write| write.transaction != reader)
            .map(|write| (writer_sort_key(reader_txn, txn_of(write)), write.transaction, *write))
            .collect();
        let stale =
            candidates.iter().min_by_key(|(near, txn, _)| (*near, *txn)).map(|txn_of| txn_of.2);
        candidates.retain(|(.., write)| is_visible(write));
        candidates.sort_unstable_by_key(|(near, txn, _)| (*near, *txn));
        let candidates: Vec<WriteWithUniqueId> =
            candidates.into_iter().map(|(.., write)| write).collect();

        let source = |write: WriteWithUniqueId| CandidateWrite {
            writer: Some(write.transaction),
            value: Some(write.value),
        };
        let mut sources: Vec<CandidateWrite> = candidates.iter().copied().map(source).collect();
        let initial = CandidateWrite { writer: None, value: None };
        let is_initial = ops.initial_state(key) == *state;
        if is_initial && newest_ns.is_none() {
            let is_past =
                |write: &WriteWithUniqueId| txn_of(write).invoked_ns <= reader_txn.returned_ns;
            sources.insert(candidates.partition_point(is_past), initial);
        }
        if sources.is_empty() && !has_more {
            let dirty = equal.dirty.iter().find(|write| txn_of(write).outcome != Outcome::Fail);
            let own = equal
                .successful
                .iter()
                .map(|(write, _)| write)
                .find(|own| own.transaction == reader);
            let later = equal.successful.get(last).map(|(write, _)| *write);
            let other = stale.or(later).or(dirty.copied()).or(own.copied());
            let other = other.or(equal.dirty.first().copied());
            sources.extend(if is_initial && stale.is_none() {
                Some(initial)
            } else {
                other.map(source)
            });
        }
        (sources, has_more)
    }
}

/// Returns a key for sorting writers by how likely it is that the reader observed them. The most
/// recent writers come first, and writers that began after the reader completed come last.
fn writer_sort_key(reader_txn: &Transaction, writer_txn: &Transaction) -> (bool, u64) {
    if writer_txn.invoked_ns > reader_txn.returned_ns {
        return (true, writer_txn.invoked_ns);
    }
    let ended_ns = match writer_txn.outcome {
        Outcome::Ok => writer_txn.returned_ns.min(reader_txn.returned_ns),
        _ => writer_txn.invoked_ns,
    };
    (false, u64::MAX - ended_ns)
}
