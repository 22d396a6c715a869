//! Parses the operations of a log once, for all checks. Values use Jepsen's format:
//! `["send", key, value]`, which completes as `["send", key, [offset, value]]`, and
//! `["poll", {key: [[offset, value], …]}]`.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use crate::history::History;
use crate::history::names::Names;
use crate::history::value_text::name_of;
use crate::invariants::breach::shown;
use crate::invariants::object::{Act, Object};

/// An interned key (topic partition), numbered in order of first appearance.
pub(super) type Key = u32;

/// A log message: a key and an interned value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Message {
    pub(super) key: Key,
    value: u32,
}

/// One send or poll within an operation.
pub(super) enum Step {
    /// A sent message, with its assigned offset if known.
    Send(Message, Option<u64>),
    /// The polled messages and their offsets, grouped by key; `None` if the result was not
    /// recorded.
    Poll(Option<Vec<(Message, u64)>>),
}

/// A log operation with its value parsed.
pub(super) struct Call<'a> {
    pub(super) act: Act<'a>,
    /// The messages that the invocation asked to send.
    pub(super) sends: Vec<Message>,
    /// The micro-operations of the completion, or of the invocation if the completion has none.
    pub(super) steps: Vec<Step>,
    /// The keys of an `assign`.
    pub(super) keys: Vec<Key>,
}

impl Call<'_> {
    /// Returns the messages that this operation polled, with their offsets.
    pub(super) fn polled(&self) -> impl Iterator<Item = (Message, u64)> {
        self.steps.iter().flat_map(|step| match step {
            Step::Poll(Some(records)) => records.iter().copied(),
            _ => [].iter().copied(),
        })
    }

    /// Returns the sent messages that the store acknowledged, with their offsets.
    pub(super) fn acknowledged(&self) -> impl Iterator<Item = (Message, Option<u64>)> {
        self.steps.iter().filter_map(|step| match step {
            Step::Send(message, offset) if self.act.is_ok() => Some((*message, *offset)),
            _ => None,
        })
    }
}

/// All operations of a log, in invocation order.
pub(super) struct Calls<'a> {
    pub(super) history: &'a History,
    pub(super) all: Vec<Call<'a>>,
    parser: Parser,
}

impl<'a> Calls<'a> {
    /// Parses every operation of `object`, including failed ones.
    ///
    /// # Errors
    /// Returns the reason if an operation that did not fail has a malformed value.
    pub(super) fn parse(object: &Object<'a>) -> Result<Calls<'a>, String> {
        let mut parser = Parser::default();
        let all = object.with_failed().map(|act| parser.call(act).ok_or_else(|| act.doubt()));
        let all = all.collect::<Result<_, _>>()?;
        Ok(Calls { history: object.history, all, parser })
    }

    /// Formats a key for an explanation.
    pub(super) fn key(&self, key: Key) -> String {
        shown(&self.parser.key_spellings[key as usize])
    }

    /// Formats a message's value for an explanation.
    pub(super) fn value(&self, message: Message) -> String {
        shown(&self.parser.values.get(message.value as usize).unwrap_or_default())
    }
}

/// Returns whether an operation succeeded and polled at least one message.
pub(super) fn shows_message(act: &Act<'_>) -> bool {
    act.is_ok() && Parser::default().call(*act).is_some_and(|call| call.polled().next().is_some())
}

/// Returns whether a transaction's value is a non-empty list of sends and polls.
pub(crate) fn is_log_transaction(json: &str) -> bool {
    Parser::default().steps(json).is_some_and(|steps| !steps.is_empty())
}

#[derive(Default)]
struct Parser {
    keys: Names,
    /// The first spelling of each key.
    key_spellings: Vec<String>,
    values: Names,
}

/// The `(offset, value)` pairs that a poll returned for one key.
type Records<'a> = Vec<(u64, &'a RawValue)>;

/// A poll result with non-string keys, as the EDN importer encodes it.
#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct EdnMap<'a> {
    #[serde(borrow)]
    map: Vec<(&'a RawValue, Records<'a>)>,
}

