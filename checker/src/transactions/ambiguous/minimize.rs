//! Shrinks a violation in a history with ambiguous reads to a small, self-contained witness.

use super::extended::{ExtendedOp, ExtendedOps};
use super::subhistory::subhistory;
use crate::transactions::budget::TxnStopCallback;
use crate::transactions::data::{Outcome, TxnHistory, TxnKey};
use crate::transactions::level::IsolationLevel;
use crate::transactions::witness::shrink_witness;

/// A minimised set of transactions that violates a level, and its sub-history.
pub(super) struct MinimalWitness {
    pub(super) txns: Vec<u32>,
    pub(super) history: TxnHistory,
    pub(super) ops: ExtendedOps,
}

/// Looks for a small violating sub-history, starting from `suspects`. If that fails and
/// `fall_back_to_all` is set, it starts from the whole history. Returns `None` if no violating
/// sub-history is found.
pub(super) fn minimize_witness(
    history: &TxnHistory,
    ops: &ExtendedOps,
    level: IsolationLevel,
    suspects: &[u32],
    fall_back_to_all: bool,
    is_violated: impl Fn(&TxnHistory, &ExtendedOps) -> bool,
    stop: TxnStopCallback<'_>,
) -> Option<MinimalWitness> {
    let try_subset = |txns: &[u32]| {
        let (history, ops) = subhistory(history, ops, level, txns)?;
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
        candidates.extend(nearby_writers(history, ops, &candidates));
    }
    if found.is_none() && fall_back_to_all && !is_stopped() {
        candidates = (0..history.len() as u32).collect();
        found = try_subset(&candidates);
    }
    // Shrink from this sub-history, which is cheaper than projecting the whole history each time.
    let (few, sub_ops) = found?;
    let try_smaller = |txns: &[u32]| {
        let (history, ops) = subhistory(&few, &sub_ops, level, txns)?;
        is_violated(&history, &ops).then_some((history, ops))
    };
    let numbers: Vec<u32> = (0..candidates.len() as u32).collect();
    let (numbers, (few, sub_ops)) =
        shrink_witness(numbers, (few.clone(), sub_ops.clone()), try_smaller, is_stopped);
    let txns = numbers.into_iter().map(|number| candidates[number as usize]).collect();
    Some(MinimalWitness { txns, history: few, ops: sub_ops })
}

/// Maximum number of times that the suspects are extended with writers of the keys they read.
const WIDENING_ROUNDS: usize = 3;

/// Returns transactions that wrote a key shortly before, or while, one of `txns` read it.
fn nearby_writers(history: &TxnHistory, ops: &ExtendedOps, txns: &[u32]) -> Vec<u32> {
    let mut related = Vec::new();
    for &txn in txns {
        let reader = &history.transactions[txn as usize];
        let read =
            |(key, op): &(TxnKey, ExtendedOp)| ops.observed_state(op).is_some().then_some(*key);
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
