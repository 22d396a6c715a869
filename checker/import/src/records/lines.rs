//! Parses JSON lines into records on several threads, and passes them to the event collector.

use squall_history::TruncatedLine;
use squall_history::chunks::{self, ChunkOptions, LineConsumer};
use squall_history::error::{HistoryReadError, ReadErrorKind, is_truncated_json};
use squall_history::read::LINE_BYTES_MAX;

use super::events::EventCollector;
use super::record::RawRecord;
use super::source::{error_at_line, json_error};
use crate::text::{ByteSource, ReadDiagnostics};

/// Adds all lines of a file to `collector`, and returns the number of lines.
///
/// # Errors
/// Returns the first error in the file.
pub(super) fn read(
    source: ByteSource<'_>,
    collector: &mut EventCollector<'_>,
    diagnostics: &ReadDiagnostics,
    chunking: ChunkOptions,
) -> Result<u64, HistoryReadError> {
    let mut lines = JsonRecordReader { collector, diagnostics, n_lines: 0 };
    chunks::read_lines(source, &mut lines, chunking)?;
    Ok(lines.n_lines)
}

struct JsonRecordReader<'l, 's> {
    collector: &'l mut EventCollector<'s>,
    diagnostics: &'l ReadDiagnostics,
    n_lines: u64,
}

fn strip_line_ending(line: &[u8]) -> &[u8] {
    let text = line.strip_suffix(b"\n").unwrap_or(line);
    text.strip_suffix(b"\r").unwrap_or(text)
}

impl LineConsumer for JsonRecordReader<'_, '_> {
    type ParsedLine = RawRecord;

    const TYPICAL_LINE_BYTES: usize = 120;

    fn parse(chunk: &[u8], begin: usize) -> Option<(RawRecord, usize)> {
        let end = begin + memchr::memchr(b'\n', &chunk[begin..])? + 1;
        // The line number is not known yet; `consume_parsed_lines` supplies it.
        let record = RawRecord::from_json(strip_line_ending(&chunk[begin..end]), 0).ok()?;
        Some((record, end))
    }

    fn consume_parsed_lines(
        &mut self,
        _: &[u8],
        rows: &[RawRecord],
    ) -> Result<(), HistoryReadError> {
        for record in rows {
            self.n_lines += 1;
            self.collector.add_record(record, self.n_lines)?;
        }
        Ok(())
    }

    fn consume_line(&mut self, line: &[u8]) -> Result<(), HistoryReadError> {
        self.n_lines += 1;
        if line.len() > LINE_BYTES_MAX + 1 {
            return Err(error_at_line(
                self.n_lines,
                ReadErrorKind::LineTooLong { limit: LINE_BYTES_MAX },
            ));
        }
        let text = strip_line_ending(line);
        if text.trim_ascii().is_empty() {
            return Ok(());
        }
        match RawRecord::from_json(text, self.n_lines) {
            Ok(record) => self.collector.add_record(&record, self.n_lines),
            Err(error) if is_truncated_json(&error, text) && line.last() != Some(&b'\n') => {
                self.diagnostics
                    .set_truncated_line(TruncatedLine { line: self.n_lines, bytes: text.len() });
                Ok(())
            }
            Err(error) => Err(json_error(&error, self.n_lines)),
        }
    }

    fn error_at_next_line(&self, kind: ReadErrorKind) -> HistoryReadError {
        error_at_line(self.n_lines + 1, kind)
    }
}
