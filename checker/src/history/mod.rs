//! The history: what every client saw and what was done to the cluster, on one clock.
//!
//! [`event`] is one line of the file, [`read`] turns a whole file into a [`History`], which the
//! rules judge; [`mod@write`] writes the lines, [`formats`] reads other people's files, [`binary`]
//! is the same history as bytes that need no parsing.
//!
//! Intervals are closed. An operation that returns at time t and one that is invoked at the same t
//! are concurrent, because one monotonic clock is read by many threads and two readings may be
//! equal: client A writes 1 and its reply is stamped 5; client B's read, handed to the socket in
//! reality a moment before that reply arrived, is stamped 5 as well and returns the old value. With
//! half-open intervals A would precede B and a correct store would be reported. Invocations
//! therefore sort before completions at equal times (the same example stands in Porcupine's
//! `model.go`).
//!
//! [`formats`]: crate::formats

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Deserialize;
use serde::de::value::{Error as ValueError, StrDeserializer};
use serde_json::{Value, json};

use self::event::{Event, EventType, Process};
use self::feeds::Feeds;
use self::logged::Logged;
use self::mark::{FaultStage, Finding, Header, Stage};
use self::moments::Moments;
use self::names::Names;
use self::operation::{Function, Operation};
use self::pairing::ACTORS;
use self::values::{ValueId, ValueTable};

pub(crate) mod annotations;
pub mod binary;
pub mod build;
pub(crate) mod by_key;
pub(crate) mod chunks;
pub mod error;
pub mod event;
pub(crate) mod extra_fields;
mod fast_line;
pub mod feeds;
pub(crate) mod interval;
pub(crate) mod line;
pub mod logged;
pub mod mark;
pub(crate) mod micro_operations;
pub mod moments;
pub mod names;
pub mod operation;
pub(crate) mod pairing;
pub mod parts;
pub mod read;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
pub(crate) mod value_text;
pub mod values;
pub(crate) mod vocabulary;
pub mod write;

#[doc(hidden)]
pub use crate::formats;

/// A whole history. Names and values of the operations are numbers; the methods give them back.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// The header, if the file is ours.
    pub header: Option<Header>,
    /// The clients' operations, in the order of their invocations' lines.
    pub operations: Vec<Operation>,
    /// Every other line, in the order of the file.
    pub marks: Vec<Mark>,
    /// What change feeds showed.
    pub feeds: Feeds,
    /// The keys.
    pub keys: Names,
    /// Names of functions other than read, write and cas.
    pub functions: Names,
    /// The nodes that were asked.
    pub nodes: Names,
    /// Kinds of errors, as completions give them.
    pub error_kinds: Names,
    /// Values other than small integers.
    pub values: ValueTable,
    /// How many lines the file has, the cut one included.
    pub lines: u64,
    /// The last line, if the recording was cut within it. It is not part of the history.
    pub cut_line: Option<CutLine>,
    /// The names of processes that the file calls by name, by their numbers here.
    pub process_names: BTreeMap<u64, Arc<str>>,
    /// How the times of the operations relate to the file's.
    pub moments: Moments,
    /// Operations of which nobody can say what they did.
    pub doubts: Vec<Doubt>,
    /// The JSON text of what registers hold before any write, if it is not null: null stands for it
    /// in the values.
    pub initial: Option<Arc<str>>,
}

/// An operation that may mean two things. What it touches is never said to be valid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Doubt {
    /// Its place in [`History::operations`].
    pub place: usize,
    /// Why, lower case, without a full stop; it names the line.
    pub reason: String,
}

/// A last line that ends before its JSON does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CutLine {
    /// Its number, counted from 1.
    pub line: u64,
    /// How much of it there is.
    pub bytes: usize,
}

/// A line that is no operation: what the nemesis did, what the harness found, or something foreign.
#[derive(Debug, Clone, PartialEq)]
pub struct Mark {
    /// Its line in the file, counted from 1.
    pub line: u64,
    /// The whole line.
    pub event: Event,
}

