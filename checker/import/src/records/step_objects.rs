//! Turns a transaction's list of objects, as in `"ops":[{"op":"read","key":"x","value":1}]`, into its
//! steps. The list may also be a text, as in `r(x)=1; w(y)=2`.

use serde_json::value::RawValue;
use squall_history::extra_fields::object_fields;
use squall_history::micro_operations::MicroOpKind;
use squall_history::vocabulary::FieldMeaning;

use super::cells::cell_to_json;
use super::mapping::FieldMapping;
use super::record::{RawRecord, unquote};
use super::roles::{FieldRole, normalize_name};
use super::synonyms::FunctionMeaning;

/// Under these names, even a text or an empty list holds steps.
const LIST_NAMES: [&str; 4] = ["ops", "operations", "steps", "statements"];

/// Returns the step `[f, key, value]`, unless the object has other fields, which it would drop.
fn parse_step(object: &RawValue) -> Option<String> {
    let (mut function, mut key, mut value) = (None, None, None);
    for (name, json) in object_fields(object.get().as_bytes()).ok()? {
        let role = match name.as_str() {
            "action" | "kind" => FieldRole::F,
            "k" | "list" | "row" | "var" => FieldRole::Key,
            "v" => FieldRole::Value,
            other => FieldRole::from_field_name(other)?,
        };
        let slot = match role {
            FieldRole::F | FieldRole::Type => &mut function,
            FieldRole::Key => &mut key,
            FieldRole::Value | FieldRole::Result => &mut value,
            _ => return None,
        };
        if slot.replace(json.get()).is_some() {
            return None;
        }
    }
    format_step(function?, key?, value.unwrap_or("null"))
}

/// All three parts are JSON.
fn format_step(function: &str, key: &str, value: &str) -> Option<String> {
    let function = match normalize_name(function).as_str() {
        _ if MicroOpKind::from_json(function).is_some() => function,
        "select" => "\"r\"",
        "set" | "upsert" => "\"w\"",
        _ => return None,
    };
    Some(format!("[{function},{key},{value}]"))
}

/// Parses steps such as `r(x)`, `r(x)=1` or `w(x,1)`, separated by spaces, commas or semicolons.
fn parse_text_steps(text: &str) -> Option<Vec<String>> {
    let is_separator = |it: char| it.is_whitespace() || matches!(it, ',' | ';');
    let mut steps = Vec::new();
    let mut rest = text.trim_matches(is_separator);
    while !rest.is_empty() {
        let (function, after) = rest.split_once('(')?;
        let (inside, after) = after.split_once(')')?;
        let (key, mut value) = inside.split_once(',').unwrap_or((inside, ""));
        rest = after;
        if let Some(result) = after.strip_prefix('=').or(after.strip_prefix("->")) {
            let end = match result.strip_prefix('[') {
                Some(_) => result.find(']')? + 1,
                None => result.find(is_separator).unwrap_or(result.len()),
            };
            if !value.is_empty() {
                return None;
            }
            (value, rest) = result.split_at(end);
        }
        let function = serde_json::to_string(function).ok()?;
        steps.push(format_step(&function, &cell_to_json(key.trim())?, &step_value_to_json(value))?);
        rest = rest.trim_start_matches(is_separator);
    }
    Some(steps)
}

/// Converts a value in the text of a transaction.
pub(super) fn step_value_to_json(text: &str) -> String {
    let json = cell_to_json(text.trim());
    json.filter(|it| it != "\"nil\"").unwrap_or_else(|| "null".to_owned())
}

fn parse_steps(name: &str, json: &str) -> Option<Vec<String>> {
    if json.starts_with('"') && LIST_NAMES.contains(&name) {
        return parse_text_steps(&unquote(json));
    }
    // Most lists hold other things, and are not worth parsing.
    if !json.strip_prefix('[')?.trim_start().starts_with(['{', ']']) {
        return None;
    }
    let objects: Vec<&RawValue> = serde_json::from_str(json).ok()?;
    if objects.is_empty() && !LIST_NAMES.contains(&name) {
        return None;
    }
    objects.into_iter().map(parse_step).collect()
}

/// Returns `record` as a `txn`, if it has such a list. The operations of one client could be listed
/// alike, so the record must also have an outcome, a transaction's ID or the function `txn`.
pub(super) fn with_listed_steps(record: &RawRecord, mapping: &FieldMapping) -> Option<RawRecord> {
    let mut fields = record.fields.iter();
    let (list, steps) = fields.find_map(|(name, json)| Some((name, parse_steps(name, json)?)))?;
    if mapping.keeps_operations_verbatim() || mapping.role(list).is_some() {
        return None;
    }
    let (mut is_transaction, mut has_function) = (false, false);
    for (name, json) in record.fields.iter().filter(|it| it.0 != *list) {
        match mapping.role(name).or(FieldRole::from_field_name(name)) {
            Some(FieldRole::F) => match FunctionMeaning::from_name(&unquote(json)) {
                FunctionMeaning::Known("txn") => has_function = true,
                _ => return None,
            },
            Some(FieldRole::Value | FieldRole::Key) => return None,
            Some(FieldRole::Outcome | FieldRole::Type) => is_transaction = true,
            _ => {
                is_transaction |= FieldMeaning::from_field(name) == Some(FieldMeaning::Transaction)
                    || matches!(name.as_str(), "state" | "committed");
            }
        }
    }
    if !is_transaction && !has_function {
        return None;
    }
    let mut rewritten = RawRecord { needs_general_reader: true, ..record.clone() };
    rewritten.fields.retain(|it| it.0 != *list);
    if !has_function {
        rewritten.fields.push(("f".to_owned(), "\"txn\"".to_owned()));
    }
    rewritten.fields.push(("value".to_owned(), format!("[{}]", steps.join(","))));
    Some(rewritten)
}
