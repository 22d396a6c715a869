//! Defines the exit codes, and maps verdicts and errors to them.
//!
//! The numbers are Jepsen's (jepsen.cli), so that CI scripts carry over. Source: docs/verdicts.md.

use std::fmt;

use squall_checker::verdict::Verdict;

/// All checks passed, and the run exercised enough for that to be meaningful.
pub(crate) const VALID: u8 = 0;
/// A check found a violation.
pub(crate) const INVALID: u8 = 1;
/// The verdict is unknown: a budget ran out or evidence is missing.
pub(crate) const UNKNOWN: u8 = 2;
/// The run was vacuous: it proved nothing.
pub(crate) const VACUOUS: u8 = 3;
/// The user pressed ctrl-C before any violation was found.
pub(crate) const INTERRUPTED: u8 = 130;
/// The arguments, the plan or the history file are invalid.
pub(crate) const USAGE: u8 = 254;
/// The harness itself failed.
pub(crate) const HARNESS_ERROR: u8 = 255;

/// Returns the exit code for a verdict. An interruption overrides every verdict except `Invalid`.
pub(crate) fn code_for_verdict(verdict: Verdict, interrupted: bool) -> u8 {
    match verdict {
        Verdict::Invalid => INVALID,
        _ if interrupted => INTERRUPTED,
        Verdict::HarnessError => HARNESS_ERROR,
        Verdict::Unknown => UNKNOWN,
        Verdict::Vacuous => VACUOUS,
        Verdict::Valid => VALID,
    }
}

/// Returns the exit code for an error: 254 for a usage error, 255 otherwise.
pub(crate) fn code_for_error(error: &anyhow::Error) -> u8 {
    if error.downcast_ref::<UsageError>().is_some() { USAGE } else { HARNESS_ERROR }
}

/// An error in the user's arguments or input files, with a hint for fixing it.
#[derive(Debug)]
pub(crate) struct UsageError {
    message: String,
    hint: String,
}

impl UsageError {
    /// Returns advice on fixing the error; empty if the message already contains it.
    pub(crate) fn hint(&self) -> &str {
        &self.hint
    }
}

impl fmt::Display for UsageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for UsageError {}

/// Creates a [`UsageError`] with a hint, wrapped in an `anyhow::Error`.
pub(crate) fn usage(message: impl Into<String>, hint: impl Into<String>) -> anyhow::Error {
    UsageError { message: message.into(), hint: hint.into() }.into()
}
