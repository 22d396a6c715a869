//! Represents the micro-operations of transactions in full generality.
//!
//! The rest of the checker handles only reads, writes and appends of unique values. This
//! representation adds deletes, increments, repeated values and unsupported operations.

use rustc_hash::{FxHashMap, FxHashSet};

use crate::transactions::data::{MicroOp, Outcome, PackedMicroOp, TxnHistory, TxnKey, TxnValue};
use crate::transactions::level::{Isolation, IsolationLevel, OrderConstraint};
use crate::transactions::precedence::ends_before;

/// The contents of a key.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(in crate::transactions) enum TxnKeyState {
    /// The state before any write; for a list, the empty list.
    #[default]
    Empty,
    Value(TxnValue),
    /// The value of a counter.
    Number(i64),
    List(Box<[TxnValue]>),
}

impl TxnKeyState {
    /// Returns the state of a counter that holds `value`. A counter at `initial_value` is
    /// represented as `Empty`.
    pub(super) fn from_counter_value(value: i64, initial_value: i64) -> TxnKeyState {
        if value == initial_value { TxnKeyState::Empty } else { TxnKeyState::Number(value) }
    }
}

/// A micro-operation on one key. Unlike `MicroOp`, it can also be a delete or an increment.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::transactions) enum KeyMicroOp {
    Read(TxnKeyState),
    Write(TxnKeyState),
    Delete,
    Append(TxnValue),
    Increment(TxnIncrement),
}

/// An increment of a counter, with its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(in crate::transactions) struct TxnIncrement {
    pub(in crate::transactions) delta: i64,
    /// The counter's value after the increment, if the response gives it.
    pub(in crate::transactions) result: Option<i64>,
    /// Whether `result` might not be the counter's value. Some stores return the amount added, or
    /// the number of rows updated.
    pub(in crate::transactions) is_result_ambiguous: bool,
}

impl KeyMicroOp {
    pub(super) fn is_update(&self) -> bool {
        !matches!(self, KeyMicroOp::Read(_))
    }

    /// Forgets the value that an increment returned. Does nothing for other operations.
    pub(super) fn clear_increment_result(&mut self) {
        if let KeyMicroOp::Increment(increment) = self {
            increment.result = None;
        }
    }
}

/// A micro-operation that the checker cannot interpret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::transactions) struct UnsupportedOp {
    pub(in crate::transactions) transaction: u32,
    pub(in crate::transactions) line: u32,
    /// The operation's name in the file.
    pub(in crate::transactions) name: String,
    /// Why the operation cannot be checked, as a phrase for a message, such as `is not supported`.
    pub(in crate::transactions) reason: &'static str,
    /// The key that the operation accesses; `None` if it may access any key.
    pub(in crate::transactions) key: Option<TxnKey>,
    /// Whether the operation's name marks it as read-only.
    pub(in crate::transactions) is_read_only: bool,
}

/// The micro-operations of all transactions, including deletes, increments and unsupported ones.
#[derive(Debug, Clone, Default)]
pub(in crate::transactions) struct MicroOpTable {
    /// The operations of each transaction. Failed and indeterminate transactions have no reads.
    pub(in crate::transactions) transactions: Vec<Vec<(TxnKey, KeyMicroOp)>>,
    pub(in crate::transactions) unsupported: Vec<UnsupportedOp>,
    /// Whether some operation reads all keys at once.
    pub(in crate::transactions) reads_all_keys: bool,
    /// The state of a key after a delete. For example, if `--init` gives keys an initial value, a
    /// deleted key reads as null instead.
    pub(in crate::transactions) deleted_state: TxnKeyState,
    /// The assumed state of keys before the first transaction.
    pub(super) initial_states: FxHashMap<TxnKey, TxnKeyState>,
    /// The initial value of counters. A counter with this value is stored as
    /// [`TxnKeyState::Empty`].
    pub(in crate::transactions) counter_initial_value: i64,
}

impl MicroOpTable {
    /// Converts a history that has only reads, writes and appends.
    pub(in crate::transactions) fn from_history(history: &TxnHistory) -> MicroOpTable {
        let steps = |txn: u32| {
            history.ops_of(txn).iter().map(|packed| unpack_micro_op(history, *packed)).collect()
        };
        let transactions = (0..history.len() as u32).map(steps).collect();
        MicroOpTable { transactions, ..MicroOpTable::default() }
    }

