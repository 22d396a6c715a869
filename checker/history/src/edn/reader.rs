//! Parses a byte stream into EDN forms, one at a time, reporting errors with line and column.
//!
//! The input is untrusted: a form's nesting depth and size are limited before it is stored, and
//! every byte is read once.

use std::io::BufRead;

use super::EdnForm;
use crate::error::{HistoryReadError, ReadErrorKind};
use crate::escape::printable;
use crate::read::LINE_BYTES_MAX;

mod text;
mod token;

/// Maximum nesting depth, counting tags and discards. It is far more than histories need, and far
/// less than a thread's stack holds.
pub(crate) const DEPTH_MAX: usize = 50;

/// Maximum length of a file excerpt in an error message, in characters.
const EXCERPT_CHARS_MAX: usize = 60;

/// A streaming EDN parser.
pub struct EdnReader<R> {
    source: R,
    /// The line of the next byte, counted from 1.
    pub line: u64,
    /// The column of the next byte, counted from 1.
    pub column: usize,
    /// Index of the current operation, for error messages. `None` before any are counted.
    pub operation: Option<u64>,
    /// Number of bytes that the current form may still take before it is rejected as too long.
    bytes_left: usize,
}

/// The next element of an EDN stream.
pub enum EdnItem {
    /// A whole form.
    Form(EdnForm),
    /// The expected closing bracket.
    Close,
    /// The end of the input.
    Eof,
}

impl<R: BufRead> EdnReader<R> {
    /// Reads the next form of a file, which may enclose its forms in a vector or list, and returns it
    /// with its line. `closer` is the bracket that ends the enclosing form, if one is open.
    pub fn read_record(
        &mut self,
        closer: &mut Option<u8>,
    ) -> Result<Option<(EdnForm, u64)>, HistoryReadError> {
        while let Some(byte) = self.skip_blank()? {
            if closer.is_none() && matches!(byte, b'[' | b'(') {
                *closer = Some(if byte == b'[' { b']' } else { b')' });
                self.bump(byte)?;
                continue;
            }
            self.reset_size_limit();
            let line = self.line;
            match self.read_item(*closer, 0)? {
                EdnItem::Form(form) => return Ok(Some((form, line))),
                EdnItem::Close => *closer = None,
                EdnItem::Eof => break,
            }
        }
        Ok(None)
    }

    /// Creates a reader for a source whose first line has the number `line`.
    pub fn new(source: R, line: u64) -> EdnReader<R> {
        EdnReader { source, line, column: 1, operation: None, bytes_left: LINE_BYTES_MAX }
    }

    /// Starts counting the length of a new top-level form, which may take up to `LINE_BYTES_MAX`.
    pub fn reset_size_limit(&mut self) {
        self.bytes_left = LINE_BYTES_MAX;
    }

    /// Creates an error located at the next byte.
    pub fn error(&self, kind: ReadErrorKind) -> HistoryReadError {
        self.error_at((self.line, self.column), kind)
    }

    fn error_at(&self, (line, column): (u64, usize), kind: ReadErrorKind) -> HistoryReadError {
        HistoryReadError { line, column: Some(column), operation: self.operation, kind }
    }

    fn syntax_error(&self, message: impl Into<String>) -> HistoryReadError {
        self.error(ReadErrorKind::Edn(message.into()))
    }

    fn syntax_error_at(&self, start: (u64, usize), message: impl Into<String>) -> HistoryReadError {
        self.error_at(start, ReadErrorKind::Edn(message.into()))
    }

    /// Returns the next byte without consuming it.
    pub fn peek(&mut self) -> Result<Option<u8>, HistoryReadError> {
        loop {
            match self.source.fill_buf() {
                Ok(bytes) => return Ok(bytes.first().copied()),
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Err(error) => {
                    return Err(HistoryReadError {
                        line: self.line,
                        column: Some(self.column),
                        operation: self.operation,
                        kind: error.into(),
                    });
                }
            }
        }
    }

