//! Normalises the functions in a history from another tool. Drops those that the user ignores, and
//! renames the others to the names that Squall's models use.

use squall_history::operation::{OpFunction, Operation};
use squall_history::{History, pairing};

use crate::records::{is_known_function, translate_function_names};
use crate::text::ImportAmbiguities;
use crate::{FieldMapping, HistoryFormat};

/// Names of the key-value operations that Squall knows, other than `read`, `write` and `cas`.
const KEY_VALUE_FUNCTIONS: [&str; 5] = ["get", "put", "delete", "append", "txn"];

/// Marks an ignored function, whose name a reader may also give to a function that it renames.
pub(crate) const IGNORED_PREFIX: &str = "ignored ";

/// Removes the operations of ignored functions, and returns the number removed per function.
pub(crate) fn drop_ignored_operations(
    history: &mut History,
    mapping: &FieldMapping,
) -> Vec<(String, usize)> {
    let mut dropped: Vec<(String, usize)> = Vec::new();
    // `ignore` takes Squall's name for a function only if the file has no function of that name.
    let is_ignored = |name: &&str| match name.strip_prefix(IGNORED_PREFIX) {
        Some(own) => mapping.ignores(own),
        None => {
            mapping.ignores(name)
                && history.functions.find(&format!("{IGNORED_PREFIX}{name}")).is_none()
        }
    };
    let ignored: Vec<String> =
        function_names(history).into_iter().filter(is_ignored).map(str::to_owned).collect();
    if ignored.is_empty() {
        return dropped;
    }
    retain_operations(history, |history, operation| {
        let name = history.function(operation);
        if ignored.iter().all(|it| it != name) {
            return true;
        }
        let name = name.strip_prefix(IGNORED_PREFIX).unwrap_or(name);
        match dropped.iter_mut().find(|(known, _)| known == name) {
            Some((_, count)) => *count += 1,
            None => dropped.push((name.to_owned(), 1)),
        }
        false
    });
    dropped
}

/// Keeps only the operations for which `is_kept` holds, with their doubts and function names.
pub(crate) fn retain_operations(
    history: &mut History,
    mut is_kept: impl FnMut(&History, &Operation) -> bool,
) {
    let mut kept = Vec::new();
    let mut new_indices = Vec::with_capacity(history.operations.len());
    for operation in &history.operations {
        if is_kept(history, operation) {
            new_indices.push(Some(kept.len()));
            kept.push(*operation);
        } else {
            new_indices.push(None);
        }
    }
    history.operations = kept;
    history
        .doubts
        .retain_mut(|doubt| new_indices[doubt.place].map(|it| doubt.place = it).is_some());
    drop_unused_function_names(history);
}

/// Replaces another tool's operation names (`f`) with Squall's, unless the parser has already done
/// so. It runs on the whole history, so it also covers names that first appear late in the file.
pub(crate) fn standardize_function_names(
    history: &mut History,
    mapping: &FieldMapping,
    format: HistoryFormat,
    ambiguities: &ImportAmbiguities,
) {
    let is_done = ambiguities.has_translated_functions
        || matches!(format, HistoryFormat::Binary | HistoryFormat::Etcd);
    if is_done || (history.functions.is_empty() && mapping.is_empty()) {
        return;
    }
    let is_used = |function| history.operations.iter().any(|operation| operation.f == function);
    let unused =
        [(OpFunction::Read, "read"), (OpFunction::Write, "write"), (OpFunction::Cas, "cas")];
    let unused = unused.map(|(function, name)| (!is_used(function)).then_some(name));
    let mut external = function_names(history);
    external.retain(|name| !unused.contains(&Some(name)));
    if let Some(canonical) = translate_function_names(&external, mapping) {
        let pairs: Vec<(String, String)> =
            external.into_iter().map(str::to_owned).zip(canonical).collect();
        rename_functions(history, &pairs);
    }
}

/// Renames `get` and `put` to `read` and `write`. Those of a queue have been renamed before.
pub(crate) fn rename_get_put_to_read_write(history: &mut History) {
    let pair = |(external, canonical): (&str, &str)| (external.to_owned(), canonical.to_owned());
    rename_functions(history, &[("get", "read"), ("put", "write")].map(pair));
}

/// Returns whether the history has only key-value operations, such as `get` and `put`. Operation
/// names that Squall does not know are ignored.
pub(crate) fn is_key_value_history(history: &History) -> bool {
    history
        .functions
        .iter()
        .all(|name| KEY_VALUE_FUNCTIONS.contains(&name) || !is_known_function(name))
}

fn function_names(history: &History) -> Vec<&str> {
    ["read", "write", "cas"].into_iter().chain(history.functions.iter()).collect()
}

fn rename_functions(history: &mut History, pairs: &[(String, String)]) {
    let changes = |(external, canonical): &(String, String)| {
        external != canonical && function_names(history).contains(&external.as_str())
    };
    if pairs.iter().any(changes) {
        rebuild_function_table(history, pairs);
    }
}

/// Removes unused names from the function table, because the model is inferred from that table.
pub(super) fn drop_unused_function_names(history: &mut History) {
    rebuild_function_table(history, &[]);
}

fn rebuild_function_table(history: &mut History, renames: &[(String, String)]) {
    let old: Vec<String> = function_names(history).into_iter().map(str::to_owned).collect();
    history.functions = Default::default();
    let mut new: Vec<Option<OpFunction>> = vec![None; old.len()];
    for index in 0..history.operations.len() {
        let function = history.operations[index].f;
        let slot = match function {
            OpFunction::Read => 0,
            OpFunction::Write => 1,
            OpFunction::Cas => 2,
            OpFunction::Other(name) => 3 + name.index(),
        };
        history.operations[index].f = *new[slot].get_or_insert_with(|| {
            let renamed = renames.iter().find(|(external, _)| *external == old[slot]);
            // Cannot overflow in practice: the table gains at most the three built-in names.
            pairing::intern_function(
                history,
                renamed.map_or(&old[slot], |(_, canonical)| canonical),
            )
            .unwrap_or(function)
        });
    }
}
