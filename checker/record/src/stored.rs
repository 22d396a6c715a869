//! Reads what earlier releases and other tools stored.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// Reads an optional field of a header. Another tool may use the same name for something else, so a
/// value of the wrong type counts as missing.
pub(crate) fn lenient<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: DeserializeOwned + Default,
{
    let value = Value::deserialize(deserializer)?;
    Ok(T::deserialize(value).unwrap_or_default())
}

/// Like [`lenient`], but keeps those items of a list that have the right type.
pub(crate) fn lenient_list<'de, D, T>(deserializer: D) -> Result<Vec<T>, D::Error>
where
    D: Deserializer<'de>,
    T: DeserializeOwned,
{
    let items: Vec<Value> = lenient(deserializer)?;
    Ok(items.into_iter().filter_map(|item| T::deserialize(item).ok()).collect())
}

/// Reads a field whose presence matters, even if it is null.
pub(crate) fn present<'de, D, T>(deserializer: D) -> Result<Option<T>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de>,
{
    T::deserialize(deserializer).map(Some)
}

/// Reads a guarantee. Ignoring one would change the verdict, so a value that is no string becomes
/// its JSON text, which the checker rejects by name.
pub(crate) fn text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    Value::deserialize(deserializer).map(to_text)
}

/// Like [`text`], but also reads a list, whose items it separates by spaces.
pub(crate) fn words<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<String>, D::Error> {
    Ok(match Value::deserialize(deserializer)? {
        Value::Array(items) => {
            Some(Vec::from_iter(items.into_iter().filter_map(to_text)).join(" "))
        }
        other => to_text(other),
    })
}

fn to_text(value: Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(text),
        other => Some(other.to_string()),
    }
}

/// Reads an object that gives a reason for each of its keys.
pub(crate) fn reasons<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, String>, D::Error> {
    let stored: BTreeMap<String, Value> = lenient(deserializer)?;
    let to_reason = |why: Value| why.as_str().unwrap_or("no reason given").to_owned();
    Ok(stored.into_iter().map(|(key, why)| (key, to_reason(why))).collect())
}

/// Returns the part of a receipt that says what the fault did. The earliest were not nested.
pub(crate) fn resolved_part(receipt: &Value) -> &Value {
    receipt.get("resolved").unwrap_or(receipt)
}

/// Returns the nodes at which a fault was aimed. The earliest receipts named one `node`.
pub(crate) fn targets(resolved: &Value) -> Vec<&str> {
    let mut targets: Vec<&str> = Vec::deserialize(&resolved["nodes"]).unwrap_or_default();
    targets.extend(resolved["node"].as_str());
    targets
}

/// Returns whether a field can be left out, because a reader assumes its value.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
