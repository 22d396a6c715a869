//! The errors of built-in clients, and what each one guarantees about its request.

use std::fmt;
use std::io;
use std::time::Duration;

use squall_checker::escape::printable;
use squall_checker::history::mark::REFUSED;
use squall_workloads::{MISMATCH, ObservedValue, OperationError};

use crate::support::secrets::hide;
use crate::support::server_url::WireProtocol;
use crate::support::server_url::credentials::{ServerCredentials, password_variable};

/// The error kind of a request that the server does not implement.
pub(crate) const UNSUPPORTED: &str = "unsupported";

pub(super) const MALFORMED: &str = "malformed-reply";
pub(super) const CONNECTION_LOST: &str = "connection-lost";
pub(crate) const TIMEOUT: &str = "timeout";

/// Why a request or a login did not succeed.
#[derive(Debug)]
pub(crate) struct ProtocolError(Box<ProtocolErrorDetails>);

#[derive(Debug)]
pub(crate) struct ProtocolErrorDetails {
    /// The kind of error in the history.
    pub(crate) kind: &'static str,
    pub(crate) message: String,
    /// What the user must change, if waiting does not help.
    pub(crate) fix: Option<String>,
    /// The server's error code, such as an SQLSTATE.
    pub(super) code: String,
    /// Whether the protocol guarantees that the request had no effect.
    pub(super) is_definite: bool,
    /// Whether the connection is in an unknown state.
    pub(super) breaks_connection: bool,
    /// Whether the node refused because it is a replica.
    pub(crate) is_from_replica: bool,
    /// The value that a compare-and-set found.
    pub(super) seen: Option<ObservedValue>,
}

impl std::ops::Deref for ProtocolError {
    type Target = ProtocolErrorDetails;

    fn deref(&self) -> &ProtocolErrorDetails {
        &self.0
    }
}

impl ProtocolError {
    /// An answer that guarantees that the request had no effect.
    pub(super) fn rejected(kind: &'static str, message: impl Into<String>) -> ProtocolError {
        ProtocolError(Box::new(ProtocolErrorDetails {
            kind,
            message: message.into(),
            fix: None,
            code: String::new(),
            is_definite: true,
            breaks_connection: false,
            is_from_replica: false,
            seen: None,
        }))
    }

    /// An answer that leaves open whether a committing request took effect.
    pub(super) fn ambiguous(message: impl Into<String>) -> ProtocolError {
        ProtocolError::rejected("server-error", message).not_definite()
    }

    /// The lack of a usable answer.
    pub(super) fn broken(kind: &'static str, message: impl Into<String>) -> ProtocolError {
        ProtocolError::rejected(kind, message).not_definite().breaking_connection()
    }

    pub(super) fn malformed(what: impl fmt::Display) -> ProtocolError {
        ProtocolError::broken(MALFORMED, what.to_string())
    }

    pub(super) fn timeout(limit: Duration) -> ProtocolError {
        ProtocolError::broken(TIMEOUT, format!("no reply within {} ms", limit.as_millis()))
    }

    /// A compare-and-set that found another value, which is `seen` if the protocol tells it.
    pub(super) fn mismatch(seen: Option<ObservedValue>) -> ProtocolError {
        let mut error = ProtocolError::rejected(MISMATCH, "");
        error.0.seen = seen;
        error
    }

    pub(super) fn replica(message: impl Into<String>) -> ProtocolError {
        let mut error = ProtocolError::rejected(REFUSED, message);
        error.0.is_from_replica = true;
        error.with_fix("the workloads write, so name the primary instead of a read-only replica")
    }

    /// A login that cannot work until the user changes something.
    pub(super) fn misconfigured(cause: impl Into<String>, fix: impl Into<String>) -> ProtocolError {
        ProtocolError::rejected(REFUSED, cause).with_fix(fix)
    }

    pub(super) fn cleartext_refused() -> ProtocolError {
        ProtocolError::misconfigured(
            "the server asks for the password in clear text without verified TLS",
            "set `tls=verify`, or allow it with `cleartext_password=true`",
        )
    }

    pub(super) fn with_fix(mut self, fix: impl Into<String>) -> ProtocolError {
        self.0.fix = Some(fix.into());
        self
    }

    /// Adds the advice for a wrong or missing password.
    pub(super) fn with_login_fix(self, protocol: WireProtocol) -> ProtocolError {
        let what = match protocol {
            WireProtocol::S3 => "access key and secret key",
            _ => "user and password",
        };
        let variable = password_variable(protocol);
        self.with_fix(format!(
            "give the right {what} in the URL or in `[connection]`; `{variable}` is used only for \
             a `--live` server that you name on the command line, which for a saved run takes \
             `--server URL`"
        ))
    }

    pub(super) fn with_code(mut self, code: impl Into<String>) -> ProtocolError {
        self.0.code = code.into();
        self
    }

    pub(super) fn not_definite(mut self) -> ProtocolError {
        self.0.is_definite = false;
        self
    }

    pub(super) fn breaking_connection(mut self) -> ProtocolError {
        self.0.breaks_connection = true;
        self
    }

    pub(super) fn redacted(
        mut self,
        credentials: &ServerCredentials,
        settings: &super::ProtocolSettings,
    ) -> ProtocolError {
        // The message of a redirect is an address, which a short password may be part of.
        if self.kind != super::REDIRECT {
            let user = settings.user.as_deref().or(settings.protocol.default_user());
            self.0.message = hide(&credentials.redact(std::mem::take(&mut self.0.message), user));
        }
        self
    }

    /// Returns whether the peer may speak another protocol.
    pub(crate) fn suggests_wrong_protocol(&self) -> bool {
        self.fix.is_none() && [MALFORMED, CONNECTION_LOST, TIMEOUT].contains(&self.kind)
    }

    pub(super) fn into_operation_error(self) -> OperationError {
        let ProtocolErrorDetails { kind, message, seen, .. } = *self.0;
        // The history would keep a server's message of any length.
        OperationError { seen, ..OperationError::new(kind, format!("{message:.1000}")) }
    }
}

impl From<io::Error> for ProtocolError {
    fn from(error: io::Error) -> ProtocolError {
        ProtocolError::broken(CONNECTION_LOST, error.to_string())
    }
}

impl fmt::Display for ProtocolError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        printable(&self.message, 400).fmt(formatter)
    }
}
