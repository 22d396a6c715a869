//! Reads a set that a table holds in one cell, such as `1;2;3`.

use rustc_hash::FxHashSet;
use squall_history::History;
use squall_history::operation::{OpFunction, Operation, Outcome};
use squall_history::values::ValueId;

use crate::records::{cell_to_json, unquote};

/// A comma comes last, as it may also be part of a number.
const SEPARATORS: [char; 4] = [';', '|', ' ', ','];

/// Turns the result of each read into a list, if one of them joins elements that were added.
/// Returns the assumption, as a note.
pub(super) fn split_joined_sets(history: &mut History) -> Option<String> {
    history.functions.find("add")?;
    if history.is_recorded_by_squall() {
        return None;
    }
    let is_read = |it: &Operation| it.f == OpFunction::Read && it.outcome == Outcome::Ok;
    let reads = history.operations.iter().filter(|it| is_read(it));
    let results = Vec::from_iter(reads.filter_map(|it| Some(history.value(it.observed()?))));
    // PostgreSQL prints the array `[1]` as `{1}`, so its empty one looks like an object.
    if results.iter().any(|json| json == "{}") && results.iter().any(|json| json.starts_with('[')) {
        return replace_empty_objects(history);
    }
    let has_text = results.iter().any(|json| json.starts_with('"'));
    if !has_text || results.iter().any(|json| json.starts_with(['[', '{'])) {
        return None;
    }
    let adds = history.operations.iter().filter(|it| history.function(it) == "add");
    let added = FxHashSet::from_iter(adds.map(|it| history.value(it.argument).into_owned()));
    let separator = SEPARATORS.into_iter().find(|separator| {
        let is_in_elements = added.iter().any(|it| it.contains(*separator));
        !is_in_elements && results.iter().any(|json| joins_elements(json, *separator, &added))
    })?;
    for index in 0..history.operations.len() {
        let read = history.operations[index];
        if !is_read(&read) {
            continue;
        }
        let Some(result) = read.observed() else { continue };
        let elements = match result {
            ValueId::NULL => Vec::new(),
            _ => split_elements(&history.value(result), separator, &added),
        };
        if let Ok(list) = history.values.intern(&format!("[{}]", elements.join(","))) {
            history.operations[index].observed = list;
        }
    }
    Some(format!("assuming that a read lists the elements of a set, separated by `{separator}`"))
}

fn replace_empty_objects(history: &mut History) -> Option<String> {
    let object = history.values.intern("{}").ok()?;
    let list = history.values.intern("[]").ok()?;
    for read in history.operations.iter_mut().filter(|it| it.f == OpFunction::Read) {
        if read.observed == object {
            read.observed = list;
        }
    }
    Some("assuming that `{}` is the empty set".to_owned())
}

/// Returns whether `json` is a text that names several of the `added` elements.
fn joins_elements(json: &str, separator: char, added: &FxHashSet<String>) -> bool {
    // `1,5` and `1 500` may be the value of a counter.
    let text = unquote(json);
    let is_numeric = text.replace(separator, "").parse::<f64>().is_ok();
    let mut groups = text.split(separator).skip(1);
    let has_one_comma = separator == ',' && groups.clone().count() == 1;
    let has_thousands = matches!(separator, ',' | ' ') && groups.all(|it| it.len() == 3);
    if is_numeric && (has_one_comma || has_thousands) {
        return false;
    }
    let elements = split_elements(json, separator, added);
    elements.iter().filter(|it| added.contains(*it)).count() > 1
}

/// Returns the elements as JSON, each spelled as it was added.
fn split_elements(json: &str, separator: char, added: &FxHashSet<String>) -> Vec<String> {
    let mut elements = Vec::new();
    for part in unquote(json).split(separator).map(str::trim) {
        let text = serde_json::Value::from(part).to_string();
        if added.contains(&text) {
            elements.push(text);
        } else {
            elements.extend(cell_to_json(part));
        }
    }
    elements
}
