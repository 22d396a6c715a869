//! The incarnation number, which counts a node's starts.
//!
//! Version and operation numbers are unique only within one incarnation. The incarnation number is
//! therefore made durable (file and directory) before the node does anything that others can
//! observe.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;

use crate::disk;

const FILE_NAME: &str = "incarnation";

/// The reason why the incarnation number could not be advanced.
#[derive(Debug, Error)]
pub enum IncarnationError {
    /// The incarnation file cannot be read or replaced.
    #[error("the incarnation file {path} cannot be read or replaced", path = .path.display())]
    Io {
        /// Path of the incarnation file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The file does not contain a number and a newline. It is always replaced atomically, so this
    /// indicates corruption, not a crash.
    #[
        error(
            "the incarnation file {path} is damaged: it contains `{content}`",
            path = .path.display()
        )
    ]
    Damaged {
        /// Path of the incarnation file.
        path: PathBuf,
        /// The file's content, escaped and truncated to 40 characters.
        content: String,
    },
    /// The incarnation file is missing although the log has data. Counting from 1 again is unsafe:
    /// value versions include the incarnation number, so new values could reuse old versions.
    #[error("the incarnation file {path} is missing although the log contains data, so the node \
         cannot tell how often it has been started", path = .path.display())]
    Missing {
        /// The expected path of the incarnation file.
        path: PathBuf,
    },
}

/// Durably increments the incarnation number in `directory` and returns it; the first is 1.
///
/// # Errors
/// [`IncarnationError`], after which the node must not serve.
pub fn increment(directory: &Path, log_has_data: bool) -> Result<u64, IncarnationError> {
    let path = directory.join(FILE_NAME);
    let io_error = |source| IncarnationError::Io { path: path.clone(), source };
    let previous = match fs::read(&path) {
        Ok(content) => parse_incarnation(&content).ok_or_else(|| IncarnationError::Damaged {
            path: path.clone(),
            content: escape_and_truncate(&content),
        })?,
        Err(error) if error.kind() == io::ErrorKind::NotFound && log_has_data => {
            return Err(IncarnationError::Missing { path });
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
        Err(error) => return Err(io_error(error)),
    };
    let next = previous + 1;
    disk::replace_file(directory, FILE_NAME, format!("{next}\n").as_bytes()).map_err(io_error)?;
    Ok(next)
}

/// Parses the incarnation file: a number and a newline, which proves that the file is complete.
/// Numbers from `u32::MAX` upwards are rejected, so that the next incarnation cannot overflow the
/// Lamport clock.
fn parse_incarnation(content: &[u8]) -> Option<u64> {
    let digits = std::str::from_utf8(content).ok()?.strip_suffix('\n')?;
    digits.parse().ok().filter(|number| (1..u64::from(u32::MAX)).contains(number))
}

fn escape_and_truncate(content: &[u8]) -> String {
    content.escape_ascii().map(char::from).take(40).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_start_increments_the_incarnation() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(increment(dir.path(), false).unwrap(), 1);
        assert_eq!(increment(dir.path(), true).unwrap(), 2);
        assert_eq!(increment(dir.path(), true).unwrap(), 3);
    }

    #[test]
    fn a_crash_before_the_rename_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        increment(dir.path(), false).unwrap();
        fs::write(dir.path().join("incarnation.new"), b"9").unwrap();
        assert_eq!(increment(dir.path(), true).unwrap(), 2);
    }

    #[test]
    fn refuses_a_damaged_file() {
        for content in [&b""[..], b"3", b"-1\n", b"0\n", b"\xff\n", b"99999999999999999999\n"] {
            let dir = tempfile::tempdir().unwrap();
            fs::write(dir.path().join(FILE_NAME), content).unwrap();
            assert!(
                matches!(increment(dir.path(), true), Err(IncarnationError::Damaged { .. })),
                "{content:?} was accepted"
            );
        }
    }

    #[test]
    fn refuses_to_start_again_at_one_when_data_exist() {
        let dir = tempfile::tempdir().unwrap();
        assert!(matches!(increment(dir.path(), true), Err(IncarnationError::Missing { .. })));
    }
}
