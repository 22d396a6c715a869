//! Defines a node's status report. It shows application-level health, which a TCP connect cannot:
//! recovery, queue depth and disk latency.

use serde::{Deserialize, Serialize};

use crate::members::SharedStr;

/// A node's response to a `status` request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatusReport {
    /// True once the log is replayed, the incarnation is durable and requests are served.
    pub ready: bool,
    /// Name of the node.
    pub node: SharedStr,
    /// The node's incarnation, from 1.
    pub incarnation: u64,
    /// Number of accepted operations that are not yet answered.
    pub queue_depth: u64,
    /// Peak queue depth in this incarnation.
    pub queue_depth_max: u64,
    /// Duration of the latest log fsync; 0 before the first.
    pub last_fsync_us: u64,
    /// Duration of the slowest log fsync.
    pub slowest_fsync_us: u64,
    /// Number of completed log fsyncs.
    pub fsyncs: u64,
    /// Number of keys stored durably.
    pub keys: u64,
    /// Number of other members with a working link.
    pub peers_connected: u64,
    /// Time since the node began to serve.
    pub uptime_ms: u64,
    /// The node's wall-clock time when it responds, in ns since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wall_ns: Option<u64>,
    /// The node's latest Lamport timestamp.
    pub lamport: u64,
    /// The node's failure domain, if configured (quorum store only).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<SharedStr>,
    /// The node's Raft role, term and log indexes; `None` if the store does not use Raft.
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    pub standing: Option<RaftStatus>,
}

/// The Raft part of a status report: role, term, log indexes and configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftStatus {
    /// This node's member ID.
    pub member: SharedStr,
    /// `follower`, `pre-candidate`, `candidate`, `leader` or `learner`.
    pub role: SharedStr,
    /// The current term.
    pub term: u64,
    /// The leader of the current term, if known.
    pub leader: Option<SharedStr>,
    /// The commit index.
    pub commit: u64,
    /// Index of the last entry applied to the state machine.
    pub applied: u64,
    /// Index of the last log entry.
    pub last: u64,
    /// Term of the last log entry; 0 if there is none.
    #[serde(default)]
    pub last_term: u64,
    /// Index of the last entry that the latest snapshot covers.
    pub snapshot: u64,
    /// Voting members in the latest configuration.
    pub voters: Vec<SharedStr>,
    /// Non-voting members, which only receive entries.
    pub learners: Vec<SharedStr>,
    /// Whether the latest configuration is joint or uncommitted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub changing: bool,
}
