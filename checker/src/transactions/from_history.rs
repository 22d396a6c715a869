//! Extracts transactions from a history that [`formats`](crate::formats) has parsed.

use rustc_hash::{FxHashMap, FxHashSet};
use serde_json::value::RawValue;

use super::ambiguous;
use super::data::{
    Outcome, TxnCompletion, TxnHistory, TxnHistoryBuilder, TxnHistoryError, TxnReadResult,
};
use crate::history::History;
use crate::history::micro_operations::{MicroOpKind, parse_micro_ops, returns_different_value};
use crate::history::operation::Operation;
use crate::history::values::ValueId;
use crate::sorting::LightSort as _;

/// Returns the transactions of `history`, or `None` if it is empty or has other operations.
/// `starts_empty` declares that the store was initially empty.
pub fn parse_transactions(
    history: &History,
    starts_empty: bool,
) -> Option<Result<TxnHistory, TxnHistoryError>> {
    let is_txn = |operation| history.function(operation) == "txn";
    if history.operations.is_empty() || !history.operations.iter().all(is_txn) {
        return None;
    }
    // A register may hold a list value. A key that is only read is a list if a read returns one.
    let mut written: FxHashSet<String> = FxHashSet::default();
    let mut is_basic = true;
    for operation in &history.operations {
        let text = history.value(micro_ops_value(operation));
        let ops = parse_micro_ops(&text)?;
        if micro_ops_value(operation) != operation.argument {
            let request = history.value(operation.argument);
            let mut both = parse_micro_ops(&request).unwrap_or_default().into_iter().zip(&ops);
            is_basic &=
                !both.any(|(request, response)| returns_different_value(request, *response));
        }
        for [function, key, _] in ops {
            match MicroOpKind::from_json(function) {
                Some(MicroOpKind::Write) => drop(written.insert(key.to_owned())),
                Some(MicroOpKind::Read | MicroOpKind::Append) => {}
                _ => is_basic = false,
            }
        }
    }
    let mut builder = builder_for(history, starts_empty);
    if !is_basic {
        return ambiguous::parse_extended_history(history, builder, &written);
    }
    for operation in in_completion_order(history) {
        let is_ok = operation.outcome == Outcome::Ok;
        for [function, name, text] in parse_micro_ops(&history.value(micro_ops_value(operation)))? {
            let key = builder.key(name);
            match MicroOpKind::from_json(function)? {
                MicroOpKind::Append => {
                    let value = builder.value(text);
                    builder.append(key, value);
                }
                MicroOpKind::Write => {
                    let value = builder.value(text);
                    builder.write(key, value);
                }
                _ if !is_ok => {}
                _ if text == "null" => builder.read(key, TxnReadResult::Nothing),
                _ if text.starts_with('[') && !written.contains(name) => {
                    let items: Vec<&RawValue> = serde_json::from_str(text).ok()?;
                    let items: Vec<_> =
                        items.iter().map(|item| builder.value(item.get())).collect();
                    builder.read(key, TxnReadResult::List(&items));
                }
                _ => {
                    let value = builder.value(text);
                    builder.read(key, TxnReadResult::Value(value));
                }
            }
        }
        builder.end(completion_of(operation));
    }
    Some(builder.finish())
}

/// Returns an empty builder with the clock error, initial state and clients of `history`.
pub(super) fn builder_for(history: &History, starts_empty: bool) -> TxnHistoryBuilder {
    let mut builder = TxnHistoryBuilder::new(history.clock_error_ns());
    if starts_empty {
        builder.assume_empty_start();
    }
    if let Some(initial) = &history.initial {
        builder.set_initial_value(initial);
    }
    // A client with concurrent requests appears as several processes of the same name.
    let mut first: FxHashMap<&str, u64> = FxHashMap::default();
    for (&process, name) in &history.process_names {
        let own = name.parse().ok().filter(|own| !history.process_names.contains_key(own));
        builder.set_client(process, *first.entry(name).or_insert(own.unwrap_or(process)));
    }
    builder
}

/// Returns the value that lists a transaction's micro-operations. For a successful transaction this
/// is the response, which is complete and may be spelled differently from the request.
fn micro_ops_value(operation: &Operation) -> ValueId {
    let is_ok = operation.outcome == Outcome::Ok;
    operation.observed().filter(|_| is_ok).unwrap_or(operation.argument)
}

/// Returns the operations in completion line order, with pending ones last. The line scanner uses
/// the same order, and the ids of keys and lists depend on it.
fn in_completion_order(history: &History) -> impl Iterator<Item = &Operation> {
    let mut ended: Vec<&Operation> = history.operations.iter().collect();
    ended.light_sort_by_key(|one| (one.complete_line().unwrap_or(u64::MAX), one.invoke_line()));
    ended.into_iter()
}

pub(super) fn completion_of(operation: &Operation) -> TxnCompletion {
    TxnCompletion {
        process: operation.process,
        invoked_ns: operation.invoked_ns,
        returned_ns: operation.returned_ns().unwrap_or(u64::MAX),
        lines: [operation.invoke_line(), operation.complete_line().unwrap_or(0)]
            .map(|line| u32::try_from(line).unwrap_or(u32::MAX)),
        outcome: operation.outcome,
    }
}
