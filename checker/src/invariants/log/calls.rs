//! The operations of a log, parsed once. Values are Jepsen's: `["send", key, value]`, answered with
//! `["send", key, [offset, value]]`, and `["poll", {key: [[offset, value], …]}]`.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use crate::history::History;
use crate::history::names::Names;
use crate::history::value_text::name_of;
use crate::invariants::breach::shown;
use crate::invariants::object::{Act, Object};

/// A key (a topic partition), numbered in the order of first appearance.
pub(super) type Key = u32;

/// A value that is sent to a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Message {
    pub(super) key: Key,
    value: u32,
}

/// One step of a completed operation.
pub(super) enum Step {
    /// With the offset that the store gave, if it is known.
    Send(Message, Option<u64>),
    /// Messages with their offsets, key by key; `None` if the result is not recorded.
    Poll(Option<Vec<(Message, u64)>>),
}

/// One operation.
pub(super) struct Call<'a> {
    pub(super) act: Act<'a>,
    /// The messages that it was asked to send.
    pub(super) sends: Vec<Message>,
    /// The steps of its completion, or of its invocation if the completion has none.
    pub(super) steps: Vec<Step>,
    /// The keys of an `assign`.
    pub(super) keys: Vec<Key>,
}

impl Call<'_> {
    /// The messages that its polls showed, with their offsets.
    pub(super) fn polled(&self) -> impl Iterator<Item = (Message, u64)> {
        self.steps.iter().flat_map(|step| match step {
            Step::Poll(Some(records)) => records.iter().copied(),
            _ => [].iter().copied(),
        })
    }

    /// The messages that the store acknowledged, with their offsets.
    pub(super) fn acknowledged(&self) -> impl Iterator<Item = (Message, Option<u64>)> {
        self.steps.iter().filter_map(|step| match step {
            Step::Send(message, offset) if self.act.is_ok() => Some((*message, *offset)),
            _ => None,
        })
    }
}

/// All operations of a log, in the order of their invocations.
pub(super) struct Calls<'a> {
    pub(super) history: &'a History,
    pub(super) all: Vec<Call<'a>>,
    parser: Parser,
}

impl<'a> Calls<'a> {
    /// # Errors
    /// The reason, if an operation that happened or may have happened has a value of another shape.
    pub(super) fn parse(object: &Object<'a>) -> Result<Calls<'a>, String> {
        let mut parser = Parser::default();
        let all = object.with_failed().map(|act| parser.call(act).ok_or_else(|| act.doubt()));
        let all = all.collect::<Result<_, _>>()?;
        Ok(Calls { history: object.history, all, parser })
    }

    /// A key in a sentence.
    pub(super) fn key(&self, key: Key) -> String {
        shown(&self.parser.key_spellings[key as usize])
    }

    /// The value of a message in a sentence.
    pub(super) fn value(&self, message: Message) -> String {
        shown(&self.parser.values.get(message.value as usize).unwrap_or_default())
    }
}

/// Whether an operation is a successful poll that returned a message.
pub(super) fn shows_message(act: &Act<'_>) -> bool {
    act.is_ok() && Parser::default().call(*act).is_some_and(|call| call.polled().next().is_some())
}

/// Whether the value of a transaction is a list of sends and polls.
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

/// The result of a poll for one key.
type Records<'a> = Vec<(u64, &'a RawValue)>;

/// A map of EDN whose keys are not strings.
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

    /// The keys of a JSON object are strings whatever was sent, so quotes do not count.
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

    /// A list, or a set of EDN.
    fn assigned_keys(&mut self, json: &str) -> Vec<Key> {
        let list = json.strip_prefix("{\"set\":").and_then(|rest| rest.strip_suffix('}'));
        let keys: Vec<&RawValue> = serde_json::from_str(list.unwrap_or(json)).unwrap_or_default();
        keys.into_iter().map(|key| self.key(key.get())).collect()
    }

    /// A pair may be the message itself, or `[offset, message]` in a file with one line for each
    /// operation. Both count as sent.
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

/// The two halves of `[offset, value]`. A store that does not know the offset says null or -1.
fn with_offset(value: &RawValue) -> Option<(Option<u64>, &RawValue)> {
    let pair = Some(value.get()).filter(|json| json.starts_with('['))?;
    let (offset, value): (&RawValue, &RawValue) = serde_json::from_str(pair).ok()?;
    Some((offset.get().parse().ok(), value))
}