    /// Returns a copy in which ambiguous increment responses are taken as counter values if
    /// `are_counter_values` is true, and are ignored otherwise. Returns `None` if no response is
    /// ambiguous.
    pub(in crate::transactions) fn interpret_increment_responses(
        &self,
        are_counter_values: bool,
    ) -> Option<MicroOpTable> {
        let is_ambiguous = |(_, op): &(TxnKey, KeyMicroOp)| {
            matches!(op, KeyMicroOp::Increment(TxnIncrement { is_result_ambiguous: true, .. }))
        };
        if !self.transactions.iter().flatten().any(is_ambiguous) {
            return None;
        }
        let mut ops = self.clone();
        for (_, op) in ops.transactions.iter_mut().flatten() {
            if let KeyMicroOp::Increment(TxnIncrement {
                result,
                is_result_ambiguous: may_be_step,
                ..
            }) = op
                && std::mem::take(may_be_step)
            {
                *result = result.filter(|_| are_counter_values);
            }
        }
        Some(ops)
    }

    /// Returns a copy that ignores the responses of all increments.
    pub(in crate::transactions) fn ignoring_increment_responses(&self) -> MicroOpTable {
        let mut ops = self.clone();
        for (_, op) in ops.transactions.iter_mut().flatten() {
            if let KeyMicroOp::Increment(increment) = op {
                (increment.result, increment.is_result_ambiguous) = (None, false);
            }
        }
        ops
    }

    /// Returns a copy which assumes that increments return the counter's old value, as
    /// fetch-and-add does, rather than the new one. Returns `None` if no increment is known to have
    /// returned a counter value.
    pub(in crate::transactions) fn assuming_fetch_and_add(&self) -> Option<MicroOpTable> {
        let has_result = |(_, op): &(TxnKey, KeyMicroOp)| {
            matches!(
                op,
                KeyMicroOp::Increment(TxnIncrement {
                    result: Some(_),
                    is_result_ambiguous: false,
                    ..
                })
            )
        };
        let mut ops = self.transactions.iter().flatten().any(has_result).then(|| self.clone())?;
        for (_, op) in ops.transactions.iter_mut().flatten() {
            if let KeyMicroOp::Increment(TxnIncrement { delta, result: Some(result), .. }) = op {
                *result = result.checked_add(*delta)?;
            }
        }
        Some(ops)
    }

    pub(in crate::transactions) fn has_increments(&self) -> bool {
        self.transactions.iter().flatten().any(|(_, op)| matches!(op, KeyMicroOp::Increment(_)))
    }

    /// Returns a copy that assumes these initial states.
    pub(in crate::transactions) fn with_initial_states(
        &self,
        initial_states: FxHashMap<TxnKey, TxnKeyState>,
    ) -> MicroOpTable {
        MicroOpTable { initial_states, ..self.clone() }
    }

    /// Picks one entry of `initial_states` to quote in a message: the one with the lowest key ID.
    /// Returns the key's name, its value as text, and whether the key is a counter.
    pub(in crate::transactions) fn example_initial_value(
        &self,
        history: &TxnHistory,
        initial_states: &FxHashMap<TxnKey, TxnKeyState>,
    ) -> Option<(String, String, bool)> {
        let (key, state) = initial_states.iter().min_by_key(|(key, _)| **key)?;
        let state = match state {
            TxnKeyState::Value(value) => history.value_text(*value),
            TxnKeyState::Number(number) => number.to_string(),
            TxnKeyState::Empty | TxnKeyState::List(_) => return None,
        };
        let is_counter = self
            .transactions
            .iter()
            .flatten()
            .any(|step| matches!(step, (counted, KeyMicroOp::Increment(_)) if counted == key));
        Some((unquote(history.key_name(*key)).to_owned(), state, is_counter))
    }

    /// Counts the reads in committed transactions. An increment that returned the counter's value
    /// counts as a read.
    pub(in crate::transactions) fn n_committed_reads(&self, history: &TxnHistory) -> usize {
        let ended = history.transactions.iter().zip(&self.transactions);
        let ended = ended.filter(|(one, _)| one.outcome == Outcome::Ok);
        ended
            .flat_map(|(_, steps)| steps)
            .filter(|(_, op)| self.state_returned_by(op).is_some())
            .count()
    }

