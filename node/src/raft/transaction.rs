//! Executes multi-key transactions. Each is one log entry, so it is atomic and the log orders it.
//! This gives strict serializability (Herlihy and Wing 1990, with the whole store as one object). A
//! read-only transaction needs no entry: like any read, any member can serve it from a single state
//! of the state machine.

use std::collections::BTreeMap;

use super::machine::{APPENDED_BYTES_MAX, Answer, Machine};
use crate::members::Text;
use crate::message::Part;
use crate::trace::Place;

/// The reads and writes of an evaluated transaction, before the writes are applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Draft {
    /// The value that each micro-operation read; `None` for a write or a missing key.
    pub(super) seen: Vec<Option<Text>>,
    /// The final value of each written key.
    pub(super) written: BTreeMap<Text, Text>,
}

/// The reason why a transaction aborts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// An `Add` met a non-numeric value, overflowed or would give a negative result.
    Number,
    /// An appended value, or the total of the values read, exceeds the size limit.
    TooLarge,
}

impl Machine {
    /// Executes the micro-operations in order, atomically.
    pub(super) fn transact(&mut self, at: Place, parts: &[Part]) -> Answer {
        match self.draft(parts) {
            Ok(Draft { seen, written }) => {
                for (key, value) in written {
                    self.write(&key, Some(value), at);
                }
                Answer::Transaction { committed: true, seen, at }
            }
            Err(Refusal::Number) => Answer::Transaction { committed: false, seen: Vec::new(), at },
            Err(Refusal::TooLarge) => Answer::TooLarge {},
        }
    }

    /// Executes a read-only transaction on the current state, which is the state after entry `at`.
    pub(super) fn read_all(&self, at: Place, parts: &[Part]) -> Answer {
        match self.draft(parts) {
            Ok(Draft { seen, .. }) => Answer::Transaction { committed: true, seen, at },
            Err(_) => Answer::TooLarge {},
        }
    }

    /// Computes a transaction's reads and writes without changing the state.
    pub(super) fn draft(&self, parts: &[Part]) -> Result<Draft, Refusal> {
        let mut draft = Draft::default();
        let mut bytes_read = 0;
        for part in parts {
            let key = part.key();
            let now = || {
                let written = draft.written.get(key);
                written.or_else(|| self.get(key).map(|held| &held.value)).cloned()
            };
            let value = match part {
                Part::Get { .. } => {
                    let seen = now();
                    bytes_read += seen.as_ref().map_or(0, |seen| seen.len());
                    if bytes_read > APPENDED_BYTES_MAX {
                        return Err(Refusal::TooLarge);
                    }
                    draft.seen.push(seen);
                    continue;
                }
                Part::Put { value, .. } => value.clone(),
                Part::Append { value, .. } => {
                    let before = now().unwrap_or_else(|| "".into());
                    if before.len() + value.len() > APPENDED_BYTES_MAX {
                        return Err(Refusal::TooLarge);
                    }
                    [before.as_ref(), value.as_ref()].concat().into()
                }
                Part::Add { amount, opening, .. } => {
                    let before = now().map_or(Ok(*opening), |text| text.parse::<i64>());
                    let sum = before.ok().and_then(|before| before.checked_add(*amount));
                    let sum = sum.filter(|sum| *sum >= 0).ok_or(Refusal::Number)?;
                    sum.to_string().into()
                }
            };
            draft.written.insert(key.clone(), value);
            draft.seen.push(None);
        }
        Ok(draft)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn get(key: &str) -> Part {
        Part::Get { key: key.into() }
    }

    fn put(key: &str, value: &str) -> Part {
        Part::Put { key: key.into(), value: value.into() }
    }

    fn append(key: &str, value: &str) -> Part {
        Part::Append { key: key.into(), value: value.into() }
    }

    fn add(key: &str, amount: i64) -> Part {
        Part::Add { key: key.into(), amount, opening: 100 }
    }

    /// Applies transactions as entries 1, 2, … and returns the reads of each, or `None` if it
    /// aborted.
    fn seen(transactions: &[&[Part]]) -> (Machine, Vec<Option<Vec<Option<String>>>>) {
        let mut machine = Machine::default();
        let answers = transactions.iter().zip(1..).map(|(parts, index)| {
            match machine.transact((index, 1), parts) {
                Answer::Transaction { committed: true, seen, .. } => {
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
    fn parts_see_what_parts_before_them_wrote() {
        let (_, seen) = seen(&[
            &[get("x"), put("x", "1"), get("x"), append("l", "1,"), append("l", "2,"), get("l")],
            &[get("l"), get("x"), get("y")],
        ]);
        assert_eq!(seen[0], Some(vec![None, None, some("1"), None, None, some("1,2,")]));
        assert_eq!(seen[1], Some(vec![some("1,2,"), some("1"), None]));
    }

    #[test]
    fn a_refused_transaction_leaves_nothing_behind() {
        let (machine, seen) = seen(&[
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
    fn what_does_not_fit_into_a_reply_is_refused() {
        let long = "x".repeat(APPENDED_BYTES_MAX / 2 + 1);
        let mut machine = Machine::default();
        machine.transact((1, 1), &[put("a", &long)]);
        let before = machine.clone();
        for parts in [[get("a"), get("a")], [put("b", "1"), append("a", &long)]] {
            assert_eq!(machine.transact((2, 1), &parts), Answer::TooLarge {});
            assert_eq!(machine, before);
        }
    }
}
