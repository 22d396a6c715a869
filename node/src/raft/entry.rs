//! Raft log entries and their commands.
//!
//! A command is encoded once, when it enters the log. The same bytes are then replicated, stored on
//! every disk and hashed for the digest. On the wire and on disk an entry is
//! `[index, term, command]`.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::{RawValue, to_raw_value};
use squall_record::trace::raft::{Hash64, LogEntryKind, LogPosition, RaftRequestKind};

use super::hash::fnv1a;
use super::membership::RaftMembership;
use crate::members::SharedStr;
use crate::message::TransactionMicroOp;

/// The payload of a log entry. An unknown kind is a decoding error and is never skipped, because
/// all nodes must apply the same commands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RaftCommand {
    /// The no-op entry with which a leader starts its term. It also records the ID of each member's
    /// data directory, as far as the leader knows it.
    Noop {
        /// Each member's data directory ID; see [`super::RaftConfig::birth`].
        births: BTreeMap<SharedStr, u64>,
    },
    /// A new cluster configuration.
    Config(RaftMembership),
    /// Opens a session.
    Open {
        /// The client's name.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        client: Option<SharedStr>,
        /// The client's sequence number for the request.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        sequence: Option<u64>,
        /// Maximum number of sessions. It is stored in the entry so that every node evicts the same
        /// ones.
        sessions_max: u64,
    },
    /// Modifies the key-value data.
    Write {
        /// The client's name.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        client: Option<SharedStr>,
        /// The client's sequence number for the request.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        sequence: Option<u64>,
        /// ID of the client session, which is used to detect retries of this write; `None` if the
        /// client has no session.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        session: Option<u64>,
        /// The modification to apply.
        operation: WriteOperation,
    },
}

/// A modification of the key-value state machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WriteOperation {
    /// Write a key.
    Put {
        /// The key to write.
        key: SharedStr,
        /// The value to write.
        value: SharedStr,
    },
    /// Compare-and-set: write a key if it holds the expected value.
    Cas {
        /// The key to compare and write.
        key: SharedStr,
        /// The expected value; `None` means that the key must not exist.
        expect: Option<SharedStr>,
        /// The value to write if the comparison succeeds.
        value: SharedStr,
    },
    /// Remove a key.
    Delete {
        /// The key to remove.
        key: SharedStr,
    },
    /// Append text to a key's value.
    Append {
        /// The key to append to.
        key: SharedStr,
        /// The text to append.
        value: SharedStr,
    },
    /// Read and write several keys atomically.
    Transaction {
        /// The micro-operations, in execution order.
        parts: Vec<TransactionMicroOp>,
    },
}

impl WriteOperation {
    /// Returns the kind of the corresponding client request.
    pub fn request_kind(&self) -> RaftRequestKind {
        match self {
            WriteOperation::Put { .. } => RaftRequestKind::Put,
            WriteOperation::Cas { .. } => RaftRequestKind::Cas,
            WriteOperation::Delete { .. } => RaftRequestKind::Delete,
            WriteOperation::Append { .. } => RaftRequestKind::Append,
            WriteOperation::Transaction { .. } => RaftRequestKind::Transaction,
        }
    }
}

impl RaftCommand {
    /// Returns the command's kind as named in the trace.
    pub fn kind(&self) -> LogEntryKind {
        match self {
            RaftCommand::Noop { .. } => LogEntryKind::Noop,
            RaftCommand::Config(_) => LogEntryKind::Config,
            RaftCommand::Open { .. } => LogEntryKind::Session,
            RaftCommand::Write { .. } => LogEntryKind::Command,
        }
    }

    /// Identifies the client request behind this command by client, sequence number and session.
    /// All three are `None` for commands that Raft creates itself.
    pub fn origin(&self) -> CommandOrigin {
        match self {
            RaftCommand::Noop { .. } | RaftCommand::Config(_) => CommandOrigin::default(),
            RaftCommand::Open { client, sequence, .. } => {
                CommandOrigin { client: client.clone(), sequence: *sequence, session: None }
            }
            RaftCommand::Write { client, sequence, session, .. } => {
                CommandOrigin { client: client.clone(), sequence: *sequence, session: *session }
            }
        }
    }

    /// Returns the kind of the client request that produced the command.
    pub fn request_kind(&self) -> RaftRequestKind {
        match self {
            RaftCommand::Noop { .. } => RaftRequestKind::Noop,
            RaftCommand::Config(_) => RaftRequestKind::Change,
            RaftCommand::Open { .. } => RaftRequestKind::Session,
            RaftCommand::Write { operation, .. } => operation.request_kind(),
        }
    }
}

/// The client that submitted a command, to the extent that the request identified it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommandOrigin {
    /// The client's name.
    pub client: Option<SharedStr>,
    /// The client's sequence number for the command.
    pub sequence: Option<u64>,
    /// The command's session ID, if any: the index of the entry that opened the session.
    pub session: Option<u64>,
}

