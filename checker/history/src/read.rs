//! Reads histories in Squall's own format, pairing invocations with completions.
//!
//! The file is untrusted: line length and nesting depth are bounded, and every inconsistency is an
//! error with a line number. A truncated last line is not an error. The recorder writes each event
//! before acting on it, so every prefix of a file is a valid history.

use std::io::Read;

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::chunks::{self, ChunkOptions, LineConsumer};
use super::error::{HistoryReadError, ReadErrorKind, is_truncated_json};
use super::event::{EventType, HistoryEvent};
use super::extra_fields::unknown_fields;
use super::fast_line::FastLine;
use super::feeds::FastFeedEvent;
use super::line::{EVENT_FIELDS, EventValue, ParsedError, ParsedEventLine, ProcessRef, UNNAMED};
use super::mark::HistoryHeader;
use super::pairing::EventPairer;
use super::values::ValueId;
use super::vocabulary::{FieldMeaning, field_reports_missing_key};
use super::{History, NonClientEvent, TruncatedLine};
use crate::escape::printable;

/// Maximum line length. 16 MiB is far more than a store under test holds in one key.
pub const LINE_BYTES_MAX: usize = 16 << 20;

/// Maximum length of a parse error message, which may quote the line.
const ERROR_CHARS_MAX: usize = 200;

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// The version of the history format that Squall reads and writes.
pub const FORMAT_VERSION: u32 = 1;

impl History {
    /// Reads a history in Squall's format.
    ///
    /// # Errors
    /// Fails with a line number if the source cannot be read, a line is not an event, or events
    /// contradict each other; see [`ReadErrorKind`].
    pub fn read(source: impl Read + Send) -> Result<History, HistoryReadError> {
        History::read_chunked(source, ChunkOptions::default())
    }

    /// Reads a history like [`History::read`], with the given chunk size and number of threads.
    ///
    /// # Errors
    /// Fails in the same cases as [`History::read`].
    pub fn read_chunked(
        mut source: impl Read + Send,
        chunking: ChunkOptions,
    ) -> Result<History, HistoryReadError> {
        HistoryReader::default().read(&mut source, chunking)
    }

    /// Reads a history that may come from another tool. Values are stored as written, so that the
    /// caller can decide later how to interpret them. If the header shows that Squall recorded the
    /// file, this is the same as [`History::read`].
    pub fn read_with_raw_values(
        mut source: impl Read + Send,
        chunking: ChunkOptions,
    ) -> Result<History, HistoryReadError> {
        let reader = HistoryReader {
            pairing: EventPairer::allowing_write_value_mismatch(),
            ..HistoryReader::default()
        };
        reader.read(&mut source, chunking)
    }
}

/// Builds a history from native lines.
#[derive(Default)]
pub struct HistoryReader {
    history: History,
    pairing: EventPairer,
    /// Whether the first line, which may be the header, has been seen.
    begun: bool,
}

/// A line parsed by the fast, specialised parser rather than by serde. It is either an invocation
/// or completion, or an event from a change feed.
pub enum FastPathLine {
    /// An invocation or a completion.
    Operation(FastLine),
    /// An event of a change feed.
    Event(FastFeedEvent),
}

impl LineConsumer for HistoryReader {
    type ParsedLine = FastPathLine;

    const TYPICAL_LINE_BYTES: usize = 90;

    fn parse(chunk: &[u8], begin: usize) -> Option<(FastPathLine, usize)> {
        match FastLine::parse(chunk, begin) {
            Some((line, end)) => Some((FastPathLine::Operation(line), end)),
            None => FastFeedEvent::parse(chunk, begin)
                .map(|(event, end)| (FastPathLine::Event(event), end)),
        }
    }

