//! The traces of the built-in stores: one file per node, with one JSON object per line.
//!
//! Nodes write these types, the simulator passes them in memory, and the checker reads them.
//! `node/tests/golden` has a line of every kind and form. A reader ignores unknown fields, and
//! reads an unknown kind or keyword as `Other`.

mod id;
mod line;
pub mod quorum;
pub mod raft;
#[cfg(test)]
mod tests;
mod vector;
mod version;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use self::id::TraceId;
pub use self::line::{TraceEntry, TraceLine, host_time_ns, read_entries, sniff_kind};
use self::quorum::QuorumEvent;
use self::raft::RaftEvent;
pub use self::vector::VersionVector;
pub use self::version::ValueVersion;

/// A cheaply cloned, reference-counted string for keys, values and node names.
pub type SharedStr = Arc<str>;

/// An event in the trace of either store.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(untagged)]
pub enum NodeTraceEvent {
    /// An event of a quorum node.
    Quorum(QuorumEvent),
    /// An event of a Raft node.
    Raft(RaftEvent),
}

impl NodeTraceEvent {
    /// If the event starts an incarnation, returns the offset of its monotonic clock.
    pub fn mono_offset_ns(&self) -> Option<i64> {
        match self {
            NodeTraceEvent::Quorum(QuorumEvent::Start(start)) => Some(start.mono_offset_ns),
            NodeTraceEvent::Raft(RaftEvent::Start(start)) => Some(start.mono_offset_ns),
            _ => None,
        }
    }
}

/// The outcome that a node reported to a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum TraceOutcome {
    /// The operation took effect.
    Ok,
    /// The operation did not take effect and never will.
    Failed,
    /// The operation may or may not take effect.
    Unknown,
    /// An outcome from a newer trace format.
    #[serde(other)]
    Other,
}
