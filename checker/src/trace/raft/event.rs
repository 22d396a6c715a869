//! The events of a Raft node's trace. Log indexes start at 1 (0 means no entry) and terms at 0.
//!
//! The types are public so that a simulator can pass events in memory instead of as JSON.
//! `keywords` maps the strings in a trace to these types.

use super::names::NameId;

/// A 1-based Raft log index; 0 means no entry.
pub type TraceLogIndex = u64;

/// A Raft term, starting at 0.
pub type TraceTerm = u64;

/// The fields common to all events of a Raft trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RaftEventHeader {
    /// The node's incarnation, which increases with each restart.
    pub incarnation: u64,
    /// The event's sequence number within the incarnation, starting at 0.
    pub seq: u64,
    /// Time on the host's monotonic clock, with the node's clock offset removed.
    pub mono_ns: u64,
    /// The node's Lamport timestamp.
    pub lamport: u64,
}

/// An event in a Raft node's trace, with its line number and timestamps.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct RaftTraceEvent {
    /// The 1-based line number in the trace file.
    pub(super) line: u32,
    /// Time on the host's monotonic clock, with the node's clock offset removed.
    pub(super) mono_ns: u64,
    /// The Lamport timestamp. It exceeds that of every causally earlier event on another node.
    pub(super) lamport: u64,
    pub(super) kind: RaftEventKind,
}

/// The kind and payload of a Raft trace event.
#[derive(Debug, Clone, PartialEq)]
pub enum RaftEventKind {
    /// The first event of an incarnation.
    Start(Box<RaftStartEvent>),
    /// The node persisted its current term and its vote, which etcd calls the `HardState`.
    Hard {
        /// The persisted term.
        term: TraceTerm,
        /// The candidate that the node voted for in `term`, if any.
        vote: Option<NameId>,
    },
    /// The node changed its role.
    Role {
        /// The new role.
        role: TraceRole,
        /// The node's current term.
        term: TraceTerm,
        /// Index and term of the last log entry.
        last: (TraceLogIndex, TraceTerm),
    },
    /// An entry was appended to the log. It is not yet durable, unless it was read back from disk
    /// at start-up (`replayed`).
    Append {
        /// The entry's log index.
        index: TraceLogIndex,
        /// The entry's term.
        term: TraceTerm,
        /// Hash of the entry's content.
        digest: u64,
        /// Whether the entry is a configuration change.
        is_config: bool,
        /// Whether the entry was recovered from disk at start-up.
        replayed: bool,
    },
    /// A suffix of the log was removed.
    Truncate {
        /// Index of the first removed entry.
        from: TraceLogIndex,
        /// The node's current term.
        term: TraceTerm,
    },
    /// The log became durable up to an index.
    Fsync {
        /// The highest durable index.
        upto: TraceLogIndex,
        /// The term of the entry at `upto`.
        term_at: TraceTerm,
        /// Whether the event reports what was recovered from disk at start-up.
        replayed: bool,
    },
    /// The node's commit index advanced.
    Commit {
        /// The new commit index.
        to: TraceLogIndex,
        /// The term of the entry at `to`.
        term_at: TraceTerm,
        /// How the node learned of the commit.
        by: CommitSource,
        /// The node's current term.
        term: TraceTerm,
    },
    /// An entry was applied to the state machine.
    Apply(ApplyEvent),
    /// The node took a snapshot of its state machine.
    SnapTake {
        /// The last index included in the snapshot.
        index: TraceLogIndex,
        /// The term of the entry at `index`.
        term_at: TraceTerm,
        /// Hash of the state machine.
        state_hash: u64,
    },
    /// The state machine was replaced by a snapshot.
    SnapInstall {
        /// The last index included in the snapshot.
        index: TraceLogIndex,
        /// The term of the last entry included in the snapshot.
        term_at: TraceTerm,
        /// Hash of the state machine.
        state_hash: u64,
    },
    /// The node's cluster configuration changed or was committed.
    Config {
        /// The log index of the configuration entry.
        index: TraceLogIndex,
        /// What happened to the configuration's log entry. It was appended, was committed, or is in
        /// force again because a later one was truncated.
        stage: ConfigStage,
        /// The configuration's voters.
        config: Box<VoterConfig>,
    },
    /// The node is about to respond to a client's command.
    Ack(AckEvent),
    /// The node is about to serve a read.
    Read {
        /// The read index, up to which entries must be applied first.
        index: TraceLogIndex,
        /// The node's applied index.
        applied: TraceLogIndex,
        /// The mechanism that guarantees the read's freshness.
        basis: ReadBasis,
        /// Arrival time of the request on the host's monotonic clock.
        begun_ns: u64,
        /// The node's current term.
        term: TraceTerm,
    },
    /// The node is about to send a message.
    Send {
        /// The member that the message is addressed to.
        to: NameId,
        /// The Lamport timestamp in the message's frame.
        stamp: u64,
        /// The message type.
        message: TraceMessageKind,
        /// The term that the message carries.
        term: TraceTerm,
        /// For a reply, whether the request was granted.
        ok: Option<bool>,
    },
    /// The node received a message.
    Receive {
        /// The member that sent the message.
        from: NameId,
        /// The sender's incarnation.
        incarnation: u64,
        /// The Lamport timestamp in the message's frame.
        stamp: u64,
        /// The message type.
        message: TraceMessageKind,
        /// The term that the message carries.
        term: TraceTerm,
    },
    /// A report of the node's counters, emitted once a second.
    Health {
        /// The node's commit index.
        commit: TraceLogIndex,
        /// Number of messages sent in this incarnation.
        messages: u64,
        /// Number of entries appended in this incarnation.
        appends: u64,
    },
}

