//! Defines the messages that Raft nodes exchange.

use serde::{Deserialize, Serialize};
use squall_record::trace::raft::{LogPosition, TraceMessageKind};

use super::entry::RaftEntry;
use super::membership::RaftMembership;
use crate::members::SharedStr;

/// A message from one member to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftMessage {
    /// The sender's member ID.
    pub from: SharedStr,
    /// The receiver's member ID. A node that has since changed its ID ignores the message.
    pub to: SharedStr,
    /// Unique ID of the sender's data directory. It changes if the data is lost, which lets peers
    /// detect the loss. See [`super::RaftConfig::birth`].
    pub birth: u64,
    /// The sender's term, or the proposed next term in a pre-vote request and in its grant.
    pub term: u64,
    /// The message type and its payload.
    pub body: RaftMessageBody,
}

/// The type and payload of a Raft message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RaftMessageBody {
    /// Asks whether the receiver would grant its vote (Ongaro 2014, §9.6).
    PreVote {
        /// Index and term of the sender's last log entry.
        last: LogPosition,
    },
    /// The response to `PreVote`.
    PreVoteReply {
        /// Whether the voter would grant its vote.
        granted: bool,
    },
    /// Requests a vote (Raft's RequestVote).
    Vote {
        /// Index and term of the candidate's last log entry.
        last: LogPosition,
        /// True in a leadership transfer: the receiver may vote despite recent contact with a
        /// leader.
        transfer: bool,
    },
    /// The response to `Vote`.
    VoteReply {
        /// Whether the vote was granted.
        granted: bool,
    },
    /// Replicates log entries (Raft's AppendEntries).
    Append {
        /// Index and term of the entry that precedes `entries`.
        prev: LogPosition,
        /// Consecutive log entries.
        entries: Vec<RaftEntry>,
        /// The leader's commit index.
        commit: u64,
    },
    /// Acknowledges that the follower's log durably matches the leader's up to `last`.
    Appended {
        /// The last entry known to match the leader's log.
        last: LogPosition,
    },
    /// Rejects an `Append` whose `prev` entry is not in the follower's log.
    Rejected {
        /// The index of the rejected append's `prev` entry.
        prev: u64,
        /// Term of the follower's entry at index `prev`; `None` if its log has no entry there.
        conflict_term: Option<u64>,
        /// The first index of `conflict_term`, or the index after the log's end. The leader need
        /// not try any later index.
        conflict_index: u64,
    },
    /// Asserts the sender's leadership.
    Heartbeat {
        /// The index up to which the follower may commit; never more than it acknowledged.
        commit: u64,
        /// Sequence number of this round of heartbeats. The reply echoes it, which proves that the
        /// sender was still leader when the round began.
        round: u64,
    },
    /// Acknowledges a heartbeat.
    HeartbeatReply {
        /// The round of the acknowledged heartbeat.
        round: u64,
    },
    /// A chunk of a snapshot (Raft's InstallSnapshot).
    Snapshot(SnapshotChunk),
    /// Reports how much of a snapshot has arrived.
    SnapshotReply {
        /// Index of the last entry that the snapshot covers.
        index: u64,
        /// Offset of the next byte that the follower needs.
        next: u64,
    },
    /// Asks the leader for a read index.
    AskIndex {
        /// Request ID, echoed in the response.
        id: u64,
    },
    /// The leader's reply to `AskIndex`, with the read index. This is its commit index at some time
    /// after the request arrived; a majority has since confirmed that it is still leader.
    Index {
        /// The ID of the `AskIndex` request.
        id: u64,
        /// The read index.
        index: u64,
    },
    /// Tells the receiver to start an election immediately (Ongaro 2014, §3.10).
    TimeoutNow {},
    /// Asks the receiver to accept the sender, which has a new data directory. The receiver refuses
    /// if it knew this member ID with another directory, since the member has then lost its data.
    Introduce {},
    /// Accepts an `Introduce` request. The sender had not seen that member with another data
    /// directory, and has recorded this one.
    Known {},
    /// Rejects a node that has lost its data: the sender knows the node's member ID with a
    /// different data directory.
    Stranger {
        /// Unique ID of the data directory that the rejected node presented.
        birth: u64,
    },
}

/// A chunk of a snapshot in transit to a follower.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotChunk {
    /// Index and term of the last entry that the snapshot covers.
    pub last: LogPosition,
    /// The configuration as of `last`.
    pub membership: RaftMembership,
    /// Byte offset of this chunk in the snapshot.
    pub offset: u64,
    /// Length of the whole snapshot, in bytes.
    pub length: u64,
    /// The chunk's content.
    pub data: SharedStr,
}

impl RaftMessageBody {
    /// Returns the message type, as written in the trace.
    pub fn kind(&self) -> TraceMessageKind {
        match self {
            RaftMessageBody::PreVote { .. } => TraceMessageKind::PreVote,
            RaftMessageBody::PreVoteReply { .. } => TraceMessageKind::PreVoteReply,
            RaftMessageBody::Vote { .. } => TraceMessageKind::Vote,
            RaftMessageBody::VoteReply { .. } => TraceMessageKind::VoteReply,
            RaftMessageBody::Append { .. } => TraceMessageKind::Append,
            RaftMessageBody::Appended { .. } | RaftMessageBody::Rejected { .. } => {
                TraceMessageKind::AppendReply
            }
            RaftMessageBody::Heartbeat { .. } => TraceMessageKind::Heartbeat,
            RaftMessageBody::HeartbeatReply { .. } => TraceMessageKind::HeartbeatReply,
            RaftMessageBody::Snapshot(_) => TraceMessageKind::Snapshot,
            RaftMessageBody::SnapshotReply { .. } => TraceMessageKind::SnapshotReply,
            RaftMessageBody::AskIndex { .. } => TraceMessageKind::AskIndex,
            RaftMessageBody::Index { .. } => TraceMessageKind::Index,
            RaftMessageBody::TimeoutNow {} => TraceMessageKind::TimeoutNow,
            RaftMessageBody::Introduce {} => TraceMessageKind::Introduce,
            RaftMessageBody::Known {} => TraceMessageKind::Known,
            RaftMessageBody::Stranger { .. } => TraceMessageKind::Stranger,
        }
    }

    /// Returns whether only the leader of the message's term sends this type of message.
    pub fn is_from_a_leader(&self) -> bool {
        matches!(
            self,
            RaftMessageBody::Append { .. }
                | RaftMessageBody::Heartbeat { .. }
                | RaftMessageBody::Snapshot(_)
                | RaftMessageBody::Index { .. }
                | RaftMessageBody::TimeoutNow {}
        )
    }
}
