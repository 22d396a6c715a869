//! Errors from reading a node's trace.

use std::fmt;
use std::io;

use crate::escape::printable;

/// Maximum number of characters of trace text that an error message quotes.
pub(super) const ERROR_CHARS_MAX: usize = 200;

/// The first unreadable line of a trace. The events before it are still checked.
#[derive(Debug, thiserror::Error)]
pub struct TraceError {
    /// The 1-based line number.
    pub line: u64,
    /// The reason why the line is unreadable.
    #[source]
    pub kind: TraceErrorKind,
}

impl fmt::Display for TraceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, self.kind)
    }
}

/// The reason why a trace line is unreadable.
#[derive(Debug, thiserror::Error)]
pub enum TraceErrorKind {
    /// The source could not be opened or read.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The line exceeds [`LINE_BYTES_MAX`](crate::history::read::LINE_BYTES_MAX) and is rejected
    /// without being stored.
    #[error("the line is longer than {limit} bytes")]
    LineTooLong {
        /// The maximum line length in bytes.
        limit: usize,
    },
    /// The line is not valid JSON for a trace event.
    #[error("the line is not a valid trace event: {0}")]
    Json(String),
    /// The event belongs to another node's trace.
    #[error("the event belongs to another node, `{found}`")]
    OtherNode {
        /// The node named in the event.
        found: String,
    },
    /// The operation id is not `<node>/<incarnation>/<number>` for this node and incarnation.
    #[error("`{op}` is not an operation of this incarnation of the node")]
    OtherOperation {
        /// The rejected operation id.
        op: String,
    },
    /// An incarnation does not begin with `start` or `raft_start`.
    #[error("incarnation {incarnation} does not begin with a `start` event")]
    NoStart {
        /// The incarnation number on the line.
        incarnation: u64,
    },
    /// A restarted node's incarnation number is not higher than the one before the restart.
    #[error("incarnations are out of sequence: {found} follows {before}")]
    OldIncarnation {
        /// The incarnation number on the line.
        found: u64,
        /// The incarnation number that came earlier in the trace.
        before: u64,
    },
    /// Sequence numbers are not consecutive, so events are missing or duplicated.
    #[error("event {found} follows event {before}; lines are missing or duplicated")]
    Gap {
        /// The sequence number on the line.
        found: u64,
        /// The previous sequence number.
        before: u64,
    },
}

impl TraceErrorKind {
    /// Wraps the parser's reason for rejecting a line, which may quote that line.
    pub(super) fn from_reason(reason: String) -> TraceErrorKind {
        TraceErrorKind::Json(printable(&reason, ERROR_CHARS_MAX))
    }
}
