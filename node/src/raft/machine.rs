//! Implements the replicated key-value state machine. Nodes that applied the same entries have the
//! same state.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use super::entry::{Command, Entry, Operation};
use super::hash::{extend, fnv1a, spread};
use super::session::{Seen, Sessions};
use crate::members::Text;
use crate::message::{FORMAT_VERSION, Outcome, is_readable};
use crate::trace::{Hash64, Place};
use crate::version::Version;

/// Size limit for the result of an append and for the total that a transaction reads. The reply
/// fits in a frame even if every byte must be escaped.
pub(super) const APPENDED_BYTES_MAX: usize = 128 << 10;

/// A key's value and the log entry that wrote it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held {
    /// The key's current value.
    pub value: Text,
    /// Index and term of the entry that wrote the value.
    pub at: Place,
}

/// The result of a command. It is part of the replicated state, because a retry must get it again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// The put, append or delete took effect.
    Stored {
        /// The log entry that made the change.
        at: Place,
    },
    /// The result of a compare-and-set.
    Cas {
        /// Whether the comparison succeeded and the value was replaced.
        swapped: bool,
        /// The key's value before the command.
        seen: Option<Text>,
        /// The log entry that wrote the key's current value.
        at: Option<Place>,
    },
    /// The result of a transaction.
    Transaction {
        /// Whether the transaction took effect.
        committed: bool,
        /// The value that each step read; `None` for a write or a missing key.
        seen: Vec<Option<Text>>,
        /// The log position at which the transaction ran.
        at: Place,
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

impl Answer {
    /// Converts this result to the outcome that is sent to the client.
    pub fn outcome(&self) -> Outcome {
        match self {
            Answer::Stored { at } => Outcome::Stored { version: version(*at) },
            Answer::Cas { swapped, seen, at } => {
                Outcome::Cas { swapped: *swapped, seen: seen.clone(), version: at.map(version) }
            }
            Answer::Transaction { committed, seen, at } => Outcome::Transaction {
                committed: *committed,
                seen: seen.clone(),
                version: version(*at),
            },
            Answer::Opened { id } => Outcome::Session { id: *id },
            Answer::TooLarge {} => Outcome::failed(
                "too-large",
                format!(
                    "the operation would store a value larger than {APPENDED_BYTES_MAX} bytes, or \
                     read more than that in total"
                ),
            ),
            Answer::Expired {} => Outcome::unknown(
                "session-expired",
                "the session is closed or the sequence number is too old; this attempt was \
                 rejected, but an earlier attempt may have taken effect",
            ),
            Answer::Nothing {} => Outcome::unknown(
                "internal",
                "the log entry does not correspond to a client request",
            ),
        }
    }
}

/// Converts a log position to the version that clients see.
pub(super) fn version((index, term): Place) -> Version {
    Version { counter: index, node: "log".into(), incarnation: term, sequence: 0 }
}

/// The result of applying one log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// The result to send to the client.
    pub answer: Answer,
    /// Whether a session command took effect this time; `None` outside sessions.
    pub effect: Option<bool>,
}

/// The replicated state: the key-value map and the client sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Machine {
    held: BTreeMap<Text, Held>,
    sessions: Sessions,
    /// Wrapping sum of the hashes of all key-value pairs.
    hash: u64,
}

impl Machine {
    /// Returns the value of `key`, or `None` if it is absent.
    pub fn get(&self, key: &str) -> Option<&Held> {
        self.held.get(key)
    }

    /// Iterates over all keys and values in ascending key order.
    pub fn all(&self) -> impl Iterator<Item = (&Text, &Held)> {
        self.held.iter()
    }

    /// Returns the number of keys that have a value.
    pub fn key_count(&self) -> usize {
        self.held.len()
    }

    /// Returns a hash of the state that does not depend on the order of updates.
    pub fn hash(&self) -> Hash64 {
        Hash64(self.hash.wrapping_add(self.sessions.hash()))
    }

    /// Applies a committed entry. A session command takes effect at most once.
    pub fn apply(&mut self, entry: &Entry) -> Applied {
        match entry.command() {
            Command::Noop { .. } | Command::Config(_) => {
                Applied { answer: Answer::Nothing {}, effect: None }
            }
            Command::Open { sessions_max, .. } => {
                self.sessions.open(entry.index(), *sessions_max);
                Applied { answer: Answer::Opened { id: entry.index() }, effect: None }
            }
            Command::Write { session: Some(session), sequence, operation, .. } => {
                self.apply_once(entry, *session, sequence.unwrap_or(0), operation)
            }
            Command::Write { operation, .. } => {
                Applied { answer: self.execute(entry.place(), operation), effect: None }
            }
        }
    }

