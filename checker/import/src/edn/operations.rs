//! Parses an EDN history, which is a vector or list of operation maps, or a bare sequence of them.

use std::borrow::Cow;
use std::io::BufRead;

use squall_history::History;
use squall_history::error::{HistoryReadError, ReadErrorKind};
use squall_history::escape::printable;
use squall_history::event::{EventProcess, EventType};
use squall_history::line::UNNAMED;

use super::EdnForm;
use super::json::{form_to_json, keywords_to_strings};
use super::reader::{EdnItem, EdnReader};
use crate::HistoryFormat;
use crate::assemble::HistoryAssembler;
use crate::entry::JepsenEntry;

/// Maximum length of a file excerpt in an error message, in characters.
const EXCERPT_CHARS_MAX: usize = 60;

/// Reads an EDN history.
///
/// # Errors
/// If the source cannot be read, is not EDN or is not a history. The error gives the line, column
/// and operation.
pub(crate) fn read_edn(
    source: impl BufRead,
    format: HistoryFormat,
) -> Result<History, HistoryReadError> {
    let mut reader = EdnReader::new(source, 1);
    let mut assembler = HistoryAssembler::new(format);
    let mut processes = ProcessAssigner::default();
    // Skip a UTF-8 byte order mark.
    if reader.peek()? == Some(0xef) {
        for byte in [0xef, 0xbb, 0xbf] {
            if reader.peek()? == Some(byte) {
                reader.bump(byte)?;
            }
        }
    }
    while let Some(byte) = reader.skip_blank()? {
        let closer = match byte {
            b'[' => b']',
            b'(' => b')',
            _ => {
                read_entry(&mut reader, &mut assembler, &mut processes, None)?;
                continue;
            }
        };
        let start = (reader.line, reader.column);
        reader.bump(byte)?;
        loop {
            match read_entry(&mut reader, &mut assembler, &mut processes, Some(closer))? {
                EntryReadResult::Entry => {}
                EntryReadResult::Close => break,
                EntryReadResult::End => {
                    let (line, column) = start;
                    let message = format!(
                        "unexpected end of file: the `{}` at line {line}, column {column} is \
                         never closed",
                        byte as char
                    );
                    return Err(reader.error(ReadErrorKind::Edn(message)));
                }
            }
        }
    }
    assembler.finish(reader.line - u64::from(reader.column == 1 && reader.line > 1))
}

enum EntryReadResult {
    Entry,
    Close,
    End,
}

/// Invents process IDs for a history that has no `:process` fields.
///
/// A completion gets the ID of the pending invocation with the same `:f`. If that is ambiguous, it
/// gets none, and the missing process is reported as an error.
#[derive(Default)]
struct ProcessAssigner {
    pending: Vec<(EdnForm, i64)>,
    next_id: i64,
}

impl ProcessAssigner {
    fn assign_process(&mut self, form: EdnForm) -> EdnForm {
        let EdnForm::Map(mut pairs) = form else { return form };
        let field = |name: &str| {
            let has_name = |(key, _): &&(EdnForm, EdnForm)| {
                matches!(
                    key, EdnForm::Keyword(key) if key == name
                )
            };
            pairs.iter().find(has_name).map(|(_, value)| value.clone())
        };
        let (Some(kind), Some(f), None) = (field("type"), field("f"), field("process")) else {
            return EdnForm::Map(pairs);
        };
        let mut same = self.pending.iter().enumerate().filter(|(_, (pending, _))| *pending == f);
        let process = match (same.next(), same.next(), kind.as_name()) {
            (None, _, Some("invoke")) => {
                self.next_id += 1;
                self.pending.push((f, self.next_id - 1));
                Some(self.next_id - 1)
            }
            (Some((index, _)), None, Some("ok" | "fail" | "info")) => {
                Some(self.pending.swap_remove(index).1)
            }
            _ => None,
        };
        pairs
            .extend(process.map(|process| {
                (EdnForm::Keyword("process".to_owned()), EdnForm::Integer(process))
            }));
        EdnForm::Map(pairs)
    }
}

fn read_entry(
    reader: &mut EdnReader<impl BufRead>,
    assembler: &mut HistoryAssembler,
    processes: &mut ProcessAssigner,
    closer: Option<u8>,
) -> Result<EntryReadResult, HistoryReadError> {
    reader.reset_size_limit();
    reader.operation = Some(assembler.len() as u64);
    reader.skip_blank()?;
    let (line, column) = (reader.line, reader.column);
    if let Some(length) = assembler.try_push_simple_edn(reader.buffered(), line, column)? {
        reader.advance(length);
        return Ok(EntryReadResult::Entry);
    }
    let form = match reader.read_item(closer, 0)? {
        EdnItem::Form(form) => form,
        EdnItem::Close => return Ok(EntryReadResult::Close),
        EdnItem::Eof => return Ok(EntryReadResult::End),
    };
    let ordinal = assembler.len() as u64;
    if let Some(feed) = change_feed_line_to_json(&form) {
        assembler.push_feed_line(&feed, line)?;
        return Ok(EntryReadResult::Entry);
    }
    let form = processes.assign_process(form);
    let entry = parse_entry(form, line, column, ordinal).map_err(|message| HistoryReadError {
        line,
        column: Some(column),
        operation: Some(ordinal),
        kind: ReadErrorKind::Operation(message),
    })?;
    assembler.push_entry(entry)?;
    Ok(EntryReadResult::Entry)
}

