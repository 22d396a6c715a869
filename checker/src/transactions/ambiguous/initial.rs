//! Infers possible initial values of keys when the history does not state them.

use rustc_hash::{FxHashMap, FxHashSet};

use super::extended::{KeyMicroOp, MicroOpTable, TxnIncrement, TxnKeyState, list_state};
use crate::sorting::LightSort as _;
use crate::transactions::data::{MicroOp, Outcome, PackedMicroOp, TxnHistory, TxnKey, TxnValue};
use crate::transactions::facts::{ExternalRead, TxnFacts};
use crate::transactions::writers::WriterIndex;

/// Maximum number of initial states to try when registers have several candidate values.
const INITIAL_STATES_MAX: usize = 8;

/// Returns whether a register read returned a value before any write of that value was invoked.
pub(in crate::transactions) fn has_read_from_future(facts: &TxnFacts<'_>) -> bool {
    let transactions = &facts.history.transactions;
    let is_seen_early = (0..facts.len() as u32).any(|reader| {
        let read_ns = transactions[reader as usize].returned_ns;
        let is_early = |read: &ExternalRead| {
            let writer = facts.writer_of(read.version);
            !facts.keys[read.key.0 as usize].is_list
                && writer.is_some_and(|writer| transactions[writer as usize].invoked_ns > read_ns)
        };
        facts.reads_of(reader).iter().any(is_early)
    });
    is_seen_early || facts.anomalies.has_dirty_reads() && has_dirty_read_from_future(facts.history)
}

/// Returns whether a transaction read a value before the only writer of that value was invoked.
/// Aborted and intermediate writes count too.
fn has_dirty_read_from_future(history: &TxnHistory) -> bool {
    let writers = WriterIndex::new(history);
    history.transactions.iter().zip(0..).any(|(transaction, txn)| {
        let is_early = |packed: &PackedMicroOp| match packed.op() {
            MicroOp::ReadValue(value) => {
                let writer = writers.unique_writer(history, packed.key(), value);
                writer.is_some_and(|writer| {
                    history.transactions[writer as usize].invoked_ns > transaction.returned_ns
                })
            }
            _ => false,
        };
        transaction.outcome == Outcome::Ok && history.ops_of(txn).iter().any(is_early)
    })
}

/// The candidate initial states of the store.
#[derive(Default)]
pub(in crate::transactions) struct InitialStateCandidates {
    /// The possible initial states of the store, most likely first. Each maps keys to initial
    /// values. A value is a candidate if it was read before anything could have written it.
    pub(in crate::transactions) values: Vec<FxHashMap<TxnKey, TxnKeyState>>,
    /// Whether `values` lists every candidate.
    pub(in crate::transactions) is_complete: bool,
}

/// Returns the possible initial states of the store. A value that was read from a register before
/// anyone wrote it may be that register's initial value.
pub(in crate::transactions) fn infer_initial_states(
    history: &TxnHistory,
    ops: &MicroOpTable,
) -> InitialStateCandidates {
    let reads = values_read_before_written(history, ops)
        .into_iter()
        .map(|(key, state)| (key, state.clone()));
    let mut early: Vec<(TxnKey, TxnKeyState)> = reads.collect();
    early.extend(infer_initial_counter_values(history, ops));
    let mut first: FxHashMap<TxnKey, TxnKeyState> = FxHashMap::default();
    for (key, state) in &early {
        first.entry(*key).or_insert_with(|| state.clone());
    }
    if first.is_empty() {
        return InitialStateCandidates { values: Vec::new(), is_complete: true };
    }
    let mut others: Vec<(TxnKey, TxnKeyState)> =
        early.into_iter().filter(|(key, state)| first[key] != *state).collect();
    let mut known = FxHashSet::default();
    others.retain(|other| known.insert(other.clone()));
    let is_complete =
        others.len() < INITIAL_STATES_MAX && others.iter().all(|other| other.0 == others[0].0);
    let mut values = vec![first.clone()];
    values.extend(others.into_iter().take(INITIAL_STATES_MAX - 1).map(|(key, state)| {
        let mut start = first.clone();
        start.insert(key, state);
        start
    }));
    InitialStateCandidates { values, is_complete }
}