impl Mark {
    /// The stage of a fault, if the nemesis says so in our words.
    pub fn fault_stage(&self) -> Option<FaultStage> {
        if !self.is_by("nemesis") {
            return None;
        }
        serde_json::from_value(self.event.value.clone()).ok()
    }

    /// The finding, if the harness says so in our words.
    pub fn finding(&self) -> Option<Finding> {
        if !self.is_by("harness") {
            return None;
        }
        serde_json::from_value(json!({ "f": self.event.f, "value": self.event.value })).ok()
    }

    /// The line of a node's log that the harness was to tell of, if this is one.
    pub fn logged(&self) -> Option<Logged> {
        if !self.is_by("harness") || !Logged::NAMES.contains(&self.event.f.as_str()) {
            return None;
        }
        serde_json::from_value(json!({ "f": self.event.f, "value": self.event.value })).ok()
    }

    /// Whether a line of ours says something known in a way that cannot be read: what it was to say
    /// is lost. `kinds` are the faults that were asked for. Names that are not known are somebody
    /// else's, or a later version's, and nothing is lost with them, unless one byte makes them a
    /// name of ours.
    pub fn is_unreadable(&self, kinds: &[String]) -> bool {
        let is_damaged = |known: &&str| differ_in_one_byte(&self.event.f, known);
        if self.is_by("harness") {
            let mut known = Finding::NAMES.iter().chain(Logged::NAMES);
            let is_known = known.any(|known| *known == self.event.f || is_damaged(known));
            return is_known && self.finding().is_none() && self.logged().is_none();
        }
        if let Process::Named(name) = &self.event.process
            && ACTORS.iter().any(|actor| differ_in_one_byte(name, actor))
        {
            return true;
        }
        if !self.is_by("nemesis") {
            return false;
        }
        if self.fault_stage().is_some() {
            return false;
        }
        match self.event.value.get("stage") {
            Some(Value::String(stage)) => {
                Stage::deserialize(StrDeserializer::<ValueError>::new(stage)).is_ok()
            }
            Some(_) => true,
            None => kinds.contains(&self.event.f),
        }
    }

    /// Whether somebody with a name, who is neither our nemesis nor our harness, begins or ends an
    /// operation.
    pub fn is_operation_of_stranger(&self) -> bool {
        self.event.kind != EventType::Info && !self.is_by("nemesis") && !self.is_by("harness")
    }

    fn is_by(&self, actor: &str) -> bool {
        matches!(&self.event.process, Process::Named(name) if name == actor)
    }
}

/// Whether one of these is the other with a byte changed, added or lost.
fn differ_in_one_byte(one: &str, other: &str) -> bool {
    let (one, other) = (one.as_bytes(), other.as_bytes());
    let same = |pairs: &mut dyn Iterator<Item = (&u8, &u8)>| {
        pairs.take_while(|(one, other)| one == other).count()
    };
    let begin = same(&mut one.iter().zip(other));
    let end = same(&mut one.iter().rev().zip(other.iter().rev()));
    one != other && begin + end + 1 >= one.len().max(other.len())
}

impl History {
    /// The lines of the harness with this `f`, in the order of the file.
    pub(crate) fn harness_lines<'a>(&'a self, f: &'a str) -> impl Iterator<Item = &'a Event> {
        let lines =
            self.marks.iter().filter(move |mark| mark.event.f == f && mark.is_by("harness"));
        lines.map(|mark| &mark.event)
    }

    /// Whether Squall recorded it. Any other history is normalised when it is read, with or without
    /// a header.
    pub(crate) fn is_recorded(&self) -> bool {
        self.header.as_ref().is_some_and(Header::is_recorded)
    }

    /// The key an operation acts on.
    #[inline]
    pub fn key(&self, operation: &Operation) -> Option<&str> {
        operation.key.and_then(|key| self.keys.get(key.index()))
    }