/// Converts `form` to JSON if it is a line of a change feed (`:type :feed`). Returns `None`
/// otherwise.
fn change_feed_line_to_json(form: &EdnForm) -> Option<String> {
    let EdnForm::Map(pairs) = form else { return None };
    let is_type = |(name, value): &(EdnForm, EdnForm)| {
        name.as_name() == Some("type") && value.as_name() == Some("feed")
    };
    pairs.iter().any(is_type).then(|| keywords_to_strings(&form_to_json(form)))
}

pub(crate) fn parse_entry(
    form: EdnForm,
    line: u64,
    column: usize,
    ordinal: u64,
) -> Result<JepsenEntry, String> {
    let EdnForm::Map(pairs) = form.untagged() else {
        return Err("expected a map such as `{:process 0, :type :invoke, …}`".into());
    };
    let mut entry = JepsenEntry {
        line,
        column,
        ordinal,
        index: None,
        time_ns: None,
        kind: EventType::Info,
        process: EventProcess::Client(0),
        f: UNNAMED.into(),
        key: None,
        value: EdnForm::Nil,
        has_value: false,
        node: None,
        error: None,
        extra: Vec::new(),
    };
    let mut seen: Vec<String> = Vec::with_capacity(pairs.len());
    for (key, value) in pairs {
        // Keys other than keywords are stored under their printed form.
        let name = match key {
            EdnForm::Keyword(name) => name,
            other => other.to_string(),
        };
        if seen.contains(&name) {
            return Err(format!("duplicate key `:{}`", excerpt(&name)));
        }
        match name.as_str() {
            "index" => entry.index = parse_index(&value)?,
            "time" => entry.time_ns = parse_time_ns(&value)?,
            "type" => entry.kind = parse_event_type(&value)?,
            "process" => entry.process = parse_process(&value)?,
            "f" => entry.f = function_name(&value).into(),
            "value" => {
                entry.value = value.untagged();
                entry.has_value = true;
            }
            "error" => entry.error = Some(value).filter(|error| *error != EdnForm::Nil),
            "node" => entry.node = value.as_name().map(Into::into),
            "key" => {
                entry.key =
                    (value != EdnForm::Nil).then(|| super::super::keys::key_to_name(&value).into());
                entry.extra.push((name.clone(), value));
            }
            _ => entry.extra.push((name.clone(), value)),
        }
        seen.push(name);
    }
    for required in ["type", "process"] {
        if !seen.iter().any(|name| name == required) {
            return Err(format!("missing key `:{required}`"));
        }
    }
    Ok(entry)
}

/// Converts a float such as `3.0` to an integer, since some programs write integers that way.
/// Returns any other value unchanged.
fn whole_float_to_integer(value: &EdnForm) -> Cow<'_, EdnForm> {
    match value {
        // From 2^53 on, a float cannot represent every integer.
        EdnForm::Float(number) if number.fract() == 0.0 && number.abs() < (1_u64 << 53) as f64 => {
            Cow::Owned(EdnForm::Integer(*number as i64))
        }
        other => Cow::Borrowed(other),
    }
}

fn parse_index(value: &EdnForm) -> Result<Option<u64>, String> {
    match &*whole_float_to_integer(value) {
        EdnForm::Nil => Ok(None),
        EdnForm::Integer(index) => u64::try_from(*index)
            .map(Some)
            .map_err(|_| format!("`:index` must not be negative, but is {index}")),
        other => {
            Err(format!("`:index` must be an integer, but is `{}`", excerpt(&other.to_string())))
        }
    }
}

/// Parses `:time`. Jepsen uses a negative time to mean that there is none.
fn parse_time_ns(value: &EdnForm) -> Result<Option<u64>, String> {
    match &*whole_float_to_integer(value) {
        EdnForm::Nil => Ok(None),
        EdnForm::Integer(time_ns) => Ok(u64::try_from(*time_ns).ok()),
        other => Err(format!(
            "`:time` must be an integer number of nanoseconds, but is `{}`",
            excerpt(&other.to_string())
        )),
    }
}

/// Parses an operation's `:type`.
pub(crate) fn parse_event_type(value: &EdnForm) -> Result<EventType, String> {
    match value.as_name() {
        Some("invoke") => Ok(EventType::Invoke),
        Some("ok") => Ok(EventType::Ok),
        Some("fail") => Ok(EventType::Fail),
        Some("info") => Ok(EventType::Info),
        _ => Err(format!(
            "`:type` must be :invoke, :ok, :fail or :info, but is `{}`",
            excerpt(&value.to_string())
        )),
    }
}

fn parse_process(value: &EdnForm) -> Result<EventProcess, String> {
    match &*whole_float_to_integer(value) {
        EdnForm::Integer(number) => match u64::try_from(*number) {
            Ok(number) => Ok(EventProcess::Client(number)),
            Err(_) => Err(format!("`:process` must not be negative, but is {number}")),
        },
        EdnForm::Keyword(name) | EdnForm::Text(name) | EdnForm::Symbol(name) => {
            Ok(EventProcess::Named(name.clone()))
        }
        other => Err(format!(
            "`:process` must be a number or a keyword, but is `{}`",
            excerpt(&other.to_string())
        )),
    }
}

/// Returns the name of an `:f`. A compound value such as `[:foo :start]` is rendered as JSON.
fn function_name(value: &EdnForm) -> String {
    match value.as_name() {
        Some(name) => name.to_owned(),
        None => form_to_json(value),
    }
}

fn excerpt(text: &str) -> String {
    printable(text, EXCERPT_CHARS_MAX)
}
