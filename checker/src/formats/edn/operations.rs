//! Parses an EDN history, which is a vector or list of operation maps, or a bare sequence of them.

use std::borrow::Cow;
use std::io::BufRead;

use super::Form;
use super::json::{json_of, without_keywords};
use super::reader::{Item, Reader};
use crate::escape::visible;
use crate::formats::Format;
use crate::formats::assemble::Assembly;
use crate::formats::entry::Entry;
use crate::history::History;
use crate::history::error::{ReadError, ReadErrorKind};
use crate::history::event::{EventType, Process};
use crate::history::line::UNNAMED;

/// Maximum length of a file excerpt in an error message, in characters.
const SHOWN_CHARS_MAX: usize = 60;

/// Reads an EDN history.
///
/// # Errors
/// If the source cannot be read, is not EDN or is not a history. The error gives the line, column
/// and operation.
pub(crate) fn read(source: impl BufRead, format: Format) -> Result<History, ReadError> {
    let mut reader = Reader::new(source, 1);
    let mut entries = Assembly::of(format);
    let mut nameless = Nameless::default();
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
                take(&mut reader, &mut entries, &mut nameless, None)?;
                continue;
            }
        };
        let place = (reader.line, reader.column);
        reader.bump(byte)?;
        loop {
            match take(&mut reader, &mut entries, &mut nameless, Some(closer))? {
                Taken::Entry => {}
                Taken::Close => break,
                Taken::End => {
                    let (line, column) = place;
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
    entries.finish(reader.line - u64::from(reader.column == 1 && reader.line > 1))
}

enum Taken {
    Entry,
    Close,
    End,
}

/// Assigns process IDs in a file that has none, by matching each completion to the pending
/// operation with the same function. If that is ambiguous, the missing process is an error.
#[derive(Default)]
struct Nameless {
    open: Vec<(Form, i64)>,
    next: i64,
}

impl Nameless {
    fn named(&mut self, form: Form) -> Form {
        let Form::Map(mut pairs) = form else { return form };
        let field = |name: &str| {
            let is_it = |(key, _): &&(Form, Form)| matches!(key, Form::Keyword(key) if key == name);
            pairs.iter().find(is_it).map(|(_, value)| value.clone())
        };
        let (Some(kind), Some(f), None) = (field("type"), field("f"), field("process")) else {
            return Form::Map(pairs);
        };
        let mut same = self.open.iter().enumerate().filter(|(_, (open, _))| *open == f);
        let process = match (same.next(), same.next(), kind.as_name()) {
            (None, _, Some("invoke")) => {
                self.next += 1;
                self.open.push((f, self.next - 1));
                Some(self.next - 1)
            }
            (Some((place, _)), None, Some("ok" | "fail" | "info")) => {
                Some(self.open.swap_remove(place).1)
            }
            _ => None,
        };
        pairs.extend(
            process.map(|process| (Form::Keyword("process".to_owned()), Form::Integer(process))),
        );
        Form::Map(pairs)
    }
}

fn take(
    reader: &mut Reader<impl BufRead>,
    entries: &mut Assembly,
    nameless: &mut Nameless,
    closer: Option<u8>,
) -> Result<Taken, ReadError> {
    reader.renew_bound();
    reader.operation = Some(entries.len() as u64);
    reader.skip_blank()?;
    let (line, column) = (reader.line, reader.column);
    if let Some(length) = entries.take_usual(reader.at_hand(), line, column)? {
        reader.step_over(length);
        return Ok(Taken::Entry);
    }
    let form = match reader.item(closer, 0)? {
        Item::Form(form) => form,
        Item::Close => return Ok(Taken::Close),
        Item::End => return Ok(Taken::End),
    };
    let place = entries.len() as u64;
    if let Some(feed) = feed_line(&form) {
        entries.take_feed(&feed, line)?;
        return Ok(Taken::Entry);
    }
    let form = nameless.named(form);
    let entry = entry(form, line, column, place).map_err(|message| ReadError {
        line,
        column: Some(column),
        operation: Some(place),
        kind: ReadErrorKind::Operation(message),
    })?;
    entries.take(entry)?;
    Ok(Taken::Entry)
}

/// Returns `form` as a JSON feed line if its `:type` is `:feed`.
fn feed_line(form: &Form) -> Option<String> {
    let Form::Map(pairs) = form else { return None };
    let is_type = |(name, value): &(Form, Form)| {
        name.as_name() == Some("type") && value.as_name() == Some("feed")
    };
    pairs.iter().any(is_type).then(|| without_keywords(&json_of(form)))
}

pub(crate) fn entry(form: Form, line: u64, column: usize, place: u64) -> Result<Entry, String> {
    let Form::Map(pairs) = form.untagged() else {
        return Err("expected a map such as `{:process 0, :type :invoke, …}`".into());
    };
    let mut entry = Entry {
        line,
        column,
        place,
        index: None,
        time_ns: None,
        kind: EventType::Info,
        process: Process::Client(0),
        f: UNNAMED.into(),
        key: None,
        value: Form::Nil,
        has_value: false,
        node: None,
        error: None,
        extra: Vec::new(),
    };
    let mut seen: Vec<String> = Vec::with_capacity(pairs.len());
    for (key, value) in pairs {
        // Keys other than keywords are stored under their printed form.
        let name = match key {
            Form::Keyword(name) => name,
            other => other.to_string(),
        };
        if seen.contains(&name) {
            return Err(format!("duplicate key `:{}`", shown(&name)));
        }
        match name.as_str() {
            "index" => entry.index = index(&value)?,
            "time" => entry.time_ns = time_ns(&value)?,
            "type" => entry.kind = kind(&value)?,
            "process" => entry.process = process(&value)?,
            "f" => entry.f = function(&value).into(),
            "value" => {
                entry.value = value.untagged();
                entry.has_value = true;
            }
            "error" => entry.error = Some(value).filter(|error| *error != Form::Nil),
            "node" => entry.node = value.as_name().map(Into::into),
            "key" => {
                entry.key =
                    (value != Form::Nil).then(|| super::super::keys::name_of(&value).into());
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

/// Converts a whole float to an integer, since some programs write integers as floats.
fn whole(value: &Form) -> Cow<'_, Form> {
    match value {
        // From 2^53 on, a float cannot represent every integer.
        Form::Float(number) if number.fract() == 0.0 && number.abs() < (1_u64 << 53) as f64 => {
            Cow::Owned(Form::Integer(*number as i64))
        }
        other => Cow::Borrowed(other),
    }
}

fn index(value: &Form) -> Result<Option<u64>, String> {
    match &*whole(value) {
        Form::Nil => Ok(None),
        Form::Integer(index) => u64::try_from(*index)
            .map(Some)
            .map_err(|_| format!("`:index` must not be negative, but is {index}")),
        other => {
            Err(format!("`:index` must be an integer, but is `{}`", shown(&other.to_string())))
        }
    }
}

/// Parses `:time`. Jepsen uses a negative time to mean that there is none.
fn time_ns(value: &Form) -> Result<Option<u64>, String> {
    match &*whole(value) {
        Form::Nil => Ok(None),
        Form::Integer(time_ns) => Ok(u64::try_from(*time_ns).ok()),
        other => Err(format!(
            "`:time` must be an integer number of nanoseconds, but is `{}`",
            shown(&other.to_string())
        )),
    }
}

/// Parses an operation's `:type`.
pub(crate) fn kind(value: &Form) -> Result<EventType, String> {
    match value.as_name() {
        Some("invoke") => Ok(EventType::Invoke),
        Some("ok") => Ok(EventType::Ok),
        Some("fail") => Ok(EventType::Fail),
        Some("info") => Ok(EventType::Info),
        _ => Err(format!(
            "`:type` must be :invoke, :ok, :fail or :info, but is `{}`",
            shown(&value.to_string())
        )),
    }
}

fn process(value: &Form) -> Result<Process, String> {
    match &*whole(value) {
        Form::Integer(number) => match u64::try_from(*number) {
            Ok(number) => Ok(Process::Client(number)),
            Err(_) => Err(format!("`:process` must not be negative, but is {number}")),
        },
        Form::Keyword(name) | Form::Text(name) | Form::Symbol(name) => {
            Ok(Process::Named(name.clone()))
        }
        other => Err(format!(
            "`:process` must be a number or a keyword, but is `{}`",
            shown(&other.to_string())
        )),
    }
}

/// Returns the name of an `:f`. A compound value such as `[:foo :start]` is rendered as JSON.
fn function(value: &Form) -> String {
    match value.as_name() {
        Some(name) => name.to_owned(),
        None => json_of(value),
    }
}

fn shown(text: &str) -> String {
    visible(text, SHOWN_CHARS_MAX)
}
