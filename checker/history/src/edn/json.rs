//! Converts between EDN and JSON so that two JSON texts are equal exactly if the values are equal
//! in Clojure.
//!
//! Integers, strings, lists, vectors, booleans and nil map to their JSON counterparts. A keyword
//! becomes a string with its colon, `":timed-out"`. A type that JSON lacks becomes a one-field
//! wrapper object, such as `{"set":[1,2]}` or `{"ratio":"1/2"}`. Strings and maps that look like
//! one of these encodings are wrapped too, so that nothing collides. Tags are dropped.

use std::collections::BTreeMap;

use serde_json::Value;
use serde_json::value::RawValue;

use super::EdnForm;

/// Field names of the wrapper objects for the EDN types that JSON lacks.
const WRAPPER_NAMES: [&str; 11] = [
    "string", "keyword", "symbol", "char", "regex", "float", "decimal", "ratio", "set", "map",
    "nil",
];

/// Converts an EDN form to JSON text.
pub fn form_to_json(form: &EdnForm) -> String {
    let mut out = String::new();
    write_form(form, &mut out);
    out
}

fn write_form(form: &EdnForm, out: &mut String) {
    match form {
        EdnForm::Nil => out.push_str("null"),
        EdnForm::Bool(truth) => out.push_str(if *truth { "true" } else { "false" }),
        EdnForm::Integer(integer) => out.push_str(&integer.to_string()),
        EdnForm::BigInt(digits) => out.push_str(digits),
        EdnForm::Float(float) if float.is_finite() && float.fract() != 0.0 => {
            out.push_str(&format!("{float:?}"))
        }
        // Wrap whole floats, which would otherwise be mistaken for integers.
        EdnForm::Float(float) if float.is_finite() => {
            write_single_field_object("float", &format!("{float:?}"), out)
        }
        EdnForm::Float(float) => write_single_field_object("float", &float.to_string(), out),
        EdnForm::Decimal(digits) => write_single_field_object("decimal", digits, out),
        EdnForm::Ratio(ratio) => write_single_field_object("ratio", ratio, out),
        EdnForm::Char(character) => write_single_field_object("char", &character.to_string(), out),
        EdnForm::Text(text) if text.strip_prefix(':').is_some_and(is_keyword) => {
            write_single_field_object("string", text, out)
        }
        EdnForm::Text(text) => write_string(text, out),
        EdnForm::Keyword(name) if !is_keyword(name) => {
            write_single_field_object("keyword", name, out)
        }
        EdnForm::Keyword(name) => write_string(&format!(":{name}"), out),
        EdnForm::Symbol(name) => write_single_field_object("symbol", name, out),
        EdnForm::Regex(pattern) => write_single_field_object("regex", pattern, out),
        EdnForm::List(items) | EdnForm::Vector(items) => {
            write_array(items.iter().map(form_to_json), out)
        }
        EdnForm::Set(items) => {
            let mut items: Vec<String> = items.iter().map(form_to_json).collect();
            items.sort();
            items.dedup();
            out.push_str("{\"set\":");
            write_array(items.into_iter(), out);
            out.push('}');
        }
        EdnForm::Map(pairs) => write_map(pairs, out),
        EdnForm::Tagged(_, form) => write_form(form, out),
    }
}

fn write_map(pairs: &[(EdnForm, EdnForm)], out: &mut String) {
    let mut pairs: Vec<(String, String)> =
        pairs.iter().map(|(key, value)| (form_to_json(key), form_to_json(value))).collect();
    pairs.sort();
    let looks_like_wrapper =
        pairs.len() == 1 && WRAPPER_NAMES.iter().any(|kind| pairs[0].0 == format!("\"{kind}\""));
    if !looks_like_wrapper && pairs.iter().all(|(key, _)| key.starts_with('"')) {
        out.push('{');
        for (index, (key, value)) in pairs.iter().enumerate() {
            out.push_str(if index == 0 { "" } else { "," });
            out.push_str(&format!("{key}:{value}"));
        }
        out.push('}');
    } else {
        out.push_str("{\"map\":");
        write_array(pairs.iter().map(|(key, value)| format!("[{key},{value}]")), out);
        out.push('}');
    }
}

fn write_array(items: impl Iterator<Item = String>, out: &mut String) {
    out.push('[');
    for (index, item) in items.enumerate() {
        out.push_str(if index == 0 { "" } else { "," });
        out.push_str(&item);
    }
    out.push(']');
}

fn write_single_field_object(field_name: &str, text: &str, out: &mut String) {
    out.push_str(&format!("{{\"{field_name}\":"));
    write_string(text, out);
    out.push('}');
}

fn write_string(text: &str, out: &mut String) {
    out.push_str(&Value::from(text).to_string());
}

