//! Represents a line of any input format as a list of field names and JSON values.

use std::borrow::Cow;

use serde_json::value::RawValue;
use squall_history::extra_fields::object_fields;

use super::access_sets::with_steps;
use super::cells::printed_result_to_json;
use super::commands::{
    with_joined_transfer, with_qualified_function, with_split_arrow, with_split_command,
};
use super::mapping::FieldMapping;
use super::roles::{FieldRole, normalize_name, value_role_in_wrapper};
use super::step_objects::with_listed_steps;
use super::synonyms::{EventPhase, FunctionMeaning};
use crate::edn::EdnForm;
use crate::edn::json::form_to_json;
use crate::keys::key_to_name;
use crate::text::{float_to_integer, replace_non_finite};

/// The fields of one input line or EDN map.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct RawRecord {
    /// Line number, starting at 1.
    pub(super) line: u64,
    /// Field names and their values as JSON text, in file order. Fields of a wrapper object such as
    /// `"data": {"op": …}` get dotted names: `data.op`.
    pub(super) fields: Vec<(String, String)>,
    /// The field in which the file ends, if nothing marks the end of its value, and the line's length.
    pub(super) open_field: Option<(String, usize)>,
    /// Whether the line has `NaN`, `Infinity` or a printed result, which the fast readers lack.
    pub(super) needs_general_reader: bool,
}

/// Parses a JSON object into its fields, in order.
fn parse_fields(json: &[u8]) -> serde_json::Result<Vec<(String, &RawValue)>> {
    let fields = object_fields(json)?.into_iter();
    Ok(fields.map(|(name, value)| (name.0.into_owned(), value)).collect())
}

/// The fields of a Porcupine event. `value` is the input of a call or the output of a return.
const PORCUPINE_EVENT_FIELDS: [&str; 4] = ["clientid", "kind", "value", "id"];

