//! The keywords in the events of a Raft node.

use serde::{Deserialize, Serialize};

/// The role of a Raft node, as recorded in its trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum TraceRole {
    /// Replicates the leader's log and votes in elections.
    Follower,
    /// Runs a pre-vote to find out whether it could win an election.
    PreCandidate,
    /// Requests votes in an election.
    Candidate,
    /// Accepts commands and replicates them to the other nodes.
    Leader,
    /// Replicates the log but does not vote.
    Learner,
    /// An unknown value from a newer trace format.
    #[serde(other)]
    Other,
}

/// How a node learned that an entry is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CommitSource {
    /// The node, as leader, counted acknowledgements from a majority.
    Count,
    /// The leader sent its commit index.
    Leader,
    /// The node installed a snapshot.
    Snapshot,
    /// The commit index was recovered at start-up.
    Start,
    /// An unknown value from a newer trace format.
    #[serde(other)]
    Other,
}

/// Says why a node reports a cluster configuration: for example, because its log entry was appended
/// or committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConfigStage {
    /// The configuration's entry was appended to the log.
    Appended,
    /// The configuration's entry was committed.
    Committed,
    /// A later configuration entry was truncated, so this one applies again.
    Truncated,
    /// An unknown value from a newer trace format.
    #[serde(other)]
    Other,
}

/// How a Raft node made sure that a read is not stale, if it did.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReadBasis {
    /// A majority confirmed the leader after the request arrived.
    ReadIndex,
    /// The leader holds a lease.
    Lease,
    /// The read uses local state, with no freshness guarantee.
    Local,
    /// An unknown value from a newer trace format.
    #[serde(other)]
    Other,
}

/// The type of a Raft message in a trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TraceMessageKind {
    /// A RequestVote request.
    Vote,
    /// The reply to a RequestVote request.
    VoteReply,
    /// A pre-vote request.
    PreVote,
    /// The reply to a pre-vote request.
    PreVoteReply,
    /// An AppendEntries request, possibly without entries.
    Append,
    /// The reply to an AppendEntries request.
    AppendReply,
    /// A leader's heartbeat.
    Heartbeat,
    /// The reply to a heartbeat.
    HeartbeatReply,
    /// One chunk of an InstallSnapshot transfer.
    Snapshot,
    /// The reply to a snapshot chunk.
    SnapshotReply,
    /// A leadership transfer, which makes the receiver start an election at once.
    TimeoutNow,
    /// A follower asks the leader for a read index.
    AskIndex,
    /// The leader's answer to that question.
    Index,
    /// A node with a new data directory introduces itself.
    Introduce,
    /// The reply that accepts an introduction.
    Known,
    /// The reply to a node that is not the member that it claims to be.
    Stranger,
    /// An unknown value from a newer trace format.
    #[serde(other)]
    Other,
}

/// The kind of a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogEntryKind {
    /// The first entry of a leader's term.
    Noop,
    /// A client's write.
    Command,
    /// A cluster configuration.
    Config,
    /// Opens a client session.
    Session,
    /// An unknown value from a newer trace format.
    #[serde(other)]
    Other,
}

/// The kind of request that produced a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RaftRequestKind {
    /// Writes a value.
    Put,
    /// Writes a value if the key holds the expected one.
    Cas,
    /// Deletes a key.
    Delete,
    /// Appends to a value.
    Append,
    /// Runs a transaction.
    Transaction,
    /// No request: the leader created the entry.
    Noop,
    /// Changes the cluster's membership.
    Change,
    /// Opens a client session.
    Session,
    /// An unknown value from a newer trace format.
    #[serde(other)]
    Other,
}
