//! Parses the operations of a log once, for all checks. Values use Jepsen's format:
//! `["send", key, value]`, which completes as `["send", key, [offset, value]]`, and
//! `["poll", {key: [[offset, value], …]}]`.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use crate::history::History;
use crate::history::names::NameTable;
use crate::history::value_text::unquote_name;
use crate::invariants::object::{ObjectHistory, TimedOperation};
use crate::invariants::violation::display_value;

/// An interned key (topic partition), numbered in order of first appearance.
pub(super) type PartitionId = u32;

/// A log message: a key and an interned value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct LogMessage {
    pub(super) key: PartitionId,
    value: u32,
}

/// One send or poll within an operation.
pub(super) enum LogMicroOp {
    /// A sent message, with its assigned offset if known.
    Send(LogMessage, Option<u64>),
    /// The polled messages and their offsets, grouped by key; `None` if the result was not
    /// recorded.
    Poll(Option<Vec<(LogMessage, u64)>>),
}

/// A log operation with its value parsed.
pub(super) struct LogOperation<'a> {
    pub(super) op: TimedOperation<'a>,
    /// The messages that the invocation asked to send.
    pub(super) sends: Vec<LogMessage>,
    /// The micro-operations of the completion, or of the invocation if the completion has none.
    pub(super) micro_ops: Vec<LogMicroOp>,
    /// The keys of an `assign`.
    pub(super) keys: Vec<PartitionId>,
}

impl LogOperation<'_> {
    /// Returns the messages that this operation polled, with their offsets.
    pub(super) fn polled_messages(&self) -> impl Iterator<Item = (LogMessage, u64)> {
        self.micro_ops.iter().flat_map(|micro_op| match micro_op {
            LogMicroOp::Poll(Some(records)) => records.iter().copied(),
            _ => [].iter().copied(),
        })
    }

    /// Returns the sent messages that the store acknowledged, with their offsets.
    pub(super) fn acknowledged_sends(&self) -> impl Iterator<Item = (LogMessage, Option<u64>)> {
        self.micro_ops.iter().filter_map(|micro_op| match micro_op {
            LogMicroOp::Send(message, offset) if self.op.is_ok() => Some((*message, *offset)),
            _ => None,
        })
    }
}

/// All operations of a log, in invocation order.
pub(super) struct ParsedLog<'a> {
    pub(super) history: &'a History,
    pub(super) operations: Vec<LogOperation<'a>>,
    parser: LogOperationParser,
}

impl<'a> ParsedLog<'a> {
    /// Parses every operation of `object`, including failed ones.
    ///
    /// # Errors
    /// Returns the reason if an operation that did not fail has a malformed value.
    pub(super) fn parse(object: &ObjectHistory<'a>) -> Result<ParsedLog<'a>, String> {
        let mut parser = LogOperationParser::default();
        let operations = object
            .ops_including_failed()
            .map(|op| parser.parse_operation(op).ok_or_else(|| op.describe_invalid_value()));
        let operations = operations.collect::<Result<_, _>>()?;
        Ok(ParsedLog { history: object.history, operations, parser })
    }

    /// Formats a key for an explanation.
    pub(super) fn display_key(&self, key: PartitionId) -> String {
        display_value(&self.parser.key_spellings[key as usize])
    }

    /// Formats a message's value for an explanation.
    pub(super) fn display_message(&self, message: LogMessage) -> String {
        display_value(&self.parser.values.get(message.value as usize).unwrap_or_default())
    }
}

/// Returns whether an operation succeeded and polled at least one message.
pub(super) fn has_polled_message(op: &TimedOperation<'_>) -> bool {
    op.is_ok()
        && LogOperationParser::default()
            .parse_operation(*op)
            .is_some_and(|call| call.polled_messages().next().is_some())
}

/// Returns whether a transaction's value is a non-empty list of sends and polls.
pub(crate) fn is_log_transaction(json: &str) -> bool {
    LogOperationParser::default()
        .parse_micro_ops(json)
        .is_some_and(|micro_ops| !micro_ops.is_empty())
}

#[derive(Default)]
struct LogOperationParser {
    keys: NameTable,
    /// Each key's text as it first appeared in the history. A key can appear both as `1` and as
    /// `"1"`.
    key_spellings: Vec<String>,
    values: NameTable,
}

/// The `(offset, value)` pairs that a poll returned for one key.
type PolledRecords<'a> = Vec<(u64, &'a RawValue)>;

/// A poll result with non-string keys, as the EDN importer encodes it.
#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct EdnPollResult<'a> {
    #[serde(borrow)]
    map: Vec<(&'a RawValue, PolledRecords<'a>)>,
}

