//! Normalises the functions in a history from another tool. Drops those that the user ignores, and
//! renames the others to the names that Squall's models use.

use crate::formats::records::{is_function, translate_functions};
use crate::formats::text::Open;
use crate::formats::{FieldNames, Format};
use crate::history::operation::Function;
use crate::history::{History, pairing};

/// The known functions of a key-value store, besides `read`, `write` and `cas`.
const KEY_VALUE: [&str; 5] = ["get", "put", "delete", "append", "txn"];

/// Removes the operations of ignored functions, and returns the number removed per function.
pub(in crate::formats) fn drop_ignored(
    history: &mut History,
    given: &FieldNames,
) -> Vec<(String, usize)> {
    let mut dropped: Vec<(String, usize)> = Vec::new();
    if !names(history).into_iter().any(|name| given.ignores(name)) {
        return dropped;
    }
    let mut operations = std::mem::take(&mut history.operations);
    let mut new_indices = Vec::with_capacity(operations.len());
    let mut n_kept = 0;
    operations.retain(|operation| {
        let name = history.function(operation);
        let is_kept = !given.ignores(name);
        new_indices.push(is_kept.then_some(n_kept));
        match dropped.iter_mut().find(|(known, _)| known == name) {
            _ if is_kept => n_kept += 1,
            Some((_, count)) => *count += 1,
            None => dropped.push((name.to_owned(), 1)),
        }
        is_kept
    });
    history.operations = operations;
    history
        .doubts
        .retain_mut(|doubt| new_indices[doubt.place].map(|it| doubt.place = it).is_some());
    drop_unused_names(history);
    dropped
}

/// Translates the function names that a fast reader left unchanged, including those that first
/// appear late in the file.
pub(in crate::formats) fn translate(
    history: &mut History,
    given: &FieldNames,
    format: Format,
    open: &Open,
) {
    let is_done = open.has_translated_functions || matches!(format, Format::Binary | Format::Etcd);
    if is_done || (history.functions.is_empty() && given.is_empty()) {
        return;
    }
    let is_used = |function| history.operations.iter().any(|operation| operation.f == function);
    let unused = [(Function::Read, "read"), (Function::Write, "write"), (Function::Cas, "cas")];
    let unused = unused.map(|(function, name)| (!is_used(function)).then_some(name));
    let mut theirs = names(history);
    theirs.retain(|name| !unused.contains(&Some(name)));
    if let Some(ours) = translate_functions(&theirs, given) {
        let pairs: Vec<(String, String)> =
            theirs.into_iter().map(str::to_owned).zip(ours).collect();
        rename(history, &pairs);
    }
}

/// Renames `get` and `put` to `read` and `write` in key-value histories. In other models these
/// names may mean something else.
pub(in crate::formats) fn rename_get_and_put(history: &mut History) {
    if are_of_key_value_store(history) {
        let pair = |(theirs, ours): (&str, &str)| (theirs.to_owned(), ours.to_owned());
        rename(history, &[("get", "read"), ("put", "write")].map(pair));
    }
}

/// Returns whether all known functions in the history belong to a key-value store.
pub(super) fn are_of_key_value_store(history: &History) -> bool {
    history.functions.iter().all(|name| KEY_VALUE.contains(&name) || !is_function(name))
}

fn names(history: &History) -> Vec<&str> {
    ["read", "write", "cas"].into_iter().chain(history.functions.iter()).collect()
}

fn rename(history: &mut History, pairs: &[(String, String)]) {
    let changes = |(theirs, ours): &(String, String)| {
        theirs != ours && names(history).contains(&theirs.as_str())
    };
    if pairs.iter().any(changes) {
        rebuild_table(history, pairs);
    }
}

/// Removes unused names from the function table, because the model is inferred from that table.
pub(super) fn drop_unused_names(history: &mut History) {
    rebuild_table(history, &[]);
}

fn rebuild_table(history: &mut History, pairs: &[(String, String)]) {
    let old: Vec<String> = names(history).into_iter().map(str::to_owned).collect();
    history.functions = Default::default();
    let mut new: Vec<Option<Function>> = vec![None; old.len()];
    for index in 0..history.operations.len() {
        let function = history.operations[index].f;
        let slot = match function {
            Function::Read => 0,
            Function::Write => 1,
            Function::Cas => 2,
            Function::Other(name) => 3 + name.index(),
        };
        history.operations[index].f = *new[slot].get_or_insert_with(|| {
            let renamed = pairs.iter().find(|(theirs, _)| *theirs == old[slot]);
            // Cannot overflow in practice: the table gains at most the three built-in names.
            pairing::function(history, renamed.map_or(&old[slot], |(_, ours)| ours))
                .unwrap_or(function)
        });
    }
}
