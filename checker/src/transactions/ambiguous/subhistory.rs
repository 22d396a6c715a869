//! Projects a history with ambiguous reads onto a subset of its transactions.
//!
//! The effects of the other transactions are removed: their elements are dropped from lists, and a
//! read that may have observed one of them is dropped entirely. Any valid order of the whole
//! history is then valid for the subset, so a level that the subset violates is violated by the
//! whole history.

use rustc_hash::{FxHashMap, FxHashSet};

use super::extended::{
    CounterIncrement, ExtendedOp, ExtendedOps, TxnKeyState, list_state, may_have_committed,
};
use super::non_repeatable::NonRepeatableRead;
use crate::transactions::data::{
    Outcome, TxnCompletion, TxnHistory, TxnHistoryBuilder, TxnKey, TxnValue,
};
use crate::transactions::json_lines::format_history_with;
use crate::transactions::level::{Isolation, IsolationLevel, OrderConstraint};

/// Returns the sub-history of the transactions `txns`, which must be sorted.
pub(in crate::transactions) fn subhistory(
    history: &TxnHistory,
    ops: &ExtendedOps,
    level: IsolationLevel,
    txns: &[u32],
) -> Option<(TxnHistory, ExtendedOps)> {
    let kept: FxHashSet<u32> = txns.iter().copied().collect();
    let excluded = ExcludedWrites::new(history, ops, level, &kept);
    let mut ids = IdRemapper {
        history,
        builder: TxnHistoryBuilder::with_settings_of(history),
        keys: FxHashMap::default(),
        values: FxHashMap::default(),
    };
    let mut kept_ops = ExtendedOps { zero: ops.zero, ..ExtendedOps::default() };
    kept_ops.deleted_state = ids.map_state(&ops.deleted_state);
    for &txn in txns {
        let transaction = history.transactions[txn as usize];
        // A non-repeatable read violates the level whichever writes it observed, so keep it.
        let non_repeatable = NonRepeatableRead::find_in_transaction(history, ops, level, txn)
            .map(|non_repeatable| non_repeatable.key);
        let steps = ops.ops_of(txn).iter().filter_map(|(key, op)| {
            let op = match non_repeatable == Some(*key) {
                true => op.clone(),
                false => excluded.project_op(ops, txn, *key, op)?,
            };
            Some((ids.map_key(*key), ids.map_op(&op)))
        });
        kept_ops.transactions.push(steps.collect());
        ids.builder.end(TxnCompletion {
            process: transaction.process,
            invoked_ns: transaction.invoked_ns,
            returned_ns: transaction.returned_ns,
            lines: transaction.lines,
            outcome: transaction.outcome,
        });
    }
    for (key, state) in &ops.initial_states {
        if ids.keys.contains_key(key) {
            let state = ids.map_state(state);
            kept_ops.initial_states.insert(ids.map_key(*key), state);
        }
    }
    let mut alone = ids.builder.finish().ok()?;
    alone.sessions = txns.iter().map(|&txn| history.sessions[txn as usize]).collect();
    Some((alone, kept_ops))
}

