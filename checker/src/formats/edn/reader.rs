//! Parses a byte stream into EDN forms, one at a time, reporting errors with line and column.
//!
//! The input is untrusted: a form's nesting depth and size are limited before it is stored, and
//! every byte is read once.

use std::io::BufRead;

use super::Form;
use crate::escape::visible;
use crate::history::error::{ReadError, ReadErrorKind};
use crate::history::read::LINE_BYTES_MAX;

mod text;
mod token;

/// Maximum nesting depth, counting tags and discards. It is far more than histories need, and far
/// less than a thread's stack holds.
pub(crate) const DEPTH_MAX: usize = 50;

/// Maximum length of a file excerpt in an error message, in characters.
const SHOWN_CHARS_MAX: usize = 60;

/// A streaming EDN parser.
pub(crate) struct Reader<R> {
    source: R,
    /// The line of the next byte, counted from 1.
    pub(crate) line: u64,
    /// The column of the next byte, counted from 1.
    pub(crate) column: usize,
    /// Index of the current operation, for error messages. `None` before any are counted.
    pub(crate) operation: Option<u64>,
    /// Remaining size allowance of the current form, in bytes.
    left: usize,
}

/// The next element of an EDN stream.
pub(crate) enum Item {
    Form(Form),
    /// The expected closing bracket.
    Close,
    End,
}

impl<R: BufRead> Reader<R> {
    /// Creates a reader for a source whose first line has the number `line`.
    pub(crate) fn new(source: R, line: u64) -> Reader<R> {
        Reader { source, line, column: 1, operation: None, left: LINE_BYTES_MAX }
    }

    /// Resets the size limit for a new top-level form.
    pub(crate) fn renew_bound(&mut self) {
        self.left = LINE_BYTES_MAX;
    }

    /// Creates an error located at the next byte.
    pub(crate) fn error(&self, kind: ReadErrorKind) -> ReadError {
        self.error_at((self.line, self.column), kind)
    }

    fn error_at(&self, (line, column): (u64, usize), kind: ReadErrorKind) -> ReadError {
        ReadError { line, column: Some(column), operation: self.operation, kind }
    }

    fn edn(&self, message: impl Into<String>) -> ReadError {
        self.error(ReadErrorKind::Edn(message.into()))
    }

    fn edn_at(&self, place: (u64, usize), message: impl Into<String>) -> ReadError {
        self.error_at(place, ReadErrorKind::Edn(message.into()))
    }

    /// Returns the next byte without consuming it.
    pub(crate) fn peek(&mut self) -> Result<Option<u8>, ReadError> {
        loop {
            match self.source.fill_buf() {
                Ok(bytes) => return Ok(bytes.first().copied()),
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Err(error) => {
                    return Err(ReadError {
                        line: self.line,
                        column: Some(self.column),
                        operation: self.operation,
                        kind: error.into(),
                    });
                }
            }
        }
    }

    /// Consumes `byte`, which was just peeked, and updates the position and the size allowance.
    pub(crate) fn bump(&mut self, byte: u8) -> Result<(), ReadError> {
        self.left = match self.left.checked_sub(1) {
            Some(left) => left,
            None => {
                return Err(self.error(ReadErrorKind::OperationTooLong { limit: LINE_BYTES_MAX }));
            }
        };
        self.source.consume(1);
        if byte == b'\n' {
            self.line += 1;
            self.column = 1;
        } else {
            self.column += 1;
        }
        Ok(())
    }

    /// Returns the buffered bytes without consuming them.
    pub(crate) fn at_hand(&mut self) -> &[u8] {
        // Ignore I/O errors here; the next `peek` reports them.
        self.source.fill_buf().unwrap_or_default()
    }

    /// Consumes `n_bytes` buffered bytes, which must not contain a newline.
    pub(crate) fn step_over(&mut self, bytes: usize) {
        self.source.consume(bytes);
        self.column += bytes;
    }

    /// Skips white space, commas and comments, and peeks at the next byte. Skipped bytes are not
    /// stored, so they do not count towards the size limit.
    pub(crate) fn skip_blank(&mut self) -> Result<Option<u8>, ReadError> {
        let left = self.left;
        let mut comment = false;
        while let Some(byte) = self.peek()? {
            comment = byte != b'\n' && (comment || byte == b';');
            if !comment && !is_blank(byte) {
                self.left = left;
                return Ok(Some(byte));
            }
            self.left = left.max(1);
            self.bump(byte)?;
        }
        self.left = left;
        Ok(None)
    }

    /// Reads the next form, the closing bracket `closer`, or the end of the file.
    pub(crate) fn item(&mut self, closer: Option<u8>, depth: usize) -> Result<Item, ReadError> {
        loop {
            let Some(byte) = self.skip_blank()? else { return Ok(Item::End) };
            if closer == Some(byte) {
                self.bump(byte)?;
                return Ok(Item::Close);
            }
            if depth > DEPTH_MAX {
                return Err(self.edn(format!("forms are nested more than {DEPTH_MAX} levels deep")));
            }
            if let Some(form) = self.form(byte, depth)? {
                return Ok(Item::Form(form));
            }
        }
    }

    /// Reads a mandatory form. `after` names the preceding syntax for the error message.
    fn required(&mut self, after: &str, depth: usize) -> Result<Form, ReadError> {
        match self.item(None, depth)? {
            Item::Form(form) => Ok(form),
            Item::Close | Item::End => {
                Err(self.edn(format!("unexpected end of file after {after}")))
            }
        }
    }

