//! The events of a quorum node's trace, either parsed from a file or passed in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// An interned key, node name or value id. Equal strings in one set of traces share an allocation.
pub type InternedName = Arc<str>;

/// A version of a key's value. The derived order matches the store's: counter, node name
/// (bytewise), incarnation, sequence.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TraceVersion {
    /// The version's logical timestamp. The coordinator chooses one higher than any that it has
    /// seen.
    pub counter: u64,
    /// The coordinator that created the version.
    pub node: InternedName,
    /// The coordinator's incarnation.
    pub incarnation: u64,
    /// Sequence number of the version within the coordinator's incarnation.
    pub sequence: u64,
}

/// The version vector of a write: a count for each (node, incarnation) pair, which includes the
/// write itself. Empty if the store does not use version vectors.
pub type TraceVersionVector = BTreeMap<(InternedName, u64), u64>;

/// Returns whether version vector `a` equals or dominates `b`.
pub(super) fn dominates_or_equals(a: &TraceVersionVector, b: &TraceVersionVector) -> bool {
    b.iter().all(|(actor, count)| a.get(actor).is_some_and(|seen| seen >= count))
}

impl fmt::Display for TraceVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}.{}.{}", self.counter, self.node, self.incarnation, self.sequence)
    }
}

/// One incarnation of a quorum node, from its `start` event until it exits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct QuorumIncarnation {
    pub(super) incarnation: u64,
    pub(super) settings: QuorumTraceSettings,
}

/// The settings of a quorum node that the trace checker needs, as logged when the node starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumTraceSettings {
    /// Replicas per key.
    pub n: u64,
    /// Number of replies that a get waits for.
    pub r: u64,
    /// Number of durable acknowledgements that a put or a write-back waits for.
    pub w: u64,
    /// Whether a get writes its result back to the replicas before returning.
    pub write_back: bool,
    /// The longest interval between anti-entropy exchanges of a pair of replicas; `None` if the
    /// store only uses read repair.
    pub anti_entropy_ms: Option<u64>,
    /// Whether removing tombstones cannot bring back old values or lose new ones. That requires two
    /// things: a tombstone is kept until no older version can arrive, and later writes still get a
    /// higher version than it had.
    pub reaps_safely: bool,
    /// Whether a new write is guaranteed a higher version than any that a majority of the replicas
    /// already store. The guarantee must hold even with skewed clocks or after a deletion.
    pub counts_on: bool,
    /// The names of all cluster members.
    pub members: BTreeSet<InternedName>,
}

impl QuorumTraceSettings {
    /// Returns whether the node removes ("reaps") tombstones safely in these modes. Besides the
    /// `safe` reaping mode, a write must choose its version by reading from a majority. With wall
    /// clocks or per-coordinator counters, a later write could get a lower version.
    pub fn reaps_safely(versioning_mode: &str, reaping_mode: &str) -> bool {
        reaping_mode == "safe" && writes_read_majority_first(versioning_mode)
    }

    /// Returns whether, in these modes, a new write is guaranteed a higher version than any that a
    /// majority of the replicas already store. See [`QuorumTraceSettings::counts_on`].
    pub fn has_monotonic_versions(versioning_mode: &str, reaping_mode: &str) -> bool {
        writes_read_majority_first(versioning_mode) && matches!(reaping_mode, "safe" | "never")
    }

    /// Returns the number of replicas that must reply with the newest version before a get may skip
    /// writing that version back.
    ///
    /// The result is `N - min(R, majority) + 1`, so that every later get (R replies) and every
    /// later put (which reads versions from a majority) reaches one of those replicas. `N - R + 1`
    /// would cover only gets.
    pub(super) fn min_replies_to_skip_write_back(&self) -> u64 {
        let majority = self.n / 2 + 1;
        self.n.saturating_sub(self.r.min(majority)).saturating_add(1)
    }
}

/// Returns whether, in this mode, a write first reads the versions from a majority of the replicas
/// and then chooses a higher one.
fn writes_read_majority_first(versioning_mode: &str) -> bool {
    matches!(versioning_mode, "quorum" | "vector")
}

/// A trace event that a simulated quorum node passes to the checker in memory, without a trace
/// file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InMemoryQuorumEvent {
    /// The start of an incarnation.
    Start(QuorumTraceSettings),
    /// Any event that follows the node's start.
    Then(QuorumEventKind),
}

