//! Shrinks a violation in a history with ambiguous reads to a small, self-contained witness.

use super::extended::{KeyMicroOp, MicroOpTable};
use super::subhistory::restrict_to_transactions;
use crate::transactions::budget::TxnStopCallback;
use crate::transactions::data::{Outcome, TxnHistory, TxnKey};
use crate::transactions::level::IsolationLevel;
use crate::transactions::witness::shrink_witness;

/// A minimised set of transactions that violates a level, and its sub-history.
pub(super) struct MinimalWitness {
    pub(super) txns: Vec<u32>,
    pub(super) history: TxnHistory,
    pub(super) ops: MicroOpTable,
}

/// Returns a small set of transactions that violates `level` on its own, or `None` if none is
/// found. The search starts from the transactions in `suspects`. If that fails and
/// `may_retry_whole_history` is set, it tries again with the whole history.
pub(super) fn minimize_witness(
    history: &TxnHistory,
    ops: &MicroOpTable,
    level: IsolationLevel,
    suspects: &[u32],
    may_retry_whole_history: bool,
    is_violated: impl Fn(&TxnHistory, &MicroOpTable) -> bool,
    stop: TxnStopCallback<'_>,
) -> Option<MinimalWitness> {
    let try_subset = |txns: &[u32]| {
        let (history, ops) = restrict_to_transactions(history, ops, level, txns)?;
        is_violated(&history, &ops).then_some((history, ops))
    };
    let is_stopped = || stop.is_some_and(|stop| stop());
    let mut candidates = suspects.to_vec();
    let mut found = None;
    for _ in 0..WIDENING_ROUNDS {
        candidates.sort_unstable();
        candidates.dedup();
        found = try_subset(&candidates);
        if found.is_some() || is_stopped() {
            break;
        }
        candidates.extend(recent_writers_of_read_keys(history, ops, &candidates));
    }
    if found.is_none() && may_retry_whole_history && !is_stopped() {
        candidates = (0..history.len() as u32).collect();
        found = try_subset(&candidates);
    }
    // Shrink from this sub-history, which is cheaper than projecting the whole history each time.
    let (few, sub_ops) = found?;
    let try_smaller = |txns: &[u32]| {
        let (history, ops) = restrict_to_transactions(&few, &sub_ops, level, txns)?;
        is_violated(&history, &ops).then_some((history, ops))
    };
    let numbers: Vec<u32> = (0..candidates.len() as u32).collect();
    let (numbers, (few, sub_ops)) =
        shrink_witness(numbers, (few.clone(), sub_ops.clone()), try_smaller, is_stopped);
    let txns = numbers.into_iter().map(|number| candidates[number as usize]).collect();
    Some(MinimalWitness { txns, history: few, ops: sub_ops })
}

/// Maximum number of times that a candidate witness is enlarged, by adding the writers of the keys
/// that it reads, in search of a violation.
const WIDENING_ROUNDS: usize = 3;

/// Returns transactions that wrote a key shortly before, or while, one of `txns` read it.
fn recent_writers_of_read_keys(history: &TxnHistory, ops: &MicroOpTable, txns: &[u32]) -> Vec<u32> {
    let mut related = Vec::new();
    for &txn in txns {
        let reader = &history.transactions[txn as usize];
        let read =
            |(key, op): &(TxnKey, KeyMicroOp)| ops.state_returned_by(op).is_some().then_some(*key);
        for key in ops.ops_of(txn).iter().filter_map(read) {
            let writes = |other: &u32| {
                history.transactions[*other as usize].outcome != Outcome::Fail
                    && ops.ops_of(*other).iter().any(|(it, op)| *it == key && op.is_update())
            };
            let n_begun =
                history.transactions.partition_point(|one| one.invoked_ns <= reader.returned_ns);
            related.extend((0..n_begun as u32).rev().filter(writes).take(NEARBY_WRITERS_MAX));
        }
    }
    related
}

const NEARBY_WRITERS_MAX: usize = 24;