impl Parser {
    fn call<'a>(&mut self, act: Act<'a>) -> Option<Call<'a>> {
        let mut call = Call { act, sends: Vec::new(), steps: Vec::new(), keys: Vec::new() };
        let argument = act.argument_json();
        match act.f {
            "assign" => call.keys = self.assigned_keys(&argument),
            "send" | "poll" | "txn" => {
                call.sends = self.sends(&argument);
                call.steps = match self.steps(&act.seen_json()) {
                    Some(steps) => steps,
                    None if act.is_ok() => return None,
                    None if act.f == "poll" => vec![Step::Poll(None)],
                    None if act.is_failed() => self.steps(&argument).unwrap_or_default(),
                    None => self.steps(&argument)?,
                };
            }
            _ => {}
        }
        Some(call)
    }

    /// Interns a key, ignoring quotes, because JSON object keys are strings whatever type was sent.
    fn key(&mut self, json: &str) -> Key {
        let key = self.keys.intern(name_of(json).unwrap_or(json));
        if key == self.key_spellings.len() {
            self.key_spellings.push(json.to_owned());
        }
        key as Key
    }

    fn message(&mut self, key: Key, value: &RawValue) -> Message {
        Message { key, value: self.values.intern(value.get()) as u32 }
    }

    /// Parses the keys of an `assign`, given as a list or an EDN set.
    fn assigned_keys(&mut self, json: &str) -> Vec<Key> {
        let list = json.strip_prefix("{\"set\":").and_then(|rest| rest.strip_suffix('}'));
        let keys: Vec<&RawValue> = serde_json::from_str(list.unwrap_or(json)).unwrap_or_default();
        keys.into_iter().map(|key| self.key(key.get())).collect()
    }

    /// Parses the messages that an invocation sends. A pair may be the message itself or, in a file
    /// with one line per operation, `[offset, message]`; both readings count as sent.
    fn sends(&mut self, json: &str) -> Vec<Message> {
        let steps: Vec<Vec<&RawValue>> = serde_json::from_str(json).unwrap_or_default();
        let mut sends = Vec::new();
        for step in steps {
            if let [f, key, value, ..] = step[..]
                && name_of(f.get()) == Some("send")
            {
                let key = self.key(key.get());
                sends.push(self.message(key, value));
                sends.extend(with_offset(value).map(|(_, value)| self.message(key, value)));
            }
        }
        sends
    }

    fn steps(&mut self, json: &str) -> Option<Vec<Step>> {
        let steps: Vec<Vec<&RawValue>> = serde_json::from_str(json).ok()?;
        steps.iter().map(|step| self.step(step)).collect()
    }

    fn step(&mut self, step: &[&RawValue]) -> Option<Step> {
        match (name_of(step.first()?.get())?, &step[1..]) {
            ("send", [key, value, ..]) => {
                let (offset, value) = with_offset(value).unwrap_or((None, value));
                let key = self.key(key.get());
                Some(Step::Send(self.message(key, value), offset))
            }
            ("poll", [result, ..]) if result.get() != "null" => {
                Some(Step::Poll(Some(self.records(result.get())?)))
            }
            ("poll", _) => Some(Step::Poll(None)),
            _ => None,
        }
    }

    fn records(&mut self, json: &str) -> Option<Vec<(Message, u64)>> {
        let by_key: Vec<(Key, Records<'_>)> = match serde_json::from_str(json) {
            Ok(EdnMap { map }) => {
                map.into_iter().map(|(key, records)| (self.key(key.get()), records)).collect()
            }
            Err(_) => {
                let map: BTreeMap<String, Records<'_>> = serde_json::from_str(json).ok()?;
                let quoted = |key| serde_json::Value::String(key).to_string();
                map.into_iter().map(|(key, records)| (self.key(&quoted(key)), records)).collect()
            }
        };
        let mut all = Vec::new();
        for (key, records) in by_key {
            all.extend(records.iter().map(|&(offset, value)| (self.message(key, value), offset)));
        }
        Some(all)
    }
}

/// Splits `[offset, value]`. The offset is `None` if the store reported null or -1.
fn with_offset(value: &RawValue) -> Option<(Option<u64>, &RawValue)> {
    let pair = Some(value.get()).filter(|json| json.starts_with('['))?;
    let (offset, value): (&RawValue, &RawValue) = serde_json::from_str(pair).ok()?;
    Some((offset.get().parse().ok(), value))
}
