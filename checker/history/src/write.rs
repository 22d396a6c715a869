//! Serialises the lines of a history file. The recorder writes two per operation while the workload
//! runs.
//!
//! [`OperationLine`] is a borrowed [`HistoryEvent`] without any [`serde_json::Value`], so a line
//! takes one pass and no allocation. Keys, values and node errors are untrusted; serde_json escapes
//! them, so a line never contains a newline.

use serde::Serialize;

use super::event::{EventType, HistoryEvent};
use super::mark::HistoryHeader;

/// The invocation or completion line of a client operation, borrowed for writing.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct OperationLine<'a> {
    /// Identifies the event. Events are ordered by time, not by index.
    pub index: u64,
    /// Time in nanoseconds on the clock that the header names.
    #[serde(rename = "time")]
    pub time_ns: u64,
    /// The event type: `invoke`, `ok`, `fail` or `info`.
    #[serde(rename = "type")]
    pub kind: EventType,
    /// The logical process that issued the operation.
    pub process: u64,
    /// The function name, such as `read` or `write`.
    pub f: &'a str,
    /// The operation's key, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<&'a str>,
    /// The argument of an invocation, or the result of a completion.
    pub value: OperationLineValue<'a>,
    /// The node to which the request was sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<&'a str>,
    /// The reason for a `fail` or `info`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<LineError<'a>>,
}

/// The `value` field of an operation line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum OperationLineValue<'a> {
    /// `null`: no argument or no result.
    Null,
    /// An integer.
    Number(i64),
    /// A string.
    Text(&'a str),
    /// The `[expected, new]` pair of a compare-and-set. `None` is written as null.
    Pair(Option<i64>, i64),
    /// A list of integers.
    List(&'a [i64]),
}

/// The `error` field of an operation line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct LineError<'a> {
    /// A single word that classifies the error, such as `timeout`.
    pub kind: &'a str,
    /// A human-readable description; omitted if empty.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub message: &'a str,
    /// The value that was found instead of the expected one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seen: Option<OperationLineValue<'a>>,
}

/// Appends the header to `out` as one JSON line.
pub fn write_header(out: &mut Vec<u8>, header: &HistoryHeader) {
    write_line(out, header);
}

/// Appends an arbitrary event, such as a non-client or imported one, as one JSON line.
pub fn write_event(out: &mut Vec<u8>, event: &HistoryEvent) {
    write_line(out, event);
}

/// Appends a change feed event. `body` has all fields except the index, time, type and process.
pub fn write_feed(
    out: &mut Vec<u8>,
    (index, time): (u64, u64),
    process: &str,
    body: &serde_json::Map<String, serde_json::Value>,
) {
    #[derive(Serialize)]
    struct FeedEventLine<'a> {
        index: u64,
        time: u64,
        r#type: &'static str,
        process: &'a str,
        #[serde(flatten)]
        body: &'a serde_json::Map<String, serde_json::Value>,
    }
    write_line(out, &FeedEventLine { index, time, r#type: "feed", process, body });
}

/// Appends an invocation or completion to `out` as one JSON line.
pub fn write_operation(out: &mut Vec<u8>, line: &OperationLine<'_>) {
    write_line(out, line);
}

fn write_line(out: &mut Vec<u8>, line: &impl Serialize) {
    serde_json::to_writer(&mut *out, line)
        .expect("writing to a Vec cannot fail, and all keys are strings");
    out.push(b'\n');
}