    fn consume_parsed_lines(
        &mut self,
        chunk: &[u8],
        rows: &[FastPathLine],
    ) -> Result<(), HistoryReadError> {
        // Validating UTF-8 once for the whole chunk is faster than for each name, unless there are
        // few rows.
        let are_most = 2 * rows.len() * Self::TYPICAL_LINE_BYTES >= chunk.len();
        let chunk_text = are_most.then(|| std::str::from_utf8(chunk).ok()).flatten();
        for row in rows {
            self.begun = true;
            self.history.lines += 1;
            let number = self.history.lines;
            let row = match row {
                FastPathLine::Operation(row) => row,
                FastPathLine::Event(event) => {
                    event.add_to(&mut self.history.feeds, (chunk, chunk_text), number);
                    continue;
                }
            };
            let line = row.to_borrowed_event(chunk, chunk_text);
            if line.kind == EventType::Info && self.pairing.is_idle(row.process) {
                let event = line.to_non_client_event(row.process);
                self.history.marks.push(NonClientEvent::new(number, event));
                continue;
            }
            self.pairing
                .add_event(&mut self.history, row.process, &line, number)
                .map_err(|kind| error_at_line(number, kind))?;
        }
        Ok(())
    }

    fn consume_line(&mut self, line: &[u8]) -> Result<(), HistoryReadError> {
        // Allow two bytes for a CRLF line ending.
        let bound = LINE_BYTES_MAX + 2;
        if line.len() > bound || (line.len() == bound && line.last() != Some(&b'\n')) {
            return Err(
                self.error_at_next_line(ReadErrorKind::LineTooLong { limit: LINE_BYTES_MAX })
            );
        }
        self.history.lines += 1;
        self.add_line(line)
    }

    fn error_at_next_line(&self, kind: ReadErrorKind) -> HistoryReadError {
        error_at_line(self.history.lines + 1, kind)
    }
}

fn error_at_line(line: u64, kind: ReadErrorKind) -> HistoryReadError {
    HistoryReadError { line, column: None, operation: None, kind }
}

impl HistoryReader {
    /// Reads all lines of `source` into a history. This function is not generic, so that it is
    /// compiled with this crate's optimisation level rather than the caller's.
    fn read(
        mut self,
        source: &mut (dyn Read + Send),
        chunking: ChunkOptions,
    ) -> Result<History, HistoryReadError> {
        chunks::read_lines(source, &mut self, chunking)?;
        Ok(self.finish())
    }

    /// Returns the history of the lines so far.
    pub fn finish(self) -> History {
        self.pairing.finish(self.history)
    }

    fn add_line(&mut self, line: &[u8]) -> Result<(), HistoryReadError> {
        // Some editors put a UTF-8 byte order mark before the first line.
        let line =
            if self.begun { line } else { line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(line) };
        let text = line.trim_ascii();
        if text.is_empty() {
            return Ok(());
        }
        let first = !std::mem::replace(&mut self.begun, true);
        let result =
            if first && is_header(text) { self.parse_header(text) } else { self.add_event(text) };
        let number = self.history.lines;
        match result {
            // A last line without a newline may be truncated. An error before its end is still an
            // error.
            Err(LineParseError { is_truncated: true, .. }) if line.last() != Some(&b'\n') => {
                self.history.cut_line = Some(TruncatedLine { line: number, bytes: line.len() });
                Ok(())
            }
            Err(LineParseError { column, kind, .. }) => {
                let indent = line.len() - line.trim_ascii_start().len();
                Err(HistoryReadError {
                    line: number,
                    column: column.map(|column| column + indent),
                    operation: None,
                    kind,
                })
            }
            Ok(()) => Ok(()),
        }
    }

    fn parse_header(&mut self, text: &[u8]) -> Result<(), LineParseError> {
        let header: HistoryHeader = serde_json::from_slice(text)
            .map_err(|error| LineParseError::from_json_error(&error, text))?;
        if header.squall_history != FORMAT_VERSION {
            return Err(ReadErrorKind::FormatVersion {
                found: header.squall_history,
                supported: FORMAT_VERSION,
            }
            .into());
        }
        if header.is_recorded_by_squall() {
            self.pairing = EventPairer::default();
        }
        self.history.header = Some(header);
        Ok(())
    }

