//! Reads and writes the small JSON files of a run directory. Each records its format version and
//! the build that wrote it.
//!
//! Files from releases before 0.2 record neither, and are read as format 1.

use std::io::{self, ErrorKind};
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::codec;

/// The current format version of these files.
const FORMAT: u64 = 1;
/// Name of the field that holds the build id.
const BUILD: &str = "build";

/// Returns the JSON fields of `value`, plus the build id and the format version. The version goes
/// in `version_field`, such as `squall_program`.
pub(crate) fn fields<T: Serialize>(name: &str, value: &T) -> Map<String, Value> {
    let mut fields = Map::new();
    fields.insert(name.into(), FORMAT.into());
    fields.insert(BUILD.into(), crate::build::ID.into());
    match codec::value(value) {
        Value::Object(own) => fields.extend(own),
        other => unreachable!("stored types are structs, not {other}"),
    }
    fields
}

/// Writes `value` as pretty-printed, versioned JSON.
///
/// # Errors
/// If the file cannot be written.
pub(crate) fn write<T: Serialize>(path: &Path, name: &str, value: &T) -> io::Result<()> {
    let text = codec::pretty(&fields(name, value));
    std::fs::write(path, text + "\n")
}

/// Writes `value` as versioned JSON on one line, for files that only programs read.
///
/// # Errors
/// If the file cannot be written.
pub(crate) fn write_short<T: Serialize>(path: &Path, name: &str, value: &T) -> io::Result<()> {
    std::fs::write(path, codec::json(&fields(name, value)) + "\n")
}

/// Reads a versioned JSON file, or returns `None` if it does not exist.
///
/// # Errors
/// If the file cannot be read or has a different format version.
pub(crate) fn read<T: DeserializeOwned>(path: &Path, name: &str) -> io::Result<Option<T>> {
    let text = match codec::read_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        text => text?,
    };
    let value: Value = codec::from_json(&text)?;
    let format = value.get(name).map_or(Some(FORMAT), Value::as_u64);
    if format != Some(FORMAT) {
        let format = &value[name];
        let why =
            format!("`{name}` is {format}, but this version of Squall reads only format {FORMAT}");
        return Err(io::Error::new(ErrorKind::InvalidData, why));
    }
    Ok(Some(codec::from_value(&value)?))
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Kept {
        runs: u32,
    }

    #[test]
    fn a_file_says_its_format_and_build_and_older_ones_may_lack_both() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("rate.json");
        let read = || read::<Kept>(&path, "squall_rate");
        assert_eq!(read().unwrap(), None);
        write(&path, "squall_rate", &Kept { runs: 7 }).unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(text.contains(r#""squall_rate": 1"#) && text.contains(crate::build::ID), "{text}");
        assert_eq!(read().unwrap(), Some(Kept { runs: 7 }));
        std::fs::write(&path, r#"{"runs":3}"#).unwrap();
        assert_eq!(read().unwrap(), Some(Kept { runs: 3 }));
        std::fs::write(&path, r#"{"squall_rate":2,"runs":3}"#).unwrap();
        let why = read().unwrap_err().to_string();
        assert_eq!(why, "`squall_rate` is 2, but this version of Squall reads only format 1");
    }
}