/// A Raft log entry; cheap to clone.
#[derive(Clone, Debug)]
pub struct RaftEntry(Arc<RaftEntryData>);

#[derive(Debug)]
struct RaftEntryData {
    index: u64,
    term: u64,
    command: RaftCommand,
    text: Box<RawValue>,
    digest: u64,
}

impl RaftEntry {
    /// Creates an entry, which encodes `command` and computes its digest.
    pub fn new(index: u64, term: u64, command: RaftCommand) -> RaftEntry {
        let text = to_raw_value(&command).expect("a command is plain data");
        RaftEntry::from_encoded(index, term, command, text)
    }

    fn from_encoded(index: u64, term: u64, command: RaftCommand, text: Box<RawValue>) -> RaftEntry {
        let digest = fnv1a(text.get().as_bytes());
        RaftEntry(Arc::new(RaftEntryData { index, term, command, text, digest }))
    }

    /// Returns the entry's log index, starting at 1.
    pub fn index(&self) -> u64 {
        self.0.index
    }

    /// Returns the term of the leader that created the entry.
    pub fn term(&self) -> u64 {
        self.0.term
    }

    /// Returns the entry's index and term.
    pub fn position(&self) -> LogPosition {
        (self.0.index, self.0.term)
    }

    /// Returns the decoded command.
    pub fn command(&self) -> &RaftCommand {
        &self.0.command
    }

    /// Returns the FNV-1a hash of the encoded command.
    pub fn digest(&self) -> Hash64 {
        Hash64(self.0.digest)
    }

    /// Returns the length of the encoded command in bytes.
    pub fn byte_count(&self) -> usize {
        self.0.text.get().len()
    }
}

impl PartialEq for RaftEntry {
    fn eq(&self, other: &RaftEntry) -> bool {
        self.position() == other.position() && self.0.text.get() == other.0.text.get()
    }
}

impl Eq for RaftEntry {}

impl Serialize for RaftEntry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.0.index, self.0.term, &self.0.text).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for RaftEntry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<RaftEntry, D::Error> {
        let (index, term, text): (u64, u64, Box<RawValue>) =
            Deserialize::deserialize(deserializer)?;
        let command = serde_json::from_str(text.get()).map_err(D::Error::custom)?;
        Ok(RaftEntry::from_encoded(index, term, command, text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_entry_encoding_is_stable_and_preserves_its_bytes() {
        let entry = RaftEntry::new(
            7,
            3,
            RaftCommand::Write {
                client: Some("c7".into()),
                sequence: Some(3),
                session: Some(6),
                operation: WriteOperation::Cas { key: "k".into(), expect: None, value: "v".into() },
            },
        );
        let text = r#"[7,3,{"write":{"client":"c7","sequence":3,"session":6,"operation":{"cas":{"key":"k","expect":null,"value":"v"}}}}]"#;
        assert_eq!(serde_json::to_string(&entry).unwrap(), text);
        let read: RaftEntry = serde_json::from_str(text).unwrap();
        assert_eq!((&read, read.digest()), (&entry, entry.digest()));
        let spaced = r#"[7, 3, {"noop": {"births":{}, "later": 1}}]"#;
        let read: RaftEntry = serde_json::from_str(spaced).unwrap();
        assert_eq!(
            read.digest().0,
            fnv1a(br#"{"noop": {"births":{}, "later": 1}}"#),
            "the bytes count, not their meaning"
        );
    }

    #[test]
    fn the_transaction_encoding_is_stable_and_rejects_unknown_parts() {
        let text = r#"[8,3,{"write":{"operation":{"transaction":{"parts":[{"get":{"key":"x"}},{"put":{"key":"x","value":"1"}},{"append":{"key":"l","value":"1,"}},{"add":{"key":"a","amount":-5,"opening":100}}]}}}}]"#;
        let read: RaftEntry = serde_json::from_str(text).unwrap();
        let RaftCommand::Write { operation: WriteOperation::Transaction { parts }, .. } =
            read.command()
        else {
            panic!("{:?}", read.command())
        };
        assert_eq!(parts.len(), 4);
        let again = RaftEntry::new(8, 3, read.command().clone());
        assert_eq!(serde_json::to_string(&again).unwrap(), text);
        let unknown = text.replace("\"append\"", "\"prepend\"");
        assert!(serde_json::from_str::<RaftEntry>(&unknown).is_err());
    }

    #[test]
    fn refuses_a_command_that_it_does_not_know() {
        assert!(serde_json::from_str::<RaftEntry>(r#"[7,3,{"transaction":{}}]"#).is_err());
        assert!(serde_json::from_str::<RaftEntry>(r#"[7,3]"#).is_err());
    }
}
