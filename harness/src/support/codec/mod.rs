//! Serialises and deserialises all of Squall's own types as JSON or TOML.
//!
//! Text is first parsed into a tree of values, and types are deserialised only from that tree. Each
//! type is therefore compiled for one deserialiser and one serialiser, rather than one per format.
//! A type-erased deserialiser would instead compile thirty functions per type. Latency-sensitive
//! input, such as a store's responses, goes straight to `serde_json`.

mod bounded;
mod document;
mod locate;
mod ordered;
mod print;
mod tree;
mod unique;

use std::fmt;
use std::io::{self, ErrorKind};

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

pub(crate) use self::bounded::{read_file, read_line};
pub(crate) use self::document::{SCHEMA, SourceDocument};
pub(crate) use self::print::{to_json, to_pretty_json, to_value};

/// The fields that Squall writes into a plan's copy of a cluster file. Users are not offered them.
pub(crate) const INTERNAL_FIELDS: [&str; 7] = [
    "chosen_settings",
    "inferred_rules",
    "live_terms",
    "promises_source",
    "run_id",
    "server_version",
    "skippable_operations",
];

/// A deserialisation error, as a message that includes its location.
#[derive(Debug)]
pub(crate) struct DecodeError(String);

impl fmt::Display for DecodeError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for DecodeError {}

impl From<DecodeError> for io::Error {
    fn from(error: DecodeError) -> io::Error {
        io::Error::new(ErrorKind::InvalidData, error)
    }
}

/// Deserialises a value from JSON text that Squall wrote.
///
/// # Errors
/// Returns the problem with its line and column.
pub(crate) fn from_json<T: DeserializeOwned>(text: &str) -> Result<T, DecodeError> {
    SourceDocument::from_json(text).and_then(|written| written.deserialise()).map_err(DecodeError)
}

/// Deserialises a value from JSON bytes that Squall wrote.
///
/// # Errors
/// Fails if the bytes are not UTF-8, or if [`from_json`] fails.
pub(crate) fn from_bytes<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    from_json(std::str::from_utf8(bytes).map_err(|error| DecodeError(error.to_string()))?)
}

/// Deserialises a type from a JSON value. Unknown fields are ignored unless the type denies them.
///
/// # Errors
/// Returns the problem with the path of its field.
pub(crate) fn from_value<T: DeserializeOwned>(value: &Value) -> Result<T, DecodeError> {
    tree::deserialise(value).map_err(|error| DecodeError(error.to_string()))
}

/// Serialises `value` as TOML for manual editing, preserving the order of its fields.
pub(crate) fn to_toml<T: Serialize + ?Sized>(value: &T) -> String {
    ordered::json_to_toml(&to_json(value))
}
