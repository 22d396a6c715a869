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
    /// Logical counter, above every counter that the coordinator had seen.
    pub counter: u64,
    /// The coordinator that created the version.
    pub node: InternedName,
    /// The coordinator's incarnation.
    pub incarnation: u64,
    /// Sequence number of the version within that incarnation.
    pub sequence: u64,
}

/// A write's version vector, including the write itself: a count per node and incarnation. Empty if
/// versions are totally ordered.
pub type TraceVersionVector = BTreeMap<(InternedName, u64), u64>;

/// Returns whether version vector `a` equals or dominates `b`.
pub(super) fn covers(a: &TraceVersionVector, b: &TraceVersionVector) -> bool {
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

/// The start-up settings of a quorum node that the rules depend on.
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
    /// Whether a tombstone is reaped only when no older version can still arrive, and later
    /// versions always exceed it.
    pub reaps_safely: bool,
    /// Whether a new version exceeds all versions on a majority of the replicas, regardless of
    /// clocks and deletions.
    pub counts_on: bool,
    /// The names of all cluster members.
    pub members: BTreeSet<InternedName>,
}

impl QuorumTraceSettings {
    /// Computes the field [`QuorumTraceSettings::reaps_safely`] from the names of the versioning
    /// and reaping modes. Skewed clocks and per-coordinator counters can make later versions
    /// smaller.
    pub fn reaps_safely(versions: &str, reaping: &str) -> bool {
        reaping == "safe" && uses_majority_read(versions)
    }

    /// Computes the field [`QuorumTraceSettings::counts_on`] from the versioning and reaping modes.
    pub fn has_monotonic_versions(versions: &str, reaping: &str) -> bool {
        uses_majority_read(versions) && matches!(reaping, "safe" | "never")
    }

    /// Returns how many replies must carry the newest version for a get to skip its write-back: N -
    /// min(R, majority) + 1. Every later get (R replies) and put (which reads versions from a
    /// majority) then reaches a holder. N - R + 1 would cover only gets.
    pub(super) fn holders_to_skip_write_back(&self) -> u64 {
        let majority = self.n / 2 + 1;
        self.n.saturating_sub(self.r.min(majority)).saturating_add(1)
    }
}

/// Returns whether this versioning mode derives new versions from a majority read.
fn uses_majority_read(versions: &str) -> bool {
    matches!(versions, "quorum" | "vector")
}

/// A quorum trace event that is passed in memory instead of as a JSON line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QuorumTraceInput {
    /// The start of an incarnation.
    Start(QuorumTraceSettings),
    /// Any other event that the rules use.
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
        /// Operation number within the incarnation.
        op: u64,
        /// The key being written.
        key: InternedName,
        /// The assigned version.
        version: TraceVersion,
        /// A short id of the written value.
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
    /// The replica reaped a tombstone and holds no version of the key.
    Reap {
        /// The deleted key.
        key: InternedName,
        /// The tombstone's version.
        version: TraceVersion,
        /// Whether the reaping was recovered from the log at start-up.
        replayed: bool,
    },
    /// The coordinator collected the replies that determine a get's result.
    Get {
        /// Operation number within the incarnation.
        op: u64,
        /// The key being read.
        key: InternedName,
        /// The replies of the R replicas.
        replies: Vec<ReplicaReadReply>,
    },
    /// The coordinator decided whether a get needs a write-back.
    WriteBack {
        /// Operation number within the incarnation.
        op: u64,
        /// False if enough replies already carried the newest version.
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
    /// Operation number within the incarnation.
    pub op: u64,
    /// Whether the operation is a put or a get.
    pub f: QuorumFunction,
    /// The key that was written or read.
    pub key: InternedName,
    /// The outcome reported to the client.
    pub outcome: QuorumOutcome,
    /// The version written or returned.
    pub version: Option<TraceVersion>,
    /// Replicas that the coordinator knows to hold that version, or a newer one, durably.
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
pub enum QuorumOutcome {
    /// The operation took effect.
    Ok,
    /// The operation definitely did not take effect.
    Failed,
    /// The operation may or may not have taken effect.
    Unknown,
}

impl QuorumOutcome {
    /// Parses the `outcome` field of a trace line; `None` for a name from a newer format.
    pub fn from_name(name: &str) -> Option<QuorumOutcome> {
        match name {
            "ok" => Some(QuorumOutcome::Ok),
            "failed" => Some(QuorumOutcome::Failed),
            "unknown" => Some(QuorumOutcome::Unknown),
            _ => None,
        }
    }
}

// Names from earlier releases.
#[doc(hidden)]
pub use self::{
    InternedName as Name, QuorumCompletion as Done, QuorumEventKind as What,
    QuorumFunction as Function, QuorumOutcome as Outcome, QuorumTraceInput as Heard,
    QuorumTraceSettings as Settings, ReplicaReadReply as Reply, TraceVersion as Version,
    TraceVersionVector as Vector,
};