    /// Applies an entry without checking its session for duplicates, so a retry takes effect twice.
    pub(super) fn apply_again(&mut self, entry: &Entry) -> Applied {
        match entry.command() {
            Command::Write { session: Some(_), operation, .. } => {
                Applied { answer: self.execute(entry.place(), operation), effect: Some(true) }
            }
            _ => self.apply(entry),
        }
    }

    /// Applies a session command at most once. A retry gets the cached result.
    fn apply_once(
        &mut self,
        entry: &Entry,
        session: u64,
        sequence: u64,
        operation: &Operation,
    ) -> Applied {
        match self.sessions.look_up(entry.index(), session, sequence) {
            Seen::New => {
                let answer = self.execute(entry.place(), operation);
                self.sessions.keep(session, sequence, answer.clone());
                Applied { answer, effect: Some(true) }
            }
            Seen::Before(answer) => Applied { answer, effect: Some(false) },
            Seen::Forgotten => Applied { answer: Answer::Expired {}, effect: Some(false) },
        }
    }

    fn execute(&mut self, at: Place, operation: &Operation) -> Answer {
        match operation {
            Operation::Put { key, value } => self.write(key, Some(value.clone()), at),
            Operation::Delete { key } => self.write(key, None, at),
            Operation::Append { key, value } => {
                let before = self.held.get(key).map_or("", |held| held.value.as_ref());
                if before.len() + value.len() > APPENDED_BYTES_MAX {
                    return Answer::TooLarge {};
                }
                let value = Text::from([before, value.as_ref()].concat());
                self.write(key, Some(value), at)
            }
            Operation::Transaction { parts } => self.transact(at, parts),
            Operation::Cas { key, expect, value } => {
                let held = self.held.get(key).cloned();
                let seen = held.as_ref().map(|held| held.value.clone());
                let swapped = seen == *expect;
                if swapped {
                    self.write(key, Some(value.clone()), at);
                }
                Answer::Cas {
                    swapped,
                    seen,
                    at: if swapped { Some(at) } else { held.map(|held| held.at) },
                }
            }
        }
    }

    pub(super) fn write(&mut self, key: &Text, value: Option<Text>, at: Place) -> Answer {
        if let Some(before) = self.held.remove(key) {
            self.hash = self.hash.wrapping_sub(hash_of(key, &before.value));
        }
        if let Some(value) = value {
            self.hash = self.hash.wrapping_add(hash_of(key, &value));
            self.held.insert(key.clone(), Held { value, at });
        }
        Answer::Stored { at }
    }

    /// Serialises the whole state as JSON, for a snapshot.
    pub fn encode(&self) -> String {
        let values =
            self.held.iter().map(|(key, Held { value, at })| (key, value, at.0, at.1)).collect();
        let sessions = to_raw_value(&self.sessions.encode()).expect("sessions are plain data");
        serde_json::to_string(&Encoded { v: FORMAT_VERSION, values, sessions })
            .expect("a state is plain data")
    }

    /// Parses the JSON of a snapshot.
    ///
    /// # Errors
    /// Returns a message if the text is malformed or has an unsupported format version.
    pub fn decode(text: &str) -> Result<Machine, String> {
        let unreadable = |error| format!("cannot decode a snapshot: {error}");
        let decoded: Encoded<Text> = serde_json::from_str(text).map_err(unreadable)?;
        if !is_readable(decoded.v) {
            return Err(format!(
                "a snapshot has format version {}, which this build does not support",
                decoded.v
            ));
        }
        let mut machine = Machine {
            sessions: Sessions::decode(decoded.sessions.get()).map_err(unreadable)?,
            ..Machine::default()
        };
        for (key, value, index, term) in decoded.values {
            machine.write(&key, Some(value), (index, term));
        }
        Ok(machine)
    }
}

#[derive(Serialize, Deserialize)]
struct Encoded<T> {
    v: u32,
    values: Vec<(T, T, u64, u64)>,
    sessions: Box<RawValue>,
}

