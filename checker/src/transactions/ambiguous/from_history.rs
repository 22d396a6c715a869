//! Parses the micro-operations of a history that has more than reads, writes and appends.

use std::collections::BTreeMap;

use rustc_hash::{FxHashMap, FxHashSet};
use serde_json::value::RawValue;

use super::extended::{
    KeyMicroOp, MicroOpTable, TxnIncrement, TxnKeyState, UnsupportedOp, list_state,
};
use crate::history::History;
use crate::history::micro_operations::{MicroOpKind, parse_micro_ops, write_value_differs};
use crate::history::tie_order::ClientPosition;
use crate::history::value_text::{REAL_NULL, unquote_name};
use crate::sorting::LightSort as _;
use crate::transactions::data::{Outcome, TxnHistory, TxnHistoryBuilder, TxnHistoryError, TxnKey};
use crate::transactions::from_history::completion_of;

/// Names of unsupported micro-operations that are known to be read-only.
const READ_ONLY_NAMES: [&str; 8] =
    ["rp", "scan", "range", "count", "read-all", "read-range", "read-predicate", "predicate-read"];

const UNSUPPORTED_REASON: &str = "is not supported";

/// Parses the transactions of `history`, which may contain deletes, increments and unsupported
/// operations. `written_keys` names the keys that some transaction writes. Returns `None` if a
/// transaction is malformed.
pub(in crate::transactions) fn parse_txn_history(
    history: &History,
    builder: TxnHistoryBuilder,
    written_keys: &FxHashSet<String>,
) -> Option<Result<TxnHistory, TxnHistoryError>> {
    let zero = history.initial.as_deref().and_then(|text| text.parse().ok()).unwrap_or(0);
    let mut parser = TxnOpParser {
        builder,
        registers: written_keys,
        ops: MicroOpTable { counter_initial_value: zero, ..MicroOpTable::default() },
        full_scans: Vec::new(),
        increment_responses: FxHashSet::default(),
        list_and_counter_keys: FxHashSet::default(),
    };
    if history.initial.is_some() {
        parser.ops.deleted_state = TxnKeyState::Value(parser.builder.value(REAL_NULL));
        parser.list_and_counter_keys = find_list_and_counter_keys(history);
    }
    let mut operations: Vec<_> = history.operations.iter().collect();
    // This must be the order of the finished history.
    match history.twin_order() {
        None => operations.light_sort_by_key(|operation| operation.invoked_ns),
        Some(_) => operations.light_sort_by_key(|it| ClientPosition {
            line: it.invoke_line,
            ..history.client_position(it)
        }),
    }
    for (location, operation) in (0..).zip(operations) {
        let is_ok = operation.outcome == Outcome::Ok;
        let requested = history.value(operation.argument);
        let returned = operation.observed().filter(|_| is_ok).map(|seen| history.value(seen));
        let requested = parse_micro_ops(&requested)?;
        let returned = match &returned {
            Some(returned) => parse_micro_ops(returned)?,
            None => requested.clone(),
        };
        let ended = completion_of(operation);
        let line = ended.lines[usize::from(is_ok)];
        let mut txn_ops: Vec<(TxnKey, KeyMicroOp)> = Vec::new();
        for (number, step) in returned.into_iter().enumerate() {
            let requested = requested.get(number).copied().unwrap_or(step);
            let location =
                OpLocation { transaction: location, op_index: txn_ops.len(), line, is_ok };
            txn_ops.extend(parser.parse_op(location, requested, step)?);
        }
        parser.ops.transactions.push(txn_ops);
        parser.builder.end(ended);
    }
    parser.into_history()
}

#[derive(Clone, Copy)]
struct OpLocation {
    transaction: u32,
    /// Index of the micro-operation within its transaction.
    op_index: usize,
    line: u32,
    is_ok: bool,
}

/// The result of a read of the whole table: the state of every key that it returned.
struct FullTableScan {
    location: OpLocation,
    states: FxHashMap<TxnKey, TxnKeyState>,
}

struct TxnOpParser<'r> {
    builder: TxnHistoryBuilder,
    registers: &'r FxHashSet<String>,
    ops: MicroOpTable,
    full_scans: Vec<FullTableScan>,
    /// The distinct numbers that increments returned. The flag is true if the number differs from
    /// the amount added.
    ///
    /// They show whether the store returns the counter's value. A store that always returns the
    /// same number, or always the amount added, does not.
    increment_responses: FxHashSet<(i64, bool)>,
    /// The keys of lists and counters, collected only if `--init` is given. A delete of such a key
    /// cannot be checked, because it may leave the key either empty or at the `--init` value.
    list_and_counter_keys: FxHashSet<String>,
}

