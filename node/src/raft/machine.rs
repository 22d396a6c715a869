//! Implements the replicated key-value state machine. Nodes that applied the same entries have the
//! same state.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use squall_record::trace::ValueVersion;
use squall_record::trace::raft::{Hash64, LogPosition};

use super::entry::{RaftCommand, RaftEntry, WriteOperation};
use super::hash::{fnv1a, fnv1a_extend, mix64};
use super::session::{SessionLookup, SessionTable};
use crate::members::SharedStr;
use crate::message::{FORMAT_VERSION, ReplyBody, is_supported_version};

/// Maximum size of a value after an append, and of all values that one transaction reads. At this
/// size a reply fits in one network frame even if every byte must be escaped.
pub(super) const APPENDED_BYTES_MAX: usize = 128 << 10;

/// A key's value and the log entry that wrote it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredValue {
    /// The key's current value.
    pub value: SharedStr,
    /// Index and term of the entry that wrote the value.
    pub at: LogPosition,
}

/// The result of a command. It is part of the replicated state, because a retry must get it again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CommandResult {
    /// The put, append or delete took effect.
    Stored {
        /// The log entry that made the change.
        at: LogPosition,
    },
    /// The result of a compare-and-set.
    Cas {
        /// Whether the comparison succeeded and the value was replaced.
        swapped: bool,
        /// The key's value before the command.
        seen: Option<SharedStr>,
        /// Index and term of the log entry that wrote the key's current value.
        at: Option<LogPosition>,
    },
    /// The result of a transaction.
    Transaction {
        /// Whether the transaction took effect.
        committed: bool,
        /// The value read by each micro-operation of the transaction; `None` for a write or a
        /// missing key.
        seen: Vec<Option<SharedStr>>,
        /// The log position at which the transaction ran.
        at: LogPosition,
    },
    /// A session was opened.
    Opened {
        /// The session ID: the index of the entry that opened it.
        id: u64,
    },
    /// The value would be too long; nothing changed.
    TooLarge {},
    /// The session is closed or the sequence number is too old. This attempt changed nothing, but
    /// an earlier attempt may have taken effect.
    Expired {},
    /// The entry was a no-op or a configuration, so no client awaits a result.
    Nothing {},
}

impl CommandResult {
    /// Converts this result to the outcome that is sent to the client.
    pub fn outcome(&self) -> ReplyBody {
        match self {
            CommandResult::Stored { at } => {
                ReplyBody::Stored { version: log_position_to_value_version(*at) }
            }
            CommandResult::Cas { swapped, seen, at } => ReplyBody::Cas {
                swapped: *swapped,
                seen: seen.clone(),
                version: at.map(log_position_to_value_version),
            },
            CommandResult::Transaction { committed, seen, at } => ReplyBody::Transaction {
                committed: *committed,
                seen: seen.clone(),
                version: log_position_to_value_version(*at),
            },
            CommandResult::Opened { id } => ReplyBody::Session { id: *id },
            CommandResult::TooLarge {} => ReplyBody::failed(
                "too-large",
                format!(
                    "the operation would store a value larger than {APPENDED_BYTES_MAX} bytes, or \
                     read more than that in total"
                ),
            ),
            CommandResult::Expired {} => ReplyBody::unknown(
                "session-expired",
                "the session is closed or the sequence number is too old; this attempt was \
                 rejected, but an earlier attempt may have taken effect",
            ),
            CommandResult::Nothing {} => ReplyBody::unknown(
                "internal",
                "the log entry does not correspond to a client request",
            ),
        }
    }
}

/// Converts a log position to the version that clients see.
pub(super) fn log_position_to_value_version((index, term): LogPosition) -> ValueVersion {
    ValueVersion { counter: index, node: "log".into(), incarnation: term, sequence: 0 }
}

/// The result of applying one log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApplyResult {
    /// The result to send to the client.
    pub answer: CommandResult,
    /// Whether the command took effect now, as opposed to being a duplicate or being rejected by
    /// its client session. `None` if the command has no session.
    pub effect: Option<bool>,
}