    /// Finds the first increment whose response may or may not be the counter's value. Returns its
    /// line number in the file, and the response.
    pub(super) fn first_unclear_increment_response(
        &self,
        history: &TxnHistory,
    ) -> Option<(u32, i64)> {
        history.transactions.iter().zip(&self.transactions).find_map(|(one, steps)| {
            steps.iter().find_map(|(_, op)| match op {
                KeyMicroOp::Increment(TxnIncrement {
                    result, is_result_ambiguous: true, ..
                }) => Some((one.lines[1], (*result)?)),
                _ => None,
            })
        })
    }

    /// Returns the keys for which the value read does not tell which transaction wrote it. That
    /// happens if the same update was made twice, or if the key has an unsupported operation.
    pub(super) fn keys_with_uncertain_writers(&self) -> Vec<TxnKey> {
        let mut known: FxHashSet<(TxnKey, &KeyMicroOp)> = FxHashSet::default();
        let steps = self.transactions.iter().flatten().filter(|(_, op)| op.is_update());
        let mut keys: Vec<TxnKey> = steps
            .filter(|(key, op)| !known.insert((*key, op)))
            .map(|(key, _)| *key)
            .chain(self.unsupported.iter().filter_map(|step| step.key))
            .collect();
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    pub(super) fn ops_of(&self, transaction: u32) -> &[(TxnKey, KeyMicroOp)] {
        &self.transactions[transaction as usize]
    }

    /// Returns the state of `key` before the first transaction.
    pub(super) fn initial_state(&self, key: TxnKey) -> TxnKeyState {
        self.initial_states.get(&key).cloned().unwrap_or_default()
    }

    /// Returns the state after applying `op` to `state`, or `None` if `op` does not apply to it.
    pub(super) fn state_after(&self, state: &TxnKeyState, op: &KeyMicroOp) -> Option<TxnKeyState> {
        Some(match op {
            KeyMicroOp::Read(_) => state.clone(),
            KeyMicroOp::Write(new) => new.clone(),
            KeyMicroOp::Delete => self.deleted_state.clone(),
            KeyMicroOp::Append(value) => {
                let mut list = match state {
                    TxnKeyState::Empty => Vec::new(),
                    TxnKeyState::List(list) => list.to_vec(),
                    _ => return None,
                };
                list.push(*value);
                TxnKeyState::List(list.into())
            }
            KeyMicroOp::Increment(TxnIncrement { delta: step, .. }) => {
                let number = match state {
                    TxnKeyState::Empty => self.counter_initial_value,
                    TxnKeyState::Number(number) => *number,
                    _ => return None,
                };
                TxnKeyState::from_counter_value(
                    number.checked_add(*step)?,
                    self.counter_initial_value,
                )
            }
        })
    }

    /// Returns the state of the key that `op` reported: the result of a read, or the counter's
    /// value after an increment. Returns `None` if it reported none.
    pub(super) fn state_returned_by(&self, op: &KeyMicroOp) -> Option<TxnKeyState> {
        match op {
            KeyMicroOp::Read(state) => Some(state.clone()),
            KeyMicroOp::Increment(TxnIncrement { result, .. }) => result
                .map(|result| TxnKeyState::from_counter_value(result, self.counter_initial_value)),
            _ => None,
        }
    }

    /// Returns whether `transaction` has an unsupported operation that may have modified `key`.
    pub(super) fn has_unsupported_write(&self, transaction: u32, key: TxnKey) -> bool {
        let may_write_key = |step: &UnsupportedOp| {
            step.transaction == transaction
                && !step.is_read_only
                && step.key.is_none_or(|touched| touched == key)
        };
        self.unsupported.iter().any(may_write_key)
    }

    /// Returns whether transaction `reader` may have seen a change that an unsupported operation
    /// made to `key`. If `level` respects real-time order, only transactions invoked before
    /// `reader` completed count.
    pub(super) fn may_have_read_unsupported_write(
        &self,
        history: &TxnHistory,
        level: IsolationLevel,
        reader: u32,
        key: TxnKey,
    ) -> bool {
        let keeps_time =
            level.order == OrderConstraint::RealTime && level.isolation >= Isolation::ReadCommitted;
        let ended_ns = history.transactions[reader as usize]
            .returned_ns
            .saturating_add(history.clock_error_ns);
        self.unsupported.iter().any(|step| {
            let began_ns = history.transactions[step.transaction as usize].invoked_ns;
            !step.is_read_only
                && step.key.is_none_or(|touched| touched == key)
                && (!keeps_time || ended_ns >= began_ns || step.transaction == reader)
        })
    }
}

fn unpack_micro_op(history: &TxnHistory, packed: PackedMicroOp) -> (TxnKey, KeyMicroOp) {
    let (key, step) = (packed.key(), packed.op());
    let op = match step {
        MicroOp::Append(value) => KeyMicroOp::Append(value),
        MicroOp::Write(value) if history.is_null(value) => KeyMicroOp::Write(TxnKeyState::Empty),
        MicroOp::Write(value) => KeyMicroOp::Write(TxnKeyState::Value(value)),
        MicroOp::ReadValue(value) => KeyMicroOp::Read(TxnKeyState::Value(value)),
        MicroOp::ReadNull => KeyMicroOp::Read(TxnKeyState::Empty),
        MicroOp::ReadPrefix(_) | MicroOp::ReadDivergent(_) => {
            KeyMicroOp::Read(list_state(history.observed_list(key, step).unwrap_or_default()))
        }
    };
    (key, op)
}

/// Returns the state of a list with these elements; an empty list is the empty state.
pub(in crate::transactions) fn list_state(list: &[TxnValue]) -> TxnKeyState {
    if list.is_empty() { TxnKeyState::Empty } else { TxnKeyState::List(list.into()) }
}

/// Formats micro-operations for reports, as in `read x: 5, delete y`.
pub(super) struct MicroOpFormatter<'w> {
    pub(super) history: &'w TxnHistory,
    pub(super) ops: &'w MicroOpTable,
}

