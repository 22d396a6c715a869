//! Translates operations into reads and writes, using the same key and value IDs as feed events.

use std::borrow::Cow;

use crate::history::History;
use crate::history::feeds::{FeedValue, parse_feed_value};
use crate::history::micro_operations::{MicroOpKind, parse_micro_ops};
use crate::history::names::NameTable;
use crate::history::operation::{MISMATCH, Operation, Outcome};
use crate::history::value_text::REAL_NULL;
use crate::history::values::ValueId;

/// The effect of an operation on one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyReadOrWrite {
    /// The key held this value.
    Read(FeedValue),
    /// The key held some other value, as a compare-and-set mismatch proves.
    ReadOther(FeedValue),
    /// The key is set to this value. Null deletes it.
    Write(FeedValue),
    /// The operation reveals nothing about the key and does not change it, like a read without a
    /// result.
    NoEffect,
    /// A write whose resulting value cannot be predicted from the operation, such as an append.
    Opaque,
}

/// Assigns IDs to the keys or values that occur in client operations but in no feed event. The feed
/// events' own strings use the IDs below `first`.
#[derive(Default)]
struct ClientStringInterner {
    first: usize,
    names: NameTable,
}

impl ClientStringInterner {
    fn intern(&mut self, name: &str) -> u32 {
        (self.first + self.names.intern(name)) as u32
    }

    fn name(&self, id: u32) -> Option<&str> {
        self.names.get((id as usize).checked_sub(self.first)?)
    }
}

/// Translates the operations of one history into per-key reads and writes.
pub(super) struct ReadWriteExtractor<'a> {
    history: &'a History,
    keys: ClientStringInterner,
    texts: ClientStringInterner,
    /// Translates the key IDs of client operations (the index) to the key IDs that feed events use.
    key_ids: Vec<u32>,
    /// The value that every key holds before it is first written.
    pub(super) initial: FeedValue,
    /// Whether the history combines several workloads, each of which has its own keys.
    pub(super) is_mixed_workload: bool,
    /// The first operation whose effect is unknown and not limited to known keys. If there is one,
    /// no feed event can be matched with a write.
    pub(super) unknown_global_write: Option<&'a Operation>,
}

impl<'a> ReadWriteExtractor<'a> {
    pub(super) fn new(history: &'a History) -> ReadWriteExtractor<'a> {
        let feeds = &history.feeds;
        let mut translator = ReadWriteExtractor {
            history,
            keys: ClientStringInterner {
                first: feeds.keys.len(),
                ..ClientStringInterner::default()
            },
            texts: ClientStringInterner {
                first: feeds.n_interned_values(),
                ..ClientStringInterner::default()
            },
            key_ids: Vec::new(),
            initial: FeedValue::Null,
            is_mixed_workload: history.header.as_ref().is_some_and(|it| it.parts.is_some()),
            unknown_global_write: None,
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

    /// Converts a JSON value from a client operation to a feed value. In an operation, unlike in a
    /// feed event, `null` stands for the key's initial value (`--init`).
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

    /// Appends a (key, effect) pair to `out` for each key that the operation reads or writes.
    /// Writes that failed are included.
    pub(super) fn append_reads_and_writes(
        &mut self,
        operation: &'a Operation,
        out: &mut Vec<(u32, KeyReadOrWrite)>,
    ) {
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
            ("write" | "put", ..) => KeyReadOrWrite::Write(self.convert_value(operation.argument)),
            ("read" | "get", Outcome::Ok, Some(observed)) => {
                KeyReadOrWrite::Read(self.convert_value(observed))
            }
            ("read" | "get", ..) => KeyReadOrWrite::NoEffect,
            ("delete", ..) => KeyReadOrWrite::Write(FeedValue::Null),
            ("cas", outcome, _) => match history.values.pair(operation.argument) {
                Some((expected, new)) => {
                    let is_mismatch = history.error_kind(operation) == Some(MISMATCH);
                    let compared = match (outcome, observed) {
                        (Outcome::Fail, _) if !is_mismatch => KeyReadOrWrite::NoEffect,
                        (Outcome::Fail, Some(observed)) => {
                            KeyReadOrWrite::Read(self.convert_value(observed))
                        }
                        (Outcome::Fail, None) => {
                            KeyReadOrWrite::ReadOther(self.convert_value(expected))
                        }
                        _ => KeyReadOrWrite::Read(self.convert_value(expected)),
                    };
                    out.push((key, compared));
                    KeyReadOrWrite::Write(self.convert_value(new))
                }
                None => KeyReadOrWrite::Opaque,
            },
            (_, Outcome::Fail, _) => KeyReadOrWrite::NoEffect,
            _ => KeyReadOrWrite::Opaque,
        };
        if access == KeyReadOrWrite::Opaque
            && (operation.key.is_none() || function == "txn")
            && !self.is_mixed_workload
        {
            self.unknown_global_write.get_or_insert(operation);
        }
        out.push((key, access));
    }

    /// Appends the reads and writes of a transaction to `out`. Returns false if the transaction
    /// cannot be parsed or has a micro-operation of an unknown kind.
    fn translate_transaction(
        &mut self,
        operation: &Operation,
        out: &mut Vec<(u32, KeyReadOrWrite)>,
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
                Some(MicroOpKind::Read) if has_results => {
                    KeyReadOrWrite::Read(self.convert_json(value))
                }
                Some(MicroOpKind::Read) => KeyReadOrWrite::NoEffect,
                Some(MicroOpKind::Write) => KeyReadOrWrite::Write(self.convert_json(value)),
                Some(MicroOpKind::Delete) => KeyReadOrWrite::Write(FeedValue::Null),
                _ => KeyReadOrWrite::Opaque,
            };
            out.push((key, access));
        }
        is_known
    }
}
