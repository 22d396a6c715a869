//! The operations of a log in compact form. Every consumer polls the same records, so each record
//! is stored once and polls refer to it by number.

use super::parser::LogParser;
use crate::history::History;
use crate::history::names::NameTable;
use crate::invariants::object::{ObjectHistory, TimedOperation};
use crate::invariants::violation::display_value;

/// An interned key (topic partition), numbered in order of first appearance.
pub(super) type PartitionId = u32;

/// An index into [`LogTables::records`].
pub(super) type RecordId = u32;

/// A value that was sent to a key or polled from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LogMessage {
    pub(super) key: PartitionId,
    /// An index into [`LogTables::values`].
    pub(super) number: u32,
}

/// A message at an offset.
#[derive(Debug, Clone, Copy)]
pub(super) struct LogRecord {
    pub(super) message: LogMessage,
    pub(super) offset: u64,
}

/// One part of an operation. Sends and polls come from the completion, or from the invocation if
/// the completion has none.
#[derive(Clone, Copy)]
pub(super) enum LogStep {
    /// A message that the invocation asked to send.
    Request(LogMessage),
    /// A send whose offset is unknown.
    Send(LogMessage),
    /// A send with its offset.
    SendAt(RecordId),
    /// A poll, whose result is this range of [`LogTables::polled`].
    Poll(u32, u32),
    /// A poll whose result was not recorded.
    UnrecordedPoll,
    /// One key of an `assign`.
    Assign(PartitionId),
}

/// The records of one poll. An item is a record, or [`RUN`] plus the number of records that follow
/// the previous one without a gap.
#[derive(Clone, Copy, Default)]
pub(super) struct PolledRecords<'a>(&'a [u32]);

const RUN: u32 = 1 << 31;

impl<'a> PolledRecords<'a> {
    pub(super) fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn iter(self) -> impl Iterator<Item = RecordId> + 'a {
        let mut next = 0;
        self.0.iter().flat_map(move |&item| {
            let run = if item < RUN { item..item + 1 } else { next..next + (item - RUN) };
            next = run.end;
            run
        })
    }
}

/// The sends, polls and messages of all operations of a log.
#[derive(Default)]
pub(super) struct LogTables {
    pub(super) steps: Vec<LogStep>,
    /// The results of all polls, in the encoding of [`PolledRecords`].
    pub(super) polled: Vec<u32>,
    pub(super) records: Vec<LogRecord>,
    /// The value of each message: twice an integer, or one more than twice an index into `texts`.
    pub(super) values: Vec<i64>,
    pub(super) texts: NameTable,
    /// Each key's text as it first appeared. A key can appear both as `1` and as `"1"`.
    pub(super) key_spellings: Vec<String>,
}

/// A log operation with its value parsed.
#[derive(Clone, Copy)]
pub(super) struct LogOperation<'a> {
    pub(super) op: TimedOperation<'a>,
    pub(super) steps: &'a [LogStep],
    tables: &'a LogTables,
}

impl<'a> LogOperation<'a> {
    /// Returns the records that this operation polled.
    pub(super) fn polled_records(self) -> impl Iterator<Item = RecordId> + 'a {
        self.steps
            .iter()
            .filter_map(move |step| self.tables.poll_result(*step))
            .flat_map(PolledRecords::iter)
    }

    /// Returns the sent messages that the store acknowledged, each with its record if known.
    pub(super) fn acknowledged_sends(
        self,
    ) -> impl Iterator<Item = (LogMessage, Option<RecordId>)> + 'a {
        self.steps.iter().filter(move |_| self.op.is_ok()).filter_map(move |step| match *step {
            LogStep::Send(message) => Some((message, None)),
            LogStep::SendAt(id) => Some((self.tables.records[id as usize].message, Some(id))),
            _ => None,
        })
    }
}

impl LogTables {
    /// Returns the records of a poll whose result was recorded.
    pub(super) fn poll_result(&self, step: LogStep) -> Option<PolledRecords<'_>> {
        let LogStep::Poll(start, end) = step else { return None };
        Some(PolledRecords(&self.polled[start as usize..end as usize]))
    }

    /// Appends `record` to the poll whose previous record is given.
    pub(super) fn push_polled(&mut self, previous: Option<RecordId>, record: RecordId) {
        match self.polled.last_mut().filter(|_| previous.is_some_and(|it| it + 1 == record)) {
            Some(run) if *run >= RUN => *run += 1,
            Some(_) => self.polled.push(RUN + 1),
            None => self.polled.push(record),
        }
    }
}

/// All operations of a log, including failed ones.
pub(super) struct ParsedLog<'a> {
    pub(super) history: &'a History,
    indices: &'a [u32],
    /// Where the steps of each operation begin, and where the last one's end.
    step_bounds: Vec<u32>,
    pub(super) tables: LogTables,
}

impl<'a> ParsedLog<'a> {
    /// # Errors
    /// Returns the reason if an operation that did not fail has a malformed value.
    pub(super) fn parse(object: &ObjectHistory<'a>) -> Result<ParsedLog<'a>, String> {
        let (mut parser, mut step_bounds) = (LogParser::default(), vec![0]);
        for op in object.ops_including_failed() {
            parser.parse_operation(&op).ok_or_else(|| op.describe_invalid_value())?;
            step_bounds.push(parser.tables.steps.len() as u32);
        }
        let ObjectHistory { history, indices } = *object;
        Ok(ParsedLog { history, indices, step_bounds, tables: parser.tables })
    }

    /// Returns the operations in invocation order.
    pub(super) fn operations(&self) -> impl Iterator<Item = LogOperation<'_>> {
        self.indices.iter().zip(self.step_bounds.windows(2)).map(|(&index, bounds)| LogOperation {
            op: TimedOperation::new(self.history, index as usize),
            steps: &self.tables.steps[bounds[0] as usize..bounds[1] as usize],
            tables: &self.tables,
        })
    }

    pub(super) fn record(&self, id: RecordId) -> LogRecord {
        self.tables.records[id as usize]
    }

    /// Formats a key for an explanation.
    pub(super) fn display_key(&self, key: PartitionId) -> String {
        display_value(&self.tables.key_spellings[key as usize])
    }

    /// Formats a message's value for an explanation.
    pub(super) fn display_message(&self, message: LogMessage) -> String {
        match self.tables.values[message.number as usize] {
            code if code % 2 == 0 => (code / 2).to_string(),
            code => display_value(&self.tables.texts.get(code as usize / 2).unwrap_or_default()),
        }
    }
}
