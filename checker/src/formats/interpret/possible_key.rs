//! Handles an unrecognised field, such as `sku` or `table`, that may be the key or part of it.
//!
//! Ignoring a real key merges operations on different objects, which can cause a false positive.
//! Using a false key splits one object into several. Both interpretations are therefore checked,
//! unless the reads show that the field is not a key.

use rustc_hash::FxHashMap;
use serde_json::value::RawValue;

use super::{Given, Interpretation, Interpretations, interpretations, lasting};
use crate::escape::visible;
use crate::formats::records::name_of;
use crate::history::History;
use crate::history::error::ReadError;
use crate::history::operation::{KeyId, Operation, Outcome};
use crate::history::values::ValueId;

/// Maximum length of a field name in a message, in characters.
const SHOWN_CHARS_MAX: usize = 40;

/// An unrecognised field that may be part of the key, with the fields that definitely are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::formats) struct PossibleKey {
    pub(in crate::formats) name: String,
    pub(in crate::formats) others: Vec<String>,
}

/// Interprets a history both with and without `field` as part of the key.
///
/// # Errors
/// As for [`enumerate_interpretations`].
pub(super) fn with_possible_key(
    history: History,
    field: &PossibleKey,
    given: Given<'_>,
    all: bool,
) -> Result<(Interpretations, Vec<String>), ReadError> {
    let PossibleKey { name, others } = field;
    let shown = visible(name, SHOWN_CHARS_MAX);
    let whole = without_part(history.clone(), !others.is_empty());
    if !all || shows_no_key(&history) {
        let (mut read, notes) = interpretations(whole, given, all)?;
        read.ignored_fields.push(name.clone());
        return Ok((read, notes));
    }
    let (mut read, mut notes) = interpretations(history, given, all)?;
    notes.push(format!("the field `{shown}` may be the key of the operations"));
    let Ok((whole, _)) = interpretations(whole, given, all) else { return Ok((read, notes)) };
    let flagged = |role: &str, reading: &mut Interpretation| {
        let part = others.iter().filter(|_| role == "key").map(|name| format!("key={name}"));
        let items = part.chain([format!("{role}={name}")]);
        reading.flags.push(lasting(given.options.fields.option_with(items)));
    };
    std::iter::once(&mut read.main).chain(&mut read.others).for_each(|one| flagged("key", one));
    let whole = std::iter::once(whole.main).chain(whole.others);
    read.others.extend(whole.map(|mut one| {
        flagged("ignore", &mut one);
        one
    }));
    Ok((read, notes))
}

/// Returns the history without the doubtful field, which is the last part of a composite key.
fn without_part(mut history: History, has_others: bool) -> History {
    let keys = std::mem::take(&mut history.keys);
    let others = |name: &str| -> Option<String> {
        let name = Some(name).filter(|_| has_others)?;
        let Ok(mut parts) = serde_json::from_str::<Vec<&RawValue>>(name) else {
            return Some(name.to_owned());
        };
        parts.pop();
        Some(match parts[..] {
            [one] => name_of(one.get()),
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

/// Returns whether many reads returned a value that was written only under another key, so that the
/// field is not a key. A store that mixes up its keys would cause only a few such reads.
fn shows_no_key(history: &History) -> bool {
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