/// The replicated state: the key-value map and the client sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StateMachine {
    values: BTreeMap<SharedStr, StoredValue>,
    sessions: SessionTable,
    /// Wrapping sum of the hashes of all key-value pairs.
    hash: u64,
}

impl StateMachine {
    /// Returns the value of `key`, or `None` if it is absent.
    pub fn get(&self, key: &str) -> Option<&StoredValue> {
        self.values.get(key)
    }

    /// Iterates over all keys and values in ascending key order.
    pub fn iter(&self) -> impl Iterator<Item = (&SharedStr, &StoredValue)> {
        self.values.iter()
    }

    /// Returns the number of keys that have a value.
    pub fn key_count(&self) -> usize {
        self.values.len()
    }

    /// Returns a hash of the state that does not depend on the order of updates.
    pub fn hash(&self) -> Hash64 {
        Hash64(self.hash.wrapping_add(self.sessions.hash()))
    }

    /// Applies a committed entry. A session command takes effect at most once.
    pub fn apply(&mut self, entry: &RaftEntry) -> ApplyResult {
        match entry.command() {
            RaftCommand::Noop { .. } | RaftCommand::Config(_) => {
                ApplyResult { answer: CommandResult::Nothing {}, effect: None }
            }
            RaftCommand::Open { sessions_max, .. } => {
                self.sessions.open(entry.index(), *sessions_max);
                ApplyResult { answer: CommandResult::Opened { id: entry.index() }, effect: None }
            }
            RaftCommand::Write { session: Some(session), sequence, operation, .. } => {
                self.apply_once(entry, *session, sequence.unwrap_or(0), operation)
            }
            RaftCommand::Write { operation, .. } => {
                ApplyResult { answer: self.execute(entry.position(), operation), effect: None }
            }
        }
    }

    /// Applies an entry without checking whether its client session already applied it, so that a
    /// retried command takes effect twice.
    pub(super) fn apply_without_deduplication(&mut self, entry: &RaftEntry) -> ApplyResult {
        match entry.command() {
            RaftCommand::Write { session: Some(_), operation, .. } => ApplyResult {
                answer: self.execute(entry.position(), operation),
                effect: Some(true),
            },
            _ => self.apply(entry),
        }
    }

    /// Applies a session command at most once. A retry gets the cached result.
    fn apply_once(
        &mut self,
        entry: &RaftEntry,
        session: u64,
        sequence: u64,
        operation: &WriteOperation,
    ) -> ApplyResult {
        match self.sessions.check_duplicate(entry.index(), session, sequence) {
            SessionLookup::New => {
                let answer = self.execute(entry.position(), operation);
                self.sessions.cache_result(session, sequence, answer.clone());
                ApplyResult { answer, effect: Some(true) }
            }
            SessionLookup::Duplicate(answer) => ApplyResult { answer, effect: Some(false) },
            SessionLookup::Expired => {
                ApplyResult { answer: CommandResult::Expired {}, effect: Some(false) }
            }
        }
    }

    fn execute(&mut self, at: LogPosition, operation: &WriteOperation) -> CommandResult {
        match operation {
            WriteOperation::Put { key, value } => self.write(key, Some(value.clone()), at),
            WriteOperation::Delete { key } => self.write(key, None, at),
            WriteOperation::Append { key, value } => {
                let before = self.values.get(key).map_or("", |stored| stored.value.as_ref());
                if before.len() + value.len() > APPENDED_BYTES_MAX {
                    return CommandResult::TooLarge {};
                }
                let value = SharedStr::from([before, value.as_ref()].concat());
                self.write(key, Some(value), at)
            }
            WriteOperation::Transaction { parts } => self.execute_transaction(at, parts),
            WriteOperation::Cas { key, expect, value } => {
                let stored = self.values.get(key).cloned();
                let seen = stored.as_ref().map(|stored| stored.value.clone());
                let swapped = seen == *expect;
                if swapped {
                    self.write(key, Some(value.clone()), at);
                }
                CommandResult::Cas {
                    swapped,
                    seen,
                    at: if swapped { Some(at) } else { stored.map(|stored| stored.at) },
                }
            }
        }
    }

