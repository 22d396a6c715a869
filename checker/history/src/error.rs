//! Defines the errors of reading a history file, with their locations.

use std::fmt;
use std::io;

use super::event::EventType;

/// An error in reading a history, with its location in the file.
#[derive(Debug, thiserror::Error)]
pub struct HistoryReadError {
    /// Line number, counted from 1.
    pub line: u64,
    /// Column in bytes, counted from 1, if the error has a position within the line.
    pub column: Option<usize>,
    /// Index of the operation in file order, from 0, for formats that are not line-based.
    pub operation: Option<u64>,
    /// The cause of the error.
    #[source]
    pub kind: ReadErrorKind,
}

impl fmt::Display for HistoryReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // These errors have no line number.
        if let ReadErrorKind::Binary(_)
        | ReadErrorKind::Foreign(_)
        | ReadErrorKind::Meaning(_)
        | ReadErrorKind::Question(_) = self.kind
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

/// The reason why a history cannot be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReadErrorKind {
    /// The source could not be read.
    #[error("cannot read the history: {0}")]
    Io(#[from] io::Error),
    /// The line is not a valid JSON event.
    #[error("invalid history event: {0}")]
    Json(String),
    /// A line of a JSON Lines file does not describe a valid operation.
    #[error("invalid operation record: {0}")]
    Row(String),
    /// The file is not a binary history, or is corrupt.
    #[error(
        "cannot read the binary history: {0}; use the JSON lines file that it was created from"
    )]
    Binary(String),
    /// The file is not a history. The message says what it is and what to do with it.
    #[error("this file is not a history: it is {0}")]
    Foreign(String),
    /// The text is not valid EDN.
    #[error("invalid EDN: {0}")]
    Edn(String),
    /// An EDN form or log line does not describe a valid operation.
    #[error("invalid operation: {0}")]
    Operation(String),
    /// The command-line options that say how to read the file do not match its content.
    #[error("{0}")]
    Meaning(String),
    /// Only the user knows what some names in the file mean.
    #[error("{0}")]
    Question(ReadQuestion),
    /// An operation is longer than [`LINE_BYTES_MAX`](super::read::LINE_BYTES_MAX).
    #[error("the operation is longer than {limit} bytes")]
    OperationTooLong {
        /// Maximum length in bytes.
        limit: usize,
    },
    /// Some operations have an `:index` and others do not.
    #[error(
        "only some operations have an `:index`; add it to all operations or remove it from all"
    )]
    PartialIndices,
    /// Two operations have the same `:index`.
    #[error("two operations have the same `:index`, {index}")]
    DuplicateIndex {
        /// The duplicated index.
        index: u64,
    },
    /// A line exceeds [`LINE_BYTES_MAX`](super::read::LINE_BYTES_MAX); it is rejected before it is
    /// stored.
    #[error("the line is longer than {limit} bytes")]
    LineTooLong {
        /// Maximum length in bytes.
        limit: usize,
    },
    /// The header declares an unsupported format version.
    #[error(
        "the history has format version {found}, but this Squall reads version {supported}; use \
         the Squall release that wrote the history"
    )]
    FormatVersion {
        /// The version in the header.
        found: u32,
        /// The version that this release reads.
        supported: u32,
    },
    /// A process invokes an operation while another one is pending.
    #[error(
        "process {process} invokes `{f}` while its operation from line {open_line} is still \
         pending; a process can run only one operation at a time"
    )]
    TwoOpenOperations {
        /// ID of the offending process.
        process: u64,
        /// Function of the second operation.
        f: String,
        /// The line of the first invocation.
        open_line: u64,
    },
    /// A process invokes an operation after its previous one ended in `info`.
    #[error(
        "process {process} invokes `{f}` after its previous operation ended in `info` on line \
         {retired_line}; after `info`, a client must continue under a new process number"
    )]
    RetiredProcess {
        /// ID of the offending process.
        process: u64,
        /// Function of the new operation.
        f: String,
        /// Line of the `info` completion.
        retired_line: u64,
    },
    /// An error about one client process. The message calls the process by its name in the file,
    /// rather than by the number that Squall assigned to it.
    #[error("{0}")]
    OfClient(String),
    /// A process completes an operation that it never invoked.
    #[error("process {process} has a completion (`{kind}`) but no pending invocation", kind = event_type_name(*.kind))]
    NothingOpen {
        /// ID of the offending process.
        process: u64,
        /// Event type of the completion.
        kind: EventType,
    },
    /// A completion's function or key differs from its invocation's.
    #[error(
        "process {process} completes an operation with {field} `{found}`, but its invocation on \
         line {invoke_line} has `{expected}`"
    )]
    OtherOperation {
        /// ID of the offending process.
        process: u64,
        /// The field that differs: `function` or `key`.
        field: &'static str,
        /// The field's value in the completion.
        found: String,
        /// The field's value in the invocation.
        expected: String,
        /// Line number of the invocation.
        invoke_line: u64,
    },
    /// A read completes with `ok` but has no value.
    #[error(
        "process {process} completes its `read` from line {invoke_line} with `ok` but no `value`; \
         use `null` for a read that found no value"
    )]
    ReadWithoutValue {
        /// ID of the offending process.
        process: u64,
        /// Line number of the invocation.
        invoke_line: u64,
    },
    /// A write completes with a different value from the one it was invoked with.
    #[error(
        "process {process} completes its `write` with value {found}, but its invocation on line \
         {invoke_line} has value {expected}"
    )]
    OtherValue {
        /// ID of the offending process.
        process: u64,
        /// The value in the completion.
        found: String,
        /// The value in the invocation.
        expected: String,
        /// Line number of the invocation.
        invoke_line: u64,
    },
    /// An invocation is timestamped before the previous completion of its process.
    #[error(
        "process {process} invokes `{f}` at {invoked_ns} ns, before its previous operation \
         completed (line {completed_line}, at {completed_ns} ns); a process can run only one \
         operation at a time"
    )]
    InvokedBeforeCompleted {
        /// ID of the offending process.
        process: u64,
        /// Function of the invoked operation.
        f: String,
        /// Timestamp of the invocation.
        invoked_ns: u64,
        /// Line number of the previous completion.
        completed_line: u64,
        /// Timestamp of the previous completion.
        completed_ns: u64,
    },
    /// A completion is timestamped before its invocation.
    #[error(
        "process {process} completes an operation at {completed_ns} ns, before it was invoked \
         (line {invoke_line}, at {invoked_ns} ns)"
    )]
    CompletedBeforeInvoked {
        /// ID of the offending process.
        process: u64,
        /// Timestamp of the completion.
        completed_ns: u64,
        /// Timestamp of the invocation.
        invoked_ns: u64,
        /// Line number of the invocation.
        invoke_line: u64,
    },
    /// A timestamp exceeds 2^62 ns, about 146 years.
    #[error(
        "time {time_ns} ns exceeds the limit of 2^62 ns; times must be nanoseconds since the \
         start of the run"
    )]
    TimeTooLarge {
        /// The offending timestamp.
        time_ns: u64,
    },
    /// A value is nested too deeply to be compared.
    #[error("the value is nested more than {limit} levels deep")]
    ValueTooDeep {
        /// Maximum nesting depth.
        limit: usize,
    },
    /// The history has more names or entries than the compact IDs can represent.
    #[error("the history exceeds the limit of {limit} {what}")]
    TooMany {
        /// The kind of item that exceeds the limit, as a plural noun such as `keys`.
        what: &'static str,
        /// Maximum supported count.
        limit: u64,
    },
}

