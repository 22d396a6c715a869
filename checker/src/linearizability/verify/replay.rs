//! Replays an order of register operations. One function holds the complete definition of register
//! linearizability.

use std::collections::BTreeMap;

use super::{Rejection, require};
use crate::history::History;
use crate::history::operation::{Function, KeyId, MISMATCH, Operation, Outcome};
use crate::history::values::ValueId;

/// Verifier for the linearizations of one history, one order per key.
pub struct Replay<'a> {
    history: &'a History,
    used: Vec<bool>,
    /// Number of operations that each key's order must contain.
    owed: BTreeMap<Option<KeyId>, usize>,
}

/// The constraint and update that an operation applies to the register.
enum Claim {
    Was(ValueId),
    WasNot(ValueId),
    Becomes(ValueId),
    WasAndBecomes(ValueId, ValueId),
}

fn claim(history: &History, operation: &Operation) -> Option<Claim> {
    let pair = history.values.pair(operation.argument);
    match (operation.f, operation.outcome) {
        (Function::Read, Outcome::Ok) => {
            Some(Claim::Was(operation.observed().unwrap_or(ValueId::NULL)))
        }
        (Function::Write, Outcome::Ok | Outcome::Unknown) => {
            Some(Claim::Becomes(operation.argument))
        }
        (Function::Cas, Outcome::Ok | Outcome::Unknown) => {
            pair.map(|(expected, new)| Claim::WasAndBecomes(expected, new))
        }
        (Function::Cas, Outcome::Fail) => {
            match (operation.observed(), history.error_kind(operation)) {
                (Some(seen), _) => Some(Claim::Was(seen)),
                (None, None | Some(MISMATCH)) => pair.map(|(expected, _)| Claim::WasNot(expected)),
                (None, Some(_)) => None,
            }
        }
        _ => None,
    }
}

impl<'a> Replay<'a> {
    /// Creates a verifier, counting the operations that each key's order must contain.
    pub fn of(history: &'a History) -> Replay<'a> {
        let mut owed = BTreeMap::new();
        for operation in &history.operations {
            let known =
                operation.outcome != Outcome::Unknown && claim(history, operation).is_some();
            // An unsupported operation cannot appear in any order, so its key is never proved.
            let foreign = match operation.f {
                Function::Other(_) => true,
                Function::Cas => {
                    history.values.pair(operation.argument).is_none()
                        && operation.outcome != Outcome::Fail
                }
                Function::Read | Function::Write => false,
            };
            let must = known || foreign;
            *owed.entry(operation.key).or_default() += usize::from(must);
        }
        Replay { history, used: vec![false; history.operations.len()], owed }
    }

    /// Replays `order` (indices into [`History::operations`]) as a linearization of the register
    /// `key`.
    ///
    /// # Errors
    /// If the order omits or repeats an operation, violates real time, or has a read that does not
    /// return the last value written.
    pub fn order(&mut self, key: Option<KeyId>, order: &[usize]) -> Result<(), Rejection> {
        let mut owed = self.owed.get(&key).copied().unwrap_or(0);
        let (mut value, mut latest_invocation_ns) = (ValueId::NULL, 0);
        for &place in order {
            let operation = self.history.operations.get(place);
            let operation = operation
                .ok_or(Rejection("the proof's order lists an operation that does not exist"))?;
            require(operation.key == key, "the proof's order lists an operation on another key")?;
            require(
                !std::mem::replace(&mut self.used[place], true),
                "the proof's order lists an operation twice",
            )?;
            latest_invocation_ns = latest_invocation_ns.max(operation.invoked_ns);
            let returned_ns = operation.returned_ns().unwrap_or(u64::MAX);
            require(
                returned_ns.saturating_add(self.history.clock_error_ns()) >= latest_invocation_ns,
                "the proof's order violates real-time order: an operation is placed after one \
                 that began after it had returned",
            )?;
            owed -= usize::from(operation.outcome != Outcome::Unknown).min(owed);
            match claim(self.history, operation) {
                Some(Claim::Was(seen)) => require(
                    seen == value,
                    "in the proof's order, a read does not return the last value written",
                )?,
                Some(Claim::WasNot(expected)) => require(
                    expected != value,
                    "in the proof's order, a compare-and-set fails although the register \
                         holds the expected value",
                )?,
                Some(Claim::Becomes(written)) => value = written,
                Some(Claim::WasAndBecomes(expected, new)) => {
                    require(
                        expected == value,
                        "in the proof's order, a compare-and-set succeeds although the register \
                         does not hold the expected value",
                    )?;
                    value = new;
                }
                None => {
                    return Err(Rejection(
                        "the proof's order lists an operation that neither changes nor observes \
                         the register",
                    ));
                }
            }
        }
        require(owed == 0, "the proof's order omits an operation that took effect")
    }
}