impl TxnOpParser<'_> {
    /// Parses a micro-operation. Returns `None` if it is malformed, and `Some(None)` if it is valid
    /// but yields nothing to check, such as a read in a failed transaction.
    fn parse_op(
        &mut self,
        location: OpLocation,
        request @ [_, _, requested]: [&str; 3],
        response @ [function, name, text]: [&str; 3],
    ) -> Option<Option<(TxnKey, KeyMicroOp)>> {
        if let Some(reason) = self.why_op_cannot_be_checked(request, response) {
            return self.record_unsupported(location, response, reason);
        }
        let op = match MicroOpKind::from_json(function) {
            Some(MicroOpKind::Read) if !location.is_ok => return Some(None),
            Some(MicroOpKind::Read) => KeyMicroOp::Read(self.parse_state(name, text)?),
            Some(MicroOpKind::Write) => KeyMicroOp::Write(self.parse_state(name, text)?),
            Some(MicroOpKind::Append) => KeyMicroOp::Append(self.builder.value(text)),
            Some(MicroOpKind::Delete) => KeyMicroOp::Delete,
            Some(MicroOpKind::Add) => match parse_increment(requested, text, location.is_ok) {
                Some(increment) => {
                    let result = increment.result.filter(|_| increment.is_result_ambiguous);
                    self.increment_responses
                        .extend(result.map(|result| (result, result != increment.delta)));
                    KeyMicroOp::Increment(increment)
                }
                None => return self.record_unsupported(location, response, UNSUPPORTED_REASON),
            },
            None => return self.record_unsupported(location, response, UNSUPPORTED_REASON),
        };
        Some(Some((self.builder.key(name), op)))
    }

    /// Returns why a micro-operation with a known name cannot be interpreted safely, if so.
    fn why_op_cannot_be_checked(
        &self,
        requested: [&str; 3],
        returned: [&str; 3],
    ) -> Option<&'static str> {
        match MicroOpKind::from_json(returned[0])? {
            MicroOpKind::Delete if requested[2] != "null" => Some(
                "is a delete that specifies a value; Squall cannot tell whether it deletes \
                     the key or only that value",
            ),
            MicroOpKind::Delete if matches!(returned[2], "false" | "0") => {
                Some("returned `false` or 0, which could mean that the store rejected it")
            }
            MicroOpKind::Delete if self.list_and_counter_keys.contains(returned[1]) => Some(
                "deletes a list or a counter; Squall cannot tell whether the key is then \
                     empty or back at its `--init` value",
            ),
            _ if requested[2] != REAL_NULL && write_value_differs(requested, returned) => {
                Some("returned a different value from the one it was asked to write")
            }
            _ => None,
        }
    }

    fn parse_state(&mut self, name: &str, text: &str) -> Option<TxnKeyState> {
        if text == "null" {
            return Some(TxnKeyState::Empty);
        }
        if text.starts_with('[') && !self.registers.contains(name) {
            let items: Vec<&RawValue> = serde_json::from_str(text).ok()?;
            let items: Vec<_> = items.iter().map(|item| self.builder.value(item.get())).collect();
            return Some(list_state(&items));
        }
        Some(TxnKeyState::Value(self.builder.value(text)))
    }

    fn record_unsupported(
        &mut self,
        location: OpLocation,
        [function, name, text]: [&str; 3],
        reason: &'static str,
    ) -> Option<Option<(TxnKey, KeyMicroOp)>> {
        let called = unquote_name(function)?;
        let only_reads = READ_ONLY_NAMES.contains(&called);
        // The predicate "true" matches all rows.
        if called == "rp" && (name == "true" || unquote_name(name) == Some("true")) {
            let rows =
                if location.is_ok { self.parse_rows(text) } else { Some(FxHashMap::default()) };
            if let Some(state) = rows {
                self.full_scans
                    .extend(location.is_ok.then_some(FullTableScan { location, states: state }));
                return Some(None);
            }
        }
        let is_key =
            !only_reads && !matches!(name.as_bytes().first(), Some(b'{' | b'[')) && name != "null";
        self.ops.unsupported.push(UnsupportedOp {
            transaction: location.transaction,
            line: location.line,
            name: called.to_owned(),
            reason,
            key: is_key.then(|| self.builder.key(name)),
            is_read_only: only_reads,
        });
        Some(None)
    }

    /// Parses the result of a full scan into the state of each key.
    fn parse_rows(&mut self, text: &str) -> Option<FxHashMap<TxnKey, TxnKeyState>> {
        let rows: BTreeMap<String, &RawValue> = serde_json::from_str(text).ok()?;
        // A map with non-string keys is encoded as a list of pairs.
        let pairs: Vec<[&RawValue; 2]> = match rows.get("map") {
            Some(pairs) if rows.len() == 1 => serde_json::from_str(pairs.get()).ok()?,
            _ => Vec::new(),
        };
        let texts = rows.iter().filter(|_| pairs.is_empty());
        let texts =
            texts.map(|(name, value)| (serde_json::Value::from(&**name).to_string(), *value));
        let pairs = pairs.iter().map(|[name, value]| (name.get().to_owned(), *value));
        let rows: Vec<(String, &RawValue)> = texts.chain(pairs).collect();
        let row = |(name, value): (String, &RawValue)| {
            Some((self.builder.key(&name), self.parse_state(&name, value.get())?))
        };
        rows.into_iter().map(row).collect()
    }

    fn into_history(mut self) -> Option<Result<TxnHistory, TxnHistoryError>> {
        let n_keys = self.builder.n_keys();
        self.ops.reads_all_keys = !self.full_scans.is_empty();
        for FullTableScan { location, states: state } in self.full_scans.into_iter().rev() {
            let seen = |key: u32| {
                let state = state.get(&TxnKey(key)).cloned().unwrap_or_default();
                (TxnKey(key), KeyMicroOp::Read(state))
            };
            let steps = &mut self.ops.transactions[location.transaction as usize];
            steps.splice(location.op_index..location.op_index, (0..n_keys as u32).map(seen));
        }
        parse_counter_values(&mut self.ops, &self.builder);
        let first = self.increment_responses.iter().next().map(|(number, _)| *number);
        let has_results = self.increment_responses.iter().any(|(_, is_other)| *is_other)
            && self.increment_responses.iter().any(|(number, _)| Some(*number) != first);
        for (_, op) in self.ops.transactions.iter_mut().flatten() {
            if let KeyMicroOp::Increment(increment) = op {
                increment.is_result_ambiguous &= !has_results;
            }
        }
        self.builder.set_complete_micro_ops(self.ops);
        Some(self.builder.finish())
    }
}

