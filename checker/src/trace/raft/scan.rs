//! The fields of a flat JSON object, without building one.
//!
//! A trace is read at a million lines per second, which no general parser reaches: a line's texts
//! are borrowed, numbers are read in place, and only what is rare (escapes, nested values) goes
//! through `serde_json`. What is no JSON object is refused.

use std::borrow::Cow;

use serde::de::IgnoredAny;

use crate::scanner::Cursor;

/// One value. Lists and objects stay text until somebody asks.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Value<'a> {
    Text(Cow<'a, str>),
    Number(u64),
    /// A number that is no whole one from 0 to 2^64 - 1.
    OtherNumber(&'a str),
    Bool(bool),
    Null,
    Nested(&'a str),
}

/// Walks through the fields of one line.
pub(super) struct Fields<'a> {
    line: &'a str,
    cursor: Cursor<'a>,
    is_first: bool,
}

/// What is wrong, in words.
pub(super) type Refusal = &'static str;

impl<'a> Fields<'a> {
    /// The fields of a line, which is one object and nothing else.
    pub(super) fn of(line: &'a [u8]) -> Result<Fields<'a>, Refusal> {
        let line = std::str::from_utf8(line).map_err(|_| "the line is not valid UTF-8")?;
        let mut fields = Fields { line, cursor: Cursor::new(line.as_bytes(), 0), is_first: true };
        fields.skip_space();
        if fields.take(b'{') { Ok(fields) } else { Err("expected a JSON object") }
    }

    /// The next field, or `None` after the last one.
    pub(super) fn next(&mut self) -> Result<Option<(Cow<'a, str>, Value<'a>)>, Refusal> {
        self.skip_space();
        if self.take(b'}') {
            self.skip_space();
            return if self.cursor.rest().is_empty() {
                Ok(None)
            } else {
                Err("unexpected characters after the JSON object")
            };
        }
        if !self.is_first {
            if !self.take(b',') {
                return Err("expected `,` or `}`");
            }
            self.skip_space();
        }
        self.is_first = false;
        if self.cursor.peek() != Some(b'"') {
            return Err("expected a field name");
        }
        let name = self.text()?;
        self.skip_space();
        if !self.take(b':') {
            return Err("expected `:`");
        }
        self.skip_space();
        Ok(Some((name, self.value()?)))
    }

    fn value(&mut self) -> Result<Value<'a>, Refusal> {
        match self.cursor.peek() {
            Some(b'"') => Ok(Value::Text(self.text()?)),
            Some(b'0'..=b'9' | b'-') => self.number(),
            Some(b't') if self.cursor.literal(b"true").is_some() => Ok(Value::Bool(true)),
            Some(b'f') if self.cursor.literal(b"false").is_some() => Ok(Value::Bool(false)),
            Some(b'n') if self.cursor.literal(b"null").is_some() => Ok(Value::Null),
            Some(b'[' | b'{') => self.nested(),
            _ => Err("expected a value"),
        }
    }

    /// A text between quotes, at which the place stands.
    fn text(&mut self) -> Result<Cow<'a, str>, Refusal> {
        self.cursor.skip(1);
        let begin = self.cursor.place();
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
        let end = self.cursor.place();
        self.cursor.skip(1);
        if is_plain {
            return Ok(Cow::Borrowed(&self.line[begin..end]));
        }
        let quoted = &self.line[begin - 1..=end];
        serde_json::from_str::<String>(quoted)
            .map(Cow::Owned)
            .map_err(|_| "a string contains an invalid escape sequence")
    }

    fn number(&mut self) -> Result<Value<'a>, Refusal> {
        let begin = self.cursor.place();
        let is_part = |byte: u8| matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E');
        if let Some(whole) = self.cursor.number()
            && !self.cursor.peek().is_some_and(is_part)
        {
            return Ok(Value::Number(whole));
        }
        self.cursor.take_while(is_part);
        let text = &self.line[begin..self.cursor.place()];
        match serde_json::from_str::<serde_json::Number>(text) {
            Ok(number) => Ok(number.as_u64().map_or(Value::OtherNumber(text), Value::Number)),
            Err(_) => Err("invalid number"),
        }
    }

    /// A list or an object with all that is in it.
    fn nested(&mut self) -> Result<Value<'a>, Refusal> {
        let begin = self.cursor.place();
        let mut depth = 0usize;
        let mut is_simple = true;
        loop {
            match self.cursor.peek() {
                Some(b'"') => {
                    self.text()?;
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
        let text = &self.line[begin..self.cursor.place()];
        // A pair of numbers is what most lists are, and whoever asks for it reads it strictly.
        if is_simple && pair(text).is_some() || serde_json::from_str::<IgnoredAny>(text).is_ok() {
            Ok(Value::Nested(text))
        } else {
            Err("invalid array or object")
        }
    }

    fn take(&mut self, byte: u8) -> bool {
        self.cursor.literal(&[byte]).is_some()
    }

    fn skip_space(&mut self) {
        self.cursor.take_while(|byte| matches!(byte, b' ' | b'\t' | b'\r' | b'\n'));
    }
}

/// `[7,3]`: two whole numbers without anything else.
pub(super) fn pair(text: &str) -> Option<(u64, u64)> {
    let (first, second) = text.strip_prefix('[')?.strip_suffix(']')?.split_once(',')?;
    Some((whole(first)?, whole(second)?))
}

fn whole(text: &str) -> Option<u64> {
    let text = text.trim_matches(' ');
    let is_whole = text.bytes().all(|byte| byte.is_ascii_digit())
        && (text.len() == 1 || !text.starts_with('0'));
    if is_whole { text.parse().ok() } else { None }
}

/// 16 lower hex digits.
pub(super) fn hash(text: &str) -> Option<u64> {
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
