//! Parses the values of a log's operations, in Jepsen's format: `["send", key, value]`, which
//! completes as `["send", key, [offset, value]]`, and `["poll", {key: [[offset, value], …]}]`.
//!
//! The values of a history are canonical JSON, so one pass without validation is enough.

use rustc_hash::FxHashMap;

use super::operations::{LogMessage, LogRecord, LogStep, LogTables, PartitionId, RecordId};
use crate::history::names::NameTable;
use crate::history::value_text::unquote_name;
use crate::invariants::object::TimedOperation;
use crate::scanner::json_string_len;

/// Stands for a record that has not been interned yet.
const NO_RECORD: RecordId = RecordId::MAX;

/// Returns whether an operation succeeded and polled at least one message.
pub(super) fn has_polled_message(op: &TimedOperation<'_>) -> bool {
    let mut parser = LogParser::default();
    op.is_ok() && parser.parse_operation(op).is_some() && !parser.tables.polled.is_empty()
}

/// The unread rest of a canonical JSON text.
#[derive(Clone, Copy)]
struct CanonicalJson<'a>(&'a str);

impl<'a> CanonicalJson<'a> {
    fn eat(&mut self, symbol: char) -> Option<()> {
        self.0 = self.0.strip_prefix(symbol)?;
        Some(())
    }

    /// Consumes the next value or field name.
    fn value(&mut self) -> Option<&'a str> {
        let (bytes, mut end, mut depth) = (self.0.as_bytes(), 0, 0);
        while let Some(byte) = bytes.get(end) {
            match byte {
                b'"' => end += json_string_len(&bytes[end..])? - 1,
                b'[' | b'{' => depth += 1,
                b']' | b'}' | b',' | b':' if depth == 0 => break,
                b']' | b'}' => depth -= 1,
                _ => {}
            }
            end += 1;
        }
        let (value, rest) = self.0.split_at(end);
        self.0 = rest;
        (end > 0).then_some(value)
    }

    /// Consumes the next item of a list, if there is one more.
    fn next_item(&mut self) -> Option<&'a str> {
        self.eat(',')?;
        self.value()
    }

    /// Consumes a list or an object. `item` consumes each item or field.
    fn items(
        &mut self,
        [open, close]: [char; 2],
        mut item: impl FnMut(&mut Self) -> Option<()>,
    ) -> Option<()> {
        self.eat(open)?;
        while self.eat(close).is_none() {
            item(self)?;
            self.eat(',');
        }
        Some(())
    }

    /// Consumes a list of two items.
    fn pair(&mut self) -> Option<(&'a str, &'a str)> {
        self.eat('[')?;
        let pair = (self.value()?, self.next_item()?);
        self.eat(']').map(|()| pair)
    }

    /// Consumes the rest of a list.
    fn skip_items(&mut self) -> Option<()> {
        while self.next_item().is_some() {}
        self.eat(']')
    }
}

const LIST: [char; 2] = ['[', ']'];

#[derive(Default)]
pub(super) struct LogParser {
    pub(super) tables: LogTables,
    keys: NameTable,
    /// For each key, the message number of each value.
    messages: Vec<FxHashMap<i64, u32>>,
    /// The first record of each message.
    first_records: Vec<RecordId>,
    /// The further records of messages, by message number and offset.
    other_records: FxHashMap<(u32, u64), RecordId>,
}

impl LogParser {
    /// Appends the steps of `op`. Returns `None` if its value is malformed and matters.
    pub(super) fn parse_operation(&mut self, op: &TimedOperation<'_>) -> Option<()> {
        let argument = op.argument_json();
        match op.f {
            "assign" => self.parse_assigned_keys(&argument),
            "send" | "poll" | "txn" => {
                self.parse_requests(&argument);
                match self.parse_steps(&op.result_json()) {
                    Some(()) => {}
                    None if op.is_ok() => return None,
                    None if op.f == "poll" => self.tables.steps.push(LogStep::UnrecordedPoll),
                    None => self.parse_steps(&argument).or(op.is_failed().then_some(()))?,
                }
            }
            _ => {}
        }
        Some(())
    }

    /// Interns a key, ignoring quotes, because JSON object keys are strings whatever type was sent.
    fn intern_key(&mut self, json: &str) -> PartitionId {
        let key = self.keys.intern(unquote_name(json).unwrap_or(json));
        if key == self.messages.len() {
            self.tables.key_spellings.push(json.to_owned());
            self.messages.push(FxHashMap::default());
        }
        key as PartitionId
    }