/// Returns the contribution of one key-value pair to the state hash.
fn hash_of(key: &str, value: &str) -> u64 {
    // 0xff never occurs in UTF-8, so ("ab", "c") and ("a", "bc") hash differently.
    spread(extend(extend(fnv1a(key.as_bytes()), &[0xff]), value.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies operations as entries 1, 2, … outside of any session.
    fn applied(operations: &[Operation]) -> (Machine, Vec<Answer>) {
        let mut machine = Machine::default();
        let answers = operations.iter().zip(1..).map(|(operation, index)| {
            let command = Command::Write {
                client: None,
                sequence: None,
                session: None,
                operation: operation.clone(),
            };
            machine.apply(&Entry::new(index, 1, command)).answer
        });
        let answers = answers.collect();
        (machine, answers)
    }

    fn put(key: &str, value: &str) -> Operation {
        Operation::Put { key: key.into(), value: value.into() }
    }

    fn cas(expect: Option<&str>, value: &str) -> Operation {
        Operation::Cas { key: "k".into(), expect: expect.map(Text::from), value: value.into() }
    }

    fn append(value: &str) -> Operation {
        Operation::Append { key: "k".into(), value: value.into() }
    }

    #[test]
    fn commands_do_what_they_say() {
        let delete = Operation::Delete { key: "k".into() };
        let (machine, answers) = applied(&[
            cas(None, "1"),
            cas(Some("2"), "3"),
            append("x"),
            cas(Some("1x"), "4"),
            delete,
            append("y"),
        ]);
        let decided = |swapped, seen: Option<&str>, index| Answer::Cas {
            swapped,
            seen: seen.map(Text::from),
            at: Some((index, 1)),
        };
        assert_eq!(answers[0], decided_without(1));
        assert_eq!(answers[1], decided(false, Some("1"), 1));
        assert_eq!(answers[3], decided(true, Some("1x"), 4));
        assert_eq!(machine.get("k").map(|held| held.value.as_ref()), Some("y"));
    }

    fn decided_without(index: u64) -> Answer {
        Answer::Cas { swapped: true, seen: None, at: Some((index, 1)) }
    }

    #[test]
    fn an_append_past_the_bound_changes_nothing() {
        let (machine, answers) = applied(&[put("k", "a"), append(&"x".repeat(APPENDED_BYTES_MAX))]);
        assert_eq!(answers[1], Answer::TooLarge {});
        assert_eq!(machine.get("k").unwrap().value.as_ref(), "a");
    }

    #[test]
    fn equal_states_have_equal_hashes_whatever_led_there() {
        let hash = |operations: &[Operation]| applied(operations).0.hash();
        assert_eq!(
            hash(&[put("a", "1"), put("b", "2")]),
            hash(&[put("b", "0"), put("b", "2"), put("a", "1")])
        );
        assert_ne!(hash(&[put("a", "1")]), hash(&[put("a", "2")]));
        assert_ne!(hash(&[put("a", "bc")]), hash(&[put("ab", "c")]));
        assert_eq!(hash(&[put("a", "1"), Operation::Delete { key: "a".into() }]), Hash64(0));
    }

    #[test]
    fn a_retried_command_of_a_session_takes_effect_once_also_behind_a_snapshot() {
        let mut machine = Machine::default();
        let open = Command::Open { client: None, sequence: None, sessions_max: 4 };
        machine.apply(&Entry::new(1, 1, open));
        let command = || Command::Write {
            client: Some("c1".into()),
            sequence: Some(1),
            session: Some(1),
            operation: append("x"),
        };
        let first = machine.apply(&Entry::new(2, 1, command()));
        assert_eq!(first.effect, Some(true));
        let mut machine = Machine::decode(&machine.encode()).unwrap();
        let again = machine.apply(&Entry::new(3, 2, command()));
        assert_eq!((again.answer, again.effect), (first.answer, Some(false)));
        assert_eq!(machine.get("k").unwrap().value.as_ref(), "x");
    }

    /// An older node must be able to read the snapshot of a store that never ran a transaction.
    #[test]
    fn snapshots_are_fixed_for_ever_and_only_answers_to_transactions_are_new() {
        let command = |sequence, operation| Command::Write {
            client: None,
            sequence: Some(sequence),
            session: Some(1),
            operation,
        };
        let mut machine = Machine::default();
        let open = Command::Open { client: None, sequence: None, sessions_max: 4 };
        machine.apply(&Entry::new(1, 1, open));
        machine.apply(&Entry::new(2, 1, command(1, put("k", "1"))));
        let before = r#"{"v":1,"values":[["k","1",2,1]],"sessions":{"1":{"used":2,"floor":0,"answers":{"1":{"stored":{"at":[2,1]}}}}}}"#;
        assert_eq!(machine.encode(), before);
        let get = crate::message::Part::Get { key: "k".into() };
        machine.apply(&Entry::new(3, 1, command(2, Operation::Transaction { parts: vec![get] })));
        let text = machine.encode();
        let answer = r#""2":{"transaction":{"committed":true,"seen":["1"],"at":[3,1]}}"#;
        assert!(text.contains(answer), "{text}");
        assert_eq!(Machine::decode(&text).unwrap(), machine);
    }

    #[test]
    fn a_snapshot_is_the_same_state() {
        let (machine, _) = applied(&[put("k\"1", "schlüssel\u{1}"), put("b", "")]);
        let decoded = Machine::decode(&machine.encode()).unwrap();
        assert_eq!((&decoded, decoded.hash()), (&machine, machine.hash()));
        assert!(Machine::decode("{}").is_err());
        assert!(
            Machine::decode(r#"{"v":3,"values":[],"sessions":{}}"#)
                .unwrap_err()
                .contains("format version 3")
        );
    }
}
