//! Projects a history with ambiguous reads onto a subset of its transactions.
//!
//! The effects of the other transactions are removed: their elements are dropped from lists, and a
//! read that may have observed one of them is dropped entirely. Any valid order of the whole
//! history is then valid for the subset, so a level that the subset violates is violated by the
//! whole history.

use rustc_hash::{FxHashMap, FxHashSet};

use super::extended::{
    KeyMicroOp, MicroOpTable, TxnIncrement, TxnKeyState, list_state, may_have_committed,
};
use super::non_repeatable::NonRepeatableRead;
use crate::transactions::data::{
    Outcome, TxnCompletion, TxnHistory, TxnHistoryBuilder, TxnKey, TxnValue,
};
use crate::transactions::json_lines::format_json_lines;
use crate::transactions::level::{Isolation, IsolationLevel, OrderConstraint};

/// Returns the sub-history of the transactions `txns`, which must be sorted.
pub(in crate::transactions) fn restrict_to_transactions(
    history: &TxnHistory,
    ops: &MicroOpTable,
    level: IsolationLevel,
    txns: &[u32],
) -> Option<(TxnHistory, MicroOpTable)> {
    let kept: FxHashSet<u32> = txns.iter().copied().collect();
    let excluded = ExcludedWrites::new(history, ops, level, &kept);
    let mut ids = IdRemapper {
        history,
        builder: TxnHistoryBuilder::with_same_settings_as(history),
        keys: FxHashMap::default(),
        values: FxHashMap::default(),
    };
    let mut kept_ops = MicroOpTable {
        counter_initial_value: ops.counter_initial_value,
        ..MicroOpTable::default()
    };
    kept_ops.deleted_state = ids.remap_ids_in_state(&ops.deleted_state);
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
            let state = ids.remap_ids_in_state(state);
            kept_ops.initial_states.insert(ids.map_key(*key), state);
        }
    }
    let mut alone = ids.builder.finish().ok()?;
    alone.sessions = txns.iter().map(|&txn| history.sessions[txn as usize]).collect();
    Some((alone, kept_ops))
}