/// A question about the names in a file, which a `--fields` option answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadQuestion {
    /// What is unclear, in lower case and without a full stop.
    pub problem: String,
    /// The possible answers.
    pub answers: Vec<ReadAnswer>,
    /// Whether the first answer is the likeliest one, and accounts for the whole file.
    pub is_proposal: bool,
}

/// One answer to a [`ReadQuestion`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadAnswer {
    /// When this answer is right. It may be empty.
    pub purpose: String,
    /// The items that it adds to the user's `--fields`.
    pub items: Vec<String>,
    /// The whole option, quoted for a shell.
    pub option: String,
}

impl fmt::Display for ReadQuestion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.problem)?;
        for (index, answer) in self.answers.iter().enumerate() {
            f.write_str(if index == 1 && self.answers.len() == 2 { ", or " } else { "; " })?;
            if !answer.purpose.is_empty() {
                write!(f, "for {}, ", answer.purpose)?;
            }
            write!(f, "type `{}`", answer.option)?;
        }
        Ok(())
    }
}

fn event_type_name(kind: EventType) -> &'static str {
    match kind {
        EventType::Invoke => "invoke",
        EventType::Ok => "ok",
        EventType::Fail => "fail",
        EventType::Info => "info",
    }
}

/// Returns whether `error` may only mean that the JSON `line` ends early, as it does after `1.`.
pub fn is_truncated_json(error: &serde_json::Error, line: &[u8]) -> bool {
    error.is_eof() || error.is_syntax() && error.column() >= line.len()
}