    /// The name of what an operation does.
    #[inline]
    pub fn function(&self, operation: &Operation) -> &str {
        match operation.f {
            Function::Read => "read",
            Function::Write => "write",
            Function::Cas => "cas",
            Function::Other(name) => self.functions.get(name.index()).unwrap_or_default(),
        }
    }

    /// The node that was asked.
    pub fn node(&self, operation: &Operation) -> Option<&str> {
        operation.node.and_then(|node| self.nodes.get(node.index()))
    }

    /// Why an operation failed or is unknown: `timeout`.
    pub fn error_kind(&self, operation: &Operation) -> Option<&str> {
        operation.error_kind.and_then(|kind| self.error_kinds.get(kind.index()))
    }

    /// A value as JSON text.
    pub fn value(&self, value: ValueId) -> Cow<'_, str> {
        self.values.text(value)
    }

    /// A value as a person knows it: what registers hold before any write by its own name, and a
    /// real null as null.
    pub fn shown_value(&self, value: ValueId) -> Cow<'_, str> {
        match self.value(value) {
            Cow::Borrowed(text) => self.shown_text(text),
            Cow::Owned(text) => Cow::Owned(self.shown_text(&text).into_owned()),
        }
    }

    /// The same for the text of a value.
    pub fn shown_text<'a>(&self, text: &'a str) -> Cow<'a, str> {
        let text = with_plain_fractions(text);
        match &self.initial {
            Some(initial) if text.contains("null") => Cow::Owned(with_initial(&text, initial)),
            _ => text,
        }
    }

    /// The largest possible difference, in nanoseconds, between two readings of the history's clock
    /// at one instant; 0 on one machine.
    pub fn clock_error_ns(&self) -> u64 {
        self.header.as_ref().map_or(0, |header| header.clock.error_ns)
    }
}

/// A whole fraction, which is a value of its own beside its integer, as the file has it: `1.0`.
fn with_plain_fractions(text: &str) -> Cow<'_, str> {
    const BEGIN: &str = "{\"float\":\"";
    if !text.contains(BEGIN) {
        return Cow::Borrowed(text);
    }
    let mut pieces = text.split(BEGIN);
    let mut plain = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        match piece.split_once("\"}") {
            Some((number, rest)) if number.parse::<f64>().is_ok() => {
                plain.push_str(number);
                plain.push_str(rest);
            }
            _ => {
                plain.push_str(BEGIN);
                plain.push_str(piece);
            }
        }
    }
    Cow::Owned(plain)
}

/// Null stands for the initial value, and `REAL_NULL` for null.
fn with_initial(text: &str, initial: &str) -> String {
    let pieces = text.split(value_text::REAL_NULL).map(|it| replace_nulls(it, initial));
    pieces.collect::<Vec<_>>().join("null")
}

/// JSON text with something else in place of each null. Strings stay as they are.
pub(crate) fn replace_nulls<'a>(json: &'a str, replacement: &str) -> Cow<'a, str> {
    if !json.contains("null") {
        return Cow::Borrowed(json);
    }
    let (mut replaced, mut copied) = (String::new(), 0);
    let (mut in_string, mut is_escaped) = (false, false);
    for (index, byte) in json.bytes().enumerate() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => in_string = !in_string,
            b'n' if !in_string && json[index..].starts_with("null") => {
                replaced.extend([&json[copied..index], replacement]);
                copied = index + "null".len();
            }
            _ => {}
        }
    }
    Cow::Owned(replaced + &json[copied..])
}

#[cfg(test)]
mod shown {
    use super::History;

    #[test]
    fn a_whole_fraction_is_shown_as_the_file_has_it() {
        let shown = |text| History::default().shown_text(text).into_owned();
        assert_eq!(shown(r#"[{"float":"1.0"},1,{"float":"-2.0"}]"#), "[1.0,1,-2.0]");
        for other in [r#"{"float":"x"}"#, r#"{"float":1}"#, r#""a""#] {
            assert_eq!(shown(other), other);
        }
    }
}