/// Formats a history with extended operations as JSON lines.
pub(super) fn format_extended_history(history: &TxnHistory, ops: &ExtendedOps) -> String {
    let state = |state: &TxnKeyState| match state {
        TxnKeyState::Empty => "null".to_owned(),
        TxnKeyState::Value(value) => history.value_text(*value),
        TxnKeyState::Number(number) => number.to_string(),
        TxnKeyState::List(list) => {
            let elements: Vec<String> =
                list.iter().map(|value| history.value_text(*value)).collect();
            format!("[{}]", elements.join(","))
        }
    };
    let step = |key: TxnKey, op: &ExtendedOp, is_completion: bool| {
        let name = history.key_name(key);
        match op {
            ExtendedOp::Read(observed) if is_completion => {
                format!(r#"["r",{name},{}]"#, state(observed))
            }
            ExtendedOp::Read(_) => format!(r#"["r",{name},null]"#),
            ExtendedOp::Write(new) => format!(r#"["w",{name},{}]"#, state(new)),
            ExtendedOp::Delete => format!(r#"["delete",{name},null]"#),
            ExtendedOp::Append(value) => {
                format!(r#"["append",{name},{}]"#, history.value_text(*value))
            }
            ExtendedOp::Increment(CounterIncrement { result: Some(result), .. })
                if is_completion =>
            {
                format!(r#"["inc",{name},{result}]"#)
            }
            ExtendedOp::Increment(CounterIncrement { delta: step, .. }) => {
                format!(r#"["inc",{name},{step}]"#)
            }
        }
    };
    format_history_with(&history.transactions, |txn, is_completion| {
        ops.ops_of(txn).iter().map(|(key, op)| step(*key, op, is_completion)).collect()
    })
}

/// Maps the key and value ids of a history to those of its sub-history.
struct IdRemapper<'n> {
    history: &'n TxnHistory,
    builder: TxnHistoryBuilder,
    keys: FxHashMap<TxnKey, TxnKey>,
    values: FxHashMap<TxnValue, TxnValue>,
}

impl IdRemapper<'_> {
    fn map_key(&mut self, key: TxnKey) -> TxnKey {
        let (history, builder) = (self.history, &mut self.builder);
        *self.keys.entry(key).or_insert_with(|| builder.key(history.key_name(key)))
    }

    fn map_value(&mut self, value: TxnValue) -> TxnValue {
        if value == TxnValue::UNOBSERVED {
            return value;
        }
        let (history, builder) = (self.history, &mut self.builder);
        *self.values.entry(value).or_insert_with(|| builder.import_value(history, value))
    }

    fn map_state(&mut self, state: &TxnKeyState) -> TxnKeyState {
        match state {
            TxnKeyState::Value(value) => TxnKeyState::Value(self.map_value(*value)),
            TxnKeyState::List(list) => {
                TxnKeyState::List(list.iter().map(|value| self.map_value(*value)).collect())
            }
            TxnKeyState::Empty | TxnKeyState::Number(_) => state.clone(),
        }
    }

    fn map_op(&mut self, op: &ExtendedOp) -> ExtendedOp {
        match op {
            ExtendedOp::Read(state) => ExtendedOp::Read(self.map_state(state)),
            ExtendedOp::Write(state) => ExtendedOp::Write(self.map_state(state)),
            ExtendedOp::Append(value) => ExtendedOp::Append(self.map_value(*value)),
            ExtendedOp::Delete | ExtendedOp::Increment(_) => op.clone(),
        }
    }
}

/// The writes of excluded transactions to the keys that the kept transactions read.
struct ExcludedWrites<'c> {
    history: &'c TxnHistory,
    level: IsolationLevel,
    /// For each key, the excluded transactions that modify it, with their operations.
    by_key: FxHashMap<TxnKey, Vec<(u32, &'c ExtendedOp)>>,
    /// For each key, the completion and invocation times of its kept, successful writers.
    kept_write_times: FxHashMap<TxnKey, Vec<[u64; 2]>>,
    /// Elements that both a kept and an excluded transaction appended.
    shared_elements: FxHashSet<(TxnKey, TxnValue)>,
    excluded_elements: FxHashSet<(TxnKey, TxnValue)>,
}

impl<'c> ExcludedWrites<'c> {
    fn new(
        history: &'c TxnHistory,
        ops: &'c ExtendedOps,
        level: IsolationLevel,
        kept: &FxHashSet<u32>,
    ) -> ExcludedWrites<'c> {
        let steps = |txn: &u32| ops.ops_of(*txn).iter();
        let is_read =
            |(key, op): &(TxnKey, ExtendedOp)| ops.observed_state(op).is_some().then_some(*key);
        let mut excluded = ExcludedWrites {
            history,
            level,
            by_key: kept
                .iter()
                .flat_map(steps)
                .filter_map(is_read)
                .map(|key| (key, Vec::new()))
                .collect(),
            kept_write_times: FxHashMap::default(),
            shared_elements: FxHashSet::default(),
            excluded_elements: FxHashSet::default(),
        };
        let is_committed = level.isolation >= Isolation::ReadCommitted;
        for txn in 0..history.len() as u32 {
            let transaction = &history.transactions[txn as usize];
            let steps = ops.ops_of(txn);
            if kept.contains(&txn) {
                for (key, _) in steps.iter().filter(|(_, op)| op.is_update()) {
                    if transaction.outcome == Outcome::Ok {
                        let ended_ns =
                            transaction.returned_ns.saturating_add(history.clock_error_ns);
                        excluded
                            .kept_write_times
                            .entry(*key)
                            .or_default()
                            .push([ended_ns, transaction.invoked_ns]);
                    }
                }
                continue;
            }
            if is_committed && !may_have_committed(history, txn) {
                continue;
            }
            for (number, (key, op)) in
                steps.iter().enumerate().filter(|(_, (_, op))| op.is_update())
            {
                let Some(others) = excluded.by_key.get_mut(key) else { continue };
                // A write that its own transaction overwrites is invisible from read committed up.
                let is_replaced = steps[number + 1..].iter().any(|(other, op)| {
                    other == key && matches!(op, ExtendedOp::Write(_) | ExtendedOp::Delete)
                });
                if !is_replaced || !is_committed {
                    others.push((txn, op));
                }
                if let ExtendedOp::Append(value) = op {
                    excluded.excluded_elements.insert((*key, *value));
                }
            }
        }
        for txn in kept {
            for (key, op) in ops.ops_of(*txn) {
                if let ExtendedOp::Append(value) = op
                    && excluded.excluded_elements.contains(&(*key, *value))
                {
                    excluded.shared_elements.insert((*key, *value));
                }
            }
        }
        excluded
    }

    /// Returns `op` without the effects of excluded transactions, or `None` for a read that must be
    /// dropped.
    fn project_op(
        &self,
        ops: &ExtendedOps,
        reader: u32,
        key: TxnKey,
        op: &ExtendedOp,
    ) -> Option<ExtendedOp> {
        let Some(observed) = ops.observed_state(op) else { return Some(op.clone()) };
        if let Some(projected) = self.project_read(ops, reader, key, &observed) {
            return Some(if op.is_update() { op.clone() } else { ExtendedOp::Read(projected) });
        }
        // Keep an increment, but drop its result.
        let mut op = op.clone();
        op.clear_result();
        op.is_update().then_some(op)
    }

    fn project_read(
        &self,
        ops: &ExtendedOps,
        reader: u32,
        key: TxnKey,
        observed: &TxnKeyState,
    ) -> Option<TxnKeyState> {
        if ops.may_observe_unsupported(self.history, self.level, reader, key) {
            return None;
        }
        let others = self.by_key.get(&key).map_or(&[][..], Vec::as_slice);
        let mut others = others.iter().filter(|(txn, _)| self.may_be_visible(*txn, reader, key));
        let may_be_theirs = |op: &ExtendedOp| match op {
            ExtendedOp::Write(state) => state == observed,
            ExtendedOp::Delete => {
                ops.deleted_state == *observed || matches!(observed, TxnKeyState::List(_))
            }
            ExtendedOp::Increment(_) => true,
            ExtendedOp::Append(_) | ExtendedOp::Read(_) => false,
        };
        if others.any(|(_, op)| may_be_theirs(op)) {
            return None;
        }
        let TxnKeyState::List(list) = observed else { return Some(observed.clone()) };
        if list.iter().any(|value| self.shared_elements.contains(&(key, *value))) {
            return None;
        }
        let own: Vec<TxnValue> = list
            .iter()
            .filter(|value| !self.excluded_elements.contains(&(key, **value)))
            .copied()
            .collect();
        Some(list_state(&own))
    }

    /// Returns whether `reader` may have observed the write of `other`. Under real-time order, it
    /// cannot observe a later transaction or a write that was overwritten before it began.
    fn may_be_visible(&self, other: u32, reader: u32, key: TxnKey) -> bool {
        let [transaction, reader] =
            [other, reader].map(|txn| &self.history.transactions[txn as usize]);
        let IsolationLevel { isolation, order } = self.level;
        if order != OrderConstraint::RealTime || isolation < Isolation::ReadCommitted {
            return true;
        }
        let error_ns = self.history.clock_error_ns;
        if transaction.invoked_ns > reader.returned_ns.saturating_add(error_ns) {
            return false;
        }
        if isolation < Isolation::ReadAtomic || transaction.outcome != Outcome::Ok {
            return true;
        }
        let ended_ns = transaction.returned_ns.saturating_add(error_ns);
        let writers = self.kept_write_times.get(&key).into_iter().flatten();
        !writers
            .filter(|[replaced_ns, _]| *replaced_ns < reader.invoked_ns)
            .any(|[_, invoked_ns]| ended_ns < *invoked_ns)
    }
}
