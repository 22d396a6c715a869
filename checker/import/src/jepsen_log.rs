//! Reads operations as Jepsen prints them: process, type, function, value and an optional error.
//!
//! ```text
//! INFO  jepsen.util - 3⇥:invoke⇥:cas⇥[3 0]                                              as Porcupine keeps them in its test data
//! INFO⇥[jepsen worker 3] jepsen.util: 3⇥:invoke⇥:cas⇥[3 0]                              on the console
//! 2031-03-04 05:06:07,100{GMT}⇥INFO⇥[jepsen worker 3] jepsen.util: 3⇥:invoke⇥:cas⇥[3 0]  jepsen.log
//! {"message":"3\t:invoke\t:cas\t[3 0]","logger_name":"jepsen.util",…}                    jepsen.log with :logging-json?
//! 3⇥:invoke⇥:cas⇥[3 0]                                                                  history.txt
//! ```
//!
//! In a log, any prefix before an operation and every line without an operation is ignored. A
//! `history.txt` contains only operations and the continuation lines of multi-line errors.

mod line;

use std::io::{BufRead, Read};

use squall_history::TruncatedLine;
use squall_history::error::{HistoryReadError, ReadErrorKind};
use squall_history::read::LINE_BYTES_MAX;

use self::line::{LogLineStyle, locate_operation, mentions_jepsen_logger, parse_entry};
use super::HistoryFormat;
use super::edn::EdnForm;
use super::entry::JepsenEntry;
use super::text::ReadDiagnostics;

/// Returns whether a file that starts with `head` is a Jepsen log or a `history.txt`.
pub(crate) fn is_jepsen_log(head: &[u8]) -> bool {
    let mut lines = head.split(|&byte| byte == b'\n').filter(|line| !line.trim_ascii().is_empty());
    let is_row = |line: &[u8]| {
        locate_operation(line).is_some_and(|location| location.style == LogLineStyle::Row)
    };
    lines.clone().next().is_some_and(is_row)
        || mentions_jepsen_logger(head)
            && lines.any(|line| {
                locate_operation(line).is_some_and(|location| location.style != LogLineStyle::Row)
            })
}

/// Returns whether a file that starts with `head` is a Jepsen log with one JSON object per line.
pub(crate) fn is_json_log(head: &[u8]) -> bool {
    let mut lines = head.split(|&byte| byte == b'\n');
    mentions_jepsen_logger(head)
        && lines.any(|line| {
            locate_operation(line).is_some_and(|location| location.style == LogLineStyle::Json)
                && memchr::memmem::find(line, b"\"logger_name\"").is_some()
        })
}

/// The parsed contents of a Jepsen log.
pub(crate) struct JepsenLog {
    /// The operations, in the log's order.
    pub(crate) entries: Vec<JepsenEntry>,
    /// Number of lines in the log.
    pub(crate) lines: u64,
    /// Whether the log follows Jepsen's or Porcupine's conventions, which differ on a failed
    /// compare-and-set.
    ///
    /// For Jepsen, the failure may have any reason. For Porcupine, it means that the register did
    /// not hold the expected value, provided that the line still shows the `[expected new]` pair.
    pub(crate) conventions: HistoryFormat,
}

/// Parses all operations of a log, in file order.
///
/// # Errors
/// Fails if the source cannot be read, or if a line starts like an operation but is malformed.
pub(crate) fn read(
    mut source: impl BufRead,
    findings: &ReadDiagnostics,
) -> Result<JepsenLog, HistoryReadError> {
    let mut log = JepsenLog { entries: Vec::new(), lines: 0, conventions: HistoryFormat::Edn };
    let mut line = Vec::new();
    // Whether the file is a `history.txt`, and whether a multi-line error may continue on this
    // line.
    let (mut has_rows, mut in_error) = (false, false);
    loop {
        line.clear();
        let (number, count) = (log.lines + 1, log.entries.len() as u64);
        let at_line =
            |kind| HistoryReadError { line: number, column: None, operation: Some(count), kind };
        let bound = LINE_BYTES_MAX as u64 + 1;
        source
            .by_ref()
            .take(bound)
            .read_until(b'\n', &mut line)
            .map_err(|error| at_line(error.into()))?;
        if line.is_empty() {
            return Ok(log);
        }
        if line.len() as u64 == bound {
            return Err(at_line(ReadErrorKind::LineTooLong { limit: LINE_BYTES_MAX }));
        }
        log.lines = number;
        let is_last = line.last() != Some(&b'\n');
        let text = line.trim_ascii_end();
        let Some(location) = locate_operation(text).filter(|location| {
            location.style != LogLineStyle::Row || has_rows || log.entries.is_empty()
        }) else {
            if has_rows && !in_error && !text.is_empty() {
                if !is_last {
                    return Err(at_line(ReadErrorKind::Operation(
                        "expected a process, a type, a function and a value, as in `0 :invoke :read nil`".into(),
                    )));
                }
                findings.set_truncated_line(TruncatedLine { line: number, bytes: text.len() });
            }
            continue;
        };
        has_rows |= location.style == LogLineStyle::Row;
        if location.style == LogLineStyle::Porcupine {
            log.conventions = HistoryFormat::JepsenLog;
        }
        match parse_entry(&location, text, number, count) {
            Ok(Some(entry)) if !is_last || last_value_looks_complete(&entry, &log.entries) => {
                in_error = entry.error.is_some();
                log.entries.push(entry);
            }
            Ok(None) => {}
            Err(error) if !is_last => return Err(error),
            Ok(Some(_)) | Err(_) => {
                findings.set_truncated_line(TruncatedLine { line: number, bytes: text.len() })
            }
        }
    }
}

/// Guesses whether the value is intact on a last line that has no newline. An editor may have
/// omitted the newline, but a full disk may also have cut `12` down to `1`.
///
/// The value counts as truncated if it is a proper prefix of an earlier value, `nil`, `true` or
/// `false`.
fn last_value_looks_complete(last: &JepsenEntry, earlier_entries: &[JepsenEntry]) -> bool {
    let value = last.value.to_string();
    if matches!(
        last.value,
        EdnForm::Vector(_)
            | EdnForm::List(_)
            | EdnForm::Set(_)
            | EdnForm::Map(_)
            | EdnForm::Text(_)
    ) {
        return true;
    }
    let extends = |other: &str| other.len() > value.len() && other.starts_with(&value);
    let any_extends =
        |text: &str| text.split([' ', ',', '[', ']', '(', ')', '{', '}']).any(extends);
    !["nil", "true", "false"].into_iter().any(extends)
        && !earlier_entries.iter().any(|entry| any_extends(&entry.value.to_string()))
}
