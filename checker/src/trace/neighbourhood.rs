//! The events and messages around a violation, as input for a space-time diagram.
//!
//! Each node has a lane. `events` are in Lamport order, so drawing them in sequence never makes an
//! arrow point backwards, even with clock skew; `time_ns` only labels the axis. Strings contain
//! unescaped names and keys from the store, so the renderer must escape them.

use serde::{Deserialize, Serialize};

/// The events and messages around a violation, for a space-time diagram.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpaceTimeDiagram {
    /// One lane per node, sorted by name, including nodes without events.
    pub lanes: Vec<DiagramLane>,
    /// The events, in causal order.
    pub events: Vec<DiagramEvent>,
    /// The messages whose send or receive event is in `events`.
    pub messages: Vec<DiagramMessage>,
}

/// One node's lane in a space-time diagram.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiagramLane {
    /// The node's name.
    pub node: String,
    /// The node's member name at the time, if different. A wiped node rejoins under a new name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
}

/// A trace event, drawn on its node's line in a space-time diagram.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiagramEvent {
    /// Index into [`SpaceTimeDiagram::lanes`].
    pub lane: usize,
    /// The 1-based line number in the node's trace.
    pub line: u64,
    /// Time since the start of the history; negative for earlier events.
    pub time_ns: i64,
    /// The Lamport timestamp.
    pub lamport: u64,
    /// The event kind, which selects the symbol: `start`, `vote`, `role`, `append`, `truncate`,
    /// `fsync`, `commit`, `apply`, `snapshot`, `config`, `ack`, `read`, `send`, `receive` or
    /// `health`.
    pub kind: String,
    /// A short label for the diagram, such as `commit 7 t3` for index 7 in term 3.
    #[serde(default)]
    pub label: String,
    /// A one-line description of the event.
    pub text: String,
    /// Whether this is one of the events that demonstrate the violation, rather than just context.
    pub breaks: bool,
}

/// A message between two nodes, drawn as an arrow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiagramMessage {
    /// The sender's lane; `None` if the sender is not a node of this run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<usize>,
    /// The receiver's lane; `None` if the receiver is not a node of this run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<usize>,
    /// Index of the `send` event in [`SpaceTimeDiagram::events`]; `None` if it is not included.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sent: Option<usize>,
    /// Index of the `receive` event in [`SpaceTimeDiagram::events`]; `None` if it is not included
    /// or the message was lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub received: Option<usize>,
    /// The message type, such as `vote request` or `append reply`.
    pub kind: String,
    /// The Raft term that the message carries.
    pub term: u64,
}
