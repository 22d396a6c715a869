//! Extracts the keys and values of a multi-key operation from the shapes that clients use.

use std::collections::BTreeMap;

use serde_json::value::RawValue;
use squall_history::extra_fields::object_fields;
use squall_history::operation::{Operation, Outcome};
use squall_history::vocabulary::same_name;

use super::Normalizer;
use super::ranges::KeyAccessKind;
use crate::edn::json::json_to_form;
use crate::records::json_to_name;
use crate::{HistoryFormat, keys};

/// Key names with their values as JSON text.
pub(super) type KeyValuePairs = Vec<(String, String)>;

/// Splits a JSON array into the text of its items; `None` if it is no array.
pub(super) fn json_array_items(json: &str) -> Option<Vec<&str>> {
    let items: Vec<&RawValue> = serde_json::from_str(json).ok()?;
    Some(items.into_iter().map(RawValue::get).collect())
}

impl Normalizer<'_> {
    /// Converts a key from JSON text to its name in the history. The spelling depends on the file
    /// format, and matches that of the keys of single-key operations.
    pub(super) fn key_name(&self, json: &str) -> String {
        match self.context.format {
            HistoryFormat::Edn | HistoryFormat::PorcupineKv
                if !self.context.ambiguities.has_translated_functions =>
            {
                keys::key_to_name(&json_to_form(json))
            }
            _ => json_to_name(json),
        }
    }

    /// Returns the keys of a multi-key operation, each with the value that was read or written.
    /// Returns `None` if the operation's JSON is not in a supported layout.
    pub(super) fn multi_key_entries(&self, operation: &Operation) -> Option<KeyValuePairs> {
        let access = self.access_kind(operation).filter(|_| self.is_key_value)?;
        let is_unanswered = access == KeyAccessKind::Read && operation.outcome != Outcome::Ok;
        let value =
            if access == KeyAccessKind::Read { operation.observed } else { operation.argument };
        let (value, argument) = (self.history.value(value), self.history.value(operation.argument));
        if self.find_range_bound_field(operation).is_some() {
            let has_no_entries =
                is_unanswered || access == KeyAccessKind::Delete || value == "null";
            return if has_no_entries { Some(Vec::new()) } else { self.parse_pairs(&value) };
        }
        let Some(keys) = self.key_list_field(operation).map(|field| field.json).or_else(|| {
            (access != KeyAccessKind::Write && operation.key.is_none()).then_some(&*argument)
        }) else {
            return self.parse_pairs(&value).filter(|_| access == KeyAccessKind::Write);
        };
        let keys = json_array_items(keys)?.into_iter().map(|key| self.key_name(key));
        if is_unanswered || access == KeyAccessKind::Delete {
            return Some(keys.map(|key| (key, "null".to_owned())).collect());
        }
        if value.starts_with('{') {
            let found: BTreeMap<String, String> = self.parse_pairs(&value)?.into_iter().collect();
            let entry =
                |key: String| (key.clone(), found.get(&key).map_or("null", |it| it).to_owned());
            return Some(keys.map(entry).collect());
        }
        let values = json_array_items(&value).filter(|values| values.len() == keys.len())?;
        Some(keys.zip(values.into_iter().map(str::to_owned)).collect())
    }

    /// Parses `{"a": 1}`, `[["a", 1]]` or `[{"key": "a", "value": 1}]` into key-value pairs.
    fn parse_pairs(&self, json: &str) -> Option<KeyValuePairs> {
        if json.starts_with('{') {
            let members = object_fields(json.as_bytes()).ok()?;
            return match &members[..] {
                // An EDN map whose keys are not names is encoded as `{"map": [[key, value], …]}`.
                [(name, pairs)] if name.as_str() == "map" => self.parse_pairs(pairs.get()),
                _ => {
                    let key =
                        |name: &str| self.key_name(&serde_json::Value::from(name).to_string());
                    Some(
                        members
                            .iter()
                            .map(|(name, it)| (key(name.as_str()), it.get().into()))
                            .collect(),
                    )
                }
            };
        }
        let entry = |item: &str| {
            if let Some(&[key, value]) = json_array_items(item).as_deref() {
                return Some((self.key_name(key), value.to_owned()));
            }
            let members = object_fields(item.as_bytes()).ok()?;
            let member = |wanted: &str| {
                members
                    .iter()
                    .find(|(name, _)| same_name(name.as_str(), wanted))
                    .map(|it| it.1.get())
            };
            Some((self.key_name(member("key")?), member("value")?.to_owned()))
        };
        json_array_items(json)?.into_iter().map(entry).collect()
    }
}