    /// Consumes the just-peeked `byte` and advances the line and column. Fails if the current form
    /// becomes too long.
    pub fn bump(&mut self, byte: u8) -> Result<(), HistoryReadError> {
        self.bytes_left = match self.bytes_left.checked_sub(1) {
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
    pub fn buffered(&mut self) -> &[u8] {
        // Ignore I/O errors here; the next `peek` reports them.
        self.source.fill_buf().unwrap_or_default()
    }

    /// Consumes `n_bytes` buffered bytes, which must not contain a newline.
    pub fn advance(&mut self, n_bytes: usize) {
        self.source.consume(n_bytes);
        self.column += n_bytes;
    }

    /// Skips white space, commas and comments, and peeks at the next byte. Skipped bytes are not
    /// stored, so they do not count towards the size limit.
    pub fn skip_blank(&mut self) -> Result<Option<u8>, HistoryReadError> {
        let left = self.bytes_left;
        let mut comment = false;
        while let Some(byte) = self.peek()? {
            comment = byte != b'\n' && (comment || byte == b';');
            if !comment && !is_blank(byte) {
                self.bytes_left = left;
                return Ok(Some(byte));
            }
            self.bytes_left = left.max(1);
            self.bump(byte)?;
        }
        self.bytes_left = left;
        Ok(None)
    }

    /// Reads the next form, the closing bracket `closer`, or the end of the file.
    pub fn read_item(
        &mut self,
        closer: Option<u8>,
        depth: usize,
    ) -> Result<EdnItem, HistoryReadError> {
        loop {
            let Some(byte) = self.skip_blank()? else { return Ok(EdnItem::Eof) };
            if closer == Some(byte) {
                self.bump(byte)?;
                return Ok(EdnItem::Close);
            }
            if depth > DEPTH_MAX {
                return Err(self
                    .syntax_error(format!("forms are nested more than {DEPTH_MAX} levels deep")));
            }
            if let Some(form) = self.read_form(byte, depth)? {
                return Ok(EdnItem::Form(form));
            }
        }
    }

    /// Reads a mandatory form. `after` names the preceding syntax for the error message.
    fn expect_form(&mut self, after: &str, depth: usize) -> Result<EdnForm, HistoryReadError> {
        match self.read_item(None, depth)? {
            EdnItem::Form(form) => Ok(form),
            EdnItem::Close | EdnItem::Eof => {
                Err(self.syntax_error(format!("unexpected end of file after {after}")))
            }
        }
    }

    /// Reads the form that starts with `byte`. Returns `None` if `#_` discards it.
    fn read_form(&mut self, byte: u8, depth: usize) -> Result<Option<EdnForm>, HistoryReadError> {
        let start = (self.line, self.column);
        Ok(Some(match byte {
            b'[' => EdnForm::Vector(self.read_sequence(byte, b']', depth)?),
            b'(' => EdnForm::List(self.read_sequence(byte, b')', depth)?),
            b'{' => EdnForm::Map(self.read_map(depth)?),
            b']' | b')' | b'}' => {
                return Err(self.syntax_error(format!("unmatched `{}`", byte as char)));
            }
            b'"' => {
                self.bump(byte)?;
                EdnForm::Text(self.read_string(start)?)
            }
            b'\\' => {
                self.bump(byte)?;
                EdnForm::Char(self.read_char(start)?)
            }
            b'^' => {
                self.bump(byte)?;
                self.expect_form("metadata", depth + 1)?;
                self.expect_form("metadata", depth + 1)?
            }
            b'#' => {
                self.bump(byte)?;
                return self.read_dispatch(start, depth);
            }
            _ => self.read_atom(start)?,
        }))
    }

    fn read_sequence(
        &mut self,
        opener: u8,
        closer: u8,
        depth: usize,
    ) -> Result<Vec<EdnForm>, HistoryReadError> {
        let start = (self.line, self.column);
        self.bump(opener)?;
        let mut items = Vec::new();
        loop {
            match self.read_item(Some(closer), depth + 1)? {
                EdnItem::Form(form) => items.push(form),
                EdnItem::Close => return Ok(items),
                EdnItem::Eof => {
                    let (line, column) = start;
                    let opener = opener as char;
                    return Err(self.syntax_error(format!(
                        "unexpected end of file: the `{opener}` at line {line}, column {column} \
                         is never closed"
                    )));
                }
            }
        }
    }

    fn read_map(&mut self, depth: usize) -> Result<Vec<(EdnForm, EdnForm)>, HistoryReadError> {
        let start = (self.line, self.column);
        let mut items = self.read_sequence(b'{', b'}', depth)?.into_iter();
        let mut pairs = Vec::with_capacity(items.len() / 2);
        while let Some(key) = items.next() {
            match items.next() {
                Some(value) => pairs.push((key, value)),
                None => {
                    return Err(self.syntax_error_at(start, "this map has a key without a value"));
                }
            }
        }
        Ok(pairs)
    }

    /// Reads the form after a `#` dispatch character.
    fn read_dispatch(
        &mut self,
        start: (u64, usize),
        depth: usize,
    ) -> Result<Option<EdnForm>, HistoryReadError> {
        let Some(byte) = self.peek()? else {
            return Err(self.syntax_error("unexpected end of file after `#`"));
        };
        Ok(Some(match byte {
            b'{' => EdnForm::Set(self.read_sequence(byte, b'}', depth)?),
            b'_' => {
                self.bump(byte)?;
                self.expect_form("`#_`", depth + 1)?;
                return Ok(None);
            }
            b'^' => {
                self.bump(byte)?;
                self.expect_form("metadata", depth + 1)?;
                self.expect_form("metadata", depth + 1)?
            }
            b'"' => {
                self.bump(byte)?;
                EdnForm::Regex(self.read_regex(start)?)
            }
            b'#' => {
                self.bump(byte)?;
                let name = self.read_token()?;
                EdnForm::Float(match name.as_str() {
                    "Inf" => f64::INFINITY,
                    "-Inf" => f64::NEG_INFINITY,
                    "NaN" => f64::NAN,
                    other => {
                        return Err(self.syntax_error_at(
                            start,
                            format!("`##{}` is not a number", excerpt(other)),
                        ));
                    }
                })
            }
            b'\'' => {
                self.bump(byte)?;
                EdnForm::Symbol(self.read_token()?)
            }
            b':' => self.read_namespaced_map(start, depth)?,
            _ => {
                let tag = self.read_token()?;
                if !tag.starts_with(|first: char| first.is_alphabetic()) {
                    return Err(self.syntax_error_at(
                        start,
                        format!("`#{}` is not a valid tag", excerpt(&tag)),
                    ));
                }
                EdnForm::Tagged(tag, Box::new(self.expect_form("a tag", depth + 1)?))
            }
        }))
    }

    /// Reads `#:ns{:a 1}` as `{:ns/a 1}`. The key `:_/a` becomes `:a`.
    fn read_namespaced_map(
        &mut self,
        start: (u64, usize),
        depth: usize,
    ) -> Result<EdnForm, HistoryReadError> {
        let namespace = self.read_token()?;
        let namespace = namespace.trim_start_matches(':');
        if self.skip_blank()? != Some(b'{') {
            return Err(
                self.syntax_error_at(start, "a `#:namespace` prefix must be followed by a map")
            );
        }
        let mut pairs = self.read_map(depth)?;
        for (key, _) in &mut pairs {
            if let EdnForm::Keyword(name) | EdnForm::Symbol(name) = key {
                if let Some(plain) = name.strip_prefix("_/") {
                    *name = plain.to_owned();
                } else if !name.contains('/') {
                    *name = format!("{namespace}/{name}");
                }
            }
        }
        Ok(EdnForm::Map(pairs))
    }
}

fn excerpt(text: &str) -> String {
    printable(text, EXCERPT_CHARS_MAX)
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
