//! Resolves the user's input argument to a run directory or a history file.

use std::fs;
use std::path::{Path, PathBuf};

use super::external::{find_histories, with_other_histories};
use super::{LATEST, ResultsError, RunDirectory};

/// An input of `squall check`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CheckInput {
    /// The output directory of a Squall run. Besides the history, it has the nodes' trace files.
    Folder(RunDirectory),
    /// A lone history file. No results are written beside it, and trace rules cannot be checked.
    File(PathBuf),
}

impl CheckInput {
    /// Returns the path of the history to check.
    pub(crate) fn history_path(&self) -> PathBuf {
        match self {
            CheckInput::Folder(run_dir) => run_dir.history(),
            CheckInput::File(path) => path.clone(),
        }
    }

    /// Returns the run directory, or `None` for a lone history file.
    pub(crate) fn run_dir(&self) -> Option<&RunDirectory> {
        match self {
            CheckInput::Folder(run_dir) => Some(run_dir),
            CheckInput::File(_) => None,
        }
    }

    /// Returns the run directory if Squall has made it, and so may write to it.
    pub(crate) fn own_run_dir(&self) -> Option<&RunDirectory> {
        self.run_dir().filter(|run_dir| run_dir.is_own())
    }
}

/// The argument that stands for standard input.
pub(crate) const STANDARD_INPUT: &str = "-";

/// Resolves `input`, which may be a run directory, another tool's output directory, a history file,
/// the name of a run in `out_dir`, `latest` or `-`.
///
/// # Errors
/// [`ResultsError::NotFound`], [`ResultsError::NotARun`] and [`ResultsError::SeveralTests`].
pub(crate) fn open(input: &Path, out_dir: &Path) -> Result<CheckInput, ResultsError> {
    if input == Path::new(STANDARD_INPUT) {
        return Ok(CheckInput::File(input.to_path_buf()));
    }
    let in_out_dir = out_dir.join(input);
    // Look for `latest` in the results directory first: a file of that name in the working
    // directory is unlikely to be meant.
    let candidates = if input == Path::new(LATEST) {
        [in_out_dir.as_path(), input]
    } else {
        [input, in_out_dir.as_path()]
    };
    let Some(found) = candidates.into_iter().find(|path| path.exists()) else {
        return Err(ResultsError::NotFound {
            path: input.to_path_buf(),
            out_dir: out_dir.to_path_buf(),
        });
    };
    if !found.is_dir() {
        return Ok(CheckInput::File(found.to_path_buf()));
    }
    let run_dir = RunDirectory { root: resolve_latest(found) };
    if !run_dir.history().is_file() {
        let path = found.to_path_buf();
        return match &find_histories(found)[..] {
            [] => Err(ResultsError::NotARun { path }),
            [history] => Ok(CheckInput::File(history.clone())),
            several => Err(ResultsError::SeveralTests { path, histories: several.to_vec() }),
        };
    }
    if !run_dir.is_own() {
        let histories = with_other_histories(run_dir.history());
        if histories.len() > 1 {
            return Err(ResultsError::SeveralTests { path: found.to_path_buf(), histories });
        }
    }
    Ok(CheckInput::Folder(run_dir))
}

/// Resolves a `latest` link, so that a run that starts meanwhile cannot change the input. Other
/// paths are returned unchanged.
fn resolve_latest(path: &Path) -> PathBuf {
    match (path.file_name(), fs::read_link(path)) {
        (Some(name), Ok(target)) if name == LATEST => path.with_file_name(target),
        _ => path.to_path_buf(),
    }
}
