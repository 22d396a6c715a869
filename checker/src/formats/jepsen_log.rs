//! Operations as Jepsen prints them: process, type, function, value, and an error if there is one.
//!
//! ```text
//! INFO  jepsen.util - 3⇥:invoke⇥:cas⇥[3 0]                                              as Porcupine keeps them in its test data
//! INFO⇥[jepsen worker 3] jepsen.util: 3⇥:invoke⇥:cas⇥[3 0]                              on the console
//! 2031-03-04 05:06:07,100{GMT}⇥INFO⇥[jepsen worker 3] jepsen.util: 3⇥:invoke⇥:cas⇥[3 0]  jepsen.log
//! {"message":"3\t:invoke\t:cas\t[3 0]","logger_name":"jepsen.util",…}                    jepsen.log with :logging-json?
//! 3⇥:invoke⇥:cas⇥[3 0]                                                                  history.txt
//! ```
//!
//! Whatever stands before an operation in a log, and every line without one, is the log's own. A
//! `history.txt` has operations alone, and behind them the lines of errors that are longer than
//! one.

mod line;

use std::io::{BufRead, Read};

use self::line::{Line, entry, has_logger, place};
use super::Format;
use super::edn::Form;
use super::entry::Entry;
use super::text::Findings;
use crate::history::CutLine;
use crate::history::error::{ReadError, ReadErrorKind};
use crate::history::read::LINE_BYTES_MAX;

/// Whether a file that begins so is a log, or a `history.txt`.
pub(super) fn is_log(head: &[u8]) -> bool {
    let mut lines = head.split(|&byte| byte == b'\n').filter(|line| !line.trim_ascii().is_empty());
    let is_row = |line: &[u8]| place(line).is_some_and(|place| place.line == Line::Row);
    lines.clone().next().is_some_and(is_row)
        || has_logger(head)
            && lines.any(|line| place(line).is_some_and(|place| place.line != Line::Row))
}

/// Whether a file that begins so is a log with an object a line.
pub(super) fn is_json_log(head: &[u8]) -> bool {
    let mut lines = head.split(|&byte| byte == b'\n');
    has_logger(head)
        && lines.any(|line| {
            place(line).is_some_and(|place| place.line == Line::Json)
                && memchr::memmem::find(line, b"\"logger_name\"").is_some()
        })
}

/// What a log says.
pub(super) struct Log {
    /// The operations, in the log's order.
    pub(super) entries: Vec<Entry>,
    /// The number of its lines.
    pub(super) lines: u64,
    /// By whose rules the values are read. In Porcupine's logs a compare-and-set that failed with
    /// its own pair was compared and refused, which is what Porcupine's model of these files says;
    /// in Jepsen's own a failure may have any reason.
    pub(super) rules: Format,
}

/// The entries of a log, in the log's order, and the number of its lines.
///
/// # Errors
/// With the line, if the source cannot be read or a line that begins like an operation is none.
pub(super) fn read(mut source: impl BufRead, findings: &Findings) -> Result<Log, ReadError> {
    let mut log = Log { entries: Vec::new(), lines: 0, rules: Format::Edn };
    let mut line = Vec::new();
    // Whether only operations stand in the file, and whether a text of an error may go on.
    let (mut has_rows, mut in_error) = (false, false);
    loop {
        line.clear();
        let (number, count) = (log.lines + 1, log.entries.len() as u64);
        let at_line = |kind| ReadError { line: number, column: None, operation: Some(count), kind };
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
        let Some(place) = place(text)
            .filter(|place| place.line != Line::Row || has_rows || log.entries.is_empty())
        else {
            if has_rows && !in_error && !text.is_empty() {
                if !is_last {
                    return Err(at_line(ReadErrorKind::Operation(
                        "expected a process, a type, a function and a value, as in `0 :invoke :read nil`".into(),
                    )));
                }
                findings.cut(CutLine { line: number, bytes: text.len() });
            }
            continue;
        };
        has_rows |= place.line == Line::Row;
        if place.line == Line::OfPorcupine {
            log.rules = Format::JepsenLog;
        }
        match entry(&place, text, number, count) {
            Ok(Some(entry)) if !is_last || is_whole(&entry, &log.entries) => {
                in_error = entry.error.is_some();
                log.entries.push(entry);
            }
            Ok(None) => {}
            Err(error) if !is_last => return Err(error),
            Ok(Some(_)) | Err(_) => findings.cut(CutLine { line: number, bytes: text.len() }),
        }
    }
}

/// Whether the value of a last line without an end is all that was to stand there. Editors leave
/// such lines, and so does a full disk: then `1` may be the begin of 12. It is not if no value of
/// the log goes on like this.
fn is_whole(last: &Entry, before: &[Entry]) -> bool {
    let value = last.value.to_string();
    if matches!(
        last.value,
        Form::Vector(_) | Form::List(_) | Form::Set(_) | Form::Map(_) | Form::Text(_)
    ) {
        return true;
    }
    let goes_on = |other: &str| other.len() > value.len() && other.starts_with(&value);
    let any_goes_on =
        |text: &str| text.split([' ', ',', '[', ']', '(', ')', '{', '}']).any(goes_on);
    !["nil", "true", "false"].into_iter().any(goes_on)
        && !before.iter().any(|entry| any_goes_on(&entry.value.to_string()))
}
