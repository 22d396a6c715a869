//! Defines the messages that Raft nodes exchange.

use serde::{Deserialize, Serialize};

use super::entry::Entry;
use super::membership::Membership;
use crate::members::Text;
use crate::trace::Place;

/// A message from one member to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftMessage {
    /// The sender's member ID.
    pub from: Text,
    /// The receiver's member ID. A node that has since changed its ID ignores the message.
    pub to: Text,
    /// The ID of the sender's data directory; see [`super::RaftConfig::birth`].
    pub birth: u64,
    /// The sender's term, or the proposed next term in a pre-vote request and in its grant.
    pub term: u64,
    /// The message type and its payload.
    pub body: RaftBody,
}

/// The type and payload of a Raft message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RaftBody {
    /// Asks whether the receiver would grant its vote (Ongaro 2014, §9.6).
    PreVote {
        /// Index and term of the sender's last log entry.
        last: Place,
    },
    /// The response to `PreVote`.
    PreVoteReply {
        /// Whether the voter would grant its vote.
        granted: bool,
    },
    /// Requests a vote (Raft's RequestVote).
    Vote {
        /// Index and term of the candidate's last log entry.
        last: Place,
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
        prev: Place,
        /// Consecutive log entries.
        entries: Vec<Entry>,
        /// The leader's commit index.
        commit: u64,
    },
    /// Acknowledges that the follower's log durably matches the leader's up to `last`.
    Appended {
        /// The last entry known to match the leader's log.
        last: Place,
    },
    /// Rejects an `Append` whose `prev` entry is not in the follower's log.
    Rejected {
        /// The index of the rejected append's `prev` entry.
        prev: u64,
        /// The follower's term at that index; `None` if its log is too short.
        conflict_term: Option<u64>,
        /// The first index of `conflict_term`, or the index after the log's end. The leader need
        /// not try any later index.
        conflict_index: u64,
    },
    /// Asserts the sender's leadership.
    Heartbeat {
        /// The index up to which the follower may commit; never more than it acknowledged.
        commit: u64,
        /// The heartbeat round. The reply echoes it, which shows when the sender was still leader.
        round: u64,
    },
    /// Acknowledges a heartbeat.
    HeartbeatReply {
        /// The round of the acknowledged heartbeat.
        round: u64,
    },
    /// A chunk of a snapshot (Raft's InstallSnapshot).
    Snapshot(SnapshotPart),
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
    /// The response to `AskIndex`: the commit index at or after the request's arrival. A majority
    /// has confirmed the leader since then.
    Index {
        /// The ID of the `AskIndex` request.
        id: u64,
        /// The read index.
        index: u64,
    },
    /// Tells the receiver to start an election immediately (Ongaro 2014, §3.10).
    TimeoutNow {},
    /// Asks whether the receiver knows an older data directory of the sender, whose directory is
    /// new.
    Introduce {},
    /// Confirms an `Introduce`: the sender knows no older directory and has recorded this one.
    Known {},
    /// Rejects the receiver, whose member ID is known with a different data directory.
    Stranger {
        /// The rejected data directory ID.
        birth: u64,
    },
}

/// A chunk of a snapshot in transit to a follower.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotPart {
    /// Index and term of the last entry that the snapshot covers.
    pub last: Place,
    /// The configuration as of `last`.
    pub membership: Membership,
    /// Byte offset of this chunk in the snapshot.
    pub offset: u64,
    /// Length of the whole snapshot, in bytes.
    pub length: u64,
    /// The chunk's content.
    pub data: Text,
}

impl RaftBody {
    /// Returns the name of the message type, as written in the trace.
    pub fn kind(&self) -> &'static str {
        match self {
            RaftBody::PreVote { .. } => "pre_vote",
            RaftBody::PreVoteReply { .. } => "pre_vote_reply",
            RaftBody::Vote { .. } => "vote",
            RaftBody::VoteReply { .. } => "vote_reply",
            RaftBody::Append { .. } => "append",
            RaftBody::Appended { .. } | RaftBody::Rejected { .. } => "append_reply",
            RaftBody::Heartbeat { .. } => "heartbeat",
            RaftBody::HeartbeatReply { .. } => "heartbeat_reply",
            RaftBody::Snapshot(_) => "snapshot",
            RaftBody::SnapshotReply { .. } => "snapshot_reply",
            RaftBody::AskIndex { .. } => "ask_index",
            RaftBody::Index { .. } => "index",
            RaftBody::TimeoutNow {} => "timeout_now",
            RaftBody::Introduce {} => "introduce",
            RaftBody::Known {} => "known",
            RaftBody::Stranger { .. } => "stranger",
        }
    }

    /// Returns whether only the leader of the message's term sends this type of message.
    pub fn is_from_a_leader(&self) -> bool {
        matches!(
            self,
            RaftBody::Append { .. }
                | RaftBody::Heartbeat { .. }
                | RaftBody::Snapshot(_)
                | RaftBody::Index { .. }
                | RaftBody::TimeoutNow {}
        )
    }
}
