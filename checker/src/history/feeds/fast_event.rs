//! Parses single-event feed lines in the recorder's layout, bypassing serde.

use super::{Content, Feeds, Item, What, short};
use crate::scanner::{Cursor, Span};

/// A feed event, with its strings as spans into the parsed buffer.
#[derive(Debug, Clone, Copy)]
pub(in crate::history) struct FastEvent {
    time_ns: u64,
    process: Span,
    key: Span,
    value: Value,
    revision: Option<i64>,
    /// Whether the event came as the only element of `events`, rather than as `event`.
    is_message: bool,
}

#[derive(Debug, Clone, Copy)]
enum Value {
    Known(Content),
    Json(Span),
}

impl FastEvent {
    /// Parses the line at offset `start` and returns it with the offset of the next line. Returns
    /// `None` unless it is a complete event line in the expected layout.
    pub(in crate::history) fn parse(piece: &[u8], begin: usize) -> Option<(FastEvent, usize)> {
        let mut cursor = Cursor::new(piece, begin);
        cursor.literal(b"{\"")?;
        if cursor.literal(b"index\":").is_some() {
            cursor.number()?;
            cursor.literal(b",\"")?;
        }
        cursor.literal(b"time\":")?;
        let time_ns = cursor.number()?;
        cursor.literal(b",\"type\":\"feed\",\"process\":\"")?;
        let process = cursor.text()?;
        cursor.literal(b",\"event")?;
        let is_message = cursor.literal(b"s\":[{\"").is_some();
        if !is_message {
            cursor.literal(b"\":{\"")?;
        }
        cursor.literal(b"key\":\"")?;
        let key = cursor.text()?;
        // The recorder writes `revision` first, while the manual's examples have `value` first.
        let mut revision = revision_field(&mut cursor)?;
        let value = value_field(&mut cursor)?;
        if revision.is_none() {
            revision = revision_field(&mut cursor)?;
        }
        if is_message {
            cursor.literal(b"}]}\n")?
        } else {
            cursor.literal(b"}}\n")?
        }
        Some((FastEvent { time_ns, process, key, value, revision, is_message }, cursor.place()))
    }

    /// Adds the event to `feeds` as line `line`. `piece` is the parsed buffer, and `utf8` is the
    /// same buffer if it is known to be valid UTF-8.
    #[inline]
    pub(in crate::history) fn add_to(
        &self,
        feeds: &mut Feeds,
        (piece, whole): (&[u8], Option<&str>),
        line: u64,
    ) {
        let read = |span: Span| whole.map_or_else(|| span.text(piece), |text| span.of_text(text));
        let opening = feeds.current_opening(read(self.process), line);
        let key = feeds.keys.intern(read(self.key)) as u32;
        let value = match self.value {
            Value::Known(value) => value,
            Value::Json(span) => feeds.intern(read(span)),
        };
        feeds.openings[opening].items.push(Item {
            time_ns: self.time_ns,
            revision: self.revision,
            line: short(line),
            what: What::Event { key, value, place: self.is_message.then_some(0) },
        });
    }
}

/// Parses an optional `revision` field. Returns `Some(None)` if the field does not come next.
#[inline]
fn revision_field(cursor: &mut Cursor<'_>) -> Option<Option<i64>> {
    if cursor.literal(b",\"revision\":").is_none() {
        return Some(None);
    }
    i64::try_from(cursor.number()?).ok().map(Some)
}

#[inline]
fn value_field(cursor: &mut Cursor<'_>) -> Option<Value> {
    if cursor.literal(b",\"value\":").is_none() {
        return Some(Value::Known(Content::UNSTATED));
    }
    let begin = cursor.place();
    // Stores that keep strings send numbers in quotes.
    let is_quoted = cursor.literal(b"\"").is_some();
    if let Some(number) = cursor.number()
        && (!is_quoted || cursor.literal(b"\"").is_some())
        && matches!(cursor.peek()?, b',' | b'}')
    {
        return i64::try_from(number).ok().map(|number| Value::Known(Content::Integer(number)));
    }
    cursor.go_back_to(begin);
    cursor.any_value().map(Value::Json)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_serde_reads() {
        let values = ["7", "\"7\"", "\"07\"", "\"7a\"", "-7", "7.5", "null", "\"\"", "{\"v\": 1}"];
        let mut fields = vec![String::new(), ",\"revision\":3".to_owned()];
        for value in values {
            fields.push(format!(",\"value\":{value}"));
            fields.push(format!(",\"value\":{value},\"revision\":3"));
            fields.push(format!(",\"revision\":3,\"value\":{value}"));
        }
        let (mut fast, mut slow) = (Feeds::default(), Feeds::default());
        for (number, fields) in (1..).zip(fields) {
            let event = format!("{{\"key\":\"k{}\"{fields}}}", number % 3);
            for body in [format!("\"event\":{event}"), format!("\"events\":[{event}]")] {
                let line = format!("{{\"time\":5,\"type\":\"feed\",\"process\":\"w\",{body}}}\n");
                let (event, end) = FastEvent::parse(line.as_bytes(), 0).expect(&line);
                assert_eq!(end, line.len());
                event.add_to(&mut fast, (line.as_bytes(), None), number);
                assert!(slow.take(line.as_bytes(), number).unwrap());
            }
        }
        assert_eq!(fast.openings, slow.openings);
    }

    #[test]
    fn leaves_other_lines_to_serde() {
        for body in [
            r#""event":{"key":"k","revision":"0/D"}"#,
            r#""event":{"key":"k","revision":1.5}"#,
            r#""event":{"key":"k","revision":1,"revision":2,"value":1}"#,
            r#""event":{"key":"k"},"bookmark":3"#,
            r#""events":[{"key":"k"},{"key":"j"}]"#,
        ] {
            let line = format!("{{\"time\":5,\"type\":\"feed\",\"process\":\"w\",{body}}}\n");
            let parsed = FastEvent::parse(line.as_bytes(), 0);
            assert!(parsed.is_none(), "{line}");
        }
    }
}