    /// Saves the fields of a line that are not part of Squall's format. If an `ok` line has no
    /// value and reports that the key was not found, its value is set to null.
    fn store_extra_fields(&mut self, text: &[u8], line: &mut ParsedEventLine<'_>) {
        let optional = [
            line.f.as_str() != UNNAMED,
            line.key.is_some(),
            line.value.is_some(),
            line.node.is_some(),
            line.error.is_some(),
            text.starts_with(b"{\"index\":"),
        ];
        let n_known = 3 + optional.into_iter().filter(|is_present| *is_present).count();
        let mut is_absent = false;
        for (name, value) in unknown_fields(text, &EVENT_FIELDS, n_known) {
            is_absent |= field_reports_missing_key(name.as_str(), value.get());
            let number = self.history.lines;
            self.history.extra_fields_mut().push(number, name.as_str(), value.get());
        }
        if line.value.is_none() && line.kind == EventType::Ok {
            let error = line.error.and_then(|error| ParsedError::parse(error).kind);
            if is_absent
                || error.is_some_and(|it| {
                    FieldMeaning::from_response_text(&it) == Some(FieldMeaning::Absent)
                })
            {
                line.value = Some(EventValue::Known(ValueId::NULL));
            }
        }
    }

    fn add_event(&mut self, text: &[u8]) -> Result<(), LineParseError> {
        if !text.starts_with(b"{") {
            // Without this check, serde would also accept an array of the fields in order.
            return Err(LineParseError {
                column: Some(1),
                is_truncated: false,
                kind: ReadErrorKind::Json("expected a JSON object".into()),
            });
        }
        let number = self.history.lines;
        if self
            .history
            .feeds
            .try_add_line(text, number)
            .map_err(|error| LineParseError::from_json_error(&error, text))?
        {
            return Ok(());
        }
        let mut line: ParsedEventLine<'_> = serde_json::from_slice(text)
            .map_err(|error| LineParseError::from_json_error(&error, text))?;
        let process = match &line.process {
            ProcessRef::Client(process) => Some(*process)
                .filter(|&process| line.kind != EventType::Info || !self.pairing.is_idle(process)),
            ProcessRef::Named(name) => self.pairing.process_number_for_name(name, line.kind),
        };
        match process {
            Some(process) => {
                if !self.history.is_recorded_by_squall() {
                    self.store_extra_fields(text, &mut line);
                }
                Ok(self.pairing.add_event(&mut self.history, process, &line, number)?)
            }
            None => {
                let event: HistoryEvent = serde_json::from_slice(text)
                    .map_err(|error| LineParseError::from_json_error(&error, text))?;
                self.history.marks.push(NonClientEvent::new(number, event));
                Ok(())
            }
        }
    }
}

/// Returns whether a line has the `squall_history` field, which no event has. The field may be
/// anywhere in the line, since `jq -S` sorts fields.
fn is_header(text: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct HeaderVersionField {
        #[serde(rename = "squall_history")]
        _version: IgnoredAny,
    }
    // Squall writes this field first, which also identifies a truncated header.
    let begins = text
        .strip_prefix(b"{")
        .is_some_and(|rest| rest.trim_ascii_start().starts_with(b"\"squall_history\""));
    begins || (text.starts_with(b"{") && serde_json::from_slice::<HeaderVersionField>(text).is_ok())
}

/// An error within one line, without its line number.
struct LineParseError {
    column: Option<usize>,
    /// Whether the input ended before the JSON value did.
    is_truncated: bool,
    kind: ReadErrorKind,
}

impl From<ReadErrorKind> for LineParseError {
    fn from(kind: ReadErrorKind) -> LineParseError {
        LineParseError { column: None, is_truncated: false, kind }
    }
}

impl LineParseError {
    fn from_json_error(error: &serde_json::Error, text: &[u8]) -> LineParseError {
        // serde_json ends its message with a position in the slice, which is always line 1, so
        // strip it.
        let column = (error.column() > 0).then(|| error.column());
        let message = error.to_string();
        let reason =
            message.rsplit_once(" at line ").map_or(message.as_str(), |(reason, _)| reason);
        LineParseError {
            column,
            is_truncated: is_truncated_json(error, text),
            kind: ReadErrorKind::Json(printable(reason, ERROR_CHARS_MAX)),
        }
    }
}