/// Maximum number of operations shown per transaction; the rest are only counted.
const SHOWN_MAX: usize = 8;

impl MicroOpFormatter<'_> {
    pub(super) fn format_transaction(&self, txn: u32) -> String {
        let steps = self.ops.ops_of(txn);
        let mut parts: Vec<String> =
            steps.iter().take(SHOWN_MAX).map(|step| self.format_op(step)).collect();
        let unsupported = self.ops.unsupported.iter().filter(|step| step.transaction == txn);
        parts.extend(unsupported.map(|step| format!("`{}`", step.name)));
        if steps.len() > SHOWN_MAX {
            parts.push(format!("{} more", steps.len() - SHOWN_MAX));
        }
        if parts.is_empty() { "nothing".to_owned() } else { parts.join(", ") }
    }

    fn format_op(&self, (key, op): &(TxnKey, KeyMicroOp)) -> String {
        let key = unquote(self.history.key_name(*key)).to_owned();
        match op {
            KeyMicroOp::Read(state) => format!("read {key}: {}", self.format_state(state)),
            KeyMicroOp::Write(TxnKeyState::Empty) | KeyMicroOp::Delete => format!("delete {key}"),
            KeyMicroOp::Write(state) => format!("write {key} = {}", self.format_state(state)),
            KeyMicroOp::Append(value) => {
                format!("append {} to {key}", self.format_value(*value))
            }
            KeyMicroOp::Increment(TxnIncrement { delta: step, result, .. }) => {
                let result = result.map(|result| format!(", returning {result}"));
                format!("add {step} to {key}{}", result.unwrap_or_default())
            }
        }
    }

    fn format_value(&self, value: TxnValue) -> String {
        if value == TxnValue::UNOBSERVED {
            return "…".to_owned();
        }
        unquote(&self.history.value_text(value)).to_owned()
    }

    pub(super) fn format_state(&self, state: &TxnKeyState) -> String {
        match state {
            TxnKeyState::Empty => self.history.describe_initial_value().to_owned(),
            TxnKeyState::Value(value) => self.format_value(*value),
            TxnKeyState::Number(number) => number.to_string(),
            TxnKeyState::List(list) => {
                let parts: Vec<String> =
                    list.iter().map(|value| self.format_value(*value)).collect();
                format!("[{}]", parts.join(" "))
            }
        }
    }
}

/// Strips the quotes from a JSON string.
pub(super) fn unquote(text: &str) -> &str {
    text.strip_prefix('"').and_then(|text| text.strip_suffix('"')).unwrap_or(text)
}

/// Returns whether a transaction succeeded or is indeterminate.
pub(super) fn may_have_committed(history: &TxnHistory, txn: u32) -> bool {
    history.transactions[txn as usize].outcome != Outcome::Fail
}

/// Returns whether the same client completed transaction `first` before it invoked `second`.
pub(in crate::transactions) fn precedes_in_session(
    history: &TxnHistory,
    first: u32,
    second: u32,
) -> bool {
    history.sessions[first as usize] == history.sessions[second as usize]
        && ends_before(history, first, second)
}
