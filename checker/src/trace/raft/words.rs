//! Parses the keywords and message ids that appear in a Raft trace.

use super::event::{Basis, By, Message, Outcome, Role, Stage};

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
    pub fn read(text: &str) -> Option<MessageId<'_>> {
        let (rest, stamp) = text.rsplit_once('/')?;
        let (member, incarnation) = rest.rsplit_once('/')?;
        Some(MessageId {
            member,
            incarnation: incarnation.parse().ok()?,
            stamp: stamp.parse().ok()?,
        })
    }
}

impl Role {
    /// Parses a role name. Returns `None` for a role from a newer trace version.
    pub fn of_word(text: &str) -> Option<Role> {
        Some(match text {
            "follower" => Role::Follower,
            "pre-candidate" => Role::PreCandidate,
            "candidate" => Role::Candidate,
            "leader" => Role::Leader,
            "learner" => Role::Learner,
            _ => return None,
        })
    }
}

impl By {
    /// Parses the `by` field of a commit event.
    pub fn of_word(text: &str) -> By {
        match text {
            "count" => By::Count,
            "leader" => By::Leader,
            "snapshot" => By::Snapshot,
            "start" => By::Start,
            _ => By::Other,
        }
    }
}

impl Stage {
    /// Parses the `stage` field of a configuration event.
    pub fn of_word(text: &str) -> Stage {
        match text {
            "appended" => Stage::Appended,
            "committed" => Stage::Committed,
            "truncated" => Stage::Truncated,
            _ => Stage::Other,
        }
    }
}

impl Outcome {
    /// Parses the `outcome` field of a response. Returns `None` for a value from a newer version.
    pub fn of_word(text: &str) -> Option<Outcome> {
        Some(match text {
            "ok" => Outcome::Ok,
            "failed" => Outcome::Failed,
            "unknown" => Outcome::Unknown,
            _ => return None,
        })
    }
}

impl Basis {
    /// Parses the `basis` field of a read event.
    pub fn of_word(text: &str) -> Basis {
        match text {
            "read-index" => Basis::ReadIndex,
            "lease" => Basis::Lease,
            "local" => Basis::Local,
            _ => Basis::Other,
        }
    }
}

impl Message {
    /// Parses the `m` field of a send or receive event.
    pub fn of_word(text: &str) -> Message {
        match text {
            "vote" => Message::Vote,
            "vote_reply" => Message::VoteReply,
            "pre_vote" => Message::PreVote,
            "pre_vote_reply" => Message::PreVoteReply,
            "append" => Message::Append,
            "append_reply" => Message::AppendReply,
            "heartbeat" => Message::Heartbeat,
            "heartbeat_reply" => Message::HeartbeatReply,
            "snapshot" => Message::Snapshot,
            "snapshot_reply" => Message::SnapshotReply,
            "timeout_now" => Message::TimeoutNow,
            _ => Message::Other,
        }
    }
}
