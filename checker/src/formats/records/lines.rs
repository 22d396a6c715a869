//! Parses JSON lines into records on several threads, and passes them to the event collector.

use super::record::Record;
use super::source::{at, bad_json};
use super::steps::Steps;
use crate::formats::text::{Findings, Source};
use crate::history::CutLine;
use crate::history::chunks::{self, Chunking, LineReader};
use crate::history::error::{ReadError, ReadErrorKind};
use crate::history::read::LINE_BYTES_MAX;

/// Adds all lines of a file to `collector`, and returns the number of lines.
///
/// # Errors
/// Returns the first error in the file.
pub(super) fn read(
    source: Source<'_>,
    steps: &mut Steps<'_>,
    findings: &Findings,
    chunking: Chunking,
) -> Result<u64, ReadError> {
    let mut lines = Lines { steps, findings, number: 0 };
    chunks::read(source, &mut lines, chunking)?;
    Ok(lines.number)
}

struct Lines<'l, 's> {
    steps: &'l mut Steps<'s>,
    findings: &'l Findings,
    number: u64,
}

fn text_of(line: &[u8]) -> &[u8] {
    let text = line.strip_suffix(b"\n").unwrap_or(line);
    text.strip_suffix(b"\r").unwrap_or(text)
}

impl LineReader for Lines<'_, '_> {
    type Row = Record;

    const LINE_BYTES_USUAL: usize = 120;

    fn parse(piece: &[u8], begin: usize) -> Option<(Record, usize)> {
        let end = begin + memchr::memchr(b'\n', &piece[begin..])? + 1;
        // The line number is not known yet; `take_rows` supplies it.
        let record = Record::of_json(text_of(&piece[begin..end]), 0).ok()?;
        Some((record, end))
    }

    fn take_rows(&mut self, _: &[u8], rows: &[Record]) -> Result<(), ReadError> {
        for record in rows {
            self.number += 1;
            self.steps.take(record, self.number)?;
        }
        Ok(())
    }

    fn take_line(&mut self, line: &[u8]) -> Result<(), ReadError> {
        self.number += 1;
        if line.len() > LINE_BYTES_MAX + 1 {
            return Err(at(self.number, ReadErrorKind::LineTooLong { limit: LINE_BYTES_MAX }));
        }
        let text = text_of(line);
        if text.trim_ascii().is_empty() {
            return Ok(());
        }
        match Record::of_json(text, self.number) {
            Ok(record) => self.steps.take(&record, self.number),
            Err(error) if error.is_eof() && line.last() != Some(&b'\n') => {
                self.findings.cut(CutLine { line: self.number, bytes: text.len() });
                Ok(())
            }
            Err(error) => Err(bad_json(&error, self.number)),
        }
    }

    fn error_at_next(&self, kind: ReadErrorKind) -> ReadError {
        at(self.number + 1, kind)
    }
}
