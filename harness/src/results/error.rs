//! What can keep a results folder from being used, and whose fault it is.

use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;

use crate::exit::usage;

/// What kept a run folder from being made, found or written.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ResultsError {
    /// The place exists but may not be written.
    #[error("cannot write `{path}`: {cause}", path = path.display())]
    NotWritable {
        /// What was to be written.
        path: PathBuf,
        /// The system's answer.
        cause: io::Error,
    },
    /// Neither a run folder nor a history file.
    #[error("{}", missing(path, out_dir))]
    NotFound {
        /// What the user named.
        path: PathBuf,
        /// Where else it was looked for.
        out_dir: PathBuf,
    },
    /// A folder that holds no history.
    #[error("`{path}` is not a run directory: it has no history.jsonl", path = path.display())]
    NotARun {
        /// The folder.
        path: PathBuf,
    },
    /// Anything else the file system may answer: disk full, an I/O error.
    #[error("cannot write `{path}`: {cause}", path = path.display())]
    Io {
        /// What was to be written or read.
        path: PathBuf,
        /// The system's answer.
        cause: io::Error,
    },
}

/// What is not there: what was typed, or any run at all.
fn missing(path: &Path, out_dir: &Path) -> String {
    match path == Path::new(super::LATEST) {
        true => format!("there is no `latest` run in `{}`", out_dir.display()),
        false => format!("no file, directory or run named `{}` exists", path.display()),
    }
}

impl ResultsError {
    pub(super) fn new(path: &Path, cause: io::Error) -> ResultsError {
        let path = path.to_path_buf();
        match cause.kind() {
            // Missing, although its parents are made: /proc and its like. Already there: a file in
            // the place of the folder.
            io::ErrorKind::PermissionDenied
            | io::ErrorKind::ReadOnlyFilesystem
            | io::ErrorKind::NotADirectory
            | io::ErrorKind::NotFound
            | io::ErrorKind::AlreadyExists
            | io::ErrorKind::InvalidInput
            | io::ErrorKind::InvalidFilename => ResultsError::NotWritable { path, cause },
            _ => ResultsError::Io { path, cause },
        }
    }

    /// Whether the user named a place that cannot serve (exit 254) rather than the machine failing
    /// underneath (exit 255).
    pub fn is_usage(&self) -> bool {
        !matches!(self, ResultsError::Io { .. })
    }

    /// What the user can do about it, one line.
    pub fn hint(&self) -> String {
        match self {
            ResultsError::NotWritable { .. } => {
                "choose a writable directory with `--out DIR`".into()
            }
            ResultsError::NotFound { out_dir, .. } => {
                format!(
                    "specify a run directory or a history file; runs are stored in `{}`",
                    out_dir.display()
                )
            }
            ResultsError::NotARun { path } => {
                let plans = ["replay.json", "plan.json"].map(|name| path.join(name));
                match plans.into_iter().find(|plan| plan.is_file()) {
                    Some(plan) => {
                        format!(
                            "to rerun the plan in this directory, use `squall run --plan {}`",
                            plan.display()
                        )
                    }
                    None => "specify a run directory or a history file".into(),
                }
            }
            ResultsError::Io { .. } => "check whether the disk is full or failing".into(),
        }
    }
}

/// A results error as the program's error: what the user can mend by typing is a usage error.
pub(crate) fn results_error(error: ResultsError) -> anyhow::Error {
    if error.is_usage() {
        usage(error.to_string(), error.hint())
    } else {
        anyhow::Error::new(error).context("cannot use the results directory")
    }
}