/// Rewrites a Porcupine event's kind to `call` or `return`, and renames its value to `Input` or
/// `Output`.
fn normalize_porcupine_event(fields: &mut [(String, &RawValue)]) {
    let position =
        |wanted: &str| fields.iter().position(|(name, _)| normalize_name(name) == wanted);
    let [Some(_), Some(kind), Some(value), Some(_)] = PORCUPINE_EVENT_FIELDS.map(position) else {
        return;
    };
    let [word, side] = match fields[kind].1.get() {
        "false" | "0" => [r#""call""#, "Input"],
        "true" | "1" => [r#""return""#, "Output"],
        _ => return,
    };
    if let Ok(text) = serde_json::from_str(word) {
        fields[kind].1 = text;
        fields[value].0 = side.to_owned();
    }
}

/// Returns the value in one of Go's `sql.Null` types, such as `{"Int64": 7, "Valid": true}`.
pub(super) fn unwrap_nullable(json: &str) -> Option<&str> {
    const TYPES: [&str; 8] = ["String", "Int64", "Int32", "Int16", "Byte", "Float64", "Bool", "V"];
    if !json.starts_with('{') || !json.contains("\"Valid\"") {
        return None;
    }
    let fields = parse_fields(json.as_bytes()).ok()?;
    let [(name, value), (flag, is_valid)] = fields.as_slice() else { return None };
    if flag != "Valid" || !TYPES.contains(&name.as_str()) {
        return None;
    }
    let is_valid: bool = is_valid.get().parse().ok()?;
    Some(if is_valid { value.get() } else { "null" })
}

fn is_rust_result(name: &str, json: &str) -> bool {
    matches!(json.split('"').nth(1), Some("Ok" | "Err"))
        && FieldRole::from_field_name(name) == Some(FieldRole::Result)
}

/// Returns the parameters that a function has in a key-value store.
fn keyed_parameters(function: &str) -> &'static [&'static str] {
    match function {
        "cas" => &["key", "expected", "new"],
        "write" | "put" | "append" | "insert" | "add" | "remove" | "contains" => &["key", "value"],
        "read" | "get" | "delete" | "del" => &["key"],
        _ => &[],
    }
}

/// Splits an enum as serde writes it, such as `"op":{"Put":{"key":"a","value":1}}` or `{"Put":["a",1]}`,
/// into the function and its operands.
fn split_function_variant(name: &str, json: &str) -> Option<Vec<(String, String)>> {
    let variant = json.strip_prefix('{')?.split('"').nth(1)?;
    let is_request = FieldRole::from_field_name(name) == Some(FieldRole::F)
        || ["request", "input", "action", "kind"].contains(&normalize_name(name).as_str());
    let function = match is_request.then(|| FunctionMeaning::from_name(variant))? {
        FunctionMeaning::Known(function) => function,
        FunctionMeaning::Ambiguous(it) => it.name,
        FunctionMeaning::Unknown => return None,
    };
    let [(_, payload)] = parse_fields(json.as_bytes()).ok()?[..] else { return None };
    let items: Vec<&RawValue> = serde_json::from_str(payload.get()).unwrap_or_default();
    let (roles, items): (&[&str], _) = match keyed_parameters(function) {
        roles @ ["key"] => (roles, vec![payload]),
        roles @ [_, ..] if roles.len() == items.len() => (roles, items),
        _ => (&["value"], vec![payload]),
    };
    let by_position = || roles.iter().map(|it| (*it).to_owned()).zip(items).collect();
    let operands = parse_fields(payload.get().as_bytes()).unwrap_or_else(|_| by_position());
    let operands = operands
        .into_iter()
        .map(|(inner, value)| (format!("{name}.{inner}"), value.get().to_owned()));
    Some([(format!("{name}.f"), format!("\"{variant}\""))].into_iter().chain(operands).collect())
}

impl RawRecord {
    pub(super) fn new(line: u64, fields: Vec<(String, String)>) -> RawRecord {
        RawRecord { line, fields, ..RawRecord::default() }
    }

    /// Parses a line that holds one JSON object, also as Python writes it.
    pub(super) fn from_json(text: &[u8], line: u64) -> Result<RawRecord, serde_json::Error> {
        RawRecord::from_strict_json(text, line).or_else(|error| match replace_non_finite(text) {
            Cow::Borrowed(_) => Err(error),
            Cow::Owned(text) => Ok(RawRecord {
                needs_general_reader: true,
                ..RawRecord::from_strict_json(&text, line)?
            }),
        })
    }

    fn from_strict_json(text: &[u8], line: u64) -> Result<RawRecord, serde_json::Error> {
        let mut fields = parse_fields(text)?;
        // serde writes an enum of events as `{"Call":{…}}`.
        if let [(variant, event)] = &fields[..]
            && EventPhase::from_synonym(variant).is_some()
            && let Ok(inner) = parse_fields(event.get().as_bytes())
            && inner.len() > 1
        {
            let mut record = RawRecord::from_strict_json(event.get().as_bytes(), line)?;
            record
                .fields
                .push(("event".to_owned(), serde_json::Value::from(&**variant).to_string()));
            return Ok(record);
        }
        if fields.len() == PORCUPINE_EVENT_FIELDS.len() {
            normalize_porcupine_event(&mut fields);
        }
        let mut record = RawRecord::new(line, Vec::with_capacity(fields.len()));
        for (name, value) in fields {
            match split_function_variant(&name, value.get()) {
                Some(parts) => record.fields.extend(parts),
                None => record.push_field(name, value.get(), 0),
            }
        }
        Ok(record)
    }

    /// Converts an EDN map; `None` for any other form.
    pub(super) fn from_edn(form: EdnForm, line: u64) -> Option<RawRecord> {
        let EdnForm::Map(pairs) = form.untagged() else { return None };
        let mut record = RawRecord::new(line, Vec::with_capacity(pairs.len()));
        for (name, value) in pairs {
            let name = match name {
                EdnForm::Keyword(name) | EdnForm::Text(name) | EdnForm::Symbol(name) => name,
                other => other.to_string(),
            };
            let role = FieldRole::from_field_name(&name);
            // Keys get their plain names, so `:k3` becomes `k3`.
            let value = match value.untagged() {
                EdnForm::Nil => "null".to_owned(),
                keys @ (EdnForm::Vector(_) | EdnForm::List(_)) if role == Some(FieldRole::Key) => {
                    form_to_json(&keys)
                }
                key if role == Some(FieldRole::Key) => {
                    serde_json::Value::from(key_to_name(&key)).to_string()
                }
                // A float outside the value field, such as a timestamp, stays a plain number.
                EdnForm::Float(number) if role != Some(FieldRole::Value) => format!("{number:?}"),
                value => form_to_json(&value),
            };
            record.push_field(name, &value, 0);
        }
        Some(record)
    }

    /// Adds a field. A known wrapper object, such as `"data": {"op": …}`, is added as its inner
    /// fields instead: `data.op`.
    fn push_field(&mut self, name: String, value: &str, depth: usize) {
        if value.starts_with('{')
            && depth < 2
            && (value_role_in_wrapper(&name).is_some() || is_rust_result(&name, value))
            && let Ok(inner) = parse_fields(value.as_bytes())
            && inner.iter().any(|(inner, _)| FieldRole::from_field_name(inner).is_some())
        {
            for (inner, value) in inner {
                let inner = inner.strip_prefix(':').unwrap_or(&inner);
                self.push_field(format!("{name}.{inner}"), value.get(), depth + 1);
            }
            return;
        }
        self.fields.push((name, value.to_owned()));
    }

    /// Flattens the nested objects that `mapping` refers to. For example, if it mentions
    /// `data.step`, the object `data` is replaced by its fields, with dotted names.
    pub(super) fn flatten_for_mapping(&self, mapping: &FieldMapping) -> Cow<'_, RawRecord> {
        let rewritten = self
            .with_named_arguments(mapping)
            .or_else(|| with_steps(self, mapping))
            .or_else(|| with_listed_steps(self, mapping))
            .or_else(|| with_qualified_function(self, mapping))
            .or_else(|| with_split_command(self, mapping))
            .or_else(|| with_split_arrow(self, mapping))
            .or_else(|| with_joined_transfer(self, mapping));
        let mut record = rewritten.map_or(Cow::Borrowed(self), Cow::Owned);
        if !mapping.keeps_operations_verbatim() {
            for (index, json) in record.printed_results(mapping) {
                let record = record.to_mut();
                record.fields[index].1 = json;
                record.needs_general_reader = true;
            }
        }
        for path in mapping.field_names() {
            for (dot, _) in path.match_indices('.') {
                let is_outer = |(name, _): &(String, String)| *name == path[..dot];
                let Some(index) = record.fields.iter().position(is_outer) else { continue };
                let Ok(inner) = parse_fields(record.fields[index].1.as_bytes()) else { continue };
                let opened = |(name, value): (String, &RawValue)| {
                    let name = name.strip_prefix(':').unwrap_or(&name);
                    (format!("{}.{name}", &path[..dot]), value.get().to_owned())
                };
                let inner: Vec<(String, String)> = inner.into_iter().map(opened).collect();
                record.to_mut().fields.splice(index..=index, inner);
            }
        }
        record
    }

    /// Returns the places and plain values of the fields that a logger has printed, as in `Some(2)`.
    fn printed_results(&self, mapping: &FieldMapping) -> Vec<(usize, String)> {
        let mut results = Vec::new();
        for (index, (name, value)) in self.fields.iter().enumerate() {
            if let Some(json) = printed_result_to_json(value)
                && mapping.role(name).or(FieldRole::from_field_name(name)) != Some(FieldRole::Key)
            {
                results.push((index, json));
            }
        }
        results
    }

    /// Splits the arguments of a call, as in `"args":["a",1]`, if they begin with its key or are
    /// just the written value.
    fn with_named_arguments(&self, mapping: &FieldMapping) -> Option<RawRecord> {
        let list = ["args", "params"].into_iter().find(|name| self.get(name).is_some())?;
        let items: Vec<&RawValue> = serde_json::from_str(self.get(list)?).ok()?;
        let field_with = |role| {
            let has_role =
                |name: &str| mapping.role(name).or(FieldRole::from_field_name(name)) == Some(role);
            self.fields.iter().find(|it| has_role(&it.0))
        };
        if mapping.keeps_operations_verbatim() || mapping.role(list).is_some() {
            return None;
        }
        let name = unquote(&field_with(FieldRole::F)?.1);
        let function =
            match FunctionMeaning::from_name(mapping.canonical_function(&name).unwrap_or(&name)) {
                FunctionMeaning::Known(function) => function,
                FunctionMeaning::Ambiguous(it) => it.name,
                FunctionMeaning::Unknown => return None,
            };
        let is_only_value = items.len() == 1
            && matches!(function, "write" | "put" | "enqueue")
            && field_with(FieldRole::Value).is_none();
        let parameters = match field_with(FieldRole::Key) {
            _ if is_only_value => &["value"],
            Some(_) => return None,
            None => keyed_parameters(function),
        };
        if items.is_empty() || parameters.len() != items.len() {
            return None;
        }
        let mut record = self.clone();
        record.fields.retain(|it| it.0 != list);
        for (parameter, item) in parameters.iter().zip(items) {
            record.fields.push((format!("{list}.{parameter}"), item.get().to_owned()));
        }
        Some(record)
    }

    /// The value of a field.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.fields.iter().find(|(field, _)| field == name).map(|(_, value)| value.as_str())
    }
}

