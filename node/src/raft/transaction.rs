//! Executes multi-key transactions. Each is one log entry, so it is atomic and the log orders it.
//! This gives strict serializability (Herlihy and Wing 1990, with the whole store as one object). A
//! read-only transaction needs no entry: like any read, any member can serve it from a single state
//! of the state machine.

use std::collections::BTreeMap;

use squall_record::trace::raft::LogPosition;

use super::machine::{APPENDED_BYTES_MAX, CommandResult, StateMachine};
use crate::members::SharedStr;
use crate::message::TransactionMicroOp;

/// The reads and writes of an evaluated transaction, before the writes are applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct TransactionEffects {
    /// The value that each micro-operation read; `None` for a write or a missing key.
    pub(super) reads: Vec<Option<SharedStr>>,
    /// The final value of each written key.
    pub(super) writes: BTreeMap<SharedStr, SharedStr>,
}

/// The reason why a transaction aborts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AbortReason {
    /// An `Add` met a non-numeric value, overflowed or would give a negative result.
    InvalidNumber,
    /// An appended value, or the total of the values read, exceeds the size limit.
    TooLarge,
}

impl StateMachine {
    /// Executes the micro-operations in order, atomically.
    pub(super) fn execute_transaction(
        &mut self,
        at: LogPosition,
        parts: &[TransactionMicroOp],
    ) -> CommandResult {
        match self.evaluate_transaction(parts) {
            Ok(TransactionEffects { reads: seen, writes: written }) => {
                for (key, value) in written {
                    self.write(&key, Some(value), at);
                }
                CommandResult::Transaction { committed: true, seen, at }
            }
            Err(AbortReason::InvalidNumber) => {
                CommandResult::Transaction { committed: false, seen: Vec::new(), at }
            }
            Err(AbortReason::TooLarge) => CommandResult::TooLarge {},
        }
    }

    /// Executes a read-only transaction on the current state. `last_applied` is the log position of
    /// that state, and is returned with the result.
    pub(super) fn execute_read_only(
        &self,
        last_applied: LogPosition,
        micro_ops: &[TransactionMicroOp],
    ) -> CommandResult {
        match self.evaluate_transaction(micro_ops) {
            Ok(TransactionEffects { reads: seen, .. }) => {
                CommandResult::Transaction { committed: true, seen, at: last_applied }
            }
            Err(_) => CommandResult::TooLarge {},
        }
    }

    /// Computes a transaction's reads and writes without changing the state.
    pub(super) fn evaluate_transaction(
        &self,
        micro_ops: &[TransactionMicroOp],
    ) -> Result<TransactionEffects, AbortReason> {
        let mut effects = TransactionEffects::default();
        let mut bytes_read = 0;
        for part in micro_ops {
            let key = part.key();
            let current_value = || {
                let written = effects.writes.get(key);
                written.or_else(|| self.get(key).map(|stored| &stored.value)).cloned()
            };
            let value = match part {
                TransactionMicroOp::Get { .. } => {
                    let seen = current_value();
                    bytes_read += seen.as_ref().map_or(0, |seen| seen.len());
                    if bytes_read > APPENDED_BYTES_MAX {
                        return Err(AbortReason::TooLarge);
                    }
                    effects.reads.push(seen);
                    continue;
                }
                TransactionMicroOp::Put { value, .. } => value.clone(),
                TransactionMicroOp::Append { value, .. } => {
                    let before = current_value().unwrap_or_else(|| "".into());
                    if before.len() + value.len() > APPENDED_BYTES_MAX {
                        return Err(AbortReason::TooLarge);
                    }
                    [before.as_ref(), value.as_ref()].concat().into()
                }
                TransactionMicroOp::Add { amount, opening, .. } => {
                    let before = current_value().map_or(Ok(*opening), |text| text.parse::<i64>());
                    let sum = before.ok().and_then(|before| before.checked_add(*amount));
                    let sum = sum.filter(|sum| *sum >= 0).ok_or(AbortReason::InvalidNumber)?;
                    sum.to_string().into()
                }
            };
            effects.writes.insert(key.clone(), value);
            effects.reads.push(None);
        }
        Ok(effects)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn get(key: &str) -> TransactionMicroOp {
        TransactionMicroOp::Get { key: key.into() }
    }

    fn put(key: &str, value: &str) -> TransactionMicroOp {
        TransactionMicroOp::Put { key: key.into(), value: value.into() }
    }

    fn append(key: &str, value: &str) -> TransactionMicroOp {
        TransactionMicroOp::Append { key: key.into(), value: value.into() }
    }

    fn add(key: &str, amount: i64) -> TransactionMicroOp {
        TransactionMicroOp::Add { key: key.into(), amount, opening: 100 }
    }

    /// Applies transactions as entries 1, 2, … and returns the reads of each, or `None` if it
    /// aborted.
    fn run_transactions(
        transactions: &[&[TransactionMicroOp]],
    ) -> (StateMachine, Vec<Option<Vec<Option<String>>>>) {
        let mut machine = StateMachine::default();
        let answers = transactions.iter().zip(1..).map(|(parts, index)| {
            match machine.execute_transaction((index, 1), parts) {
                CommandResult::Transaction { committed: true, seen, .. } => {
                    Some(seen.into_iter().map(|seen| seen.map(|text| text.to_string())).collect())
                }
                _ => None,
            }
        });
        let answers = answers.collect();
        (machine, answers)
    }

    fn some(text: &str) -> Option<String> {
        Some(text.into())
    }

    #[test]
    fn a_transaction_reads_its_own_writes() {
        let (_, seen) = run_transactions(&[
            &[get("x"), put("x", "1"), get("x"), append("l", "1,"), append("l", "2,"), get("l")],
            &[get("l"), get("x"), get("y")],
        ]);
        assert_eq!(seen[0], Some(vec![None, None, some("1"), None, None, some("1,2,")]));
        assert_eq!(seen[1], Some(vec![some("1,2,"), some("1"), None]));
    }

    #[test]
    fn a_refused_transaction_leaves_nothing_behind() {
        let (machine, seen) = run_transactions(&[
            &[add("a", -30), add("b", 30)],
            &[put("x", "1"), add("a", -71), add("b", 71)],
            &[put("x", "text")],
            &[add("x", 1)],
            &[get("a"), get("b"), get("x")],
        ]);
        assert_eq!((&seen[1], &seen[3]), (&None, &None));
        assert_eq!(seen[4], Some(vec![some("70"), some("130"), some("text")]));
        assert_eq!(machine.key_count(), 3);
    }

    #[test]
    fn a_transaction_too_large_for_a_reply_is_rejected() {
        let long = "x".repeat(APPENDED_BYTES_MAX / 2 + 1);
        let mut machine = StateMachine::default();
        machine.execute_transaction((1, 1), &[put("a", &long)]);
        let before = machine.clone();
        for parts in [[get("a"), get("a")], [put("b", "1"), append("a", &long)]] {
            assert_eq!(machine.execute_transaction((2, 1), &parts), CommandResult::TooLarge {});
            assert_eq!(machine, before);
        }
    }
}
