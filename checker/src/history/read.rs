//! Reads histories in Squall's own format, pairing invocations with completions.
//!
//! The file is untrusted: line length and nesting depth are bounded, and every inconsistency is an
//! error with a line number. A truncated last line is not an error. The recorder writes each event
//! before acting on it, so every prefix of a file is a valid history.

use std::io::Read;

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::chunks::{self, Chunking, LineReader};
use super::error::{ReadError, ReadErrorKind};
use super::event::{Event, EventType};
use super::extra_fields::other_fields;
use super::fast_line::FastLine;
use super::feeds::FastEvent;
use super::line::{Actor, EVENT_FIELDS, ErrorNote, Json, Line, UNNAMED};
use super::mark::Header;
use super::pairing::Pairing;
use super::values::ValueId;
use super::vocabulary::{Term, reports_absence};
use super::{CutLine, History, Mark};
use crate::escape::visible;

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
    pub fn read(source: impl Read + Send) -> Result<History, ReadError> {
        History::read_chunked(source, Chunking::default())
    }

    /// Reads a history like [`History::read`], with the given chunk size and number of threads.
    ///
    /// # Errors
    /// Fails in the same cases as [`History::read`].
    pub fn read_chunked(
        mut source: impl Read + Send,
        chunking: Chunking,
    ) -> Result<History, ReadError> {
        Reader::default().read(&mut source, chunking)
    }

    /// Reads a history that may come from another tool, leaving its values to be interpreted later.
    /// If the header shows that Squall recorded it, this is the same as [`History::read`].
    pub(crate) fn read_raw(
        mut source: impl Read + Send,
        chunking: Chunking,
    ) -> Result<History, ReadError> {
        let reader = Reader { pairing: Pairing::of_raw_values(), ..Reader::default() };
        reader.read(&mut source, chunking)
    }
}

#[derive(Default)]
pub(super) struct Reader {
    history: History,
    pairing: Pairing,
    /// Whether the first line, which may be the header, has been seen.
    begun: bool,
}

/// A line that the fast path has parsed: an operation's event or a change feed event.
pub(super) enum Row {
    Operation(FastLine),
    Event(FastEvent),
}

impl LineReader for Reader {
    type Row = Row;

    const LINE_BYTES_USUAL: usize = 90;

    fn parse(piece: &[u8], begin: usize) -> Option<(Row, usize)> {
        match FastLine::parse(piece, begin) {
            Some((line, end)) => Some((Row::Operation(line), end)),
            None => FastEvent::parse(piece, begin).map(|(event, end)| (Row::Event(event), end)),
        }
    }

    fn take_rows(&mut self, piece: &[u8], rows: &[Row]) -> Result<(), ReadError> {
        // Validating UTF-8 once for the whole chunk is faster than for each name, unless there are
        // few rows.
        let are_most = 2 * rows.len() * Self::LINE_BYTES_USUAL >= piece.len();
        let whole = are_most.then(|| std::str::from_utf8(piece).ok()).flatten();
        for row in rows {
            self.begun = true;
            self.history.lines += 1;
            let number = self.history.lines;
            let row = match row {
                Row::Operation(row) => row,
                Row::Event(event) => {
                    event.add_to(&mut self.history.feeds, (piece, whole), number);
                    continue;
                }
            };
            let line = row.line(piece, whole);
            if line.kind == EventType::Info && self.pairing.has_nothing_open(row.process) {
                let event = line.mark(row.process);
                self.history.marks.push(Mark { line: number, event });
                continue;
            }
            self.pairing
                .take(&mut self.history, row.process, &line, number)
                .map_err(|kind| at_line(number, kind))?;
        }
        Ok(())
    }

    fn take_line(&mut self, line: &[u8]) -> Result<(), ReadError> {
        // Allow two bytes for a CRLF line ending.
        let bound = LINE_BYTES_MAX + 2;
        if line.len() > bound || (line.len() == bound && line.last() != Some(&b'\n')) {
            return Err(self.error_at_next(ReadErrorKind::LineTooLong { limit: LINE_BYTES_MAX }));
        }
        self.history.lines += 1;
        self.take(line)
    }

    fn error_at_next(&self, kind: ReadErrorKind) -> ReadError {
        at_line(self.history.lines + 1, kind)
    }
}

fn at_line(line: u64, kind: ReadErrorKind) -> ReadError {
    ReadError { line, column: None, operation: None, kind }
}

impl Reader {
    /// Not generic, so that it is compiled with this crate's optimisation level rather than the
    /// caller's.
    fn read(
        mut self,
        source: &mut (dyn Read + Send),
        chunking: Chunking,
    ) -> Result<History, ReadError> {
        chunks::read(source, &mut self, chunking)?;
        Ok(self.finish())
    }

    pub(super) fn finish(self) -> History {
        self.pairing.finish(self.history)
    }

