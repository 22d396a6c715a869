//! Replays an order of register operations. One function holds the complete definition of register
//! linearizability.

use std::collections::BTreeMap;

use crate::history::History;
use crate::history::operation::{KeyId, MISMATCH, OpFunction, Operation, Outcome};
use crate::history::values::ValueId;

/// Verifier for the linearizations of one history, one order per key.
struct OrderVerifier<'a> {
    history: &'a History,
    used: Vec<bool>,
    /// For each key, the number of operations that a linearization may not leave out. Indeterminate
    /// operations may be left out.
    n_required: BTreeMap<Option<KeyId>, usize>,
}

/// What an operation expects to find in the register, and what it writes there.
enum RegisterTransition {
    Equals(ValueId),
    DiffersFrom(ValueId),
    Writes(ValueId),
    Swaps(ValueId, ValueId),
}

fn register_transition(history: &History, operation: &Operation) -> Option<RegisterTransition> {
    let pair = history.values.pair(operation.argument);
    match (operation.f, operation.outcome) {
        (OpFunction::Read, Outcome::Ok) => {
            Some(RegisterTransition::Equals(operation.observed().unwrap_or(ValueId::NULL)))
        }
        (OpFunction::Write, Outcome::Ok | Outcome::Unknown) => {
            Some(RegisterTransition::Writes(operation.argument))
        }
        (OpFunction::Cas, Outcome::Ok | Outcome::Unknown) => {
            pair.map(|(expected, new)| RegisterTransition::Swaps(expected, new))
        }
        (OpFunction::Cas, Outcome::Fail) => {
            match (operation.observed(), history.error_kind(operation)) {
                (Some(seen), _) => Some(RegisterTransition::Equals(seen)),
                (None, None | Some(MISMATCH)) => {
                    pair.map(|(expected, _)| RegisterTransition::DiffersFrom(expected))
                }
                (None, Some(_)) => None,
            }
        }
        _ => None,
    }
}

impl<'a> OrderVerifier<'a> {
    /// Creates a verifier for `history`. It counts each key's operations in advance, to detect a
    /// linearization that leaves one out.
    fn new(history: &'a History) -> OrderVerifier<'a> {
        let mut n_required = BTreeMap::new();
        for operation in &history.operations {
            let known = operation.outcome != Outcome::Unknown
                && register_transition(history, operation).is_some();
            // An unsupported operation cannot appear in any order, so its key is never proved.
            let is_unsupported = match operation.f {
                OpFunction::Other(_) => true,
                OpFunction::Cas => {
                    history.values.pair(operation.argument).is_none()
                        && operation.outcome != Outcome::Fail
                }
                OpFunction::Read | OpFunction::Write => false,
            };
            let is_required = known || is_unsupported;
            *n_required.entry(operation.key).or_default() += usize::from(is_required);
        }
        OrderVerifier { history, used: vec![false; history.operations.len()], n_required }
    }

    /// Replays `order` (indices into [`History::operations`]) as a linearization of the register
    /// `key`.
    ///
    /// # Errors
    /// If the order omits or repeats an operation, violates real time, or has a read that does not
    /// return the last value written.
    fn verify_order(&mut self, key: Option<KeyId>, order: &[usize]) -> Result<(), &'static str> {
        let mut n_required = self.n_required.get(&key).copied().unwrap_or(0);
        let (mut value, mut latest_invocation_ns) = (ValueId::NULL, 0);
        for &index in order {
            let operation = self.history.operations.get(index);
            let operation =
                operation.ok_or("the proof's order lists an operation that does not exist")?;
            require(operation.key == key, "the proof's order lists an operation on another key")?;
            require(
                !std::mem::replace(&mut self.used[index], true),
                "the proof's order lists an operation twice",
            )?;
            latest_invocation_ns = latest_invocation_ns.max(operation.invoked_ns);
            let returned_ns = operation.returned_ns().unwrap_or(u64::MAX);
            require(
                returned_ns.saturating_add(self.history.clock_error_ns()) >= latest_invocation_ns,
                "the proof's order violates real-time order: an operation is placed after one \
                 that began after it had returned",
            )?;
            n_required -= usize::from(operation.outcome != Outcome::Unknown).min(n_required);
            match register_transition(self.history, operation) {
                Some(RegisterTransition::Equals(seen)) => require(
                    seen == value,
                    "in the proof's order, a read does not return the last value written",
                )?,
                Some(RegisterTransition::DiffersFrom(expected)) => require(
                    expected != value,
                    "in the proof's order, a compare-and-set fails although the register \
                         holds the expected value",
                )?,
                Some(RegisterTransition::Writes(written)) => value = written,
                Some(RegisterTransition::Swaps(expected, new)) => {
                    require(
                        expected == value,
                        "in the proof's order, a compare-and-set succeeds although the register \
                         does not hold the expected value",
                    )?;
                    value = new;
                }
                None => {
                    return Err(
                        "the proof's order lists an operation that neither changes nor observes \
                         the register",
                    );
                }
            }
        }
        require(n_required == 0, "the proof's order omits an operation that took effect")
    }
}

fn require(holds: bool, message: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(message) }
}

/// Replays `order` (indices into the history's operations) as a linearization of the register `key`.
pub(crate) fn verify_order(
    history: &History,
    key: Option<KeyId>,
    order: &[usize],
) -> Result<(), &'static str> {
    OrderVerifier::new(history).verify_order(key, order)
}
