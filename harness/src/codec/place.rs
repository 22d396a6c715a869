//! Finds the position in JSON or TOML text at which a deserialisation error occurred.

use toml::de::{DeTable, DeValue};

use super::tree::{Mistake, Step};

/// Converts a byte offset in `text` to a one-based line and column.
pub(super) fn position(text: &str, at: usize) -> (usize, usize) {
    let before = text.get(..at).unwrap_or(text);
    (
        before.matches('\n').count() + 1,
        before.chars().rev().take_while(|char| *char != '\n').count() + 1,
    )
}

/// Returns the offset of the first byte of the TOML key or value that `error` refers to.
pub(super) fn in_toml(text: &str, mistake: &Mistake) -> Option<usize> {
    let whole = DeTable::parse(text).ok()?;
    let mut place = whole.span().start;
    let (first, rest) = match mistake.steps().split_first() {
        Some((Step::Field(name), rest)) => (name, rest),
        _ => return Some(place),
    };
    let (key, value) = whole.get_ref().iter().find(|(key, _)| key.get_ref() == first)?;
    let (mut key, mut value) = (Some(key.span().start), value);
    for step in rest {
        (key, value) = match (step, value.get_ref()) {
            (Step::Field(name), DeValue::Table(table)) => {
                let (key, value) = table.iter().find(|(key, _)| key.get_ref() == name)?;
                (Some(key.span().start), value)
            }
            (Step::Item(at), DeValue::Array(list)) => (None, list.get(*at)?),
            _ => return None,
        };
    }
    place = match key {
        Some(key) if mistake.is_about_key() => key,
        _ => value.span().start,
    };
    Some(place)
}

/// Returns the offset of the last byte of the JSON key or value that `error` refers to.
pub(super) fn in_json(text: &str, mistake: &Mistake) -> Option<usize> {
    let mut at = after_space(text, 0);
    let mut key = None;
    for step in mistake.steps() {
        // Skip the opening bracket.
        at = after_space(text, at + 1);
        match step {
            Step::Field(name) => loop {
                let end = skipped(text, at)?;
                let value = after_space(text, after_space(text, end) + 1);
                if serde_json::from_str::<String>(&text[at..end]).ok()? == *name {
                    (key, at) = (Some(end), value);
                    break;
                }
                at = after_space(text, after_space(text, skipped(text, value)?) + 1);
            },
            Step::Item(number) => {
                key = None;
                for _ in 0..*number {
                    at = after_space(text, after_space(text, skipped(text, at)?) + 1);
                }
            }
        }
    }
    let end = match key {
        Some(key) if mistake.is_about_key() => key,
        _ => skipped(text, at)?,
    };
    end.checked_sub(1)
}

/// Returns the offset of the first byte at or after `at` that is not white space.
fn after_space(text: &str, at: usize) -> usize {
    text.len() - text.get(at..).unwrap_or_default().trim_ascii_start().len()
}

/// Returns the offset just past the JSON value that starts at `begin`.
fn skipped(text: &str, begin: usize) -> Option<usize> {
    let (mut depth, mut in_text, mut is_escaped) = (0, false, false);
    for (at, byte) in text.bytes().enumerate().skip(begin) {
        if in_text {
            in_text = is_escaped || byte != b'"';
            is_escaped = !is_escaped && byte == b'\\';
            if !in_text && depth == 0 {
                return Some(at + 1);
            }
            continue;
        }
        match byte {
            b'"' => in_text = true,
            b'{' | b'[' => depth += 1,
            b'}' | b']' if depth > 1 => depth -= 1,
            b'}' | b']' if depth == 1 => return Some(at + 1),
            b',' | b'}' | b']' | b' ' | b'\t' | b'\r' | b'\n' if depth == 0 => return Some(at),
            _ => {}
        }
    }
    (depth == 0 && !in_text).then_some(text.len())
}
