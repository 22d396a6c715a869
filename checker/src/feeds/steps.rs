//! Translates operations into reads and writes, using the same key and value IDs as feed events.

use std::borrow::Cow;

use crate::history::History;
use crate::history::feeds::{FeedValue, parse_feed_value};
use crate::history::micro_operations::{MicroOpKind, parse_micro_ops};
use crate::history::names::NameTable;
use crate::history::operation::{MISMATCH, Operation, Outcome};
use crate::history::parts::PARTS;
use crate::history::value_text::REAL_NULL;
use crate::history::values::ValueId;

/// The effect of an operation on one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyEffect {
    /// The key held this value.
    Read(FeedValue),
    /// The key held some other value, as a compare-and-set mismatch proves.
    ReadOther(FeedValue),
    /// The key is set to this value. Null deletes it.
    Write(FeedValue),
    /// The key is neither changed nor observed.
    NoEffect,
    /// A write whose event cannot be predicted, such as an append.
    Opaque,
}

/// Interns the strings that occur in no event. Its IDs start at `first`, after those of events.
#[derive(Default)]
struct ExtraInterner {
    first: usize,
    names: NameTable,
}

impl ExtraInterner {
    fn intern(&mut self, name: &str) -> u32 {
        (self.first + self.names.intern(name)) as u32
    }

    fn name(&self, id: u32) -> Option<&str> {
        self.names.get((id as usize).checked_sub(self.first)?)
    }
}

/// Translates the operations of one history into per-key reads and writes.
pub(super) struct AccessTranslator<'a> {
    history: &'a History,
    keys: ExtraInterner,
    texts: ExtraInterner,
    /// Feed key ID for each key of the history.
    key_ids: Vec<u32>,
    /// Value of every key before its first write.
    pub(super) initial: FeedValue,
    /// Whether the history combines several workloads, each of which has its own keys.
    pub(super) has_parts: bool,
    /// The first operation that may have changed any key unpredictably.
    pub(super) opaque_for_all: Option<&'a Operation>,
}

impl<'a> AccessTranslator<'a> {
    pub(super) fn new(history: &'a History) -> AccessTranslator<'a> {
        let feeds = &history.feeds;
        let mut translator = AccessTranslator {
            history,
            keys: ExtraInterner { first: feeds.keys.len(), ..ExtraInterner::default() },
            texts: ExtraInterner { first: feeds.text_count(), ..ExtraInterner::default() },
            key_ids: Vec::new(),
            initial: FeedValue::Null,
            has_parts: history.header.as_ref().is_some_and(|it| it.extra.contains_key(PARTS)),
            opaque_for_all: None,
        };
        translator.key_ids = history.keys.iter().map(|name| translator.intern_key(name)).collect();
        if let Some(initial) = &history.initial {
            translator.initial = translator.convert_json(initial);
        }
        translator
    }

    pub(super) fn key_count(&self) -> usize {
        self.keys.first + self.keys.names.len()
    }

    pub(super) fn key_name(&self, key: u32) -> &str {
        let in_events = self.history.feeds.keys.get(key as usize);
        in_events.or_else(|| self.keys.name(key)).unwrap_or_default()
    }

    pub(super) fn value_text(&self, value: FeedValue) -> Cow<'_, str> {
        let own = if let FeedValue::Text(number) = value { self.texts.name(number) } else { None };
        own.map_or_else(|| self.history.feeds.display_value(value), Cow::Borrowed)
    }

    fn intern_key(&mut self, name: &str) -> u32 {
        let in_events = self.history.feeds.keys.find(name);
        in_events.map_or_else(|| self.keys.intern(name), |key| key as u32)
    }

    /// Converts a JSON value. With `--init`, null means the initial value in operations only.
    fn convert_json(&mut self, json: &str) -> FeedValue {
        let feeds = &self.history.feeds;
        match json {
            "null" => self.initial,
            REAL_NULL => FeedValue::Null,
            _ => parse_feed_value(&self.history.display_json(json), |text| {
                feeds.find_text_id(text).unwrap_or_else(|| self.texts.intern(text))
            }),
        }
    }