    pub(super) fn write(
        &mut self,
        key: &SharedStr,
        value: Option<SharedStr>,
        at: LogPosition,
    ) -> CommandResult {
        if let Some(before) = self.values.remove(key) {
            self.hash = self.hash.wrapping_sub(hash_key_value(key, &before.value));
        }
        if let Some(value) = value {
            self.hash = self.hash.wrapping_add(hash_key_value(key, &value));
            self.values.insert(key.clone(), StoredValue { value, at });
        }
        CommandResult::Stored { at }
    }

    /// Serialises the whole state as JSON, for a snapshot.
    pub fn encode(&self) -> String {
        let values = self
            .values
            .iter()
            .map(|(key, StoredValue { value, at })| (key, value, at.0, at.1))
            .collect();
        let sessions = to_raw_value(&self.sessions.encode()).expect("sessions are plain data");
        serde_json::to_string(&EncodedStateMachine { v: FORMAT_VERSION, values, sessions })
            .expect("a state is plain data")
    }

    /// Parses the JSON of a snapshot.
    ///
    /// # Errors
    /// Returns a message if the text is malformed or has an unsupported format version.
    pub fn decode(text: &str) -> Result<StateMachine, String> {
        let unreadable = |error| format!("cannot decode a snapshot: {error}");
        let decoded: EncodedStateMachine<SharedStr> =
            serde_json::from_str(text).map_err(unreadable)?;
        if !is_supported_version(decoded.v) {
            return Err(format!(
                "a snapshot has format version {}, which this build does not support",
                decoded.v
            ));
        }
        let mut machine = StateMachine {
            sessions: SessionTable::decode(decoded.sessions.get()).map_err(unreadable)?,
            ..StateMachine::default()
        };
        for (key, value, index, term) in decoded.values {
            machine.write(&key, Some(value), (index, term));
        }
        Ok(machine)
    }
}

#[derive(Serialize, Deserialize)]
struct EncodedStateMachine<T> {
    v: u32,
    values: Vec<(T, T, u64, u64)>,
    sessions: Box<RawValue>,
}

