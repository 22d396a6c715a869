//! Parses client operation lines in the exact layout of Squall's recorder, bypassing serde.

use super::event::EventType;
use super::line::{EventValue, ParsedEventLine, ProcessRef, StringOrIntName};
use super::values::ValueId;
use crate::scanner::{ByteCursor, ByteSpan};

/// The fields of a [`ParsedEventLine`], with strings as spans into the parsed buffer.
#[derive(Debug, Clone, Copy)]
pub struct FastLine {
    time_ns: u64,
    pub(crate) process: u64,
    value: Option<FastValue>,
    kind: EventType,
    f: ByteSpan,
    key: Option<ByteSpan>,
    node: Option<ByteSpan>,
    error: Option<ByteSpan>,
}

#[derive(Debug, Clone, Copy)]
enum FastValue {
    /// An integer or null, which needs no interning.
    Inline(ValueId),
    Json(ByteSpan),
}

impl FastLine {
    /// Parses the line at offset `start` and returns it with the offset of the next line. Returns
    /// `None` unless it is a complete client operation in the recorder's layout.
    #[inline]
    pub(crate) fn parse(bytes: &[u8], start: usize) -> Option<(FastLine, usize)> {
        let mut cursor = ByteCursor::new(bytes, start);
        cursor.eat(b"{\"")?;
        if cursor.eat(b"index\":").is_some() {
            cursor.parse_u64()?;
            cursor.eat(b",\"")?;
        }
        cursor.eat(b"time\":")?;
        let time_ns = cursor.parse_u64()?;
        cursor.eat(b",\"type\":\"")?;
        let kind = match cursor.peek()? {
            b'o' => cursor.eat(b"ok\"").map(|()| EventType::Ok)?,
            b'f' => cursor.eat(b"fail\"").map(|()| EventType::Fail)?,
            _ if cursor.eat(b"invoke\"").is_some() => EventType::Invoke,
            _ => cursor.eat(b"info\"").map(|()| EventType::Info)?,
        };
        cursor.eat(b",\"process\":")?;
        let process = cursor.parse_u64()?;
        cursor.eat(b",\"f\":\"")?;
        let f = cursor.parse_str()?;
        let mut line =
            FastLine { time_ns, process, value: None, kind, f, key: None, node: None, error: None };
        if cursor.eat(b",\"key\":\"").is_some() {
            line.key = Some(cursor.parse_str()?);
        }
        if cursor.eat(b",\"value\":").is_some() {
            line.value = Some(parse_value(&mut cursor)?);
        }
        if cursor.eat(b",\"node\":\"").is_some() {
            line.node = Some(cursor.parse_str()?);
        }
        if cursor.eat(b",\"error\":").is_some() {
            line.error = Some(cursor.parse_json()?);
        }
        cursor.eat(b"}\n")?;
        Some((line, cursor.position()))
    }

    /// Converts the parsed spans into the event that serde would produce. `buffer` holds the parsed
    /// bytes, and `buffer_as_str` is the same bytes if they are known to be valid UTF-8.
    #[inline]
    pub(crate) fn to_borrowed_event<'p>(
        self,
        buffer: &'p [u8],
        buffer_as_str: Option<&'p str>,
    ) -> ParsedEventLine<'p> {
        let read = |span: ByteSpan| {
            buffer_as_str.map_or_else(|| span.decode_str(buffer), |text| span.slice_str(text))
        };
        let text = |span: ByteSpan| StringOrIntName(read(span).into());
        ParsedEventLine {
            time: self.time_ns,
            kind: self.kind,
            process: ProcessRef::Client(self.process),
            f: text(self.f),
            key: self.key.map(text),
            value: self.value.map(|value| match value {
                FastValue::Inline(value) => EventValue::Known(value),
                FastValue::Json(span) => EventValue::Text(read(span)),
            }),
            node: self.node.map(text),
            // An explicit null counts as no error.
            error: self.error.map(read).filter(|error| *error != "null"),
        }
    }
}

#[inline]
fn parse_value(cursor: &mut ByteCursor<'_>) -> Option<FastValue> {
    if cursor.eat(b"null").is_some() {
        return Some(FastValue::Inline(ValueId::NULL));
    }
    let start = cursor.position();
    if let Some(value) = cursor.parse_i64().and_then(ValueId::from_integer) {
        // `1` may be the start of `1.5`.
        if matches!(cursor.peek()?, b',' | b'}') {
            return Some(FastValue::Inline(value));
        }
    }
    cursor.rewind_to(start);
    cursor.parse_json().map(FastValue::Json)
}
