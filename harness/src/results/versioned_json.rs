//! Reads and writes the small JSON files of a run directory. Each records its format version and
//! the build that wrote it.
//!
//! Files from releases before 0.2 record neither, and are read as format 1.

use std::io::{self, ErrorKind};
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::support::codec;
use crate::support::files;

/// The current format version of these files.
const FORMAT_VERSION: u64 = 1;
/// Name of the field that holds the build id.
const BUILD_FIELD: &str = "build";

/// Returns the JSON fields of `value`, plus the build id and the format version. The version goes
/// in `version_field`, such as `squall_program`.
pub(crate) fn versioned_fields<T: Serialize>(version_field: &str, value: &T) -> Map<String, Value> {
    let mut fields = Map::new();
    fields.insert(version_field.into(), FORMAT_VERSION.into());
    fields.insert(BUILD_FIELD.into(), crate::support::build::ID.into());
    match codec::to_value(value) {
        Value::Object(own) => fields.extend(own),
        other => unreachable!("stored types are structs, not {other}"),
    }
    fields
}

/// Writes `value` as pretty-printed, versioned JSON.
///
/// # Errors
/// If the file cannot be written.
pub(crate) fn write<T: Serialize>(path: &Path, version_field: &str, value: &T) -> io::Result<()> {
    let text = codec::to_pretty_json(&versioned_fields(version_field, value));
    files::replace(path, text + "\n")
}

/// Reads a versioned JSON file, or returns `None` if it does not exist.
///
/// # Errors
/// If the file cannot be read or has a different format version.
pub(crate) fn read<T: DeserializeOwned>(path: &Path, version_field: &str) -> io::Result<Option<T>> {
    let text = match codec::read_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        text => text?,
    };
    let value: Value = codec::from_json(&text)?;
    let format = value.get(version_field).map_or(Some(FORMAT_VERSION), Value::as_u64);
    if format != Some(FORMAT_VERSION) {
        let format = &value[version_field];
        let why = format!(
            "`{version_field}` is {format}, but this version of Squall reads only format {FORMAT_VERSION}"
        );
        return Err(io::Error::new(ErrorKind::InvalidData, why));
    }
    Ok(Some(codec::from_value(&value)?))
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct SampleRecord {
        runs: u32,
    }

    #[test]
    fn a_file_says_its_format_and_build_and_older_ones_may_lack_both() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("rate.json");
        let read = || read::<SampleRecord>(&path, "squall_rate");
        assert_eq!(read().unwrap(), None);
        write(&path, "squall_rate", &SampleRecord { runs: 7 }).unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(
            text.contains(r#""squall_rate": 1"#) && text.contains(crate::support::build::ID),
            "{text}"
        );
        assert_eq!(read().unwrap(), Some(SampleRecord { runs: 7 }));
        std::fs::write(&path, r#"{"runs":3}"#).unwrap();
        assert_eq!(read().unwrap(), Some(SampleRecord { runs: 3 }));
        std::fs::write(&path, r#"{"squall_rate":2,"runs":3}"#).unwrap();
        let why = read().unwrap_err().to_string();
        assert_eq!(why, "`squall_rate` is 2, but this version of Squall reads only format 1");
    }
}
