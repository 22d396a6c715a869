//! Locates and parses the operation in one line of a Jepsen log.

use std::borrow::Cow;

use serde::Deserialize;
use squall_history::error::{HistoryReadError, ReadErrorKind};
use squall_history::escape::printable;
use squall_history::event::{EventProcess, EventType};

use crate::edn::EdnForm;
use crate::edn::json::parse_single_form;
use crate::edn::operations::parse_event_type;
use crate::edn::reader::{EdnItem, EdnReader};
use crate::entry::JepsenEntry;

/// Names of the loggers that print operations. Newer Jepsen versions use `jepsen.print`.
const LOGGERS: [&[u8]; 2] = [b"jepsen.util", b"jepsen.print"];

/// Separators between a logger's name and its message. Porcupine's logs use the first.
const SEPARATORS: [&[u8]; 4] = [b" - ", b": ", b" ", b"\t"];

/// The layout of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LogLineStyle {
    Porcupine,
    Jepsen,
    /// A JSON object with the operation in its `message` field.
    Json,
    /// A bare operation, as in `history.txt`.
    Row,
}

/// The style of a log line and the byte offset at which its operation may start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LogLineLayout {
    pub(super) style: LogLineStyle,
    offset: usize,
}

/// Returns whether the text contains the name of a Jepsen logger that prints operations.
pub(super) fn mentions_jepsen_logger(text: &[u8]) -> bool {
    LOGGERS.iter().any(|logger| memchr::memmem::find(text, logger).is_some())
}

/// Locates the message in a Jepsen log line or `history.txt` row; `None` for any other line.
pub(super) fn locate_operation(line: &[u8]) -> Option<LogLineLayout> {
    for logger in LOGGERS {
        let Some(begin) = memchr::memmem::find(line, logger).map(|begin| begin + logger.len())
        else {
            continue;
        };
        if line.starts_with(b"{") && line[begin..].starts_with(b"\"") {
            return Some(LogLineLayout { style: LogLineStyle::Json, offset: 0 });
        }
        let separator =
            SEPARATORS.iter().position(|separator| line[begin..].starts_with(separator))?;
        return Some(LogLineLayout {
            style: if separator == 0 { LogLineStyle::Porcupine } else { LogLineStyle::Jepsen },
            offset: begin + SEPARATORS[separator].len(),
        });
    }
    is_history_row(line).then_some(LogLineLayout { style: LogLineStyle::Row, offset: 0 })
}

/// Returns whether a line starts with a process and an event type.
fn is_history_row(line: &[u8]) -> bool {
    let mut tokens = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    let (Some(process), Some(kind)) = (tokens.next(), tokens.next()) else {
        return false;
    };
    let is_process = process.iter().all(u8::is_ascii_digit) || process.starts_with(b":");
    is_process && [&b":invoke"[..], b":ok", b":fail", b":info"].contains(&kind)
}

/// Parses the operation on a line. Returns `None` if the message does not start with a process.
pub(super) fn parse_entry(
    location: &LogLineLayout,
    line: &[u8],
    line_number: u64,
    entry_index: u64,
) -> Result<Option<JepsenEntry>, HistoryReadError> {
    #[derive(Deserialize)]
    struct JsonLogLine<'a> {
        #[serde(borrow)]
        message: Cow<'a, str>,
    }
    let invalid = |message: String| HistoryReadError {
        line: line_number,
        column: Some(location.offset + 1),
        operation: Some(entry_index),
        kind: ReadErrorKind::Operation(message),
    };
    let message;
    let text = if location.style == LogLineStyle::Json {
        let logged: JsonLogLine<'_> = serde_json::from_slice(line)
            .map_err(|error| invalid(printable(&error.to_string(), 200)))?;
        message = logged.message;
        message.as_bytes()
    } else {
        &line[location.offset..]
    };
    let mut reader = EdnReader::new(text, line_number);
    reader.column = location.offset + 1;
    reader.operation = Some(entry_index);
    let process = match reader.read_item(None, 0) {
        Ok(EdnItem::Form(EdnForm::Integer(process))) if process >= 0 => {
            EventProcess::Client(process.unsigned_abs())
        }
        Ok(EdnItem::Form(EdnForm::Keyword(name))) => EventProcess::Named(name),
        _ => return Ok(None),
    };
    let mut next = |what: &str| match reader.read_item(None, 0)? {
        EdnItem::Form(form) => Ok(form),
        EdnItem::Close | EdnItem::Eof => Err(reader.error(ReadErrorKind::Operation(format!(
            "the line ends before the operation's {what}"
        )))),
    };
    let (type_form, f, value) = (next("type")?, next("function")?, next("value")?);
    let kind = parse_event_type(&type_form).map_err(invalid)?;
    let f = f
        .as_name()
        .ok_or_else(|| {
            invalid(format!("`{}` is not a valid function name", printable(&f.to_string(), 60)))
        })?
        .into();
    // Jepsen prints the error verbatim after the value; Porcupine's logs put it in place of the
    // value.
    let trailer = text.get(reader.column - location.offset - 1..).unwrap_or_default().trim_ascii();
    let is_error =
        matches!(kind, EventType::Fail | EventType::Info) && matches!(value, EdnForm::Keyword(_));
    let error = if !trailer.is_empty() && location.style != LogLineStyle::Porcupine {
        let trailer = String::from_utf8_lossy(trailer);
        Some(parse_single_form(&trailer).unwrap_or_else(|| EdnForm::Text(trailer.into_owned())))
    } else {
        is_error.then(|| value.clone())
    };
    Ok(Some(JepsenEntry {
        line: line_number,
        column: location.offset + 1,
        ordinal: entry_index,
        index: None,
        time_ns: None,
        kind,
        process,
        f,
        key: None,
        node: None,
        error,
        value,
        has_value: true,
        extra: Vec::new(),
    }))
}
