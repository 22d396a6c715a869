//! A zero-copy scanner for the fields of a flat JSON object.
//!
//! Traces are read at a million lines per second, which is too fast for a general parser. Strings
//! are borrowed and numbers parsed in place; only escapes and nested values go through
//! `serde_json`. Anything but a JSON object is rejected.

use std::borrow::Cow;

use serde::de::IgnoredAny;

use crate::scanner::ByteCursor;

/// A scanned JSON value. Arrays and objects stay unparsed.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum ScannedValue<'a> {
    Text(Cow<'a, str>),
    Number(u64),
    /// A number that does not fit a `u64`: negative, fractional or too large.
    OtherNumber(&'a str),
    Bool(bool),
    Null,
    Nested(&'a str),
}

/// A cursor over the fields of one JSON line.
pub(super) struct JsonFieldScanner<'a> {
    line: &'a str,
    cursor: ByteCursor<'a>,
    is_first: bool,
}

/// The reason why a line is rejected.
pub(super) type LineScanError = &'static str;

impl<'a> JsonFieldScanner<'a> {
    /// Starts scanning a line, which must consist of exactly one JSON object.
    pub(super) fn new(line: &'a [u8]) -> Result<JsonFieldScanner<'a>, LineScanError> {
        let line = std::str::from_utf8(line).map_err(|_| "the line is not valid UTF-8")?;
        let mut fields =
            JsonFieldScanner { line, cursor: ByteCursor::new(line.as_bytes(), 0), is_first: true };
        fields.skip_space();
        if fields.consume(b'{') { Ok(fields) } else { Err("expected a JSON object") }
    }

    /// Returns the next field's name and value, or `None` at the end of the object.
    pub(super) fn next_field(
        &mut self,
    ) -> Result<Option<(Cow<'a, str>, ScannedValue<'a>)>, LineScanError> {
        self.skip_space();
        if self.consume(b'}') {
            self.skip_space();
            return if self.cursor.rest().is_empty() {
                Ok(None)
            } else {
                Err("unexpected characters after the JSON object")
            };
        }
        if !self.is_first {
            if !self.consume(b',') {
                return Err("expected `,` or `}`");
            }
            self.skip_space();
        }
        self.is_first = false;
        if self.cursor.peek() != Some(b'"') {
            return Err("expected a field name");
        }
        let name = self.scan_string()?;
        self.skip_space();
        if !self.consume(b':') {
            return Err("expected `:`");
        }
        self.skip_space();
        Ok(Some((name, self.scan_value()?)))
    }

    fn scan_value(&mut self) -> Result<ScannedValue<'a>, LineScanError> {
        match self.cursor.peek() {
            Some(b'"') => Ok(ScannedValue::Text(self.scan_string()?)),
            Some(b'0'..=b'9' | b'-') => self.scan_number(),
            Some(b't') if self.cursor.eat(b"true").is_some() => Ok(ScannedValue::Bool(true)),
            Some(b'f') if self.cursor.eat(b"false").is_some() => Ok(ScannedValue::Bool(false)),
            Some(b'n') if self.cursor.eat(b"null").is_some() => Ok(ScannedValue::Null),
            Some(b'[' | b'{') => self.scan_nested(),
            _ => Err("expected a value"),
        }
    }

    /// Scans a string. The cursor must be on its opening quote.
    fn scan_string(&mut self) -> Result<Cow<'a, str>, LineScanError> {
        self.cursor.skip(1);
        let begin = self.cursor.position();
        let mut is_plain = true;
        loop {
            self.cursor.take_while(|byte| !matches!(byte, b'"' | b'\\' | 0..=0x1f));
            match self.cursor.rest() {
                [b'"', ..] => break,
                [b'\\', _, ..] => self.cursor.skip(2),
                [0..=0x1f, ..] => return Err("a string contains a control character"),
                _ => return Err("unterminated string"),
            }
            is_plain = false;
        }
        let end = self.cursor.position();
        self.cursor.skip(1);
        if is_plain {
            return Ok(Cow::Borrowed(&self.line[begin..end]));
        }
        let quoted = &self.line[begin - 1..=end];
        serde_json::from_str::<String>(quoted)
            .map(Cow::Owned)
            .map_err(|_| "a string contains an invalid escape sequence")
    }

    fn scan_number(&mut self) -> Result<ScannedValue<'a>, LineScanError> {
        let begin = self.cursor.position();
        let is_part = |byte: u8| matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E');
        if let Some(integer) = self.cursor.parse_u64()
            && !self.cursor.peek().is_some_and(is_part)
        {
            return Ok(ScannedValue::Number(integer));
        }
        self.cursor.take_while(is_part);
        let text = &self.line[begin..self.cursor.position()];
        match serde_json::from_str::<serde_json::Number>(text) {
            Ok(number) => {
                Ok(number.as_u64().map_or(ScannedValue::OtherNumber(text), ScannedValue::Number))
            }
            Err(_) => Err("invalid number"),
        }
    }

    /// Scans a whole array or object and returns its text.
    fn scan_nested(&mut self) -> Result<ScannedValue<'a>, LineScanError> {
        let begin = self.cursor.position();
        let mut depth = 0usize;
        let mut is_simple = true;
        loop {
            match self.cursor.peek() {
                Some(b'"') => {
                    self.scan_string()?;
                    is_simple = false;
                    continue;
                }
                Some(b'[') => depth += 1,
                Some(b'{') => {
                    is_simple = false;
                    depth += 1;
                }
                Some(b']' | b'}') => depth -= 1,
                Some(_) => {}
                None => return Err("unterminated array or object"),
            }
            self.cursor.skip(1);
            if depth == 0 {
                break;
            }
        }
        let text = &self.line[begin..self.cursor.position()];
        // Fast path: most arrays are pairs of integers, which `parse_pair` validates strictly.
        if is_simple && parse_pair(text).is_some()
            || serde_json::from_str::<IgnoredAny>(text).is_ok()
        {
            Ok(ScannedValue::Nested(text))
        } else {
            Err("invalid array or object")
        }
    }

    fn consume(&mut self, byte: u8) -> bool {
        self.cursor.eat(&[byte]).is_some()
    }

    fn skip_space(&mut self) {
        self.cursor.take_while(|byte| matches!(byte, b' ' | b'\t' | b'\r' | b'\n'));
    }
}

/// Parses an array of exactly two unsigned integers, such as `[7,3]`.
pub(super) fn parse_pair(text: &str) -> Option<(u64, u64)> {
    let (first, second) = text.strip_prefix('[')?.strip_suffix(']')?.split_once(',')?;
    Some((parse_u64(first)?, parse_u64(second)?))
}

fn parse_u64(text: &str) -> Option<u64> {
    let text = text.trim_matches(' ');
    let is_integer = text.bytes().all(|byte| byte.is_ascii_digit())
        && (text.len() == 1 || !text.starts_with('0'));
    if is_integer { text.parse().ok() } else { None }
}

/// Parses a hash of exactly 16 lowercase hex digits.
pub(super) fn parse_hash(text: &str) -> Option<u64> {
    if text.len() != 16 {
        return None;
    }
    text.bytes().try_fold(0u64, |hash, digit| {
        let digit = match digit {
            b'0'..=b'9' => digit - b'0',
            b'a'..=b'f' => digit - b'a' + 10,
            _ => return None,
        };
        Some(hash << 4 | u64::from(digit))
    })
}
