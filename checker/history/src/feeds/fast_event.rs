//! Parses single-event feed lines in the recorder's layout, bypassing serde.

use super::{ChangeFeeds, FeedItem, FeedPayload, FeedValue, clamp_line_number};
use crate::scanner::{ByteCursor, ByteSpan};

/// A feed event, with its strings as spans into the parsed buffer.
#[derive(Debug, Clone, Copy)]
pub struct FastFeedEvent {
    time_ns: u64,
    process: ByteSpan,
    key: ByteSpan,
    value: FastFeedValue,
    revision: Option<i64>,
    /// True if the line has the form `"events":[{…}]`, false for `"event":{…}`.
    is_in_events_array: bool,
}

#[derive(Debug, Clone, Copy)]
enum FastFeedValue {
    Inline(FeedValue),
    Json(ByteSpan),
}

impl FastFeedEvent {
    /// Parses the line at offset `start` and returns it with the offset of the next line. Returns
    /// `None` unless it is a complete event line in the expected layout.
    pub(crate) fn parse(bytes: &[u8], start: usize) -> Option<(FastFeedEvent, usize)> {
        let mut cursor = ByteCursor::new(bytes, start);
        cursor.eat(b"{\"")?;
        if cursor.eat(b"index\":").is_some() {
            cursor.parse_u64()?;
            cursor.eat(b",\"")?;
        }
        cursor.eat(b"time\":")?;
        let time_ns = cursor.parse_u64()?;
        cursor.eat(b",\"type\":\"feed\",\"process\":\"")?;
        let process = cursor.parse_str()?;
        cursor.eat(b",\"event")?;
        let is_message = cursor.eat(b"s\":[{\"").is_some();
        if !is_message {
            cursor.eat(b"\":{\"")?;
        }
        cursor.eat(b"key\":\"")?;
        let key = cursor.parse_str()?;
        // The recorder writes `revision` first, while the manual's examples have `value` first.
        let mut revision = parse_optional_revision(&mut cursor)?;
        let value = parse_value_field(&mut cursor)?;
        if revision.is_none() {
            revision = parse_optional_revision(&mut cursor)?;
        }
        if is_message {
            cursor.eat(b"}]}\n")?
        } else {
            cursor.eat(b"}}\n")?
        }
        Some((
            FastFeedEvent {
                time_ns,
                process,
                key,
                value,
                revision,
                is_in_events_array: is_message,
            },
            cursor.position(),
        ))
    }

    /// Adds the event to `feeds`. `bytes` is the buffer that the event was parsed from, and
    /// `bytes_as_str` is the same buffer if it is known to be valid UTF-8.
    #[inline]
    pub(crate) fn add_to(
        &self,
        feeds: &mut ChangeFeeds,
        (bytes, bytes_as_str): (&[u8], Option<&str>),
        line_number: u64,
    ) {
        let read = |span: ByteSpan| {
            bytes_as_str.map_or_else(|| span.decode_str(bytes), |text| span.slice_str(text))
        };
        let subscription = feeds.current_subscription(read(self.process), line_number);
        let key = feeds.keys.intern(read(self.key)) as u32;
        let value = match self.value {
            FastFeedValue::Inline(value) => value,
            FastFeedValue::Json(span) => feeds.intern(read(span)),
        };
        feeds.openings[subscription].items.push(FeedItem {
            time_ns: self.time_ns,
            revision: self.revision,
            line: clamp_line_number(line_number),
            what: FeedPayload::Event { key, value, place: self.is_in_events_array.then_some(0) },
        });
    }
}

/// Parses an optional `revision` field. Returns `Some(None)` if the field does not come next.
#[inline]
fn parse_optional_revision(cursor: &mut ByteCursor<'_>) -> Option<Option<i64>> {
    if cursor.eat(b",\"revision\":").is_none() {
        return Some(None);
    }
    i64::try_from(cursor.parse_u64()?).ok().map(Some)
}

#[inline]
fn parse_value_field(cursor: &mut ByteCursor<'_>) -> Option<FastFeedValue> {
    if cursor.eat(b",\"value\":").is_none() {
        return Some(FastFeedValue::Inline(FeedValue::UNSPECIFIED));
    }
    let start = cursor.position();
    // Stores that keep strings send numbers in quotes.
    let is_quoted = cursor.eat(b"\"").is_some();
    if let Some(number) = cursor.parse_u64()
        && (!is_quoted || cursor.eat(b"\"").is_some())
        && matches!(cursor.peek()?, b',' | b'}')
    {
        return i64::try_from(number)
            .ok()
            .map(|number| FastFeedValue::Inline(FeedValue::Integer(number)));
    }
    cursor.rewind_to(start);
    cursor.parse_json().map(FastFeedValue::Json)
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
        let (mut fast, mut slow) = (ChangeFeeds::default(), ChangeFeeds::default());
        for (number, fields) in (1..).zip(fields) {
            let event = format!("{{\"key\":\"k{}\"{fields}}}", number % 3);
            for body in [format!("\"event\":{event}"), format!("\"events\":[{event}]")] {
                let line = format!("{{\"time\":5,\"type\":\"feed\",\"process\":\"w\",{body}}}\n");
                let (event, end) = FastFeedEvent::parse(line.as_bytes(), 0).expect(&line);
                assert_eq!(end, line.len());
                event.add_to(&mut fast, (line.as_bytes(), None), number);
                assert!(slow.try_add_line(line.as_bytes(), number).unwrap());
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
            let parsed = FastFeedEvent::parse(line.as_bytes(), 0);
            assert!(parsed.is_none(), "{line}");
        }
    }
}