/// Formats a transaction history as JSON lines, taking each transaction's micro-operations from
/// `ops`. Unlike `history`, `ops` can represent deletes and increments.
pub(super) fn format_history_with_ops(history: &TxnHistory, ops: &MicroOpTable) -> String {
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
    let step = |key: TxnKey, op: &KeyMicroOp, is_completion: bool| {
        let name = history.key_name(key);
        match op {
            KeyMicroOp::Read(observed) if is_completion => {
                format!(r#"["r",{name},{}]"#, state(observed))
            }
            KeyMicroOp::Read(_) => format!(r#"["r",{name},null]"#),
            KeyMicroOp::Write(new) => format!(r#"["w",{name},{}]"#, state(new)),
            KeyMicroOp::Delete => format!(r#"["delete",{name},null]"#),
            KeyMicroOp::Append(value) => {
                format!(r#"["append",{name},{}]"#, history.value_text(*value))
            }
            KeyMicroOp::Increment(TxnIncrement { result: Some(result), .. }) if is_completion => {
                format!(r#"["inc",{name},{result}]"#)
            }
            KeyMicroOp::Increment(TxnIncrement { delta: step, .. }) => {
                format!(r#"["inc",{name},{step}]"#)
            }
        }
    };
    format_json_lines(history, |txn, is_completion| {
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
        *self.values.entry(value).or_insert_with(|| builder.copy_value_from(history, value))
    }

    fn remap_ids_in_state(&mut self, state: &TxnKeyState) -> TxnKeyState {
        match state {
            TxnKeyState::Value(value) => TxnKeyState::Value(self.map_value(*value)),
            TxnKeyState::List(list) => {
                TxnKeyState::List(list.iter().map(|value| self.map_value(*value)).collect())
            }
            TxnKeyState::Empty | TxnKeyState::Number(_) => state.clone(),
        }
    }

    fn map_op(&mut self, op: &KeyMicroOp) -> KeyMicroOp {
        match op {
            KeyMicroOp::Read(state) => KeyMicroOp::Read(self.remap_ids_in_state(state)),
            KeyMicroOp::Write(state) => KeyMicroOp::Write(self.remap_ids_in_state(state)),
            KeyMicroOp::Append(value) => KeyMicroOp::Append(self.map_value(*value)),
            KeyMicroOp::Delete | KeyMicroOp::Increment(_) => op.clone(),
        }
    }
}

/// The writes that are lost when a history is cut down to a subset of its transactions. Reads in
/// the subset may have observed these writes, and must then be adjusted or dropped.
struct ExcludedWrites<'c> {
    history: &'c TxnHistory,
    level: IsolationLevel,
    /// For each key, the (transaction, micro-operation) pairs that modify it but are left out of
    /// the sub-history.
    by_key: FxHashMap<TxnKey, Vec<(u32, &'c KeyMicroOp)>>,
    /// For each key, one `[completion time, invocation time]` pair per successful writer that
    /// remains in the sub-history.
    kept_write_times: FxHashMap<TxnKey, Vec<[u64; 2]>>,
    /// List elements that were appended both inside and outside the sub-history. A read of such an
    /// element could have observed either append.
    shared_elements: FxHashSet<(TxnKey, TxnValue)>,
    excluded_elements: FxHashSet<(TxnKey, TxnValue)>,
}

impl<'c> ExcludedWrites<'c> {
    fn new(
        history: &'c TxnHistory,
        ops: &'c MicroOpTable,
        level: IsolationLevel,
        kept_txns: &FxHashSet<u32>,
    ) -> ExcludedWrites<'c> {
        let steps = |txn: &u32| ops.ops_of(*txn).iter();
        let is_read =
            |(key, op): &(TxnKey, KeyMicroOp)| ops.state_returned_by(op).is_some().then_some(*key);
        let mut excluded = ExcludedWrites {
            history,
            level,
            by_key: kept_txns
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
            if kept_txns.contains(&txn) {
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
                    other == key && matches!(op, KeyMicroOp::Write(_) | KeyMicroOp::Delete)
                });
                if !is_replaced || !is_committed {
                    others.push((txn, op));
                }
                if let KeyMicroOp::Append(value) = op {
                    excluded.excluded_elements.insert((*key, *value));
                }
            }
        }
        for txn in kept_txns {
            for (key, op) in ops.ops_of(*txn) {
                if let KeyMicroOp::Append(value) = op
                    && excluded.excluded_elements.contains(&(*key, *value))
                {
                    excluded.shared_elements.insert((*key, *value));
                }
            }
        }
        excluded
    }

    /// Adapts `op` to the sub-history by removing what it observed of the transactions that were
    /// left out. Returns `None` if `op` is a read that cannot be adapted and must be dropped.
    fn project_op(
        &self,
        ops: &MicroOpTable,
        reader: u32,
        key: TxnKey,
        op: &KeyMicroOp,
    ) -> Option<KeyMicroOp> {
        let Some(observed) = ops.state_returned_by(op) else { return Some(op.clone()) };
        if let Some(projected) = self.project_read(ops, reader, key, &observed) {
            return Some(if op.is_update() { op.clone() } else { KeyMicroOp::Read(projected) });
        }
        // Keep an increment, but drop its result.
        let mut op = op.clone();
        op.clear_increment_result();
        op.is_update().then_some(op)
    }

    fn project_read(
        &self,
        ops: &MicroOpTable,
        reader: u32,
        key: TxnKey,
        observed: &TxnKeyState,
    ) -> Option<TxnKeyState> {
        if ops.may_have_read_unsupported_write(self.history, self.level, reader, key) {
            return None;
        }
        let others = self.by_key.get(&key).map_or(&[][..], Vec::as_slice);
        let mut others =
            others.iter().filter(|(txn, _)| self.may_have_observed_write(*txn, reader, key));
        let may_be_theirs = |op: &KeyMicroOp| match op {
            KeyMicroOp::Write(state) => state == observed,
            KeyMicroOp::Delete => {
                ops.deleted_state == *observed || matches!(observed, TxnKeyState::List(_))
            }
            KeyMicroOp::Increment(_) => true,
            KeyMicroOp::Append(_) | KeyMicroOp::Read(_) => false,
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

    /// Returns whether transaction `reader` may have observed the write of `key` by transaction
    /// `writer`. With real-time ordering, that is ruled out if `writer` began after `reader`
    /// completed, or if the write was overwritten before `reader` began.
    fn may_have_observed_write(&self, writer: u32, reader: u32, key: TxnKey) -> bool {
        let [transaction, reader] =
            [writer, reader].map(|txn| &self.history.transactions[txn as usize]);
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