/// Returns the contribution of one key-value pair to the state hash.
fn hash_key_value(key: &str, value: &str) -> u64 {
    // 0xff never occurs in UTF-8, so ("ab", "c") and ("a", "bc") hash differently.
    mix64(fnv1a_extend(fnv1a_extend(fnv1a(key.as_bytes()), &[0xff]), value.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies operations as entries 1, 2, … outside of any session.
    fn apply_all(operations: &[WriteOperation]) -> (StateMachine, Vec<CommandResult>) {
        let mut machine = StateMachine::default();
        let answers = operations.iter().zip(1..).map(|(operation, index)| {
            let command = RaftCommand::Write {
                client: None,
                sequence: None,
                session: None,
                operation: operation.clone(),
            };
            machine.apply(&RaftEntry::new(index, 1, command)).answer
        });
        let answers = answers.collect();
        (machine, answers)
    }

    fn put(key: &str, value: &str) -> WriteOperation {
        WriteOperation::Put { key: key.into(), value: value.into() }
    }

    fn cas(expect: Option<&str>, value: &str) -> WriteOperation {
        WriteOperation::Cas {
            key: "k".into(),
            expect: expect.map(SharedStr::from),
            value: value.into(),
        }
    }

    fn append(value: &str) -> WriteOperation {
        WriteOperation::Append { key: "k".into(), value: value.into() }
    }

    #[test]
    fn cas_append_and_delete_update_the_value() {
        let delete = WriteOperation::Delete { key: "k".into() };
        let (machine, answers) = apply_all(&[
            cas(None, "1"),
            cas(Some("2"), "3"),
            append("x"),
            cas(Some("1x"), "4"),
            delete,
            append("y"),
        ]);
        let cas_result = |swapped, seen: Option<&str>, index| CommandResult::Cas {
            swapped,
            seen: seen.map(SharedStr::from),
            at: Some((index, 1)),
        };
        assert_eq!(answers[0], swapped_from_empty(1));
        assert_eq!(answers[1], cas_result(false, Some("1"), 1));
        assert_eq!(answers[3], cas_result(true, Some("1x"), 4));
        assert_eq!(machine.get("k").map(|stored| stored.value.as_ref()), Some("y"));
    }

    fn swapped_from_empty(index: u64) -> CommandResult {
        CommandResult::Cas { swapped: true, seen: None, at: Some((index, 1)) }
    }

    #[test]
    fn an_append_past_the_bound_changes_nothing() {
        let (machine, answers) =
            apply_all(&[put("k", "a"), append(&"x".repeat(APPENDED_BYTES_MAX))]);
        assert_eq!(answers[1], CommandResult::TooLarge {});
        assert_eq!(machine.get("k").unwrap().value.as_ref(), "a");
    }

    #[test]
    fn equal_states_have_equal_hashes_whatever_led_there() {
        let hash = |operations: &[WriteOperation]| apply_all(operations).0.hash();
        assert_eq!(
            hash(&[put("a", "1"), put("b", "2")]),
            hash(&[put("b", "0"), put("b", "2"), put("a", "1")])
        );
        assert_ne!(hash(&[put("a", "1")]), hash(&[put("a", "2")]));
        assert_ne!(hash(&[put("a", "bc")]), hash(&[put("ab", "c")]));
        assert_eq!(hash(&[put("a", "1"), WriteOperation::Delete { key: "a".into() }]), Hash64(0));
    }

    #[test]
    fn a_retried_session_command_takes_effect_once_across_a_snapshot() {
        let mut machine = StateMachine::default();
        let open = RaftCommand::Open { client: None, sequence: None, sessions_max: 4 };
        machine.apply(&RaftEntry::new(1, 1, open));
        let command = || RaftCommand::Write {
            client: Some("c1".into()),
            sequence: Some(1),
            session: Some(1),
            operation: append("x"),
        };
        let first = machine.apply(&RaftEntry::new(2, 1, command()));
        assert_eq!(first.effect, Some(true));
        let mut machine = StateMachine::decode(&machine.encode()).unwrap();
        let again = machine.apply(&RaftEntry::new(3, 2, command()));
        assert_eq!((again.answer, again.effect), (first.answer, Some(false)));
        assert_eq!(machine.get("k").unwrap().value.as_ref(), "x");
    }

    /// An older node must be able to read the snapshot of a store that never ran a transaction.
    #[test]
    fn snapshot_format_is_stable_except_for_transaction_results() {
        let command = |sequence, operation| RaftCommand::Write {
            client: None,
            sequence: Some(sequence),
            session: Some(1),
            operation,
        };
        let mut machine = StateMachine::default();
        let open = RaftCommand::Open { client: None, sequence: None, sessions_max: 4 };
        machine.apply(&RaftEntry::new(1, 1, open));
        machine.apply(&RaftEntry::new(2, 1, command(1, put("k", "1"))));
        let before = r#"{"v":1,"values":[["k","1",2,1]],"sessions":{"1":{"used":2,"floor":0,"answers":{"1":{"stored":{"at":[2,1]}}}}}}"#;
        assert_eq!(machine.encode(), before);
        let get = crate::message::TransactionMicroOp::Get { key: "k".into() };
        machine.apply(&RaftEntry::new(
            3,
            1,
            command(2, WriteOperation::Transaction { parts: vec![get] }),
        ));
        let text = machine.encode();
        let answer = r#""2":{"transaction":{"committed":true,"seen":["1"],"at":[3,1]}}"#;
        assert!(text.contains(answer), "{text}");
        assert_eq!(StateMachine::decode(&text).unwrap(), machine);
    }

    #[test]
    fn a_snapshot_is_the_same_state() {
        let (machine, _) = apply_all(&[put("k\"1", "schlüssel\u{1}"), put("b", "")]);
        let decoded = StateMachine::decode(&machine.encode()).unwrap();
        assert_eq!((&decoded, decoded.hash()), (&machine, machine.hash()));
        assert!(StateMachine::decode("{}").is_err());
        assert!(
            StateMachine::decode(r#"{"v":3,"values":[],"sessions":{}}"#)
                .unwrap_err()
                .contains("format version 3")
        );
    }
}
