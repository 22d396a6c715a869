//! Reads the lines or EDN maps of a file sequentially as [`RawRecord`]s.

use std::borrow::Cow;
use std::io::{BufRead, BufReader, Read};

use squall_history::TruncatedLine;
use squall_history::error::{HistoryReadError, ReadErrorKind, is_truncated_json};
use squall_history::escape::escape_raw_bytes;
use squall_history::escape::printable;
use squall_history::read::LINE_BYTES_MAX;

use super::calls;
use super::logfmt;
use super::record::RawRecord;
use super::table::{TableFormat, TableLine};
use crate::edn::reader::EdnReader;
use crate::text::{ByteSource, ReadDiagnostics, SkippedLineKind};
use crate::unread_rows::UnreadRow;

/// Maximum length of a parse error message, which may quote the line.
const ERROR_CHARS_MAX: usize = 200;

/// The syntax in which a file's records are written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RecordSyntax {
    /// One JSON object per line.
    Json,
    Edn,
    Table(TableFormat),
    /// Lines such as `time=1 op=write value=5`.
    Logfmt(logfmt::LogMessageContent),
    /// The text format of PolySI and Plume, with lines such as `w(1,10,0,1)`. Unless
    /// `keeps_zeros`, a 0 that nobody wrote is the initial value.
    Calls {
        keeps_zeros: bool,
    },
}

impl RecordSyntax {
    /// Detects the syntax of a file from its first bytes, `head`. Call it only after ruling out
    /// JSON and EDN.
    pub(crate) fn detect(head: &[u8], has_fields_option: bool) -> Option<RecordSyntax> {
        let text = String::from_utf8_lossy(head);
        if calls::is_polysi_format(&text) {
            return Some(RecordSyntax::Calls { keeps_zeros: false });
        }
        if logfmt::is_logfmt(&text) {
            return Some(RecordSyntax::Logfmt(logfmt::LogMessageContent::detect(&text)));
        }
        TableFormat::detect(&text, has_fields_option).map(RecordSyntax::Table)
    }

    /// Calls `visit` with each record, and returns the number of lines.
    pub(super) fn for_each_record(
        &self,
        source: ByteSource<'_>,
        diagnostics: &ReadDiagnostics,
        visit: &mut dyn FnMut(&RawRecord) -> Result<(), HistoryReadError>,
    ) -> Result<u64, HistoryReadError> {
        match self {
            RecordSyntax::Edn => for_each_edn_map(source, visit),
            RecordSyntax::Calls { keeps_zeros } => {
                let mut text = String::new();
                BufReader::new(source)
                    .read_to_string(&mut text)
                    .map_err(|error| error_at_line(1, error.into()))?;
                let records = calls::parse_transactions(&text, *keeps_zeros)
                    .map_err(|(line, message)| error_at_line(line, ReadErrorKind::Row(message)))?;
                records.iter().try_for_each(visit)?;
                Ok(text.lines().count() as u64)
            }
            RecordSyntax::Json => {
                for_each_line(
                    source,
                    &mut |text, line, is_unterminated| match RawRecord::from_json(text, line) {
                        Ok(record) => visit(&record),
                        Err(error) if is_truncated_json(&error, text) && is_unterminated => {
                            diagnostics
                                .set_truncated_line(TruncatedLine { line, bytes: text.len() });
                            Ok(())
                        }
                        Err(error) => Err(json_error(&error, line)),
                    },
                )
            }
            RecordSyntax::Logfmt(messages) => {
                for_each_logfmt_line(source, *messages, diagnostics, visit)
            }
            RecordSyntax::Table(table) => for_each_row(table, source, diagnostics, visit),
        }
    }
}

fn for_each_logfmt_line(
    source: ByteSource<'_>,
    messages: logfmt::LogMessageContent,
    diagnostics: &ReadDiagnostics,
    visit: &mut dyn FnMut(&RawRecord) -> Result<(), HistoryReadError>,
) -> Result<u64, HistoryReadError> {
    for_each_line(source, &mut |bytes, line, is_unterminated| {
        let text = line_text(bytes);
        match logfmt::parse_line(&text, line) {
            Some(mut record) => {
                messages.add_fields(&mut record, &text);
                if is_unterminated {
                    let name = text.rsplit_once('=').and_then(|it| it.0.rsplit(' ').next());
                    record.open_field = name.map(|it| (it.to_owned(), bytes.len()));
                }
                visit(&record)
            }
            None if is_unterminated => {
                diagnostics.set_truncated_line(TruncatedLine { line, bytes: bytes.len() });
                Ok(())
            }
            None if !logfmt::has_enough_pairs(&text) || logfmt::is_log_message(&text) => {
                diagnostics.skip_line(line, SkippedLineKind::PossibleOperation);
                diagnostics.keep_unread_row(UnreadRow::from_text(line, &text));
                Ok(())
            }
            None => {
                let message = "expected `name=value` pairs such as `time=1 op=write value=5`";
                Err(error_at_line(line, ReadErrorKind::Row(message.into())))
            }
        }
    })
}