/// A Raft node's recovered state and settings at the start of an incarnation.
#[derive(Debug, Clone, PartialEq)]
pub struct RaftStartEvent {
    /// The node's incarnation, which increases with each restart.
    pub incarnation: u64,
    /// The node's member name in the cluster.
    pub member: NameId,
    /// The recovered term.
    pub term: TraceTerm,
    /// The recovered vote in that term, if any.
    pub vote: Option<NameId>,
    /// Index and term of the entry just before the first one in the log.
    pub base: (TraceLogIndex, TraceTerm),
    /// Index and term of the last log entry.
    pub last: (TraceLogIndex, TraceTerm),
    /// The recovered commit index.
    pub commit: TraceLogIndex,
    /// The last index reflected in the state machine.
    pub applied: TraceLogIndex,
    /// Hash of the state machine.
    pub state_hash: u64,
    /// The cluster configuration in force.
    pub config: VoterConfig,
    /// Whether client sessions deduplicate retried commands.
    pub sessions: bool,
    /// The minimum election timeout.
    pub election_ms: u64,
    /// The interval between heartbeats.
    pub heartbeat_ms: u64,
}

/// A cluster configuration: the members that count in elections and commits.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VoterConfig {
    /// The voters, sorted. In a joint configuration, these are the new voters.
    pub voters: Vec<NameId>,
    /// The old voters of a joint configuration, sorted. Decisions need a majority of both sets.
    pub voters_old: Option<Vec<NameId>>,
}

impl VoterConfig {
    /// Returns the voter sets, in each of which a decision needs a majority.
    pub(super) fn voter_sets(&self) -> impl Iterator<Item = &[NameId]> {
        [Some(self.voters.as_slice()), self.voters_old.as_deref()].into_iter().flatten()
    }
}

/// The application of a log entry to the state machine.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ApplyEvent {
    /// The entry's log index.
    pub index: TraceLogIndex,
    /// The entry's term.
    pub term_at: TraceTerm,
    /// Hash of the entry's content.
    pub digest: u64,
    /// Hash of the state machine after the entry was applied.
    pub state_hash: u64,
    /// The client command in the entry, if any.
    pub command: Option<TraceCommandId>,
    /// Whether the command took effect; false for a session duplicate or a rejected command.
    pub effect: bool,
}

/// Identifies a client command in a Raft trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TraceCommandId {
    /// The client that issued the command.
    pub client: NameId,
    /// The session id; `None` if a retry of the command may take effect again.
    pub session: Option<u64>,
    /// The client's sequence number for the command.
    pub sequence: u64,
}

/// A Raft node's response to a client command.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct AckEvent {
    /// The log index of the command's entry; 0 if it has none.
    pub index: TraceLogIndex,
    /// The term of the entry at `index`.
    pub term_at: TraceTerm,
    /// Hash of the entry's content.
    pub digest: u64,
    /// The command being acknowledged, if traced.
    pub command: Option<TraceCommandId>,
    /// The outcome reported to the client.
    pub outcome: AckOutcome,
    /// True if the command changes the state whenever it is accepted. False for compare-and-set,
    /// which changes nothing if the comparison fails.
    pub always_takes_effect: bool,
}

/// The outcome that a Raft node reported to a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AckOutcome {
    /// The command took effect.
    Ok,
    /// The command did not take effect and never will.
    Failed,
    /// The command may or may not take effect.
    Unknown,
}

/// The role of a Raft node, as recorded in its trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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
}

/// How a node learned that an entry is committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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
    Other,
}

/// Says why a node reports a cluster configuration: for example, because its log entry was appended
/// or committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigStage {
    /// The configuration's entry was appended to the log.
    Appended,
    /// The configuration's entry was committed.
    Committed,
    /// A later configuration entry was truncated, so this one applies again.
    Truncated,
    /// An unknown value from a newer trace format.
    Other,
}

/// How a Raft node made sure that a read is not stale, if it did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadBasis {
    /// A majority confirmed the leader after the request arrived.
    ReadIndex,
    /// The leader holds a lease.
    Lease,
    /// The read uses local state, with no freshness guarantee.
    Local,
    /// An unknown value from a newer trace format.
    Other,
}

/// The type of a Raft message in a trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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
    /// An unknown value from a newer trace format.
    Other,
}

impl TraceMessageKind {
    /// Returns the human-readable name of the message type.
    pub(super) fn display_name(self) -> &'static str {
        match self {
            TraceMessageKind::Vote => "vote request",
            TraceMessageKind::VoteReply => "vote reply",
            TraceMessageKind::PreVote => "pre-vote request",
            TraceMessageKind::PreVoteReply => "pre-vote reply",
            TraceMessageKind::Append => "append",
            TraceMessageKind::AppendReply => "append reply",
            TraceMessageKind::Heartbeat => "heartbeat",
            TraceMessageKind::HeartbeatReply => "heartbeat reply",
            TraceMessageKind::Snapshot => "snapshot",
            TraceMessageKind::SnapshotReply => "snapshot reply",
            TraceMessageKind::TimeoutNow => "timeout-now",
            TraceMessageKind::Other => "message",
        }
    }
}
