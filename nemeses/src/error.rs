//! Defines the error type for injecting and healing faults.
//!
//! A fault that has no eligible target is not an error: see [`crate::FaultSkipReason`].

use std::io;

/// Shorthand for results of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A failure to inject or heal a fault, run a probe or set up the network. The message says what
/// failed; the command-line tool adds the remedy.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A system call failed.
    #[error("cannot {what}: {source}")]
    System {
        /// The attempted action, worded to follow "cannot".
        what: String,
        /// The error from the operating system.
        source: io::Error,
    },
    /// The kernel answered a netlink request with an error.
    #[
        error(
            "the kernel refused to {what}: {source}{}",
            text.as_deref().map(|text| format!(" ({text})")).unwrap_or_default()
        )
    ]
    Refused {
        /// The request, worded to follow "the kernel refused to".
        what: String,
        /// The errno that the kernel returned.
        source: io::Error,
        /// The kernel's message (netlink extended ACK), if any.
        text: Option<String>,
    },
    /// An external program exited with an error.
    #[error("`{program}` failed with {status}: {stderr}")]
    Program {
        /// Path of the program.
        program: String,
        /// The exit status.
        status: String,
        /// The tail of the program's standard error.
        stderr: String,
    },
    /// An action did not finish within its time limit.
    #[error("{what} took longer than {limit_ms} ms")]
    Late {
        /// Description of the operation.
        what: String,
        /// The time limit that was exceeded, in milliseconds.
        limit_ms: u64,
    },
    /// Something that the action needs is missing or invalid. The message says what.
    #[error("{0}")]
    Unusable(String),
}

impl Error {
    /// Returns a closure for `map_err` that wraps an OS error with the attempted action.
    pub(crate) fn wrap_os_error<E: Into<io::Error>>(
        action: impl Into<String>,
    ) -> impl FnOnce(E) -> Error {
        move |source| Error::System { what: action.into(), source: source.into() }
    }
}
