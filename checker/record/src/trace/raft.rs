//! The events in the trace of a Raft node.
//!
//! Log indexes start at 1, with 0 meaning no entry. Terms start at 0. A member's ID is initially
//! its node's name, and a new ID after the node loses its data.

mod keywords;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub use self::keywords::{
    CommitSource, ConfigStage, LogEntryKind, RaftRequestKind, ReadBasis, TraceMessageKind,
    TraceRole,
};
use super::id::ParsedText;
use super::{SharedStr, TraceId, TraceOutcome};

/// The index and term of a log entry.
pub type LogPosition = (u64, u64);

/// An event in the trace of a Raft node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum RaftEvent {
    /// The node has recovered its state and starts serving. The next events in the trace list the
    /// recovered log, as `append` events and one `fsync`.
    #[serde(rename = "raft_start")]
    Start(Box<RaftStartEvent>),
    /// The hard state (term and vote) became durable.
    Hard {
        /// The persisted term.
        term: u64,
        /// The member voted for in that term, if any.
        vote: Option<SharedStr>,
    },
    /// The node changed its role.
    Role {
        /// The new role.
        role: TraceRole,
        /// The node's current term.
        term: u64,
        /// The last entry of the node's log.
        last: LogPosition,
    },
    /// An entry was appended to the log but is not yet durable.
    Append {
        /// The entry's index.
        index: u64,
        /// The entry's term.
        term: u64,
        /// Hash of the entry's content.
        digest: Hash64,
        /// The kind of entry.
        entry: LogEntryKind,
        /// The client that submitted the command.
        #[serde(skip_serializing_if = "Option::is_none")]
        client: Option<SharedStr>,
        /// The client's sequence number for the command.
        #[serde(skip_serializing_if = "Option::is_none")]
        sequence: Option<u64>,
        /// The command's session, if any: the index of the entry that opened it.
        #[serde(skip_serializing_if = "Option::is_none")]
        session: Option<u64>,
        /// True if a restarted node recovered the entry from disk.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        replayed: bool,
    },
    /// A suffix of the log was removed.
    Truncate {
        /// Index of the first removed entry.
        from: u64,
        /// The node's term.
        term: u64,
    },
    /// The log is durable up to an index.
    Fsync {
        /// The highest durable index.
        upto: u64,
        /// The term of the entry at `upto`.
        term_at: u64,
        /// True if a restarted node recovered these entries from disk.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        replayed: bool,
    },
    /// The commit index advanced.
    Commit {
        /// The new commit index.
        to: u64,
        /// The term of the entry at `to`.
        term_at: u64,
        /// Why the commit index advanced.
        by: CommitSource,
        /// The node's term.
        term: u64,
    },
    /// An entry was applied to the state machine.
    Apply(ApplyEvent),
    /// A snapshot was taken.
    SnapTake {
        /// Index of the last entry that the snapshot covers.
        index: u64,
        /// The term of the entry at `index`.
        term_at: u64,
        /// Hash of the snapshot's state.
        state_hash: Hash64,
    },
    /// The state machine was replaced by a snapshot.
    SnapInstall {
        /// Index of the last entry that the snapshot covers.
        index: u64,
        /// The term of the entry at `index`.
        term_at: u64,
        /// Hash of the snapshot's state.
        state_hash: Hash64,
        /// The member that sent the snapshot.
        from: SharedStr,
    },
    /// A configuration took effect or was committed.
    Config {
        /// Index of the configuration's log entry.
        index: u64,
        /// The voting members.
        voters: Vec<SharedStr>,
        /// The previous voters, in a joint configuration.
        voters_old: Option<Vec<SharedStr>>,
        /// The non-voting members.
        learners: Vec<SharedStr>,
        /// Why the configuration is reported.
        stage: ConfigStage,
    },
    /// The node is about to reply to a client whose command is in its log.
    Ack(AckEvent),
    /// A read is about to be answered.
    Read {
        /// The client's name.
        client: Option<SharedStr>,
        /// The client's sequence number for the read.
        sequence: Option<u64>,
        /// The key read, or the first key of a read-only transaction.
        key: SharedStr,
        /// The read index: the lowest applied index at which the read may be served.
        index: u64,
        /// The applied index at which the read is served.
        applied: u64,
        /// The mechanism that guarantees that the read is fresh.
        basis: ReadBasis,
        /// When the request arrived at this node, on the monotonic clock.
        begun_ns: u64,
        /// The node's term.
        term: u64,
    },
    /// The node sends a message.
    Send {
        /// The receiving member.
        to: SharedStr,
        /// The message ID, which is the same at the sender and the receiver.
        id: TraceId,
        /// The message type.
        m: TraceMessageKind,
        /// The message's term.
        term: u64,
        /// The entry that precedes the message's entries.
        #[serde(skip_serializing_if = "Option::is_none")]
        prev: Option<LogPosition>,
        /// The last entry that the message carries, acknowledges or reports.
        #[serde(skip_serializing_if = "Option::is_none")]
        last: Option<LogPosition>,
        /// The commit index in the message.
        #[serde(skip_serializing_if = "Option::is_none")]
        commit: Option<u64>,
        /// Whether the message is a positive response, such as a granted vote.
        #[serde(skip_serializing_if = "Option::is_none")]
        ok: Option<bool>,
    },
    /// The node received a message.
    Receive {
        /// The sending member.
        from: SharedStr,
        /// The message ID, which is the same at the sender and the receiver.
        id: TraceId,
        /// The message type.
        m: TraceMessageKind,
        /// The message's term.
        term: u64,
    },
    /// A summary of the node's state, emitted once per second.
    Health {
        /// The commit index.
        commit: u64,
        /// The applied index.
        applied: u64,
        /// The node's current term.
        term: u64,
        /// The node's current role.
        role: TraceRole,
        /// Number of messages sent in this incarnation.
        messages: u64,
        /// Number of entries appended in this incarnation.
        appends: u64,
    },
    /// An event from a newer trace format.
    #[serde(other)]
    Other,
}