impl LogOperationParser {
    fn parse_operation<'a>(&mut self, op: TimedOperation<'a>) -> Option<LogOperation<'a>> {
        let mut parsed =
            LogOperation { op, sends: Vec::new(), micro_ops: Vec::new(), keys: Vec::new() };
        let argument = op.argument_json();
        match op.f {
            "assign" => parsed.keys = self.parse_assigned_keys(&argument),
            "send" | "poll" | "txn" => {
                parsed.sends = self.parse_sends(&argument);
                parsed.micro_ops = match self.parse_micro_ops(&op.result_json()) {
                    Some(micro_ops) => micro_ops,
                    None if op.is_ok() => return None,
                    None if op.f == "poll" => vec![LogMicroOp::Poll(None)],
                    None if op.is_failed() => self.parse_micro_ops(&argument).unwrap_or_default(),
                    None => self.parse_micro_ops(&argument)?,
                };
            }
            _ => {}
        }
        Some(parsed)
    }

    /// Interns a key, ignoring quotes, because JSON object keys are strings whatever type was sent.
    fn intern_key(&mut self, json: &str) -> PartitionId {
        let key = self.keys.intern(unquote_name(json).unwrap_or(json));
        if key == self.key_spellings.len() {
            self.key_spellings.push(json.to_owned());
        }
        key as PartitionId
    }

    fn intern_message(&mut self, key: PartitionId, value: &RawValue) -> LogMessage {
        LogMessage { key, value: self.values.intern(value.get()) as u32 }
    }

    /// Parses the keys of an `assign`, given as a list or an EDN set.
    fn parse_assigned_keys(&mut self, json: &str) -> Vec<PartitionId> {
        let list = json.strip_prefix("{\"set\":").and_then(|rest| rest.strip_suffix('}'));
        let keys: Vec<&RawValue> = serde_json::from_str(list.unwrap_or(json)).unwrap_or_default();
        keys.into_iter().map(|key| self.intern_key(key.get())).collect()
    }

    /// Parses the messages that an invocation sends.
    ///
    /// A value `[a, b]` yields two messages, `[a, b]` and `b`. Either may be meant, because a file
    /// with one line per operation writes a send as `[offset, message]`.
    fn parse_sends(&mut self, json: &str) -> Vec<LogMessage> {
        let micro_ops: Vec<Vec<&RawValue>> = serde_json::from_str(json).unwrap_or_default();
        let mut sends = Vec::new();
        for micro_op in micro_ops {
            if let [f, key, value, ..] = micro_op[..]
                && unquote_name(f.get()) == Some("send")
            {
                let key = self.intern_key(key.get());
                sends.push(self.intern_message(key, value));
                sends.extend(split_offset(value).map(|(_, value)| self.intern_message(key, value)));
            }
        }
        sends
    }

    fn parse_micro_ops(&mut self, json: &str) -> Option<Vec<LogMicroOp>> {
        let micro_ops: Vec<Vec<&RawValue>> = serde_json::from_str(json).ok()?;
        micro_ops.iter().map(|micro_op| self.parse_micro_op(micro_op)).collect()
    }

    fn parse_micro_op(&mut self, micro_op: &[&RawValue]) -> Option<LogMicroOp> {
        match (unquote_name(micro_op.first()?.get())?, &micro_op[1..]) {
            ("send", [key, value, ..]) => {
                let (offset, value) = split_offset(value).unwrap_or((None, value));
                let key = self.intern_key(key.get());
                Some(LogMicroOp::Send(self.intern_message(key, value), offset))
            }
            ("poll", [result, ..]) if result.get() != "null" => {
                Some(LogMicroOp::Poll(Some(self.parse_poll_result(result.get())?)))
            }
            ("poll", _) => Some(LogMicroOp::Poll(None)),
            _ => None,
        }
    }

    fn parse_poll_result(&mut self, json: &str) -> Option<Vec<(LogMessage, u64)>> {
        let by_key: Vec<(PartitionId, PolledRecords<'_>)> = match serde_json::from_str(json) {
            Ok(EdnPollResult { map }) => map
                .into_iter()
                .map(|(key, records)| (self.intern_key(key.get()), records))
                .collect(),
            Err(_) => {
                let map: BTreeMap<String, PolledRecords<'_>> = serde_json::from_str(json).ok()?;
                let quoted = |key| serde_json::Value::String(key).to_string();
                map.into_iter()
                    .map(|(key, records)| (self.intern_key(&quoted(key)), records))
                    .collect()
            }
        };
        let mut all = Vec::new();
        for (key, records) in by_key {
            all.extend(
                records.iter().map(|&(offset, value)| (self.intern_message(key, value), offset)),
            );
        }
        Some(all)
    }
}

/// Splits `[offset, value]`. The offset is `None` if the store reported null or -1.
fn split_offset(value: &RawValue) -> Option<(Option<u64>, &RawValue)> {
    let pair = Some(value.get()).filter(|json| json.starts_with('['))?;
    let (offset, value): (&RawValue, &RawValue) = serde_json::from_str(pair).ok()?;
    Some((offset.get().parse().ok(), value))
}
