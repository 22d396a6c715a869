//! Reads the lines or EDN maps of a file sequentially as [`RawRecord`]s.

use std::io::{BufRead, BufReader, Read};

use super::calls;
use super::logfmt;
use super::record::Record;
use super::table::Table;
use crate::escape::visible;
use crate::formats::edn::reader::{Item, Reader};
use crate::formats::text::{Findings, Source};
use crate::history::CutLine;
use crate::history::error::{ReadError, ReadErrorKind};
use crate::history::read::LINE_BYTES_MAX;

/// Maximum length of a parse error message, which may quote the line.
const ERROR_CHARS_MAX: usize = 200;

/// The syntax in which a file's records are written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::formats) enum Writing {
    /// One JSON object per line.
    Json,
    Edn,
    Table(Table),
    /// Lines such as `time=1 op=write value=5`.
    Logfmt,
    /// Lines such as `w(1,10,0,1)`.
    Calls,
}

impl Writing {
    /// Detects the syntax of a file that is neither JSON nor EDN from its first bytes.
    pub(in crate::formats) fn of_text(head: &[u8], is_named: bool) -> Option<Writing> {
        let text = String::from_utf8_lossy(head);
        if calls::are_in(&text) {
            return Some(Writing::Calls);
        }
        if logfmt::is_in(&text) {
            return Some(Writing::Logfmt);
        }
        Table::of(&text, is_named).map(Writing::Table)
    }

    /// Calls `visit` with each record, and returns the number of lines.
    pub(super) fn each(
        &self,
        source: Source<'_>,
        findings: &Findings,
        take: &mut dyn FnMut(Record) -> Result<(), ReadError>,
    ) -> Result<u64, ReadError> {
        match self {
            Writing::Edn => forms(source, take),
            Writing::Calls => {
                let mut text = String::new();
                BufReader::new(source)
                    .read_to_string(&mut text)
                    .map_err(|error| at(1, error.into()))?;
                let records = calls::records(&text)
                    .map_err(|(line, message)| at(line, ReadErrorKind::Row(message)))?;
                records.into_iter().try_for_each(take)?;
                Ok(text.lines().count() as u64)
            }
            Writing::Json => {
                lines(source, &mut |text, line, is_cut| match Record::of_json(text, line) {
                    Ok(record) => take(record),
                    Err(error) if error.is_eof() && is_cut => {
                        findings.cut(CutLine { line, bytes: text.len() });
                        Ok(())
                    }
                    Err(error) => Err(bad_json(&error, line)),
                })
            }
            Writing::Logfmt => lines(source, &mut |text, line, is_cut| match logfmt::record(
                &String::from_utf8_lossy(text),
                line,
            ) {
                Some(record) => take(record),
                None if is_cut => {
                    findings.cut(CutLine { line, bytes: text.len() });
                    Ok(())
                }
                None => {
                    let message = "expected `name=value` pairs such as `time=1 op=write value=5`";
                    Err(at(line, ReadErrorKind::Row(message.into())))
                }
            }),
            Writing::Table(table) => lines(source, &mut |text, line, is_cut| match table
                .row(&String::from_utf8_lossy(text), line)
            {
                Ok(record) => record.map_or(Ok(()), &mut *take),
                Err(_) if is_cut => {
                    findings.cut(CutLine { line, bytes: text.len() });
                    Ok(())
                }
                Err(message) => Err(at(line, ReadErrorKind::Row(message))),
            }),
        }
    }
}

/// A callback that receives a line, its number, and whether it lacks a final newline.
type TakeLine<'t> = dyn FnMut(&[u8], u64, bool) -> Result<(), ReadError> + 't;

/// Calls `visit` with each non-blank line, and returns the number of lines.
fn lines(source: Source<'_>, take: &mut TakeLine<'_>) -> Result<u64, ReadError> {
    let mut source = BufReader::new(source);
    let (mut line, mut number) = (Vec::new(), 0);
    loop {
        line.clear();
        let bound = LINE_BYTES_MAX as u64 + 2;
        let count = source
            .by_ref()
            .take(bound)
            .read_until(b'\n', &mut line)
            .map_err(|error| at(number + 1, error.into()))?;
        if count == 0 {
            return Ok(number);
        }
        number += 1;
        if count as u64 == bound {
            return Err(at(number, ReadErrorKind::LineTooLong { limit: LINE_BYTES_MAX }));
        }
        // Strip only the line ending: a trailing tab may precede an empty table cell.
        let text = line.strip_suffix(b"\n").unwrap_or(&line);
        let text = text.strip_suffix(b"\r").unwrap_or(text);
        if !text.trim_ascii().is_empty() {
            take(text, number, line.last() != Some(&b'\n'))?;
        }
    }
}

/// Calls `visit` with each EDN map, and returns the number of lines. The maps may be enclosed in a
/// vector or list.
fn forms(
    source: Source<'_>,
    take: &mut dyn FnMut(Record) -> Result<(), ReadError>,
) -> Result<u64, ReadError> {
    let mut reader = Reader::new(BufReader::new(source), 1);
    let mut closer = None;
    while let Some(byte) = reader.skip_blank()? {
        if closer.is_none() && matches!(byte, b'[' | b'(') {
            closer = Some(if byte == b'[' { b']' } else { b')' });
            reader.bump(byte)?;
            continue;
        }
        reader.renew_bound();
        let line = reader.line;
        match reader.item(closer, 0)? {
            Item::Form(form) => {
                let record = Record::of_edn(form, line).ok_or_else(|| {
                    at(
                        line,
                        ReadErrorKind::Operation("expected a map such as `{:process 0, …}`".into()),
                    )
                })?;
                take(record)?;
            }
            Item::Close => closer = None,
            Item::End => break,
        }
    }
    Ok(reader.line - u64::from(reader.column == 1 && reader.line > 1))
}

/// Converts a serde error to a read error at this line.
pub(super) fn bad_json(error: &serde_json::Error, line: u64) -> ReadError {
    let message = error.to_string();
    let reason = message.split(" at line ").next().unwrap_or_default();
    let kind = ReadErrorKind::Json(visible(reason, ERROR_CHARS_MAX));
    ReadError { column: Some(error.column()), ..at(line, kind) }
}

pub(super) fn at(line: u64, kind: ReadErrorKind) -> ReadError {
    ReadError { line, column: None, operation: None, kind }
}
