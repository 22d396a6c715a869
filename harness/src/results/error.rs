//! Defines the errors of a results directory, and classifies them as usage errors or machine
//! failures.

use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;

use crate::support::command_line::SquallCommand;
use crate::support::exit::usage;

/// An error from creating, finding or writing a run directory.
#[derive(Debug, Error)]
pub(crate) enum ResultsError {
    /// The path cannot be written, for example for lack of permission.
    #[error("cannot write `{path}`: {cause}", path = path.display())]
    NotWritable {
        /// The path that could not be written.
        path: PathBuf,
        /// The underlying I/O error.
        cause: io::Error,
    },
    /// A name that Squall needs belongs to someone else.
    #[error("`{path}` is in the way: Squall did not make it, or it has changed since", path = path.display())]
    Foreign {
        /// The file or directory that has the name.
        path: PathBuf,
        /// The option with which the user chooses another directory, if there is one.
        flag: Option<&'static str>,
    },
    /// The path names neither a run directory nor a history file.
    #[error("{}", not_found_message(path, out_dir))]
    NotFound {
        /// The path as the user gave it.
        path: PathBuf,
        /// The results directory, which was also searched.
        out_dir: PathBuf,
    },
    /// The directory contains no history.
    #[error("`{path}` is not a run directory: it has no history.jsonl", path = path.display())]
    NotARun {
        /// The directory that was given.
        path: PathBuf,
    },
    /// The directory contains the histories of several tests.
    #[error("`{}` has the histories of {} tests", path.display(), histories.len())]
    SeveralTests {
        /// The directory that was given.
        path: PathBuf,
        /// The newest history of each test.
        histories: Vec<PathBuf>,
    },
    /// Any other file system error, such as a full disk.
    #[error("cannot write `{path}`: {cause}", path = path.display())]
    Io {
        /// The path that was being written or read.
        path: PathBuf,
        /// The underlying I/O error.
        cause: io::Error,
    },
}

/// Returns the message for a missing path, or for a missing `latest` run.
fn not_found_message(path: &Path, out_dir: &Path) -> String {
    match path == Path::new(super::LATEST) {
        true => format!("there is no `latest` run in `{}`", out_dir.display()),
        false => format!("no file, directory or run named `{}` exists", path.display()),
    }
}

impl ResultsError {
    pub(super) fn new(path: &Path, cause: io::Error) -> ResultsError {
        let path = path.to_path_buf();
        match cause.kind() {
            // `NotFound` occurs in `/proc` and the like even though the parents exist.
            // `AlreadyExists` means that a file has the directory's name.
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

    /// Returns whether the user gave an unusable path (exit 254), as opposed to a machine failure
    /// (exit 255).
    pub(crate) fn is_usage_error(&self) -> bool {
        !matches!(self, ResultsError::Io { .. })
    }

    /// Returns one line of advice on how to fix the error.
    pub(crate) fn hint(&self) -> String {
        match self {
            ResultsError::NotWritable { .. } => {
                "choose a writable directory with `--out DIR`".into()
            }
            ResultsError::Foreign { flag: Some(flag), .. } => {
                format!("move it, or choose another directory with `{flag} DIR`")
            }
            ResultsError::Foreign { flag: None, .. } => "move it elsewhere".into(),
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
                        let run = SquallCommand::new("run").path_option("--plan", plan);
                        format!("to rerun the plan in this directory, use `{run}`")
                    }
                    None => "specify a run directory or a history file".into(),
                }
            }
            ResultsError::SeveralTests { histories, .. } => {
                let names =
                    histories.iter().take(LISTED_TESTS_MAX).map(|it| format!("`{}`", it.display()));
                format!("specify one at a time, such as {}", Vec::from_iter(names).join(" or "))
            }
            ResultsError::Io { .. } => "check whether the disk is full or failing".into(),
        }
    }
}

const LISTED_TESTS_MAX: usize = 3;

/// Converts a [`ResultsError`] for reporting: as a usage error if different arguments can fix it.
pub(crate) fn results_error_to_anyhow(error: ResultsError) -> anyhow::Error {
    if error.is_usage_error() {
        usage(error.to_string(), error.hint())
    } else {
        anyhow::Error::new(error).context("cannot use the results directory")
    }
}