/// Infers possible initial values of counters whose first observed value is not explained by the
/// increments before it.
///
/// For example, if the first read returns 10 and an increment by 1 may have preceded it, the
/// counter started at 9 or 10.
fn infer_initial_counter_values(
    history: &TxnHistory,
    ops: &MicroOpTable,
) -> Vec<(TxnKey, TxnKeyState)> {
    let mut increments: FxHashMap<TxnKey, Vec<(u32, i64)>> = FxHashMap::default();
    let mut is_other: FxHashSet<TxnKey> = FxHashSet::default();
    // The first observation of each counter: its time, its reader, and the value without the
    // reader's own increments.
    let mut first_observed: FxHashMap<TxnKey, (u64, u32, i64)> = FxHashMap::default();
    for (txn, (transaction, steps)) in (0..).zip(history.transactions.iter().zip(&ops.transactions))
    {
        let mut own: FxHashMap<TxnKey, i64> = FxHashMap::default();
        for (key, op) in steps {
            let own = own.entry(*key).or_default();
            let number = match op {
                KeyMicroOp::Increment(TxnIncrement {
                    delta: step,
                    result,
                    is_result_ambiguous: may_be_step,
                }) => {
                    *own = own.saturating_add(*step);
                    increments.entry(*key).or_default().push((txn, *step));
                    result.filter(|_| !may_be_step)
                }
                KeyMicroOp::Read(TxnKeyState::Number(number)) => Some(*number),
                KeyMicroOp::Read(TxnKeyState::Empty) => Some(ops.counter_initial_value),
                _ => {
                    is_other.insert(*key);
                    None
                }
            };
            let Some(number) = number.filter(|_| transaction.outcome == Outcome::Ok) else {
                continue;
            };
            let seen = (transaction.returned_ns, txn, number.saturating_sub(*own));
            first_observed
                .entry(*key)
                .and_modify(|first| *first = seen.min(*first))
                .or_insert(seen);
        }
    }
    let mut found: Vec<(TxnKey, TxnKeyState)> = Vec::new();
    for (key, (observed_ns, reader, number)) in first_observed {
        let Some(increments) = increments.get(&key).filter(|_| !is_other.contains(&key)) else {
            continue;
        };
        let mut starts = vec![number];
        for (txn, step) in increments {
            let transaction = &history.transactions[*txn as usize];
            if *txn == reader
                || transaction.outcome == Outcome::Fail
                || transaction.invoked_ns > observed_ns
            {
                continue;
            }
            let more: Vec<i64> = starts.iter().map(|start| start.saturating_sub(*step)).collect();
            starts.extend(more);
            starts.sort_unstable();
            starts.dedup();
            // Too many sums are possible to enumerate them all.
            if starts.len() > INITIAL_STATES_MAX {
                break;
            }
        }
        if !starts.contains(&ops.counter_initial_value) {
            found.extend(starts.into_iter().map(|start| (key, TxnKeyState::Number(start))));
        }
    }
    found.light_sort_by_key(|(key, _)| *key);
    found
}

/// Returns the register values that were read before any write of them was invoked, earliest read
/// first. These may be initial values. A register that was ever read as null is skipped, because it
/// is assumed to start empty.
fn values_read_before_written<'s>(
    history: &TxnHistory,
    ops: &'s MicroOpTable,
) -> Vec<(TxnKey, &'s TxnKeyState)> {
    let mut written: FxHashMap<(TxnKey, &TxnKeyState), u64> = FxHashMap::default();
    let mut is_other: FxHashSet<TxnKey> = FxHashSet::default();
    let mut read: Vec<(u64, TxnKey, &TxnKeyState)> = Vec::new();
    for (transaction, steps) in history.transactions.iter().zip(&ops.transactions) {
        let mut own: FxHashSet<TxnKey> = FxHashSet::default();
        for (key, op) in steps {
            match op {
                KeyMicroOp::Write(state) => {
                    let first_ns = written.entry((*key, state)).or_insert(transaction.invoked_ns);
                    *first_ns = transaction.invoked_ns.min(*first_ns);
                }
                KeyMicroOp::Read(state @ TxnKeyState::Value(_))
                    if transaction.outcome == Outcome::Ok =>
                {
                    if !own.contains(key) {
                        read.push((transaction.returned_ns, *key, state));
                    }
                }
                _ => drop(is_other.insert(*key)),
            }
            if op.is_update() {
                own.insert(*key);
            }
        }
    }
    read.light_sort_by_key(|(returned_ns, ..)| *returned_ns);
    read.retain(|(returned_ns, key, state)| {
        let first_ns = written.get(&(*key, *state));
        !is_other.contains(key) && first_ns.is_none_or(|first_ns| first_ns > returned_ns)
    });
    read.into_iter().map(|(_, key, state)| (key, state)).collect()
}

/// Returns a copy of `history` without the reads whose result is in one of `initial_states`. Such a
/// read may have seen either the initial state or a write of the same value.
pub(in crate::transactions) fn drop_reads_of_initial_values(
    history: &TxnHistory,
    initial_states: &[FxHashMap<TxnKey, TxnKeyState>],
) -> TxnHistory {
    let mut filtered = history.clone();
    filtered.micro_ops.clear();
    for (txn, transaction) in (0..).zip(&mut filtered.transactions) {
        let begin = filtered.micro_ops.len() as u32;
        filtered.micro_ops.extend(history.ops_of(txn).iter().filter(|packed| {
            match packed.op() {
                MicroOp::ReadValue(value) => !initial_states
                    .iter()
                    .any(|first| first.get(&packed.key()) == Some(&TxnKeyState::Value(value))),
                _ => true,
            }
        }));
        transaction.op_range = [begin, filtered.micro_ops.len() as u32];
    }
    filtered
}

/// Adds the initial contents of lists to `initial`: leading elements that no transaction appended.
pub(in crate::transactions) fn add_initial_list_contents(
    history: &TxnHistory,
    ops: &MicroOpTable,
    mut initial: FxHashMap<TxnKey, TxnKeyState>,
) -> FxHashMap<TxnKey, TxnKeyState> {
    if history.starts_empty {
        return initial;
    }
    let steps = || ops.transactions.iter().flatten();
    let appended: FxHashSet<(TxnKey, TxnValue)> = steps()
        .filter_map(|(key, op)| match op {
            KeyMicroOp::Append(value) => Some((*key, *value)),
            _ => None,
        })
        .collect();
    for (key, op) in steps() {
        let KeyMicroOp::Read(TxnKeyState::List(list)) = op else { continue };
        let n_first = list.iter().take_while(|value| !appended.contains(&(*key, **value))).count();
        if n_first > 0 {
            initial.entry(*key).or_insert_with(|| list_state(&list[..n_first]));
        }
    }
    initial
}
