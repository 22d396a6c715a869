//! Transactions of a history that was read by [`formats`](crate::formats).

use rustc_hash::{FxHashMap, FxHashSet};
use serde_json::value::RawValue;

use super::data::{Builder, Ended, Outcome, Refused, Seen, Transactions};
use super::open;
use crate::history::History;
use crate::history::micro_operations::{Part, is_answered_otherwise, steps};
use crate::history::operation::Operation;
use crate::history::values::ValueId;
use crate::sorting::LightSort as _;

/// Returns the transactions of `history`, or `None` if it is empty or has other operations.
/// `starts_empty` declares that the store was initially empty.
pub fn of_history(history: &History, begins_empty: bool) -> Option<Result<Transactions, Refused>> {
    let is_txn = |operation| history.function(operation) == "txn";
    if history.operations.is_empty() || !history.operations.iter().all(is_txn) {
        return None;
    }
    // A register may hold a list value. A key that is only read is a list if a read returns one.
    let mut written: FxHashSet<String> = FxHashSet::default();
    let mut is_usual = true;
    for operation in &history.operations {
        let text = history.value(said(operation));
        let done = steps(&text)?;
        if said(operation) != operation.argument {
            let asked = history.value(operation.argument);
            let mut both = steps(&asked).unwrap_or_default().into_iter().zip(&done);
            is_usual &= !both.any(|(asked, answered)| is_answered_otherwise(asked, *answered));
        }
        for [what, key, _] in done {
            match Part::of(what) {
                Some(Part::Write) => drop(written.insert(key.to_owned())),
                Some(Part::Read | Part::Append) => {}
                _ => is_usual = false,
            }
        }
    }
    let mut builder = builder_for(history, begins_empty);
    if !is_usual {
        return open::of_history(history, builder, &written);
    }
    for operation in as_they_ended(history) {
        let is_ok = operation.outcome == Outcome::Ok;
        for [what, name, text] in steps(&history.value(said(operation)))? {
            let key = builder.key(name);
            match Part::of(what)? {
                Part::Append => {
                    let value = builder.value(text);
                    builder.append(key, value);
                }
                Part::Write => {
                    let value = builder.value(text);
                    builder.write(key, value);
                }
                _ if !is_ok => {}
                _ if text == "null" => builder.read(key, Seen::Nothing),
                _ if text.starts_with('[') && !written.contains(name) => {
                    let items: Vec<&RawValue> = serde_json::from_str(text).ok()?;
                    let items: Vec<_> =
                        items.iter().map(|item| builder.value(item.get())).collect();
                    builder.read(key, Seen::List(&items));
                }
                _ => {
                    let value = builder.value(text);
                    builder.read(key, Seen::Value(value));
                }
            }
        }
        builder.end(ended(operation));
    }
    Some(builder.finish())
}

/// Returns an empty builder with the clock error, initial state and clients of `history`.
pub(super) fn builder_for(history: &History, begins_empty: bool) -> Builder {
    let mut builder = Builder::new(history.clock_error_ns());
    if begins_empty {
        builder.begins_empty();
    }
    if let Some(initial) = &history.initial {
        builder.begins_with(initial);
    }
    // A client with concurrent requests appears as several processes of the same name.
    let mut first: FxHashMap<&str, u64> = FxHashMap::default();
    for (&process, name) in &history.process_names {
        let own = name.parse().ok().filter(|own| !history.process_names.contains_key(own));
        builder.same_client(process, *first.entry(name).or_insert(own.unwrap_or(process)));
    }
    builder
}

/// Returns the value that lists a transaction's micro-operations. For a successful transaction this
/// is the response, which is complete and may be spelled differently from the request.
fn said(operation: &Operation) -> ValueId {
    let is_ok = operation.outcome == Outcome::Ok;
    operation.observed().filter(|_| is_ok).unwrap_or(operation.argument)
}

/// Returns the operations in completion line order, with pending ones last. The line scanner uses
/// the same order, and the ids of keys and lists depend on it.
fn as_they_ended(history: &History) -> impl Iterator<Item = &Operation> {
    let mut ended: Vec<&Operation> = history.operations.iter().collect();
    ended.light_sort_by_key(|one| (one.complete_line().unwrap_or(u64::MAX), one.invoke_line()));
    ended.into_iter()
}

pub(super) fn ended(operation: &Operation) -> Ended {
    Ended {
        process: operation.process,
        invoked_ns: operation.invoked_ns,
        returned_ns: operation.returned_ns().unwrap_or(u64::MAX),
        lines: [operation.invoke_line(), operation.complete_line().unwrap_or(0)]
            .map(|line| u32::try_from(line).unwrap_or(u32::MAX)),
        outcome: operation.outcome,
    }
}
