//! Finds the position in JSON or TOML text at which a deserialisation error occurred.

use std::collections::BTreeMap;

use toml::de::{DeTable, DeValue};

use super::tree::{TreeError, ValuePathSegment};

/// Converts a byte offset in `text` to a one-based line and column.
pub(super) fn line_and_column(text: &str, offset: usize) -> (usize, usize) {
    let before = text.get(..offset).unwrap_or(text);
    (
        before.matches('\n').count() + 1,
        before.chars().rev().take_while(|char| *char != '\n').count() + 1,
    )
}

/// Returns the offset of the first byte of the TOML key or value that `error` refers to.
pub(super) fn offset_in_toml(text: &str, error: &TreeError) -> Option<usize> {
    let document = DeTable::parse(text).ok()?;
    let mut offset = document.span().start;
    let (first, rest) = match error.path().split_first() {
        Some((ValuePathSegment::Field(name), rest)) => (name, rest),
        _ => return Some(offset),
    };
    let (key, value) = document.get_ref().iter().find(|(key, _)| key.get_ref() == first)?;
    let (mut key, mut value) = (Some(key.span().start), value);
    for step in rest {
        (key, value) = match (step, value.get_ref()) {
            (ValuePathSegment::Field(name), DeValue::Table(table)) => {
                let (key, value) = table.iter().find(|(key, _)| key.get_ref() == name)?;
                (Some(key.span().start), value)
            }
            (ValuePathSegment::Item(at), DeValue::Array(list)) => (None, list.get(*at)?),
            _ => return None,
        };
    }
    offset = match key {
        Some(key) if error.is_in_field_name() => key,
        _ => value.span().start,
    };
    Some(offset)
}

/// Returns the offset of the last byte of the JSON key or value that `error` refers to.
pub(super) fn offset_in_json(text: &str, error: &TreeError) -> Option<usize> {
    let mut at = skip_whitespace(text, 0);
    let mut key = None;
    for step in error.path() {
        // Skip the opening bracket.
        at = skip_whitespace(text, at + 1);
        match step {
            ValuePathSegment::Field(name) => loop {
                let end = skip_value(text, at)?;
                let value = skip_whitespace(text, skip_whitespace(text, end) + 1);
                if serde_json::from_str::<String>(&text[at..end]).ok()? == *name {
                    (key, at) = (Some(end), value);
                    break;
                }
                at = skip_whitespace(text, skip_whitespace(text, skip_value(text, value)?) + 1);
            },
            ValuePathSegment::Item(number) => {
                key = None;
                for _ in 0..*number {
                    at = skip_whitespace(text, skip_whitespace(text, skip_value(text, at)?) + 1);
                }
            }
        }
    }
    let end = match key {
        Some(key) if error.is_in_field_name() => key,
        _ => skip_value(text, at)?,
    };
    end.checked_sub(1)
}

/// Returns the offset of the first byte at or after `at` that is not white space.
fn skip_whitespace(text: &str, at: usize) -> usize {
    text.len() - text.get(at..).unwrap_or_default().trim_ascii_start().len()
}

/// Returns the offset just past the JSON value that starts at `begin`.
fn skip_value(text: &str, begin: usize) -> Option<usize> {
    let (mut depth, mut in_string, mut is_escaped) = (0, false, false);
    for (at, byte) in text.bytes().enumerate().skip(begin) {
        if in_string {
            in_string = is_escaped || byte != b'"';
            is_escaped = !is_escaped && byte == b'\\';
            if !in_string && depth == 0 {
                return Some(at + 1);
            }
            continue;
        }
        match byte {
            b'"' => in_string = true,
            b'{' | b'[' => depth += 1,
            b'}' | b']' if depth > 1 => depth -= 1,
            b'}' | b']' if depth == 1 => return Some(at + 1),
            b',' | b'}' | b']' | b' ' | b'\t' | b'\r' | b'\n' if depth == 0 => return Some(at),
            _ => {}
        }
    }
    (depth == 0 && !in_string).then_some(text.len())
}

/// Returns the offset of each key in the top-level TOML table `name`.
pub(super) fn offsets_of_toml_keys(text: &str, name: &str) -> Option<BTreeMap<String, usize>> {
    let document = DeTable::parse(text).ok()?;
    let (_, value) = document.get_ref().iter().find(|(key, _)| key.get_ref() == name)?;
    let DeValue::Table(table) = value.get_ref() else { return None };
    let mut offsets = BTreeMap::new();
    for (key, _) in table.iter() {
        offsets.insert(key.get_ref().to_string(), key.span().start);
    }
    Some(offsets)
}

/// Returns the offset of the deepest key of the dotted `path` that the TOML text has.
pub(super) fn offset_of_toml_path(text: &str, path: &str) -> Option<usize> {
    let document = DeTable::parse(text).ok()?;
    let (mut table, mut offset) = (document.get_ref(), None);
    for name in path.split('.') {
        let Some((key, value)) = table.iter().find(|(key, _)| key.get_ref() == name) else { break };
        offset = Some(key.span().start);
        let DeValue::Table(inner) = value.get_ref() else { break };
        table = inner;
    }
    offset
}