    /// Reads the form that starts with `byte`. Returns `None` if `#_` discards it.
    fn form(&mut self, byte: u8, depth: usize) -> Result<Option<Form>, ReadError> {
        let place = (self.line, self.column);
        Ok(Some(match byte {
            b'[' => Form::Vector(self.items(byte, b']', depth)?),
            b'(' => Form::List(self.items(byte, b')', depth)?),
            b'{' => Form::Map(self.pairs(depth)?),
            b']' | b')' | b'}' => {
                return Err(self.edn(format!("unmatched `{}`", byte as char)));
            }
            b'"' => {
                self.bump(byte)?;
                Form::Text(self.text(place)?)
            }
            b'\\' => {
                self.bump(byte)?;
                Form::Char(self.character(place)?)
            }
            b'^' => {
                self.bump(byte)?;
                self.required("metadata", depth + 1)?;
                self.required("metadata", depth + 1)?
            }
            b'#' => {
                self.bump(byte)?;
                return self.dispatch(place, depth);
            }
            _ => self.atom(place)?,
        }))
    }

    fn items(&mut self, opener: u8, closer: u8, depth: usize) -> Result<Vec<Form>, ReadError> {
        let place = (self.line, self.column);
        self.bump(opener)?;
        let mut items = Vec::new();
        loop {
            match self.item(Some(closer), depth + 1)? {
                Item::Form(form) => items.push(form),
                Item::Close => return Ok(items),
                Item::End => {
                    let (line, column) = place;
                    let opener = opener as char;
                    return Err(self.edn(format!(
                        "unexpected end of file: the `{opener}` at line {line}, column {column} \
                         is never closed"
                    )));
                }
            }
        }
    }

    fn pairs(&mut self, depth: usize) -> Result<Vec<(Form, Form)>, ReadError> {
        let place = (self.line, self.column);
        let mut items = self.items(b'{', b'}', depth)?.into_iter();
        let mut pairs = Vec::with_capacity(items.len() / 2);
        while let Some(key) = items.next() {
            match items.next() {
                Some(value) => pairs.push((key, value)),
                None => return Err(self.edn_at(place, "this map has a key without a value")),
            }
        }
        Ok(pairs)
    }

    /// Reads the form after a `#` dispatch character.
    fn dispatch(&mut self, place: (u64, usize), depth: usize) -> Result<Option<Form>, ReadError> {
        let Some(byte) = self.peek()? else {
            return Err(self.edn("unexpected end of file after `#`"));
        };
        Ok(Some(match byte {
            b'{' => Form::Set(self.items(byte, b'}', depth)?),
            b'_' => {
                self.bump(byte)?;
                self.required("`#_`", depth + 1)?;
                return Ok(None);
            }
            b'^' => {
                self.bump(byte)?;
                self.required("metadata", depth + 1)?;
                self.required("metadata", depth + 1)?
            }
            b'"' => {
                self.bump(byte)?;
                Form::Regex(self.pattern(place)?)
            }
            b'#' => {
                self.bump(byte)?;
                let name = self.token()?;
                Form::Float(match name.as_str() {
                    "Inf" => f64::INFINITY,
                    "-Inf" => f64::NEG_INFINITY,
                    "NaN" => f64::NAN,
                    other => {
                        return Err(
                            self.edn_at(place, format!("`##{}` is not a number", shown(other)))
                        );
                    }
                })
            }
            b'\'' => {
                self.bump(byte)?;
                Form::Symbol(self.token()?)
            }
            b':' => self.namespaced_map(place, depth)?,
            _ => {
                let tag = self.token()?;
                if !tag.starts_with(|first: char| first.is_alphabetic()) {
                    return Err(
                        self.edn_at(place, format!("`#{}` is not a valid tag", shown(&tag)))
                    );
                }
                Form::Tagged(tag, Box::new(self.required("a tag", depth + 1)?))
            }
        }))
    }

    /// Reads `#:ns{:a 1}` as `{:ns/a 1}`. The key `:_/a` becomes `:a`.
    fn namespaced_map(&mut self, place: (u64, usize), depth: usize) -> Result<Form, ReadError> {
        let namespace = self.token()?;
        let namespace = namespace.trim_start_matches(':');
        if self.skip_blank()? != Some(b'{') {
            return Err(self.edn_at(place, "a `#:namespace` prefix must be followed by a map"));
        }
        let mut pairs = self.pairs(depth)?;
        for (key, _) in &mut pairs {
            if let Form::Keyword(name) | Form::Symbol(name) = key {
                if let Some(plain) = name.strip_prefix("_/") {
                    *name = plain.to_owned();
                } else if !name.contains('/') {
                    *name = format!("{namespace}/{name}");
                }
            }
        }
        Ok(Form::Map(pairs))
    }
}

fn shown(text: &str) -> String {
    visible(text, SHOWN_CHARS_MAX)
}

fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b',' | b'\t'..=b'\r' | 0x1c..=0x1f)
}

/// Returns whether `byte` ends the token before it.
fn is_delimiter(byte: u8) -> bool {
    is_blank(byte)
        || matches!(
            byte,
            b'"' | b';'
                | b'('
                | b')'
                | b'['
                | b']'
                | b'{'
                | b'}'
                | b'\\'
                | b'^'
                | b'@'
                | b'`'
                | b'~'
        )
}
