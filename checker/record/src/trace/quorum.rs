//! The events in the trace of a quorum node.

use serde::{Deserialize, Serialize};

use super::{SharedStr, TraceId, TraceOutcome, ValueVersion, VersionVector};

/// An event in the trace of a quorum node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum QuorumEvent {
    /// A quorum node begins to serve.
    Start(QuorumStartEvent),
    /// The node that coordinates a write chose its version. No replica has been sent the value yet.
    Assign {
        /// The operation ID.
        op: TraceId,
        /// The key being written.
        key: SharedStr,
        /// The assigned version.
        version: ValueVersion,
        /// Identifies the value: the value itself, or the checksum of a long one.
        value_id: SharedStr,
        /// The write's version vector, which covers the write itself and those that it supersedes.
        /// Empty unless the store runs with `--versions vector`.
        #[serde(default, skip_serializing_if = "VersionVector::is_empty")]
        vector: VersionVector,
        /// Arrival time of the request, on this node's monotonic clock.
        #[serde(skip_serializing_if = "Option::is_none")]
        begun_ns: Option<u64>,
    },
    /// A replica stored a version durably and serves it from now on.
    Put {
        /// The stored key.
        key: SharedStr,
        /// The stored version.
        version: ValueVersion,
        /// Identifies the value: the value itself, or the checksum of a long one.
        value_id: SharedStr,
        /// Always true, because the event is written after the fsync returns.
        durable: bool,
        /// True if the event is emitted while the replica replays its log after a restart. This is
        /// needed because the node may have crashed after the fsync but before it traced the write.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        replayed: bool,
        /// The write's version vector, which covers the write itself and those that it supersedes.
        /// Empty unless the store runs with `--versions vector`.
        #[serde(default, skip_serializing_if = "VersionVector::is_empty")]
        vector: VersionVector,
    },
    /// A replica durably removed a tombstone and stores nothing for the key.
    Reap {
        /// The deleted key.
        key: SharedStr,
        /// The tombstone's version.
        version: ValueVersion,
        /// True if the event is emitted while the replica replays its log after a restart. It still
        /// precedes any later put in the trace.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        replayed: bool,
    },
    /// A coordinator durably stored a write for later delivery (hinted handoff), because one of the
    /// key's replicas did not acknowledge it. Reads do not see such hints.
    HintStore {
        /// The home replica that the hint is for.
        to: SharedStr,
        /// The key of the hinted write.
        key: SharedStr,
        /// The version of the hinted write.
        version: ValueVersion,
    },
    /// A coordinator sends stored hints to their home replica (hinted handoff).
    HintSend {
        /// The receiving home replica.
        to: SharedStr,
        /// The key of the hinted writes.
        key: SharedStr,
        /// The newest version sent.
        version: ValueVersion,
    },
    /// Anti-entropy (background synchronisation) sent another replica of a key the versions that it
    /// lacked, and that replica stored them durably.
    Repair {
        /// The repaired replica.
        to: SharedStr,
        /// The repaired key.
        key: SharedStr,
        /// The newest version that the replica lacked.
        version: ValueVersion,
    },
    /// A get collected its read quorum.
    Get {
        /// The operation ID.
        op: TraceId,
        /// The key being read.
        key: SharedStr,
        /// The replies that make up the read quorum, in order of arrival.
        replies: Vec<TracedReply>,
    },
    /// A read decided whether it needs read repair, that is, whether to write the newest version to
    /// the replicas before it returns.
    WriteBack {
        /// The operation ID.
        op: TraceId,
        /// The key being read.
        key: SharedStr,
        /// The newest version among the replies.
        version: ValueVersion,
        /// True if a write-back is needed, because too few replies carried the newest version.
        needed: bool,
        /// Number of replicas that replied with `version`.
        holders: u64,
    },
    /// The coordinator answers an operation.
    Done(QuorumCompletion),
    /// An event from a newer trace format.
    #[serde(other)]
    Other,
}

/// The settings with which a quorum node begins to serve.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct QuorumStartEvent {
    /// Replicas per key.
    pub n: u64,
    /// Number of replies that a get waits for.
    pub r: u64,
    /// Number of durable acknowledgements that a put waits for.
    pub w: u64,
    /// Whether a get writes back the value it is about to return.
    pub write_back: bool,
    /// The version scheme: `quorum`, `wall-clock`, `coordinator-local`, `hlc` or `vector`.
    #[serde(default)]
    pub versions: SharedStr,
    /// The tombstone removal policy: `safe`, `grace` or `never`.
    #[serde(default)]
    pub reaping: SharedStr,
    /// Maximum time between anti-entropy rounds for a pair of replicas; 0 if disabled.
    #[serde(default)]
    pub anti_entropy_ms: u64,
    /// All members, sorted.
    pub members: Vec<SharedStr>,
    /// The time namespace's monotonic clock offset. Subtract it from every `mono_ns`.
    #[serde(default)]
    pub mono_offset_ns: i64,
}

/// The completion of a client operation at its coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct QuorumCompletion {
    /// The operation ID.
    pub op: TraceId,
    /// The kind of request.
    pub f: QuorumFunction,
    /// The operation's key.
    pub key: SharedStr,
    /// The outcome reported to the client.
    pub outcome: TraceOutcome,
    /// The version written or returned.
    pub version: Option<ValueVersion>,
    /// Replicas known to hold that version, or a newer one, durably.
    pub acks: Vec<SharedStr>,
}

/// One replica's reply in the read quorum of a get.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TracedReply {
    /// The replica's name.
    pub node: SharedStr,
    /// The replica's newest version; `None` if it stores nothing for the key.
    pub version: Option<ValueVersion>,
    /// The replica's other concurrent versions, in the `vector` scheme.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub siblings: Vec<ValueVersion>,
}

/// The kind of a client operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum QuorumFunction {
    /// Writes a value.
    Put,
    /// Writes a tombstone.
    Delete,
    /// Reads a value.
    Get,
    /// An operation from a newer trace format.
    #[serde(other)]
    Other,
}

impl QuorumFunction {
    /// Returns whether the operation creates a version.
    pub fn is_write(self) -> bool {
        matches!(self, QuorumFunction::Put | QuorumFunction::Delete)
    }
}