    fn convert_value(&mut self, value: ValueId) -> FeedValue {
        match value.integer() {
            Some(integer) => FeedValue::Integer(integer),
            None => self.convert_json(&self.history.value(value)),
        }
    }

    /// Appends the operation's accesses to `out`, each with its key. Includes failed writes.
    pub(super) fn translate(&mut self, operation: &'a Operation, out: &mut Vec<(u32, KeyEffect)>) {
        let history = self.history;
        let function = history.function(operation);
        if function == "txn"
            && operation.key.is_none()
            && self.translate_transaction(operation, out)
        {
            return;
        }
        let key = match operation.key {
            Some(key) => self.key_ids[key.index()],
            None => self.intern_key(""),
        };
        let observed = operation.observed();
        let access = match (function, operation.outcome, observed) {
            ("write" | "put", ..) => KeyEffect::Write(self.convert_value(operation.argument)),
            ("read" | "get", Outcome::Ok, Some(observed)) => {
                KeyEffect::Read(self.convert_value(observed))
            }
            ("read" | "get", ..) => KeyEffect::NoEffect,
            ("delete", ..) => KeyEffect::Write(FeedValue::Null),
            ("cas", outcome, _) => match history.values.pair(operation.argument) {
                Some((expected, new)) => {
                    let is_mismatch = history.error_kind(operation) == Some(MISMATCH);
                    let compared = match (outcome, observed) {
                        (Outcome::Fail, _) if !is_mismatch => KeyEffect::NoEffect,
                        (Outcome::Fail, Some(observed)) => {
                            KeyEffect::Read(self.convert_value(observed))
                        }
                        (Outcome::Fail, None) => KeyEffect::ReadOther(self.convert_value(expected)),
                        _ => KeyEffect::Read(self.convert_value(expected)),
                    };
                    out.push((key, compared));
                    KeyEffect::Write(self.convert_value(new))
                }
                None => KeyEffect::Opaque,
            },
            (_, Outcome::Fail, _) => KeyEffect::NoEffect,
            _ => KeyEffect::Opaque,
        };
        if access == KeyEffect::Opaque
            && (operation.key.is_none() || function == "txn")
            && !self.has_parts
        {
            self.opaque_for_all.get_or_insert(operation);
        }
        out.push((key, access));
    }

    /// Appends the accesses of a transaction. Returns false unless all micro-operations are known.
    fn translate_transaction(
        &mut self,
        operation: &Operation,
        out: &mut Vec<(u32, KeyEffect)>,
    ) -> bool {
        let history = self.history;
        let response = operation.observed().filter(|_| operation.outcome == Outcome::Ok);
        let response = response.map(|response| history.value(response));
        let request = history.value(operation.argument);
        let results =
            response.as_deref().and_then(parse_micro_ops).filter(|steps| !steps.is_empty());
        let has_results = results.is_some();
        let Some(micro_ops) = results.or_else(|| parse_micro_ops(&request)) else { return false };
        let mut is_known = true;
        for [function, key, value] in micro_ops {
            let key = self
                .intern_key(&serde_json::from_str::<String>(key).unwrap_or_else(|_| key.into()));
            let part = MicroOpKind::from_json(function);
            is_known &= part.is_some();
            let access = match part {
                Some(MicroOpKind::Read) if has_results => KeyEffect::Read(self.convert_json(value)),
                Some(MicroOpKind::Read) => KeyEffect::NoEffect,
                Some(MicroOpKind::Write) => KeyEffect::Write(self.convert_json(value)),
                Some(MicroOpKind::Delete) => KeyEffect::Write(FeedValue::Null),
                _ => KeyEffect::Opaque,
            };
            out.push((key, access));
        }
        is_known
    }
}
