//! Hands the lines of a file of transactions to a scanner, without building a [`History`] of them.

use std::io::Read;

use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use squall_history::History;
use squall_history::event::HistoryEvent;
use squall_history::read::LINE_BYTES_MAX;

use super::assemble::{error_json, to_non_client_event};
use super::detect::FileSyntax;
use super::edn::EdnForm;
use super::edn::operations::parse_entry;
use super::edn::reader::{EdnItem, EdnReader};
use super::route::{self, ReaderChoice};
use super::text::{ByteSource, PeekedSource, ReadDiagnostics};
use super::{FieldMapping, HistoryFormat, detect, split_into_records, strip_line_number_prefixes};

/// Initial size of the read buffer.
const READ_BYTES: usize = 256 << 10;

/// Number of bytes at the start of a file that are searched for the text `txn`. If it is absent,
/// the file is left to the general reader.
const DETECTION_BYTES: usize = 4 << 10;

/// Takes one line, and returns `None` to stop.
pub type RawLineVisitor<'a> = &'a mut dyn FnMut(&[u8]) -> Option<()>;

/// A file whose lines have been scanned.
pub struct ScannedLines {
    /// The detected format of the file.
    pub format: HistoryFormat,
    diagnostics: ReadDiagnostics,
}

impl ScannedLines {
    /// Visits each line. Returns `None` unless the file has transactions under the standard names.
    pub fn scan(source: &mut (dyn Read + Send), visit: RawLineVisitor<'_>) -> Option<ScannedLines> {
        let diagnostics = ReadDiagnostics::default();
        let text = PeekedSource::open(source, &diagnostics).ok()?;
        let first = &text.head[..text.head.len().min(DETECTION_BYTES)];
        memchr::memmem::find(first, b"txn")?;
        let text = strip_line_number_prefixes(text, &diagnostics).ok()?;
        if memchr::memmem::find(&text.head, b"squall_history").is_some() {
            return None;
        }
        let ReaderChoice::FormatSpecific(text) =
            route::choose_reader(text, &FieldMapping::default(), None, None, &diagnostics).ok()?
        else {
            return None;
        };
        let text = match FileSyntax::detect(&text.head) {
            // The scanner handles enclosing brackets itself, and leaves truncated forms to the full
            // reader.
            FileSyntax::Edn => text,
            FileSyntax::Json if is_timed_json_lines(&text.head) => text,
            _ => split_into_records(text, None, &diagnostics).ok()?,
        };
        let format = detect(&text.head);
        if !matches!(format, HistoryFormat::Squall | HistoryFormat::Edn) {
            return None;
        }
        scan_lines(text.into_source(), visit)?;
        Some(ScannedLines { format, diagnostics })
    }

    /// Returns a history of so many `lines` without operations, and the notes about the file.
    /// Returns `None` if lines were skipped, as only the general reader accounts for those.
    pub fn finish(self, lines: u64) -> Option<(History, Vec<String>)> {
        let file = self.diagnostics.take_ambiguities();
        if file.skipped_lines.or(file.comment_lines).is_some() || !file.unread_rows.is_empty() {
            return None;
        }
        self.diagnostics.finish_history(Ok(History { lines, ..History::default() })).ok()
    }
}

/// Parses a line that no client wrote, such as one of the nemesis.
pub fn parse_non_client_event(line: &[u8], time_ns: u64, is_edn: bool) -> Option<HistoryEvent> {
    if is_edn {
        Some(HistoryEvent { time: time_ns, ..parse_edn_non_client_event(line)? })
    } else {
        serde_json::from_slice(line).ok()
    }
}

/// Converts the value of an error field to JSON text.
pub fn parse_error_json(value: &[u8], is_edn: bool) -> Option<String> {
    if is_edn { Some(error_json(&parse_single_form(value)?)) } else { json_text(value) }
}

/// Returns whether the file appears to be JSON Lines with timestamps: its first line is a JSON
/// object that contains `"time"`. Such a file can be scanned as it is.
fn is_timed_json_lines(head: &[u8]) -> bool {
    let first = head.split(|&byte| byte == b'\n').next().unwrap_or_default().trim_ascii();
    let has_time = memchr::memmem::find(first, b"\"time\"").is_some();
    has_time && first.starts_with(b"{") && first.ends_with(b"}")
}

/// Feeds every line of `source` to `visit`; `None` if reading or `visit` fails.
fn scan_lines(mut source: ByteSource<'_>, visit: RawLineVisitor<'_>) -> Option<()> {
    let mut bytes = vec![0; READ_BYTES];
    let mut filled = 0;
    loop {
        if filled == bytes.len() {
            if filled > LINE_BYTES_MAX {
                return None;
            }
            bytes.resize(2 * filled, 0);
        }
        let count = match source.read(&mut bytes[filled..]) {
            Ok(count) => count,
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => continue,
            Err(_) => return None,
        };
        let searched = filled;
        filled += count;
        let mut begin = 0;
        for end in memchr::memchr_iter(b'\n', &bytes[searched..filled]) {
            let end = searched + end + 1;
            visit(&bytes[begin..end])?;
            begin = end;
        }
        if count == 0 {
            // An unterminated last line may be truncated; the full reader then reports that.
            return if filled > 0 { visit(&bytes[..filled]) } else { Some(()) };
        }
        bytes.copy_within(begin..filled, 0);
        filled -= begin;
    }
}

/// Returns the text if `bytes` is exactly one JSON value.
fn json_text(bytes: &[u8]) -> Option<String> {
    serde_json::from_slice::<IgnoredAny>(bytes).ok()?;
    serde_json::from_slice::<&RawValue>(bytes).ok().map(|json| json.get().to_owned())
}

/// Returns the form if `bytes` is exactly one EDN form.
fn parse_single_form(bytes: &[u8]) -> Option<EdnForm> {
    let mut reader = EdnReader::new(bytes, 1);
    let Ok(EdnItem::Form(form)) = reader.read_item(None, 0) else { return None };
    matches!(reader.read_item(None, 0), Ok(EdnItem::Eof)).then_some(form)
}

fn parse_edn_non_client_event(bytes: &[u8]) -> Option<HistoryEvent> {
    // Skip the bracket that may enclose all forms.
    let begin = memchr::memchr(b'{', bytes)?;
    let mut reader = EdnReader::new(&bytes[begin..], 1);
    let Ok(EdnItem::Form(form)) = reader.read_item(None, 0) else { return None };
    parse_entry(form, 1, 1, 0).ok().map(to_non_client_event)
}
