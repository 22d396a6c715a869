//! Parses the keywords and message ids that appear in a Raft trace.

use super::event::{AckOutcome, CommitSource, ConfigStage, ReadBasis, TraceMessageKind, TraceRole};

/// The id of a message in a trace, identical at sender and receiver:
/// `<member>/<incarnation>/<Lamport stamp of its frame>`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MessageId<'a> {
    /// The member that sent the message.
    pub member: &'a str,
    /// The sender's incarnation.
    pub incarnation: u64,
    /// The Lamport stamp of the frame.
    pub stamp: u64,
}

impl MessageId<'_> {
    /// Parses a message id, or returns `None` if `text` is malformed.
    pub fn parse(text: &str) -> Option<MessageId<'_>> {
        let (rest, stamp) = text.rsplit_once('/')?;
        let (member, incarnation) = rest.rsplit_once('/')?;
        Some(MessageId {
            member,
            incarnation: incarnation.parse().ok()?,
            stamp: stamp.parse().ok()?,
        })
    }
}

impl TraceRole {
    /// Parses a role name. Returns `None` for a role from a newer trace version.
    pub fn from_name(text: &str) -> Option<TraceRole> {
        Some(match text {
            "follower" => TraceRole::Follower,
            "pre-candidate" => TraceRole::PreCandidate,
            "candidate" => TraceRole::Candidate,
            "leader" => TraceRole::Leader,
            "learner" => TraceRole::Learner,
            _ => return None,
        })
    }
}

impl CommitSource {
    /// Parses the `by` field of a commit event.
    pub fn from_name(text: &str) -> CommitSource {
        match text {
            "count" => CommitSource::Count,
            "leader" => CommitSource::Leader,
            "snapshot" => CommitSource::Snapshot,
            "start" => CommitSource::Start,
            _ => CommitSource::Other,
        }
    }
}

impl ConfigStage {
    /// Parses the `stage` field of a configuration event.
    pub fn from_name(text: &str) -> ConfigStage {
        match text {
            "appended" => ConfigStage::Appended,
            "committed" => ConfigStage::Committed,
            "truncated" => ConfigStage::Truncated,
            _ => ConfigStage::Other,
        }
    }
}

impl AckOutcome {
    /// Parses the `outcome` field of a response. Returns `None` for a value from a newer version.
    pub fn from_name(text: &str) -> Option<AckOutcome> {
        Some(match text {
            "ok" => AckOutcome::Ok,
            "failed" => AckOutcome::Failed,
            "unknown" => AckOutcome::Unknown,
            _ => return None,
        })
    }
}

impl ReadBasis {
    /// Parses the `basis` field of a read event.
    pub fn from_name(text: &str) -> ReadBasis {
        match text {
            "read-index" => ReadBasis::ReadIndex,
            "lease" => ReadBasis::Lease,
            "local" => ReadBasis::Local,
            _ => ReadBasis::Other,
        }
    }
}

impl TraceMessageKind {
    /// Parses the `m` field of a send or receive event.
    pub fn from_name(text: &str) -> TraceMessageKind {
        match text {
            "vote" => TraceMessageKind::Vote,
            "vote_reply" => TraceMessageKind::VoteReply,
            "pre_vote" => TraceMessageKind::PreVote,
            "pre_vote_reply" => TraceMessageKind::PreVoteReply,
            "append" => TraceMessageKind::Append,
            "append_reply" => TraceMessageKind::AppendReply,
            "heartbeat" => TraceMessageKind::Heartbeat,
            "heartbeat_reply" => TraceMessageKind::HeartbeatReply,
            "snapshot" => TraceMessageKind::Snapshot,
            "snapshot_reply" => TraceMessageKind::SnapshotReply,
            "timeout_now" => TraceMessageKind::TimeoutNow,
            _ => TraceMessageKind::Other,
        }
    }
}