/// Calls `visit` with each row of a table, and returns the number of lines.
fn for_each_row(
    table: &TableFormat,
    source: ByteSource<'_>,
    diagnostics: &ReadDiagnostics,
    visit: &mut dyn FnMut(&RawRecord) -> Result<(), HistoryReadError>,
) -> Result<u64, HistoryReadError> {
    let mut rows = table.row_joiner();
    let mut is_cut = false;
    let mut record = RawRecord::default();
    let n_lines = for_each_line(source, &mut |text, line, is_unterminated| {
        is_cut = is_unterminated;
        let text = line_text(text);
        let Some((line, row)) = rows.push(line, &text) else {
            return Ok(());
        };
        match table.parse_row(&row, line, &mut record) {
            Ok(TableLine::Row) => {
                if is_unterminated {
                    record.open_field = table.open_column(&row).map(|name| (name, row.len()));
                }
                visit(&record)
            }
            Ok(TableLine::Frame) => Ok(()),
            Ok(TableLine::CommentedRow) => {
                diagnostics.skip_line(line, SkippedLineKind::PossibleOperation);
                diagnostics.update_ambiguities(|it| _ = it.commented_row.get_or_insert(line));
                Ok(())
            }
            // A cut row that begins with `#` has too few cells to be told from a comment.
            Ok(TableLine::Skipped(kind)) if !is_unterminated || row.starts_with("# ") => {
                diagnostics.skip_line(line, kind);
                if kind == SkippedLineKind::PossibleOperation && !row.trim_start().starts_with('#')
                {
                    diagnostics.keep_unread_row(UnreadRow::from_text(line, &row));
                }
                Ok(())
            }
            Err(message) if !is_unterminated => {
                Err(error_at_line(line, ReadErrorKind::Row(message)))
            }
            _ => {
                diagnostics.set_truncated_line(TruncatedLine { line, bytes: row.len() });
                Ok(())
            }
        }
    })?;
    match rows.unfinished() {
        Some((line, bytes)) if is_cut && line == n_lines => {
            diagnostics.set_truncated_line(TruncatedLine { line, bytes });
        }
        Some((line, _)) => {
            let message = "a quoted cell starts here and is never closed";
            return Err(error_at_line(line, ReadErrorKind::Row(message.into())));
        }
        None => {}
    }
    Ok(n_lines)
}

/// A callback that receives a line, its number, and whether it lacks a final newline.
type LineVisitor<'t> = dyn FnMut(&[u8], u64, bool) -> Result<(), HistoryReadError> + 't;

/// Calls `visit` with each non-blank line, and returns the number of lines.
fn for_each_line(
    source: ByteSource<'_>,
    visit: &mut LineVisitor<'_>,
) -> Result<u64, HistoryReadError> {
    let mut source = BufReader::new(source);
    let (mut line, mut number) = (Vec::new(), 0);
    loop {
        line.clear();
        let bound = LINE_BYTES_MAX as u64 + 2;
        let count = source
            .by_ref()
            .take(bound)
            .read_until(b'\n', &mut line)
            .map_err(|error| error_at_line(number + 1, error.into()))?;
        if count == 0 {
            return Ok(number);
        }
        number += 1;
        if count as u64 == bound {
            return Err(error_at_line(
                number,
                ReadErrorKind::LineTooLong { limit: LINE_BYTES_MAX },
            ));
        }
        // Strip only the line ending: a trailing tab may precede an empty table cell.
        let text = line.strip_suffix(b"\n").unwrap_or(&line);
        let text = text.strip_suffix(b"\r").unwrap_or(text);
        if !text.trim_ascii().is_empty() {
            visit(text, number, text.len() == line.len())?;
        }
    }
}

/// Calls `visit` with each EDN map, and returns the number of lines. The maps may be enclosed in a
/// vector or list.
fn for_each_edn_map(
    source: ByteSource<'_>,
    visit: &mut dyn FnMut(&RawRecord) -> Result<(), HistoryReadError>,
) -> Result<u64, HistoryReadError> {
    let mut reader = EdnReader::new(BufReader::new(source), 1);
    let mut closer = None;
    while let Some((form, line)) = reader.read_record(&mut closer)? {
        let record = RawRecord::from_edn(form, line).ok_or_else(|| {
            error_at_line(
                line,
                ReadErrorKind::Operation("expected a map such as `{:process 0, …}`".into()),
            )
        })?;
        visit(&record)?;
    }
    Ok(reader.line - u64::from(reader.column == 1 && reader.line > 1))
}

/// Converts a serde error to a read error at this line.
pub(super) fn json_error(error: &serde_json::Error, line: u64) -> HistoryReadError {
    let message = error.to_string();
    let reason = message.split(" at line ").next().unwrap_or_default();
    let kind = ReadErrorKind::Json(printable(reason, ERROR_CHARS_MAX));
    HistoryReadError { column: Some(error.column()), ..error_at_line(line, kind) }
}

pub(super) fn error_at_line(line: u64, kind: ReadErrorKind) -> HistoryReadError {
    HistoryReadError { line, column: None, operation: None, kind }
}

/// Converts a line to text. Only a file with Squall's header can still have bytes that are not UTF-8.
fn line_text(line: &[u8]) -> Cow<'_, str> {
    str::from_utf8(line).map_or_else(|_| escape_raw_bytes(line), Cow::Borrowed)
}
