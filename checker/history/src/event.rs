//! Defines one line of a history file, keeping both known and unknown fields.
//!
//! checker/docs/history.md specifies the format. The event types mean the same as in Jepsen.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::mark::{FaultStageEvent, HarnessEvent};

/// Jepsen's `:type`: whether a line is an invocation, or which kind of completion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EventType {
    /// The operation starts. Timestamped just before the request is written to the socket.
    Invoke,
    /// The operation took effect, and the value is its result.
    Ok,
    /// The operation definitely did not take effect and never will.
    Fail,
    /// The operation is indeterminate: it may take effect at any later time, or never. Non-client
    /// events also have this type.
    Info,
}

/// The source of an event: a client process, identified by its number as in Jepsen, or a named
/// actor such as `nemesis` or `harness`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(untagged)]
pub enum EventProcess {
    /// A client process. After an `info` completion, the client continues under a new number.
    Client(u64),
    /// A source of events that is not a client, such as `nemesis` or `harness`.
    Named(String),
}

impl fmt::Display for EventProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            EventProcess::Client(number) => write!(f, "{number}"),
            EventProcess::Named(name) => f.write_str(name),
        }
    }
}

/// One line of a history file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HistoryEvent {
    /// Identifies the event; ordering is by time. 0 if an external file has no index.
    #[serde(default)]
    pub index: u64,
    /// Timestamp in nanoseconds, on the clock that the header describes.
    pub time: u64,
    /// Whether this is an invocation, or which kind of completion.
    #[serde(rename = "type")]
    pub kind: EventType,
    /// The client process or named actor that caused the event.
    pub process: EventProcess,
    /// Name of the operation or non-client event: `read`, `write`, `partition`, `phase`, …
    #[serde(deserialize_with = "super::line::deserialize_name")]
    pub f: String,
    /// The key acted on. Absent for non-client events and whole-store operations.
    #[serde(
        default,
        deserialize_with = "super::line::optional_name",
        skip_serializing_if = "Option::is_none"
    )]
    pub key: Option<String>,
    /// The argument of an invocation, or the result of an `ok` completion.
    #[serde(default)]
    pub value: Value,
    /// The node that the request was sent to.
    #[serde(
        default,
        deserialize_with = "super::line::optional_name",
        skip_serializing_if = "Option::is_none"
    )]
    pub node: Option<String>,
    /// The cause of a `fail` or `info`, such as `{"kind": "timeout", …}`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Value>,
    /// All other fields, unchanged.
    #[serde(flatten)]
    pub extra: Map<String, Value>,
}

impl HistoryEvent {
    /// Builds the line for an event of the harness.
    pub fn from_harness(index: u64, time: u64, event: &HarnessEvent) -> HistoryEvent {
        let (f, value) = event.to_name_and_value();
        HistoryEvent::from_actor(index, time, "harness", f, value)
    }

    /// Builds the line for a stage of a fault of this `kind`.
    pub fn from_nemesis(
        index: u64,
        time: u64,
        kind: &str,
        stage: &FaultStageEvent,
    ) -> HistoryEvent {
        let value = serde_json::to_value(stage).expect("a stage has only strings as keys");
        HistoryEvent::from_actor(index, time, "nemesis", kind.to_owned(), value)
    }

    /// Returns the kind of the error, such as `timeout`.
    pub fn error_kind(&self) -> Option<&str> {
        self.error.as_ref()?["kind"].as_str()
    }

    /// Returns the message of the error.
    pub fn error_message(&self) -> Option<&str> {
        self.error.as_ref()?["message"].as_str()
    }

    fn from_actor(index: u64, time: u64, actor: &str, f: String, value: Value) -> HistoryEvent {
        HistoryEvent {
            index,
            time,
            kind: EventType::Info,
            process: EventProcess::Named(actor.to_owned()),
            f,
            key: None,
            value,
            node: None,
            error: None,
            extra: Map::new(),
        }
    }
}
