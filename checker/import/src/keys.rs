//! Converts between EDN keys and key names. Different keys get different names, and each name
//! converts back to its key.
//!
//! `:k3` is named `k3` and `17` is named `17`. A string that would look like one of these keeps its
//! quotes. Any other key is named by its JSON text.

use serde_json::Value;
use squall_history::History;
use squall_history::names::NameTable;

use super::edn::EdnForm;
use super::edn::json::{form_to_json, is_keyword, json_to_form};

pub(crate) fn key_to_name(key: &EdnForm) -> String {
    match key {
        EdnForm::Keyword(name) if is_plain_keyword(name) => name.clone(),
        EdnForm::Keyword(name) => format!(":{name}"),
        EdnForm::Text(text) if needs_quotes(text) => Value::from(text.as_str()).to_string(),
        EdnForm::Text(text) => text.clone(),
        other => form_to_json(other),
    }
}

/// Removes the quotes that distinguish the string key `"k"` from the keyword `:k`.
pub(crate) fn unquote_key(name: &str) -> String {
    parse_canonical_string(name).unwrap_or_else(|| name.to_owned())
}

/// Unquotes all key names so that they match the keys of change feed events, unless two keys would
/// then collide.
pub(crate) fn unquote_all(history: &mut History) {
    let mut plain = NameTable::default();
    for name in history.keys.iter() {
        plain.intern(&unquote_key(name));
    }
    if plain.len() == history.keys.len() {
        history.keys = plain;
    }
}

/// Converts a key name back to its EDN key.
pub(crate) fn name_to_key(name: &str) -> EdnForm {
    if let Some(key) = parse_non_string_key(name) {
        return key;
    }
    let text = parse_canonical_string(name).filter(|text| needs_quotes(text));
    EdnForm::Text(text.unwrap_or_else(|| name.to_owned()))
}

/// Parses a key name as an EDN key other than a string, such as a keyword or a number. Returns
/// `None` if the name stands for a string key.
fn parse_non_string_key(name: &str) -> Option<EdnForm> {
    if is_plain_keyword(name) {
        return Some(EdnForm::Keyword(name.to_owned()));
    }
    if let Some(keyword) = name.strip_prefix(':') {
        return (is_keyword(keyword) && !is_plain_keyword(keyword))
            .then(|| EdnForm::Keyword(keyword.to_owned()));
    }
    if name.starts_with('"') {
        return None;
    }
    let form = json_to_form(name);
    (!matches!(form, EdnForm::Text(_)) && form_to_json(&form) == name).then_some(form)
}

/// Returns whether a string key must be quoted in its name, so that, for example, the string `"1"`
/// is not confused with the number 1.
fn needs_quotes(text: &str) -> bool {
    parse_non_string_key(text).is_some()
        || parse_canonical_string(text).is_some_and(|inner| needs_quotes(&inner))
}

/// Returns whether a keyword's name starts with a letter or `_`, and so cannot be mistaken for a
/// number.
fn is_plain_keyword(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_') && is_keyword(name)
}

/// Parses a JSON string literal; `None` unless it is spelled exactly as `serde_json` would write
/// it.
fn parse_canonical_string(text: &str) -> Option<String> {
    if !text.starts_with('"') {
        return None;
    }
    let inner: String = serde_json::from_str(text).ok()?;
    let respelled = Value::from(inner.as_str()).to_string();
    (respelled == text).then_some(inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_names_are_distinct_and_round_trip() {
        let text = |text: &str| EdnForm::Text(text.to_owned());
        let keys = [
            (EdnForm::Keyword("k3".into()), "k3"),
            (text("k3"), r#""k3""#),
            (text(r#""k3""#), r#""\"k3\"""#),
            (EdnForm::Integer(17), "17"),
            (text("17"), r#""17""#),
            (EdnForm::Keyword("17".into()), ":17"),
            (text(":17"), r#"":17""#),
            (text(":k3"), ":k3"),
            (EdnForm::Float(1.5), "1.5"),
            (text("1.5"), r#""1.5""#),
            (text("{{"), "{{"),
            (text("a b"), "a b"),
            (text("\"a b\""), "\"a b\""),
            (EdnForm::Vector(vec![EdnForm::Integer(1), EdnForm::Integer(2)]), "[1,2]"),
            (text("[1,2]"), r#""[1,2]""#),
        ];
        for (key, name) in keys {
            assert_eq!(key_to_name(&key), name);
            assert_eq!(name_to_key(name), key, "{name}");
        }
    }
}
