//! Infers the initial state of each key, for verifying proofs.
//!
//! A store may have been in use before its history began. A value that was read but never written
//! is taken to be initial: one value of a register, or the leading elements of a list.

use rustc_hash::{FxHashMap, FxHashSet};

use super::data::{Key, Outcome, Step, Transactions, Value};

/// The contents of one key before the first transaction.
#[derive(Debug, Clone, Default)]
pub(super) struct Start {
    pub(super) value: Option<Value>,
    pub(super) list: Vec<Value>,
}

/// Returns the initial state of each key that did not start empty. If reads disagree, no initial
/// state is valid, so the choice does not matter.
pub(super) fn starts(all: &Transactions) -> FxHashMap<Key, Start> {
    let mut starts: FxHashMap<Key, Start> = FxHashMap::default();
    if all.begins_empty {
        return starts;
    }
    let mut written: FxHashSet<(Key, Value)> = FxHashSet::default();
    for packed in &all.steps {
        if let Step::Append(value) | Step::Write(value) = packed.step() {
            written.insert((packed.key(), value));
        }
    }
    let is_unwritten = |key: Key, value: &Value| !written.contains(&(key, *value));
    for (key, list) in (0..).map(Key).zip(&all.lists) {
        let list: Vec<Value> =
            list.iter().copied().take_while(|value| is_unwritten(key, value)).collect();
        if !list.is_empty() {
            starts.entry(key).or_default().list = list;
        }
    }
    for place in 0..all.len() as u32 {
        if all.transactions[place as usize].outcome != Outcome::Ok {
            continue;
        }
        for packed in all.steps(place) {
            if let Step::ReadValue(value) = packed.step()
                && is_unwritten(packed.key(), &value)
            {
                starts.entry(packed.key()).or_default().value = Some(value);
            }
        }
    }
    starts
}