/// Returns the texts of a field, without nulls and empty strings.
pub(super) fn field_values(name: &str, sample: &[RawRecord]) -> Vec<String> {
    let values = sample.iter().filter_map(|record| record.get(name));
    values.filter(|json| !matches!(*json, "null" | "\"\"")).map(unquote).collect()
}

/// Converts JSON text to plain text: a string loses its quotes, and a keyword its colon.
pub(crate) fn unquote(json: &str) -> String {
    plain_text(json).into_owned()
}

/// Like [`unquote`], but without a copy for most texts.
pub(super) fn plain_text(json: &str) -> Cow<'_, str> {
    // Fast path for strings without escapes and for plain integers.
    let is_plain = |byte: u8| !matches!(byte, b'"' | b'\\' | 0..b' ');
    match json.strip_prefix('"').and_then(|text| text.strip_suffix('"')) {
        Some(text) if !text.starts_with(':') && text.bytes().all(is_plain) => {
            return text.into();
        }
        None if json.bytes().all(|byte| byte.is_ascii_digit()) => return json.into(),
        _ => {}
    }
    if let Some(integer) = float_to_integer(json.as_bytes()) {
        return integer.into();
    }
    let text = serde_json::from_str::<String>(json).unwrap_or_else(|_| json.to_owned());
    text.strip_prefix(':').map_or(text.clone(), str::to_owned).into()
}

/// Returns whether `json` begins like the steps of a transaction, however it is indented.
pub(super) fn is_list_of_lists(json: &str) -> bool {
    json.strip_prefix('[').is_some_and(|rest| rest.trim_start().starts_with('['))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_that_holds_fields_is_opened_and_a_value_is_not() {
        let fields = |text: &str| {
            let record = RawRecord::from_json(text.as_bytes(), 1).unwrap();
            record.fields.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>()
        };
        assert_eq!(
            fields(r#"{"proc":1,"data":{"op":"w","value":3}}"#),
            ["proc=1", "data.op=\"w\"", "data.value=3"]
        );
        assert_eq!(
            fields(r#"{"value":{"op":1},"data":{"a":1}}"#),
            ["value={\"op\":1}", "data={\"a\":1}"]
        );
    }
}
