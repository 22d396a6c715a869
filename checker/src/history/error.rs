//! What can be wrong with a history file, and where.

use std::fmt;
use std::io;

use super::event::EventType;

/// A history that cannot be read: the place and the reason.
#[derive(Debug, thiserror::Error)]
pub struct ReadError {
    /// The line, counted from 1.
    pub line: u64,
    /// The column in bytes, counted from 1, where the text itself is wrong.
    pub column: Option<usize>,
    /// The operation, counted from 0 in the file's order, where the format counts operations rather
    /// than lines.
    pub operation: Option<u64>,
    /// What is wrong.
    #[source]
    pub kind: ReadErrorKind,
}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Nothing of it is a line.
        if let ReadErrorKind::Binary(_) | ReadErrorKind::Foreign(_) | ReadErrorKind::Meaning(_) =
            self.kind
        {
            return self.kind.fmt(f);
        }
        write!(f, "line {}", self.line)?;
        if let Some(column) = self.column {
            write!(f, ", column {column}")?;
        }
        if let Some(operation) = self.operation {
            write!(f, ", operation {operation}")?;
        }
        write!(f, ": {}", self.kind)
    }
}

/// What is wrong with a line.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReadErrorKind {
    /// The source could not be read.
    #[error("cannot read the history: {0}")]
    Io(#[from] io::Error),
    /// Not the JSON of an event.
    #[error("invalid history event: {0}")]
    Json(String),
    /// Not the JSON of a whole operation, in a file with one operation per line.
    #[error("invalid operation record: {0}")]
    Row(String),
    /// No binary history, or a damaged one.
    #[error(
        "cannot read the binary history: {0}; use the JSON lines file that it was created from"
    )]
    Binary(String),
    /// A file of another kind: what it is, and what to do with it.
    #[error("this file is not a history: it is {0}")]
    Foreign(String),
    /// Not EDN.
    #[error("invalid EDN: {0}")]
    Edn(String),
    /// EDN, or a line of a log, that is no operation of a history.
    #[error("invalid operation: {0}")]
    Operation(String),
    /// What the user says of the file cannot be.
    #[error("{0}")]
    Meaning(String),
    /// An operation whose text is past [`LINE_BYTES_MAX`](super::read::LINE_BYTES_MAX).
    #[error("the operation is longer than {limit} bytes")]
    OperationTooLong {
        /// The bound.
        limit: usize,
    },
    /// Some operations have an `:index`, this one does not, or the other way round.
    #[error(
        "only some operations have an `:index`; add it to all operations or remove it from all"
    )]
    PartialIndices,
    /// Two operations of one index.
    #[error("two operations have the same `:index`, {index}")]
    DuplicateIndex {
        /// The index.
        index: u64,
    },
    /// A line past [`LINE_BYTES_MAX`](super::read::LINE_BYTES_MAX), which is refused before it is
    /// stored.
    #[error("the line is longer than {limit} bytes")]
    LineTooLong {
        /// The bound.
        limit: usize,
    },
    /// A header of another format.
    #[error(
        "the history has format version {found}, but this Squall reads version {supported}; use \
         the Squall release that wrote the history"
    )]
    FormatVersion {
        /// What the header says.
        found: u32,
        /// What we read.
        supported: u32,
    },
    /// Two open operations of one process.
    #[error(
        "process {process} invokes `{f}` while its operation from line {open_line} is still \
         pending; a process can run only one operation at a time"
    )]
    TwoOpenOperations {
        /// The process.
        process: u64,
        /// The second operation.
        f: String,
        /// The line of the first invocation.
        open_line: u64,
    },
    /// An invocation by a process that ended.
    #[error(
        "process {process} invokes `{f}` after its previous operation ended in `info` on line \
         {retired_line}; after `info`, a client must continue under a new process number"
    )]
    RetiredProcess {
        /// The process.
        process: u64,
        /// The operation.
        f: String,
        /// The line of the `info`.
        retired_line: u64,
    },
    /// What is wrong with an event of a client that the file calls by name.
    #[error("{0}")]
    OfClient(String),
    /// A completion of nothing.
    #[error("process {process} has a completion (`{kind}`) but no pending invocation", kind = kind_name(*.kind))]
    NothingOpen {
        /// The process.
        process: u64,
        /// What the line says.
        kind: EventType,
    },
    /// A completion of something else.
    #[error(
        "process {process} completes an operation with {field} `{found}`, but its invocation on \
         line {invoke_line} has `{expected}`"
    )]
    OtherOperation {
        /// The process.
        process: u64,
        /// `function` or `key`.
        field: &'static str,
        /// What the completion says.
        found: String,
        /// What the invocation says.
        expected: String,
        /// The invocation's line.
        invoke_line: u64,
    },
    /// A read that says that it saw something, but not what.
    #[error(
        "process {process} completes its `read` from line {invoke_line} with `ok` but no `value`; \
         use `null` for a read that found no value"
    )]
    ReadWithoutValue {
        /// The process.
        process: u64,
        /// The invocation's line.
        invoke_line: u64,
    },
    /// A write of one value that is acknowledged as a write of another.
    #[error(
        "process {process} completes its `write` with value {found}, but its invocation on line \
         {invoke_line} has value {expected}"
    )]
    OtherValue {
        /// The process.
        process: u64,
        /// What the completion says.
        found: String,
        /// What the invocation says.
        expected: String,
        /// The invocation's line.
        invoke_line: u64,
    },
    /// A process whose time runs backwards.
    #[error(
        "process {process} invokes `{f}` at {invoked_ns} ns, before its previous operation \
         completed (line {completed_line}, at {completed_ns} ns); a process can run only one \
         operation at a time"
    )]
    InvokedBeforeCompleted {
        /// The process.
        process: u64,
        /// The operation.
        f: String,
        /// The invocation's time.
        invoked_ns: u64,
        /// The line of the completion before it.
        completed_line: u64,
        /// That completion's time.
        completed_ns: u64,
    },
    /// A completion before its invocation.
    #[error(
        "process {process} completes an operation at {completed_ns} ns, before it was invoked \
         (line {invoke_line}, at {invoked_ns} ns)"
    )]
    CompletedBeforeInvoked {
        /// The process.
        process: u64,
        /// The completion's time.
        completed_ns: u64,
        /// The invocation's time.
        invoked_ns: u64,
        /// The invocation's line.
        invoke_line: u64,
    },
    /// A time past 146 years.
    #[error(
        "time {time_ns} ns exceeds the limit of 2^62 ns; times must be nanoseconds since the \
         start of the run"
    )]
    TimeTooLarge {
        /// The time.
        time_ns: u64,
    },
    /// A value that is nested too deep to be compared.
    #[error("the value is nested more than {limit} levels deep")]
    ValueTooDeep {
        /// The bound.
        limit: usize,
    },
    /// More names than the compact form can number.
    #[error("the history exceeds the limit of {limit} {what}")]
    TooMany {
        /// What there is too much of.
        what: &'static str,
        /// The bound.
        limit: u64,
    },
}

fn kind_name(kind: EventType) -> &'static str {
    match kind {
        EventType::Invoke => "invoke",
        EventType::Ok => "ok",
        EventType::Fail => "fail",
        EventType::Info => "info",
    }
}