/// A Raft node's recovered state and settings at the start of an incarnation.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RaftStartEvent {
    /// This node's member ID.
    pub member: SharedStr,
    /// The durable term.
    pub term: u64,
    /// The durable vote of that term.
    pub vote: Option<SharedStr>,
    /// The index and term of the last entry that log compaction discarded.
    pub base: LogPosition,
    /// The last entry of the log.
    pub last: LogPosition,
    /// The commit index, which at startup is the snapshot's index.
    pub commit: u64,
    /// The applied index, which at startup is the snapshot's index.
    pub applied: u64,
    /// Hash of the state machine.
    pub state_hash: Hash64,
    /// All members of the configuration.
    pub members: Vec<SharedStr>,
    /// The voting members.
    pub voters: Vec<SharedStr>,
    /// The previous voters, in a joint configuration.
    pub voters_old: Option<Vec<SharedStr>>,
    /// The non-voting members.
    pub learners: Vec<SharedStr>,
    /// How reads are served.
    pub reads: ReadBasis,
    /// Whether client sessions deduplicate commands, so that a retried command takes effect
    /// only once.
    #[serde(default)]
    pub sessions: bool,
    /// Shortest election timeout, in ms.
    pub election_ms: u64,
    /// Time between heartbeats, in ms.
    pub heartbeat_ms: u64,
    /// Number of entries between snapshots.
    pub snapshot_every: u64,
    /// The time namespace's monotonic clock offset. Subtract it from every `mono_ns`.
    #[serde(default)]
    pub mono_offset_ns: i64,
}

/// The application of a log entry to the state machine.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ApplyEvent {
    /// The entry's index.
    pub index: u64,
    /// The entry's term.
    pub term_at: u64,
    /// Hash of the entry's content.
    pub digest: Hash64,
    /// Hash of the state machine afterwards.
    pub state_hash: Hash64,
    /// The client that submitted the command; omitted outside sessions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<SharedStr>,
    /// The client's sequence number for the command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sequence: Option<u64>,
    /// The command's session, if any: the index of the entry that opened it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<u64>,
    /// Whether the command took effect: false if it was a duplicate or was rejected. `None`
    /// unless it belongs to a client session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub effect: Option<bool>,
}

impl ApplyEvent {
    /// Returns whether the entry holds a command of a session, and that command took effect.
    pub fn took_effect(&self) -> bool {
        self.effect == Some(true)
    }
}

/// A Raft node's response to a client command.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AckEvent {
    /// The client's name.
    pub client: Option<SharedStr>,
    /// The client's sequence number for the command.
    pub sequence: Option<u64>,
    /// The session, if the command belongs to one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<u64>,
    /// Index of the command's log entry; 0 if it has none.
    #[serde(default)]
    pub index: u64,
    /// The entry's term.
    #[serde(default)]
    pub term_at: u64,
    /// Hash of the entry's content.
    #[serde(default)]
    pub digest: Hash64,
    /// The outcome reported to the client.
    pub outcome: TraceOutcome,
    /// The kind of request.
    pub f: RaftRequestKind,
}

/// A 64-bit hash, printed as 16 hex digits: numbers above 2^53 are not exact for every JSON reader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Hash64(pub u64);

impl Serialize for Hash64 {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        let mut text = [b'0'; 16];
        for (position, digit) in text.iter_mut().enumerate() {
            *digit = DIGITS[usize::try_from(self.0 >> (60 - 4 * position) & 15)
                .expect("a four-bit value fits in usize")];
        }
        serializer.serialize_str(std::str::from_utf8(&text).expect("hex digits are valid UTF-8"))
    }
}

impl<'de> Deserialize<'de> for Hash64 {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Hash64, D::Error> {
        deserializer.deserialize_str(ParsedText {
            expected: "a hash of 16 lowercase hex digits",
            parse: Hash64::parse,
        })
    }
}

impl Hash64 {
    fn parse(text: &str) -> Option<Hash64> {
        if text.len() != 16 || !text.bytes().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f')) {
            return None;
        }
        u64::from_str_radix(text, 16).ok().map(Hash64)
    }
}
