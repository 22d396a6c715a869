//! Extracts transactions from a history that [`formats`](crate::formats) has parsed.

use rustc_hash::{FxHashMap, FxHashSet};

use super::ambiguous;
use super::data::{
    Outcome, TxnCompletion, TxnHistory, TxnHistoryBuilder, TxnHistoryError, TxnKey, TxnReadResult,
};
use super::list_reads::LatestListRead;
use crate::history::History;
use crate::history::micro_operations::{MicroOpKind, parse_micro_ops, write_value_differs};
use crate::history::operation::Operation;
use crate::history::values::ValueId;
use crate::sorting::LightSort as _;

/// Parses a history that consists only of `txn` operations. Returns `None` if it is empty or
/// contains any other operation. Set `starts_empty` if the store is known to have been empty at the
/// start.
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
        let text = history.value(micro_op_list_id(operation));
        let ops = parse_micro_ops(&text)?;
        if micro_op_list_id(operation) != operation.argument {
            let request = history.value(operation.argument);
            let mut both = parse_micro_ops(&request).unwrap_or_default().into_iter().zip(&ops);
            is_basic &= !both.any(|(request, response)| write_value_differs(request, *response));
        }
        for [function, key, _] in ops {
            match MicroOpKind::from_json(function) {
                Some(MicroOpKind::Write) if !written.contains(key) => {
                    written.insert(key.to_owned());
                }
                Some(MicroOpKind::Read | MicroOpKind::Write | MicroOpKind::Append) => {}
                _ => is_basic = false,
            }
        }
    }
    let mut builder = new_txn_history_builder(history, starts_empty);
    if !is_basic {
        return ambiguous::parse_txn_history(history, builder, &written);
    }
    let mut lists: FxHashMap<TxnKey, LatestListRead> = FxHashMap::default();
    for operation in in_completion_order(history) {
        let is_ok = operation.outcome == Outcome::Ok;
        for [function, name, text] in parse_micro_ops(&history.value(micro_op_list_id(operation)))?
        {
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
                    let items =
                        lists.entry(key).or_default().parse(text, |it| builder.value(it))?;
                    builder.read(key, TxnReadResult::List(items));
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

/// Returns a builder with no transactions yet. It copies the clock error bound, the initial state
/// and the process-to-client mapping from `history`.
pub(super) fn new_txn_history_builder(history: &History, starts_empty: bool) -> TxnHistoryBuilder {
    let mut builder = TxnHistoryBuilder::new(history.clock_error_ns());
    builder.set_twin_order(history.twin_order().cloned());
    if starts_empty {
        builder.assume_empty_start();
    }
    if let Some(initial) = &history.initial {
        builder.set_initial_value(initial);
    }
    // A named client gets another process after an unknown outcome, and for a concurrent request.
    let mut first: FxHashMap<&str, u64> = FxHashMap::default();
    for (&process, name) in &history.process_names {
        let own = name.parse().ok().filter(|own| !history.process_names.contains_key(own));
        builder
            .link_process_to_client(process, *first.entry(name).or_insert(own.unwrap_or(process)));
    }
    builder
}

/// Returns the ID of a transaction's JSON list of micro-operations. The list comes from the
/// response if the transaction succeeded, because that includes the values read. Otherwise it comes
/// from the request.
fn micro_op_list_id(operation: &Operation) -> ValueId {
    let is_ok = operation.outcome == Outcome::Ok;
    operation.observed().filter(|_| is_ok).unwrap_or(operation.argument)
}

/// Returns the operations sorted by the line of their completion, with pending ones last. Key and
/// list IDs are assigned in this order, so it must match the parser that reads transactions
/// directly from a file.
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
