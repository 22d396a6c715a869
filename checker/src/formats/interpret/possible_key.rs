//! Handles an unrecognised field, such as `sku` or `table`, that may be the key or part of it.
//!
//! Ignoring a real key merges operations on different objects, which can cause a false positive.
//! Using a false key splits one object into several. Both interpretations are therefore checked,
//! unless the reads show that the field is not a key.

use rustc_hash::FxHashMap;
use serde_json::value::RawValue;

use super::{
    HistoryInterpretations, InterpretContext, Interpretation, enumerate_interpretations,
    leak_option_string,
};
use crate::escape::printable;
use crate::formats::records::json_to_name;
use crate::history::History;
use crate::history::error::HistoryReadError;
use crate::history::operation::{KeyId, Operation, Outcome};
use crate::history::values::ValueId;

/// Maximum length of a field name in a message, in characters.
const EXCERPT_CHARS_MAX: usize = 40;

/// An unrecognised field of the input file, such as `sku`, that might identify the object that an
/// operation acts on.
///
/// `name` is this field's name. `key_fields` lists the other fields, if any, that are known to be
/// part of the key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::formats) struct SuspectedKeyField {
    pub(in crate::formats) name: String,
    pub(in crate::formats) key_fields: Vec<String>,
}

/// Interprets a history both with and without `field` as part of the key.
///
/// # Errors
/// As for [`enumerate_interpretations`].
pub(super) fn interpret_with_and_without_key_field(
    history: History,
    field: &SuspectedKeyField,
    context: InterpretContext<'_>,
    include_alternatives: bool,
) -> Result<(HistoryInterpretations, Vec<String>), HistoryReadError> {
    let SuspectedKeyField { name, key_fields } = field;
    let printable_name = printable(name, EXCERPT_CHARS_MAX);
    let merged = remove_last_key_component(history.clone(), !key_fields.is_empty());
    if !include_alternatives || often_reads_values_of_other_keys(&history) {
        let (mut set, notes) = enumerate_interpretations(merged, context, include_alternatives)?;
        set.ignored_fields.push(name.clone());
        return Ok((set, notes));
    }
    let (mut set, mut notes) = enumerate_interpretations(history, context, include_alternatives)?;
    notes.push(format!("the field `{printable_name}` may be the key of the operations"));
    let Ok((merged, _)) = enumerate_interpretations(merged, context, include_alternatives) else {
        return Ok((set, notes));
    };
    let add_flag = |role: &str, interpretation: &mut Interpretation| {
        let part = key_fields.iter().filter(|_| role == "key").map(|name| format!("key={name}"));
        let items = part.chain([format!("{role}={name}")]);
        interpretation
            .flags
            .push(leak_option_string(context.options.fields.to_fields_option(items)));
    };
    std::iter::once(&mut set.main).chain(&mut set.others).for_each(|one| add_flag("key", one));
    let merged = std::iter::once(merged.main).chain(merged.others);
    set.others.extend(merged.map(|mut one| {
        add_flag("ignore", &mut one);
        one
    }));
    Ok((set, notes))
}

/// Removes the last component of every operation's key, so that `["eu","a"]` becomes `eu`. If
/// `has_other_key_fields` is false, keys have only one component and are removed entirely.
fn remove_last_key_component(mut history: History, has_other_key_fields: bool) -> History {
    let keys = std::mem::take(&mut history.keys);
    let others = |name: &str| -> Option<String> {
        let name = Some(name).filter(|_| has_other_key_fields)?;
        let Ok(mut parts) = serde_json::from_str::<Vec<&RawValue>>(name) else {
            return Some(name.to_owned());
        };
        parts.pop();
        Some(match parts[..] {
            [one] => json_to_name(one.get()),
            _ => format!("[{}]", parts.iter().map(|part| part.get()).collect::<Vec<_>>().join(",")),
        })
    };
    let others: Vec<Option<String>> = keys.iter().map(others).collect();
    for operation in &mut history.operations {
        let name = operation.key.and_then(|key| others[key.index()].as_ref());
        operation.key = name.and_then(|name| KeyId::new(history.keys.intern(name)));
    }
    history
}

/// Returns whether many reads returned a value that was written only under another key. That shows
/// that the field guessed to be the key is not one: a store that mixes up its keys would cause only
/// a few such reads.
fn often_reads_values_of_other_keys(history: &History) -> bool {
    // The key to which each value was written; `None` if there are several.
    let mut written: FxHashMap<ValueId, Option<Option<KeyId>>> = FxHashMap::default();
    let mut write = |value: ValueId, operation: &Operation| {
        let key = written.entry(value).or_insert(Some(operation.key));
        *key = key.filter(|key| *key == operation.key);
    };
    for operation in &history.operations {
        match history.function(operation) {
            "write" | "put" | "add" | "enqueue" => write(operation.argument, operation),
            "cas" => {
                if let Some((_, new)) = history.values.pair(operation.argument) {
                    write(new, operation);
                }
            }
            _ => {}
        }
    }
    let (mut own, mut others) = (0, 0);
    for operation in history.operations.iter().filter(|one| one.outcome == Outcome::Ok) {
        if !matches!(history.function(operation), "read" | "get" | "dequeue") {
            continue;
        }
        match operation.observed().and_then(|seen| written.get(&seen)) {
            Some(Some(key)) if *key == operation.key => own += 1,
            Some(Some(_)) => others += 1,
            _ => {}
        }
    }
    10 * others > own
}
