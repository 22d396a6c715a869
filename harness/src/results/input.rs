//! Resolves the user's input argument to a run directory or a history file.

use std::fs;
use std::path::{Path, PathBuf};

use super::elsewhere::history_in;
use super::{LATEST, ResultsError, RunFolder};

/// An input of `squall check`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// A run directory, including the nodes' traces.
    Folder(RunFolder),
    /// A lone history file. No results are written beside it, and trace rules cannot be checked.
    File(PathBuf),
}

impl Input {
    /// Returns the path of the history to check.
    pub fn history(&self) -> PathBuf {
        match self {
            Input::Folder(folder) => folder.history(),
            Input::File(path) => path.clone(),
        }
    }

    /// Returns the run directory, or `None` for a lone history file.
    pub fn folder(&self) -> Option<&RunFolder> {
        match self {
            Input::Folder(folder) => Some(folder),
            Input::File(_) => None,
        }
    }
}

/// The argument that stands for standard input.
pub const STANDARD_INPUT: &str = "-";

/// Resolves `input`, which may be a run directory, another tool's output directory, a history file,
/// the name of a run in `out_dir`, `latest` or `-`.
///
/// # Errors
/// [`ResultsError::NotFound`] and [`ResultsError::NotARun`].
pub fn open(named: &Path, out_dir: &Path) -> Result<Input, ResultsError> {
    if named == Path::new(STANDARD_INPUT) {
        return Ok(Input::File(named.to_path_buf()));
    }
    let in_out_dir = out_dir.join(named);
    // Look for `latest` in the results directory first: a file of that name in the working
    // directory is unlikely to be meant.
    let candidates = if named == Path::new(LATEST) {
        [in_out_dir.as_path(), named]
    } else {
        [named, in_out_dir.as_path()]
    };
    let Some(found) = candidates.into_iter().find(|path| path.exists()) else {
        return Err(ResultsError::NotFound {
            path: named.to_path_buf(),
            out_dir: out_dir.to_path_buf(),
        });
    };
    if !found.is_dir() {
        return Ok(Input::File(found.to_path_buf()));
    }
    let folder = RunFolder { root: resolve_latest(found) };
    if !folder.history().is_file() {
        if let Some(history) = history_in(found) {
            return Ok(Input::File(history));
        }
        return Err(ResultsError::NotARun { path: found.to_path_buf() });
    }
    Ok(Input::Folder(folder))
}

/// Resolves a `latest` link, so that a run that starts meanwhile cannot change the input. Other
/// paths are returned unchanged.
fn resolve_latest(path: &Path) -> PathBuf {
    match (path.file_name(), fs::read_link(path)) {
        (Some(name), Ok(target)) if name == LATEST => path.with_file_name(target),
        _ => path.to_path_buf(),
    }
}
