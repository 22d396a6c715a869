//! Reads the fields of a trace line, without knowing their types yet.

use std::borrow::Cow;
use std::fmt;

use serde::de::{Error as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::error::Category;
use serde_json::value::RawValue;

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

/// The reason why a line is rejected.
pub(super) type LineScanError = &'static str;

/// Calls `visit` with the name and value of each field of `line`, which must be one JSON object.
pub(super) fn for_each_field<'a>(
    line: &'a [u8],
    visit: impl FnMut(&str, ScannedValue<'a>),
) -> Result<(), LineScanError> {
    let line = str::from_utf8(line).map_err(|_| "the line is not valid UTF-8")?;
    let mut json = serde_json::Deserializer::from_str(line);
    json.deserialize_map(FieldVisitor(visit)).map_err(|error| match error.classify() {
        _ if !line.trim_start().starts_with('{') => "expected a JSON object",
        Category::Eof => "the JSON object is incomplete",
        _ => "invalid JSON",
    })?;
    json.end().map_err(|_| "unexpected characters after the JSON object")
}

#[derive(Deserialize)]
struct BorrowedName<'a>(#[serde(borrow)] Cow<'a, str>);

struct FieldVisitor<F>(F);

impl<'a, F: FnMut(&str, ScannedValue<'a>)> Visitor<'a> for FieldVisitor<F> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut fields: A) -> Result<(), A::Error> {
        while let Some((BorrowedName(name), json)) = fields.next_entry::<_, &RawValue>()? {
            (self.0)(&name, classify(json.get()).map_err(A::Error::custom)?);
        }
        Ok(())
    }
}

/// Tells the type of a valid JSON value from its first character.
fn classify(json: &str) -> serde_json::Result<ScannedValue<'_>> {
    Ok(match json.as_bytes() {
        [b'"', text @ ..] if text.contains(&b'\\') => {
            ScannedValue::Text(Cow::Owned(serde_json::from_str(json)?))
        }
        [b'"', ..] => ScannedValue::Text(Cow::Borrowed(&json[1..json.len() - 1])),
        [b'[' | b'{', ..] => ScannedValue::Nested(json),
        [b'n', ..] => ScannedValue::Null,
        [first @ (b't' | b'f'), ..] => ScannedValue::Bool(*first == b't'),
        _ => json.parse().map_or(ScannedValue::OtherNumber(json), ScannedValue::Number),
    })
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
