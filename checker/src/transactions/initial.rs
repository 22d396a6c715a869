//! Infers the initial state of each key, for verifying proofs.
//!
//! A store may have been in use before its history began. A value that was read but never written
//! is taken to be initial: one value of a register, or the leading elements of a list.

use rustc_hash::{FxHashMap, FxHashSet};

use super::data::{MicroOp, Outcome, TxnHistory, TxnKey, TxnValue};

/// The contents of one key before the first transaction.
#[derive(Debug, Clone, Default)]
pub(super) struct InitialKeyState {
    pub(super) value: Option<TxnValue>,
    pub(super) list: Vec<TxnValue>,
}

/// Infers the initial state of each key that did not start empty. If reads imply different initial
/// states, any one of them is returned, since none can explain all the reads.
pub(super) fn infer_initial_states(history: &TxnHistory) -> FxHashMap<TxnKey, InitialKeyState> {
    let mut starts: FxHashMap<TxnKey, InitialKeyState> = FxHashMap::default();
    if history.starts_empty {
        return starts;
    }
    let mut written: FxHashSet<(TxnKey, TxnValue)> = FxHashSet::default();
    for packed in &history.micro_ops {
        if let MicroOp::Append(value) | MicroOp::Write(value) = packed.op() {
            written.insert((packed.key(), value));
        }
    }
    let is_unwritten = |key: TxnKey, value: &TxnValue| !written.contains(&(key, *value));
    for (key, list) in (0..).map(TxnKey).zip(&history.longest_lists) {
        let list: Vec<TxnValue> =
            list.iter().copied().take_while(|value| is_unwritten(key, value)).collect();
        if !list.is_empty() {
            starts.entry(key).or_default().list = list;
        }
    }
    for txn in 0..history.len() as u32 {
        if history.transactions[txn as usize].outcome != Outcome::Ok {
            continue;
        }
        for packed in history.ops_of(txn) {
            if let MicroOp::ReadValue(value) = packed.op()
                && is_unwritten(packed.key(), &value)
            {
                starts.entry(packed.key()).or_default().value = Some(value);
            }
        }
    }
    starts
}