/// An event in a quorum node's trace, with its position and timestamps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct QuorumTraceEvent {
    /// The 1-based line number in the trace file.
    pub(super) line: u64,
    /// Index of the event's incarnation in the [`NodeTrace`](super::read::NodeTrace).
    pub(super) incarnation_index: usize,
    /// Time on the host's monotonic clock, with the node's clock offset removed.
    pub(super) mono_ns: u64,
    /// Lamport timestamp, above that of every event that happened before this one.
    pub(super) lamport: u64,
    pub(super) kind: QuorumEventKind,
}

/// The kind and payload of a quorum trace event. Operation numbers restart in each incarnation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QuorumEventKind {
    /// The first event of an incarnation.
    Start,
    /// The coordinator assigned a version to a write.
    Assign {
        /// The coordinator's sequence number for the client operation. Numbering starts anew after
        /// a restart.
        op: u64,
        /// The key being written.
        key: InternedName,
        /// The assigned version.
        version: TraceVersion,
        /// A short identifier that stands for the written value in the trace.
        value: InternedName,
        /// The write's version vector, including the write itself.
        vector: TraceVersionVector,
        /// Arrival time of the client's request on the host's monotonic clock, if traced.
        begun_ns: Option<u64>,
    },
    /// The replica holds this version durably.
    Put {
        /// The stored key.
        key: InternedName,
        /// The stored version.
        version: TraceVersion,
        /// A short id of the stored value.
        value: InternedName,
        /// Whether the version was recovered from the log at start-up.
        replayed: bool,
        /// The version vector of the write.
        vector: TraceVersionVector,
    },
    /// The replica garbage-collected a tombstone, so it no longer stores any version of the key.
    Reap {
        /// The deleted key.
        key: InternedName,
        /// The tombstone's version.
        version: TraceVersion,
        /// Whether the node replayed this tombstone removal from its log at start-up.
        replayed: bool,
    },
    /// The coordinator collected the replies that determine a get's result.
    Get {
        /// The coordinator's sequence number for the client operation. Numbering starts anew after
        /// a restart.
        op: u64,
        /// The key being read.
        key: InternedName,
        /// The replies of the R replicas.
        replies: Vec<ReplicaReadReply>,
    },
    /// The coordinator decided whether a get needs a write-back.
    WriteBack {
        /// The coordinator's sequence number for the client operation. Numbering starts anew after
        /// a restart.
        op: u64,
        /// Whether the get must write the newest version back to the replicas. It need not if
        /// enough of them replied with that version.
        needed: bool,
    },
    /// The coordinator responded to the client.
    Done(QuorumCompletion),
}

/// A replica's reply to a get.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaReadReply {
    /// The replica that replied.
    pub node: InternedName,
    /// The replica's version, or `None` if it never held the key.
    pub version: Option<TraceVersion>,
}

/// The completion of a client operation at its coordinator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumCompletion {
    /// The coordinator's sequence number for the client operation. Numbering starts anew after a
    /// restart.
    pub op: u64,
    /// Whether the operation is a put or a get.
    pub f: QuorumFunction,
    /// The key that was written or read.
    pub key: InternedName,
    /// The outcome reported to the client.
    pub outcome: QuorumOperationOutcome,
    /// The version written or returned.
    pub version: Option<TraceVersion>,
    /// Replicas that the coordinator knows to have durably stored `version` or a newer one.
    pub acks: Vec<InternedName>,
}

/// The kind of a client operation in a quorum trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuorumFunction {
    /// A write or a delete.
    Put,
    /// A read.
    Get,
}

impl QuorumFunction {
    /// Parses the `f` field of a trace line; `None` for a name from a newer format. A delete counts
    /// as a put, so every rule on puts also covers deletes.
    pub fn from_name(name: &str) -> Option<QuorumFunction> {
        match name {
            "put" | "delete" => Some(QuorumFunction::Put),
            "get" => Some(QuorumFunction::Get),
            _ => None,
        }
    }
}

/// The outcome that a coordinator reported to the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuorumOperationOutcome {
    /// The operation took effect.
    Ok,
    /// The operation definitely did not take effect.
    Failed,
    /// The operation may or may not have taken effect.
    Unknown,
}

impl QuorumOperationOutcome {
    /// Parses the `outcome` field of a trace line; `None` for a name from a newer format.
    pub fn from_name(name: &str) -> Option<QuorumOperationOutcome> {
        match name {
            "ok" => Some(QuorumOperationOutcome::Ok),
            "failed" => Some(QuorumOperationOutcome::Failed),
            "unknown" => Some(QuorumOperationOutcome::Unknown),
            _ => None,
        }
    }
}
