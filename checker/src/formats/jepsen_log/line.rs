//! Locates and parses the operation in one line of a Jepsen log.

use std::borrow::Cow;

use serde::Deserialize;

use crate::escape::visible;
use crate::formats::edn::Form;
use crate::formats::edn::json::reread;
use crate::formats::edn::operations::kind;
use crate::formats::edn::reader::{Item, Reader};
use crate::formats::entry::Entry;
use crate::history::error::{ReadError, ReadErrorKind};
use crate::history::event::{EventType, Process};

/// Names of the loggers that print operations. Newer Jepsen versions use `jepsen.print`.
const LOGGERS: [&[u8]; 2] = [b"jepsen.util", b"jepsen.print"];

/// Separators between a logger's name and its message. Porcupine's logs use the first.
const SEPARATORS: [&[u8]; 4] = [b" - ", b": ", b" ", b"\t"];

/// The layout of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Line {
    OfPorcupine,
    OfJepsen,
    /// A JSON object with the operation in its `message` field.
    Json,
    /// A bare operation, as in `history.txt`.
    Row,
}

/// The style of a log line and the byte offset at which its operation may start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) line: Line,
    begin: usize,
}

/// Returns whether the text contains the name of a Jepsen logger that prints operations.
pub(super) fn has_logger(lines: &[u8]) -> bool {
    LOGGERS.iter().any(|logger| memchr::memmem::find(lines, logger).is_some())
}

/// Locates the message in a Jepsen log line or `history.txt` row; `None` for any other line.
pub(super) fn place(line: &[u8]) -> Option<Place> {
    for logger in LOGGERS {
        let Some(begin) = memchr::memmem::find(line, logger).map(|begin| begin + logger.len())
        else {
            continue;
        };
        if line.starts_with(b"{") && line[begin..].starts_with(b"\"") {
            return Some(Place { line: Line::Json, begin: 0 });
        }
        let separator =
            SEPARATORS.iter().position(|separator| line[begin..].starts_with(separator))?;
        return Some(Place {
            line: if separator == 0 { Line::OfPorcupine } else { Line::OfJepsen },
            begin: begin + SEPARATORS[separator].len(),
        });
    }
    is_row(line).then_some(Place { line: Line::Row, begin: 0 })
}

/// Returns whether a line starts with a process and an event type.
fn is_row(line: &[u8]) -> bool {
    let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    let (Some(process), Some(kind)) = (words.next(), words.next()) else {
        return false;
    };
    let is_process = process.iter().all(u8::is_ascii_digit) || process.starts_with(b":");
    is_process && [&b":invoke"[..], b":ok", b":fail", b":info"].contains(&kind)
}

/// Parses the operation on a line. Returns `None` if the message does not start with a process.
pub(super) fn entry(
    place: &Place,
    line: &[u8],
    number: u64,
    count: u64,
) -> Result<Option<Entry>, ReadError> {
    #[derive(Deserialize)]
    struct Logged<'a> {
        #[serde(borrow)]
        message: Cow<'a, str>,
    }
    let refused = |message: String| ReadError {
        line: number,
        column: Some(place.begin + 1),
        operation: Some(count),
        kind: ReadErrorKind::Operation(message),
    };
    let message;
    let text = if place.line == Line::Json {
        let logged: Logged<'_> = serde_json::from_slice(line)
            .map_err(|error| refused(visible(&error.to_string(), 200)))?;
        message = logged.message;
        message.as_bytes()
    } else {
        &line[place.begin..]
    };
    let mut reader = Reader::new(text, number);
    reader.column = place.begin + 1;
    reader.operation = Some(count);
    let process = match reader.item(None, 0) {
        Ok(Item::Form(Form::Integer(process))) if process >= 0 => {
            Process::Client(process.unsigned_abs())
        }
        Ok(Item::Form(Form::Keyword(name))) => Process::Named(name),
        _ => return Ok(None),
    };
    let mut next = |what: &str| match reader.item(None, 0)? {
        Item::Form(form) => Ok(form),
        Item::Close | Item::End => Err(reader.error(ReadErrorKind::Operation(format!(
            "the line ends before the operation's {what}"
        )))),
    };
    let (type_form, f, value) = (next("type")?, next("function")?, next("value")?);
    let kind = kind(&type_form).map_err(refused)?;
    let f = f
        .as_name()
        .ok_or_else(|| {
            refused(format!("`{}` is not a valid function name", visible(&f.to_string(), 60)))
        })?
        .into();
    // Jepsen prints the error verbatim after the value; Porcupine's logs put it in place of the
    // value.
    let behind = text.get(reader.column - place.begin - 1..).unwrap_or_default().trim_ascii();
    let is_error =
        matches!(kind, EventType::Fail | EventType::Info) && matches!(value, Form::Keyword(_));
    let error = if !behind.is_empty() && place.line != Line::OfPorcupine {
        let behind = String::from_utf8_lossy(behind);
        Some(reread(&behind).unwrap_or_else(|| Form::Text(behind.into_owned())))
    } else {
        is_error.then(|| value.clone())
    };
    Ok(Some(Entry {
        line: number,
        column: place.begin + 1,
        place: count,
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
