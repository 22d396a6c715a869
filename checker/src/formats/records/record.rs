//! Represents a line of any input format as a list of field names and JSON values.

use std::borrow::Cow;

use serde_json::value::RawValue;

use super::given::FieldNames;
use super::roles::{Role, holder_side, plain};
use crate::formats::edn::Form;
use crate::formats::edn::json::json_of;
use crate::formats::keys::name_of;
use crate::formats::text::whole;
use crate::history::extra_fields::object_fields;

/// The fields of one input line or EDN map.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Record {
    /// Line number, starting at 1.
    pub(super) line: u64,
    /// Field names and their values as JSON text, in file order. Members of a flattened envelope
    /// object are prefixed with its name, as in `data.op`.
    pub(super) fields: Vec<(String, String)>,
}

/// Parses a JSON object into its fields, in order.
fn fields_of(json: &[u8]) -> serde_json::Result<Vec<(String, &RawValue)>> {
    let fields = object_fields(json)?.into_iter();
    Ok(fields.map(|(name, value)| (name.0.into_owned(), value)).collect())
}

/// The fields of a Porcupine event. `value` is the input of a call or the output of a return.
const PORCUPINE: [&str; 4] = ["clientid", "kind", "value", "id"];

/// Rewrites a Porcupine event's kind to `call` or `return`, and renames its value to `Input` or
/// `Output`.
fn name_sides(fields: &mut [(String, &RawValue)]) {
    let place = |wanted: &str| fields.iter().position(|(name, _)| plain(name) == wanted);
    let [Some(_), Some(kind), Some(value), Some(_)] = PORCUPINE.map(place) else { return };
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

impl Record {
    /// Parses a line that holds one JSON object.
    pub(super) fn of_json(text: &[u8], line: u64) -> Result<Record, serde_json::Error> {
        let mut fields = fields_of(text)?;
        if fields.len() == PORCUPINE.len() {
            name_sides(&mut fields);
        }
        let mut record = Record { line, fields: Vec::with_capacity(fields.len()) };
        for (name, value) in fields {
            record.take(name, value.get(), 0);
        }
        Ok(record)
    }

    /// Converts an EDN map; `None` for any other form.
    pub(super) fn of_edn(form: Form, line: u64) -> Option<Record> {
        let Form::Map(pairs) = form.untagged() else { return None };
        let mut record = Record { line, fields: Vec::with_capacity(pairs.len()) };
        for (name, value) in pairs {
            let name = match name {
                Form::Keyword(name) | Form::Text(name) | Form::Symbol(name) => name,
                other => other.to_string(),
            };
            let role = Role::of_field(&name);
            // Keys get their plain names, so `:k3` becomes `k3`.
            let value = match value.untagged() {
                Form::Nil => "null".to_owned(),
                keys @ (Form::Vector(_) | Form::List(_)) if role == Some(Role::Key) => {
                    json_of(&keys)
                }
                key if role == Some(Role::Key) => {
                    serde_json::Value::from(name_of(&key)).to_string()
                }
                // A float outside the value field, such as a timestamp, stays a plain number.
                Form::Float(number) if role != Some(Role::Value) => format!("{number:?}"),
                value => json_of(&value),
            };
            record.take(name, &value, 0);
        }
        Some(record)
    }

    /// Adds a field. An envelope object such as `data` is flattened into its members.
    fn take(&mut self, name: String, value: &str, depth: usize) {
        if value.starts_with('{')
            && depth < 2
            && holder_side(&name).is_some()
            && let Ok(inner) = fields_of(value.as_bytes())
            && inner.iter().any(|(inner, _)| Role::of_field(inner).is_some())
        {
            for (inner, value) in inner {
                let inner = inner.strip_prefix(':').unwrap_or(&inner);
                self.take(format!("{name}.{inner}"), value.get(), depth + 1);
            }
            return;
        }
        self.fields.push((name, value.to_owned()));
    }

    /// Returns the record with each object flattened whose members the mapping names, as in
    /// `data.step`.
    pub(super) fn with_nested(&self, given: &FieldNames) -> Cow<'_, Record> {
        let mut record = Cow::Borrowed(self);
        for path in given.field_names() {
            for (dot, _) in path.match_indices('.') {
                let is_outer = |(name, _): &(String, String)| *name == path[..dot];
                let Some(index) = record.fields.iter().position(is_outer) else { continue };
                let Ok(inner) = fields_of(record.fields[index].1.as_bytes()) else { continue };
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

    /// The value of a field.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.fields.iter().find(|(field, _)| field == name).map(|(_, value)| value.as_str())
    }
}

/// Converts JSON text to plain text: a string loses its quotes, and a keyword its colon.
pub(super) fn words(json: &str) -> String {
    // Fast path for strings without escapes and for plain integers.
    let is_plain = |byte: u8| !matches!(byte, b'"' | b'\\' | 0..b' ');
    match json.strip_prefix('"').and_then(|text| text.strip_suffix('"')) {
        Some(text) if !text.starts_with(':') && text.bytes().all(is_plain) => {
            return text.to_owned();
        }
        None if json.bytes().all(|byte| byte.is_ascii_digit()) => return json.to_owned(),
        _ => {}
    }
    if let Some(integer) = whole(json.as_bytes()) {
        return integer;
    }
    let text = serde_json::from_str::<String>(json).unwrap_or_else(|_| json.to_owned());
    text.strip_prefix(':').map_or(text.clone(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_that_holds_fields_is_opened_and_a_value_is_not() {
        let of = |text: &str| {
            let record = Record::of_json(text.as_bytes(), 1).unwrap();
            record.fields.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>()
        };
        assert_eq!(
            of(r#"{"proc":1,"data":{"op":"w","value":3}}"#),
            ["proc=1", "data.op=\"w\"", "data.value=3"]
        );
        assert_eq!(
            of(r#"{"value":{"op":1},"data":{"a":1}}"#),
            ["value={\"op\":1}", "data={\"a\":1}"]
        );
    }
}