/// Removes the leading colon from the keywords in a change feed line, so that `":put"` becomes
/// `"put"`. The `value` fields are left alone, because they must equal the values that operations
/// wrote.
pub fn keywords_to_strings(json: &str) -> String {
    fn strip_colons(json: &mut Value) {
        match json {
            Value::String(text) if text.starts_with(':') => drop(text.remove(0)),
            Value::Array(items) => items.iter_mut().for_each(strip_colons),
            Value::Object(fields) => {
                for (name, mut value) in std::mem::take(fields) {
                    let name = name.strip_prefix(':').unwrap_or(&name);
                    if name != "value" {
                        strip_colons(&mut value);
                    }
                    fields.insert(name.to_owned(), value);
                }
            }
            _ => {}
        }
    }
    let mut value = serde_json::from_str(json).unwrap_or_default();
    strip_colons(&mut value);
    value.to_string()
}

/// Converts JSON text back to an EDN form, the inverse of `form_to_json`. Numbers keep their
/// digits.
pub fn json_to_form(json: &str) -> EdnForm {
    match json.as_bytes().first() {
        Some(b'[') => {
            if let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(json) {
                return EdnForm::Vector(
                    items.into_iter().map(|item| json_to_form(item.get())).collect(),
                );
            }
        }
        Some(b'{') => {
            if let Ok(fields) = serde_json::from_str::<BTreeMap<String, &RawValue>>(json) {
                return object_to_form(&fields);
            }
        }
        Some(b'"') => {
            if let Ok(text) = serde_json::from_str::<String>(json) {
                return match text.strip_prefix(':') {
                    Some(name) if is_keyword(name) => EdnForm::Keyword(name.to_owned()),
                    _ => EdnForm::Text(text),
                };
            }
        }
        _ => {}
    }
    match json {
        "null" => EdnForm::Nil,
        "true" => EdnForm::Bool(true),
        "false" => EdnForm::Bool(false),
        number => parse_single_form(number)
            .filter(|form| {
                matches!(form, EdnForm::Integer(_) | EdnForm::BigInt(_) | EdnForm::Float(_))
            })
            // Invalid JSON, such as a string with a lone surrogate, is kept verbatim.
            .unwrap_or_else(|| EdnForm::Text(number.to_owned())),
    }
}

fn object_to_form(fields: &BTreeMap<String, &RawValue>) -> EdnForm {
    if let (1, Some((kind, value))) = (fields.len(), fields.first_key_value())
        && let Some(form) = decode_wrapper_object(kind, value.get())
    {
        return form;
    }
    let pairs = fields.iter().map(|(key, value)| {
        (json_to_form(&Value::from(key.as_str()).to_string()), json_to_form(value.get()))
    });
    EdnForm::Map(pairs.collect())
}

/// Decodes a one-field JSON object that stands for an EDN value, such as `{"set": [1, 2]}` for
/// `#{1 2}`. Returns `None` if it is an ordinary object.
fn decode_wrapper_object(field_name: &str, field_json: &str) -> Option<EdnForm> {
    if (field_name, field_json) == ("nil", "null") {
        return Some(EdnForm::Nil);
    }
    let text = || serde_json::from_str::<String>(field_json).ok();
    let form = match field_name {
        "set" => match json_to_form(field_json) {
            EdnForm::Vector(items) => EdnForm::Set(items),
            _ => return None,
        },
        "map" => match json_to_form(field_json) {
            EdnForm::Vector(pairs) => {
                let pairs = pairs
                    .iter()
                    .map(|pair| pair.as_pair().map(|(key, value)| (key.clone(), value.clone())));
                EdnForm::Map(pairs.collect::<Option<_>>()?)
            }
            _ => return None,
        },
        "string" => EdnForm::Text(text()?),
        "keyword" => EdnForm::Keyword(text()?),
        "char" => {
            let text = text()?;
            let mut characters = text.chars();
            characters.next().filter(|_| characters.next().is_none()).map(EdnForm::Char)?
        }
        "float" => match text()?.as_str() {
            "inf" => EdnForm::Float(f64::INFINITY),
            "-inf" => EdnForm::Float(f64::NEG_INFINITY),
            "NaN" => EdnForm::Float(f64::NAN),
            number => parse_single_form(number).filter(|form| matches!(form, EdnForm::Float(_)))?,
        },
        // Validate the text by parsing it as the type that it claims to be.
        "decimal" => parse_single_form(&format!("{}M", text()?))?,
        "ratio" | "symbol" => parse_single_form(&text()?)?,
        "regex" => parse_single_form(&format!("#\"{}\"", text()?))?,
        _ => return None,
    };
    (form_to_json(&form) == format!("{{\"{field_name}\":{field_json}}}")).then_some(form)
}

/// Parses `text` as exactly one EDN form.
pub fn parse_single_form(text: &str) -> Option<EdnForm> {
    let mut reader = super::reader::EdnReader::new(text.as_bytes(), 1);
    let super::reader::EdnItem::Form(form) = reader.read_item(None, 0).ok()? else {
        return None;
    };
    matches!(reader.read_item(None, 0), Ok(super::reader::EdnItem::Eof)).then_some(form)
}

/// Returns whether Clojure reads `:name` as a single keyword.
pub fn is_keyword(name: &str) -> bool {
    !name.is_empty()
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_.*+!?/<>=$&%".contains(&byte))
        && !name.contains("//")
}

/// Converts a history value from JSON text to EDN text.
pub fn json_to_edn_text(json: &str) -> String {
    json_to_form(json).to_string()
}