    fn take(&mut self, line: &[u8]) -> Result<(), ReadError> {
        // Some editors put a UTF-8 byte order mark before the first line.
        let line =
            if self.begun { line } else { line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(line) };
        let text = line.trim_ascii();
        if text.is_empty() {
            return Ok(());
        }
        let first = !std::mem::replace(&mut self.begun, true);
        let result =
            if first && is_header(text) { self.take_header(text) } else { self.take_event(text) };
        let number = self.history.lines;
        match result {
            // A last line without a newline may be truncated. An error before its end is still an
            // error.
            Err(Fault { cut: true, .. }) if line.last() != Some(&b'\n') => {
                self.history.cut_line = Some(CutLine { line: number, bytes: line.len() });
                Ok(())
            }
            Err(Fault { column, kind, .. }) => {
                let indent = line.len() - line.trim_ascii_start().len();
                Err(ReadError {
                    line: number,
                    column: column.map(|column| column + indent),
                    operation: None,
                    kind,
                })
            }
            Ok(()) => Ok(()),
        }
    }

    fn take_header(&mut self, text: &[u8]) -> Result<(), Fault> {
        let header: Header =
            serde_json::from_slice(text).map_err(|error| Fault::of_json(&error, text))?;
        if header.squall_history != FORMAT_VERSION {
            return Err(ReadErrorKind::FormatVersion {
                found: header.squall_history,
                supported: FORMAT_VERSION,
            }
            .into());
        }
        if header.is_recorded() {
            self.pairing = Pairing::default();
        }
        self.history.header = Some(header);
        Ok(())
    }

    /// Stores the non-standard fields of a line from another tool. A line that reports an absent
    /// key gets a null value.
    fn keep_extra_fields(&mut self, text: &[u8], line: &mut Line<'_>) {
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
        for (name, value) in other_fields(text, &EVENT_FIELDS, n_known) {
            is_absent |= reports_absence(name.as_str(), value.get());
            let number = self.history.lines;
            self.history.extra_fields_mut().push(number, name.as_str(), value.get());
        }
        if line.value.is_none() && line.kind == EventType::Ok {
            let error = line.error.and_then(|error| ErrorNote::of(error).kind);
            if is_absent || error.is_some_and(|it| Term::from_answer(&it) == Some(Term::Absent)) {
                line.value = Some(Json::Known(ValueId::NULL));
            }
        }
    }

    fn take_event(&mut self, text: &[u8]) -> Result<(), Fault> {
        if !text.starts_with(b"{") {
            // Without this check, serde would also accept an array of the fields in order.
            return Err(Fault {
                column: Some(1),
                cut: false,
                kind: ReadErrorKind::Json("expected a JSON object".into()),
            });
        }
        let number = self.history.lines;
        if self.history.feeds.take(text, number).map_err(|error| Fault::of_json(&error, text))? {
            return Ok(());
        }
        let mut line: Line<'_> =
            serde_json::from_slice(text).map_err(|error| Fault::of_json(&error, text))?;
        let process = match &line.process {
            Actor::Client(process) => Some(*process).filter(|&process| {
                line.kind != EventType::Info || !self.pairing.has_nothing_open(process)
            }),
            Actor::Named(name) => self.pairing.process_of(name, line.kind),
        };
        match process {
            Some(process) => {
                if !self.history.is_recorded() {
                    self.keep_extra_fields(text, &mut line);
                }
                Ok(self.pairing.take(&mut self.history, process, &line, number)?)
            }
            None => {
                let event: Event =
                    serde_json::from_slice(text).map_err(|error| Fault::of_json(&error, text))?;
                self.history.marks.push(Mark { line: number, event });
                Ok(())
            }
        }
    }
}

/// Returns whether a line has the `squall_history` field, which no event has. The field may be
/// anywhere in the line, since `jq -S` sorts fields.
fn is_header(text: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Marker {
        #[serde(rename = "squall_history")]
        _version: IgnoredAny,
    }
    // Squall writes this field first, which also identifies a truncated header.
    let begins = text
        .strip_prefix(b"{")
        .is_some_and(|rest| rest.trim_ascii_start().starts_with(b"\"squall_history\""));
    begins || (text.starts_with(b"{") && serde_json::from_slice::<Marker>(text).is_ok())
}

/// An error within one line, without its line number.
struct Fault {
    column: Option<usize>,
    /// Whether the input ended before the JSON value did.
    cut: bool,
    kind: ReadErrorKind,
}

impl From<ReadErrorKind> for Fault {
    fn from(kind: ReadErrorKind) -> Fault {
        Fault { column: None, cut: false, kind }
    }
}

impl Fault {
    fn of_json(error: &serde_json::Error, text: &[u8]) -> Fault {
        // serde_json ends its message with a position in the slice, which is always line 1, so
        // strip it.
        let column = (error.column() > 0).then(|| error.column());
        let message = error.to_string();
        let reason =
            message.rsplit_once(" at line ").map_or(message.as_str(), |(reason, _)| reason);
        Fault {
            column,
            // For a number truncated after its decimal point, serde_json reports a syntax error at
            // the last byte rather than end of input.
            cut: error.is_eof() || (error.is_syntax() && error.column() >= text.len()),
            kind: ReadErrorKind::Json(visible(reason, ERROR_CHARS_MAX)),
        }
    }
}
