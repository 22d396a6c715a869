//! Translates operations into reads and writes, using the same key and value IDs as feed events.

use std::borrow::Cow;

use crate::history::History;
use crate::history::feeds::{Content, content};
use crate::history::micro_operations::{Part, steps};
use crate::history::names::Names;
use crate::history::operation::{MISMATCH, Operation, Outcome};
use crate::history::parts::PARTS;
use crate::history::value_text::REAL_NULL;
use crate::history::values::ValueId;

/// The effect of an operation on one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// The key held this value.
    Read(Content),
    /// The key held some other value, as a compare-and-set mismatch proves.
    ReadOther(Content),
    /// The key is set to this value. Null deletes it.
    Write(Content),
    /// The key is neither changed nor observed.
    Nothing,
    /// A write whose event cannot be predicted, such as an append.
    Opaque,
}

/// Interns the strings that occur in no event. Its IDs start at `first`, after those of events.
#[derive(Default)]
struct Numbering {
    first: usize,
    names: Names,
}

impl Numbering {
    fn number(&mut self, name: &str) -> u32 {
        (self.first + self.names.intern(name)) as u32
    }

    fn name(&self, number: u32) -> Option<&str> {
        self.names.get((number as usize).checked_sub(self.first)?)
    }
}

/// Translates the operations of one history into per-key reads and writes.
pub(super) struct Translator<'a> {
    history: &'a History,
    keys: Numbering,
    texts: Numbering,
    /// Feed key ID for each key of the history.
    key_numbers: Vec<u32>,
    /// Value of every key before its first write.
    pub(super) initial: Content,
    /// Whether the history combines several workloads, each of which has its own keys.
    pub(super) has_parts: bool,
    /// The first operation that may have changed any key unpredictably.
    pub(super) opaque_for_all: Option<&'a Operation>,
}

impl<'a> Translator<'a> {
    pub(super) fn new(history: &'a History) -> Translator<'a> {
        let feeds = &history.feeds;
        let mut translator = Translator {
            history,
            keys: Numbering { first: feeds.keys.len(), ..Numbering::default() },
            texts: Numbering { first: feeds.text_count(), ..Numbering::default() },
            key_numbers: Vec::new(),
            initial: Content::Null,
            has_parts: history.header.as_ref().is_some_and(|it| it.extra.contains_key(PARTS)),
            opaque_for_all: None,
        };
        translator.key_numbers = history.keys.iter().map(|name| translator.key(name)).collect();
        if let Some(initial) = &history.initial {
            translator.initial = translator.content_of_json(initial);
        }
        translator
    }

    pub(super) fn key_count(&self) -> usize {
        self.keys.first + self.keys.names.len()
    }

    pub(super) fn key_name(&self, key: u32) -> &str {
        let of_events = self.history.feeds.keys.get(key as usize);
        of_events.or_else(|| self.keys.name(key)).unwrap_or_default()
    }

    pub(super) fn value_text(&self, value: Content) -> Cow<'_, str> {
        let own = if let Content::Text(number) = value { self.texts.name(number) } else { None };
        own.map_or_else(|| self.history.feeds.shown(value), Cow::Borrowed)
    }

    fn key(&mut self, name: &str) -> u32 {
        let of_events = self.history.feeds.keys.find(name);
        of_events.map_or_else(|| self.keys.number(name), |key| key as u32)
    }

    /// Converts a JSON value. With `--init`, null means the initial value in operations only.
    fn content_of_json(&mut self, json: &str) -> Content {
        let feeds = &self.history.feeds;
        match json {
            "null" => self.initial,
            REAL_NULL => Content::Null,
            _ => content(&self.history.shown_text(json), |text| {
                feeds.text_number(text).unwrap_or_else(|| self.texts.number(text))
            }),
        }
    }

    fn content(&mut self, value: ValueId) -> Content {
        match value.integer() {
            Some(integer) => Content::Integer(integer),
            None => self.content_of_json(&self.history.value(value)),
        }
    }

    /// Appends the operation's accesses to `out`, each with its key. Includes failed writes.
    pub(super) fn translate(&mut self, operation: &'a Operation, out: &mut Vec<(u32, Step)>) {
        let history = self.history;
        let function = history.function(operation);
        if function == "txn" && operation.key.is_none() && self.transaction(operation, out) {
            return;
        }
        let key = match operation.key {
            Some(key) => self.key_numbers[key.index()],
            None => self.key(""),
        };
        let seen = operation.observed();
        let step = match (function, operation.outcome, seen) {
            ("write" | "put", ..) => Step::Write(self.content(operation.argument)),
            ("read" | "get", Outcome::Ok, Some(seen)) => Step::Read(self.content(seen)),
            ("read" | "get", ..) => Step::Nothing,
            ("delete", ..) => Step::Write(Content::Null),
            ("cas", outcome, _) => match history.values.pair(operation.argument) {
                Some((expected, new)) => {
                    let is_refused = history.error_kind(operation) == Some(MISMATCH);
                    let compared = match (outcome, seen) {
                        (Outcome::Fail, _) if !is_refused => Step::Nothing,
                        (Outcome::Fail, Some(seen)) => Step::Read(self.content(seen)),
                        (Outcome::Fail, None) => Step::ReadOther(self.content(expected)),
                        _ => Step::Read(self.content(expected)),
                    };
                    out.push((key, compared));
                    Step::Write(self.content(new))
                }
                None => Step::Opaque,
            },
            (_, Outcome::Fail, _) => Step::Nothing,
            _ => Step::Opaque,
        };
        if step == Step::Opaque && (operation.key.is_none() || function == "txn") && !self.has_parts
        {
            self.opaque_for_all.get_or_insert(operation);
        }
        out.push((key, step));
    }

    /// Appends the accesses of a transaction. Returns false unless all micro-operations are known.
    fn transaction(&mut self, operation: &Operation, out: &mut Vec<(u32, Step)>) -> bool {
        let history = self.history;
        let answer = operation.observed().filter(|_| operation.outcome == Outcome::Ok);
        let answer = answer.map(|answer| history.value(answer));
        let request = history.value(operation.argument);
        let answered = answer.as_deref().and_then(steps).filter(|steps| !steps.is_empty());
        let has_results = answered.is_some();
        let Some(all) = answered.or_else(|| steps(&request)) else { return false };
        let mut is_known = true;
        for [function, key, value] in all {
            let key = self.key(&serde_json::from_str::<String>(key).unwrap_or_else(|_| key.into()));
            let part = Part::of(function);
            is_known &= part.is_some();
            let step = match part {
                Some(Part::Read) if has_results => Step::Read(self.content_of_json(value)),
                Some(Part::Read) => Step::Nothing,
                Some(Part::Write) => Step::Write(self.content_of_json(value)),
                Some(Part::Delete) => Step::Write(Content::Null),
                _ => Step::Opaque,
            };
            out.push((key, step));
        }
        is_known
    }
}
