//! The events of a quorum node's trace, either parsed from a file or passed in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// An interned key, node name or value id. Equal strings in one set of traces share an allocation.
pub type Name = Arc<str>;

/// A version of a key's value. The derived order matches the store's: counter, node name
/// (bytewise), incarnation, sequence.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version {
    /// Logical counter, above every counter that the coordinator had seen.
    pub counter: u64,
    /// The coordinator that created the version.
    pub node: Name,
    /// The coordinator's incarnation.
    pub incarnation: u64,
    /// Sequence number of the version within that incarnation.
    pub sequence: u64,
}

/// A write's version vector, including the write itself: a count per node and incarnation. Empty if
/// versions are totally ordered.
pub type Vector = BTreeMap<(Name, u64), u64>;

/// Returns whether version vector `a` equals or dominates `b`.
pub(super) fn covers(a: &Vector, b: &Vector) -> bool {
    b.iter().all(|(actor, count)| a.get(actor).is_some_and(|seen| seen >= count))
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}.{}.{}", self.counter, self.node, self.incarnation, self.sequence)
    }
}

/// One incarnation of a quorum node, from its `start` event until it exits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Life {
    pub(super) incarnation: u64,
    pub(super) settings: Settings,
}

/// The start-up settings of a quorum node that the rules depend on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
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
    pub members: BTreeSet<Name>,
}

impl Settings {
    /// Computes the field [`QuorumTraceSettings::reaps_safely`] from the names of the versioning
    /// and reaping modes. Skewed clocks and per-coordinator counters can make later versions
    /// smaller.
    pub fn reaps_safely(versions: &str, reaping: &str) -> bool {
        reaping == "safe" && is_counted(versions)
    }

    /// Computes the field [`QuorumTraceSettings::counts_on`] from the versioning and reaping modes.
    pub fn counts_on(versions: &str, reaping: &str) -> bool {
        is_counted(versions) && matches!(reaping, "safe" | "never")
    }

    /// Returns how many replies must carry the newest version for a get to skip its write-back: N -
    /// min(R, majority) + 1. Every later get (R replies) and put (which reads versions from a
    /// majority) then reaches a holder. N - R + 1 would cover only gets.
    pub(super) fn holders_enough(&self) -> u64 {
        let majority = self.n / 2 + 1;
        self.n.saturating_sub(self.r.min(majority)).saturating_add(1)
    }
}

/// Returns whether this versioning mode derives new versions from a majority read.
fn is_counted(versions: &str) -> bool {
    matches!(versions, "quorum" | "vector")
}

/// A quorum trace event that is passed in memory instead of as a JSON line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Heard {
    /// The start of an incarnation.
    Start(Settings),
    /// Any other event that the rules use.
    Then(What),
}

/// An event in a quorum node's trace, with its position and timestamps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Event {
    /// The 1-based line number in the trace file.
    pub(super) line: u64,
    /// Index of the event's incarnation in the [`NodeTrace`](super::read::NodeTrace).
    pub(super) life: usize,
    /// Time on the host's monotonic clock, with the node's clock offset removed.
    pub(super) mono_ns: u64,
    /// Lamport timestamp, above that of every event that happened before this one.
    pub(super) lamport: u64,
    pub(super) what: What,
}

/// The kind and payload of a quorum trace event. Operation numbers restart in each incarnation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum What {
    /// The first event of an incarnation.
    Start,
    /// The coordinator assigned a version to a write.
    Assign {
        /// Operation number within the incarnation.
        op: u64,
        /// The key being written.
        key: Name,
        /// The assigned version.
        version: Version,
        /// A short id of the written value.
        value: Name,
        /// The write's version vector, including the write itself.
        vector: Vector,
        /// Arrival time of the client's request on the host's monotonic clock, if traced.
        begun_ns: Option<u64>,
    },
    /// The replica holds this version durably.
    Put {
        /// The stored key.
        key: Name,
        /// The stored version.
        version: Version,
        /// A short id of the stored value.
        value: Name,
        /// Whether the version was recovered from the log at start-up.
        replayed: bool,
        /// The version vector of the write.
        vector: Vector,
    },
    /// The replica reaped a tombstone and holds no version of the key.
    Reap {
        /// The deleted key.
        key: Name,
        /// The tombstone's version.
        version: Version,
        /// Whether the reaping was recovered from the log at start-up.
        replayed: bool,
    },
    /// The coordinator collected the replies that determine a get's result.
    Get {
        /// Operation number within the incarnation.
        op: u64,
        /// The key being read.
        key: Name,
        /// The replies of the R replicas.
        replies: Vec<Reply>,
    },
    /// The coordinator decided whether a get needs a write-back.
    WriteBack {
        /// Operation number within the incarnation.
        op: u64,
        /// False if enough replies already carried the newest version.
        needed: bool,
    },
    /// The coordinator responded to the client.
    Done(Done),
}

/// A replica's reply to a get.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reply {
    /// The replica that replied.
    pub node: Name,
    /// The replica's version, or `None` if it never held the key.
    pub version: Option<Version>,
}

/// The completion of a client operation at its coordinator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Done {
    /// Operation number within the incarnation.
    pub op: u64,
    /// Whether the operation is a put or a get.
    pub f: Function,
    /// The key that was written or read.
    pub key: Name,
    /// The outcome reported to the client.
    pub outcome: Outcome,
    /// The version written or returned.
    pub version: Option<Version>,
    /// Replicas that the coordinator knows to hold that version, or a newer one, durably.
    pub acks: Vec<Name>,
}

/// The kind of a client operation in a quorum trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Function {
    /// A write or a delete.
    Put,
    /// A read.
    Get,
}

impl Function {
    /// Parses the `f` field of a trace line; `None` for a name from a newer format. A delete counts
    /// as a put, so every rule on puts also covers deletes.
    pub fn of_word(word: &str) -> Option<Function> {
        match word {
            "put" | "delete" => Some(Function::Put),
            "get" => Some(Function::Get),
            _ => None,
        }
    }
}

/// The outcome that a coordinator reported to the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The operation took effect.
    Ok,
    /// The operation definitely did not take effect.
    Failed,
    /// The operation may or may not have taken effect.
    Unknown,
}

impl Outcome {
    /// Parses the `outcome` field of a trace line; `None` for a name from a newer format.
    pub fn of_word(word: &str) -> Option<Outcome> {
        match word {
            "ok" => Some(Outcome::Ok),
            "failed" => Some(Outcome::Failed),
            "unknown" => Some(Outcome::Unknown),
            _ => None,
        }
    }
}