    fn intern_message(&mut self, key: PartitionId, value: &str) -> LogMessage {
        let LogTables { values, texts, .. } = &mut self.tables;
        let code = value.parse::<i64>().ok().and_then(|integer| integer.checked_mul(2));
        let code = code.unwrap_or_else(|| 2 * texts.intern(value) as i64 + 1);
        let number = *self.messages[key as usize].entry(code).or_insert(values.len() as u32);
        if number as usize == values.len() {
            values.push(code);
            self.first_records.push(NO_RECORD);
        }
        LogMessage { key, number }
    }

    fn intern_record(&mut self, message: LogMessage, offset: u64) -> RecordId {
        let records = &mut self.tables.records;
        let id = match &mut self.first_records[message.number as usize] {
            first if records.get(*first as usize).is_none_or(|it| it.offset == offset) => first,
            _ => self.other_records.entry((message.number, offset)).or_insert(NO_RECORD),
        };
        if *id == NO_RECORD {
            *id = records.len() as RecordId;
            records.push(LogRecord { message, offset });
        }
        *id
    }

    /// Parses the keys of an `assign`, given as a list or an EDN set.
    fn parse_assigned_keys(&mut self, json: &str) {
        CanonicalJson(json.strip_prefix("{\"set\":").unwrap_or(json)).items(LIST, |json| {
            let key = self.intern_key(json.value()?);
            self.tables.steps.push(LogStep::Assign(key));
            Some(())
        });
    }

    /// Parses the messages that an invocation sends.
    ///
    /// A value `[a, b]` yields two messages, `[a, b]` and `b`. Either may be meant, because a file
    /// with one line per operation writes a send as `[offset, message]`.
    fn parse_requests(&mut self, json: &str) {
        CanonicalJson(json).items(LIST, |json| {
            json.eat('[')?;
            if unquote_name(json.value()?) == Some("send")
                && let Some((key, value)) = json.next_item().zip(json.next_item())
            {
                let key = self.intern_key(key);
                let inner = CanonicalJson(value).pair().map(|(_, value)| value);
                for value in [value].into_iter().chain(inner) {
                    let message = self.intern_message(key, value);
                    self.tables.steps.push(LogStep::Request(message));
                }
            }
            json.skip_items()
        });
    }

    /// Appends the sends and polls in `json`, or nothing if one is malformed.
    fn parse_steps(&mut self, json: &str) -> Option<()> {
        let n_steps = self.tables.steps.len();
        let parsed = CanonicalJson(json).items(LIST, |json| {
            json.eat('[')?;
            let step = match unquote_name(json.value()?)? {
                "send" => {
                    let (key, value) = (self.intern_key(json.next_item()?), json.next_item()?);
                    // The offset is unknown if the store reported null or -1.
                    let (offset, value) = CanonicalJson(value).pair().unwrap_or(("", value));
                    let message = self.intern_message(key, value);
                    let record = offset.parse().map(|offset| self.intern_record(message, offset));
                    record.map_or(LogStep::Send(message), LogStep::SendAt)
                }
                "poll" if json.0.starts_with(",{") => json.eat(',').and(self.parse_poll(json))?,
                "poll" if json.next_item().is_none_or(|it| it == "null") => LogStep::UnrecordedPoll,
                _ => return None,
            };
            self.tables.steps.push(step);
            json.skip_items()
        });
        if parsed.is_none() {
            self.tables.steps.truncate(n_steps);
        }
        parsed
    }

    fn parse_poll(&mut self, json: &mut CanonicalJson<'_>) -> Option<LogStep> {
        let start = self.tables.polled.len();
        // The EDN importer encodes a map whose keys are not strings as a list of pairs.
        let as_pairs = json.0.strip_prefix("{\"map\":").map(CanonicalJson).and_then(|mut json| {
            json.items(LIST, |json| {
                json.eat('[')?;
                self.parse_records_of_key(json, ',')?;
                json.eat(']')
            })?;
            json.eat('}').map(|()| json)
        });
        match as_pairs {
            Some(rest) => *json = rest,
            None => {
                self.tables.polled.truncate(start);
                json.items(['{', '}'], |json| self.parse_records_of_key(json, ':'))?;
            }
        }
        Some(LogStep::Poll(start as u32, u32::try_from(self.tables.polled.len()).ok()?))
    }

    fn parse_records_of_key(&mut self, json: &mut CanonicalJson<'_>, between: char) -> Option<()> {
        let key = self.intern_key(json.value()?);
        json.eat(between)?;
        let mut previous = None;
        json.items(LIST, |json| {
            let (offset, value) = json.pair()?;
            let message = self.intern_message(key, value);
            let record = self.intern_record(message, offset.parse().ok()?);
            self.tables.push_polled(previous.replace(record), record);
            Some(())
        })
    }
}