/// Returns the keys that some transaction appends to or increments, as JSON text.
fn find_list_and_counter_keys(history: &History) -> FxHashSet<String> {
    let mut grown = FxHashSet::default();
    for operation in &history.operations {
        for [function, key, _] in
            parse_micro_ops(&history.value(operation.argument)).unwrap_or_default()
        {
            if matches!(
                MicroOpKind::from_json(function),
                Some(MicroOpKind::Append | MicroOpKind::Add)
            ) {
                grown.insert(key.to_owned());
            }
        }
    }
    grown
}

/// Parses the values that were read from or written to counters as integers. The counters' initial
/// value becomes [`TxnKeyState::Empty`], the same state as null.
fn parse_counter_values(ops: &mut MicroOpTable, builder: &TxnHistoryBuilder) {
    let zero = ops.counter_initial_value;
    let steps = ops.transactions.iter().flatten();
    let counted: FxHashSet<TxnKey> = steps
        .filter(|(_, op)| matches!(op, KeyMicroOp::Increment(_)))
        .map(|(key, _)| *key)
        .collect();
    for (key, op) in ops.transactions.iter_mut().flatten() {
        if let KeyMicroOp::Read(state) | KeyMicroOp::Write(state) = op
            && let TxnKeyState::Value(value) = state
            && counted.contains(key)
            && let Ok(number) = builder.value_text(*value).parse()
        {
            *state = TxnKeyState::from_counter_value(number, zero);
        }
    }
}

/// Parses an increment from its request and response. Returns `None` if either is neither a number
/// nor null.
fn parse_increment(argument: &str, response: &str, is_committed: bool) -> Option<TxnIncrement> {
    let number = |text: &str| text.parse::<i64>().ok();
    let delta = if argument == "null" { 1 } else { number(argument)? };
    if !is_committed || response == "null" {
        return Some(TxnIncrement { delta, result: None, is_result_ambiguous: false });
    }
    let result = Some(number(response)?);
    Some(TxnIncrement { delta, result, is_result_ambiguous: argument != "null" })
}
