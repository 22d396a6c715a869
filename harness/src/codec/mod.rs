//! The one way in which types of the program become JSON or TOML, and are read from it.
//!
//! Main decision: a text becomes a tree of values first, and types are read from that tree alone.
//! Each type is so compiled for one reader and one writer, in place of one for each kind of text.
//! Not taken: an erased reader, which compiles thirty functions for each type. What is read while
//! clients wait, such as answers of a store, goes straight to `serde_json`.

mod bounded;
mod ordered;
mod place;
mod print;
mod tree;
mod unique;
mod written;

use std::fmt;
use std::io::{self, ErrorKind};

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

pub(crate) use self::bounded::{read_file, read_line};
pub(crate) use self::print::{json, pretty, value};
pub(crate) use self::written::{SCHEMA, Written};

/// Why a type cannot be read.
#[derive(Debug)]
pub(crate) struct Wrong(String);

impl fmt::Display for Wrong {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for Wrong {}

impl From<Wrong> for io::Error {
    fn from(wrong: Wrong) -> io::Error {
        io::Error::new(ErrorKind::InvalidData, wrong)
    }
}

/// Reads a type from a text that Squall wrote.
///
/// # Errors
/// What is wrong, and where.
pub(crate) fn from_json<T: DeserializeOwned>(text: &str) -> Result<T, Wrong> {
    Written::json(text).and_then(|written| written.read()).map_err(Wrong)
}

/// Reads a type from bytes that Squall wrote.
///
/// # Errors
/// As [`from_json`].
pub(crate) fn from_bytes<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Wrong> {
    from_json(std::str::from_utf8(bytes).map_err(|error| Wrong(error.to_string()))?)
}

/// Reads a type from a value. Fields that the type does not know are passed over, unless it forbids
/// them.
///
/// # Errors
/// What is wrong, and in which field.
pub(crate) fn from_value<T: DeserializeOwned>(value: &Value) -> Result<T, Wrong> {
    tree::read(value).map_err(|mistake| Wrong(mistake.to_string()))
}

/// A type in TOML, as a person edits it.
pub(crate) fn toml<T: Serialize + ?Sized>(value: &T) -> String {
    ordered::toml(&json(value))
}
