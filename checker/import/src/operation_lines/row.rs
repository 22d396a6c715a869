//! Parses one operation line: by hand if it is spelled exactly as `histgen` writes it, otherwise
//! with serde.

use serde::de::Error;
use serde::{Deserialize, Deserializer};
use serde_json::Number;
use serde_json::value::RawValue;
use squall_history::line::{ProcessRef, StringOrIntName};
use squall_history::operation::{NEVER_NS, OpFunction, Operation, Outcome};
use squall_history::pairing::TIME_NS_MAX;
use squall_history::scanner::{ByteCursor, ByteSpan};
use squall_history::values::ValueId;

/// An operation line that the fast path has parsed and found well-formed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FastPathRow {
    /// The parsed operation, whose key and line numbers are filled in later. For a `cas`,
    /// `argument` and `observed` temporarily hold its two values. They are interned as a pair when
    /// the row is added, so that IDs are assigned in file order.
    pub(super) operation: Operation,
    pub(super) key: ByteSpan,
}

/// One line of the file, as parsed by serde. Used for lines that the faster, hand-written parser
/// does not accept.
#[derive(Debug, Deserialize)]
pub(super) struct DeserializedRow<'a> {
    #[serde(borrow, rename = "proc")]
    pub(super) process: ProcessRef<'a>,
    #[serde(borrow)]
    pub(super) f: StringOrIntName<'a>,
    #[serde(borrow, default)]
    pub(super) key: Option<StringOrIntName<'a>>,
    /// The operation's argument as raw JSON, which may be `null`. `None` if the field is missing.
    #[serde(borrow, default, deserialize_with = "deserialize_keeping_null")]
    pub(super) arg: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "deserialize_keeping_null")]
    pub(super) res: Option<&'a RawValue>,
    #[serde(rename = "inv")]
    pub(super) invoked_ns: u64,
    /// The operation's return time, or `None` if it never returned. The field may be `null` but
    /// must be present.
    #[serde(rename = "ret", deserialize_with = "deserialize_return_time")]
    pub(super) returned_ns: Option<u64>,
}

/// Deserialises `ret`. Some recorders write -1 or the largest integer if the call never returned.
fn deserialize_return_time<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<u64>, D::Error> {
    let Some(number) = Option::<Number>::deserialize(deserializer)? else { return Ok(None) };
    if number.as_i64() == Some(-1)
        || [i64::MAX as u64, u64::MAX].map(Some).contains(&number.as_u64())
    {
        return Ok(None);
    }
    let time = number.as_u64().ok_or_else(|| {
        D::Error::custom(format!(
            "`ret` is {number}, but must be a time in nanoseconds, or null if the operation never \
             returned"
        ))
    });
    time.map(Some)
}

fn deserialize_keeping_null<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<&'de RawValue>, D::Error> {
    <&RawValue>::deserialize(deserializer).map(Some)
}

impl FastPathRow {
    /// Parses the line that starts at offset `begin`, and also returns the offset of the next line.
    /// Returns `None` if the line is cut off, or if its field order or spacing differs from what
    /// this parser expects.
    #[inline]
    pub(super) fn parse(chunk: &[u8], begin: usize) -> Option<(FastPathRow, usize)> {
        let mut cursor = ByteCursor::new(chunk, begin);
        cursor.eat(b"{\"proc\":")?;
        let process = cursor.parse_u64()?;
        cursor.eat(b",\"f\":\"")?;
        let f = match cursor.peek()? {
            b'r' => cursor.eat(b"read\"").map(|()| OpFunction::Read)?,
            b'w' => cursor.eat(b"write\"").map(|()| OpFunction::Write)?,
            _ => cursor.eat(b"cas\"").map(|()| OpFunction::Cas)?,
        };
        cursor.eat(b",\"key\":\"")?;
        let key = cursor.parse_str()?;
        cursor.eat(b",\"arg\":")?;
        let (argument, expected) = parse_argument(&mut cursor, f)?;
        cursor.eat(b",\"res\":")?;
        let (result, done) = parse_result(&mut cursor, f)?;
        cursor.eat(b",\"inv\":")?;
        let invoked_ns = cursor.parse_u64()?;
        cursor.eat(b",\"ret\":")?;
        let returned_ns = if cursor.peek()? == b'n' {
            cursor.eat(b"null").map(|()| None)?
        } else {
            Some(cursor.parse_u64()?)
        };
        cursor.eat(b"}\n")?;
        let latest_ns = returned_ns.unwrap_or(invoked_ns);
        if latest_ns < invoked_ns || latest_ns > TIME_NS_MAX {
            return None;
        }
        let outcome = match (returned_ns, f, done) {
            (None, ..) => Outcome::Unknown,
            (Some(_), OpFunction::Cas, None) => return None,
            (Some(_), _, Some(false)) => Outcome::Fail,
            (Some(_), ..) => Outcome::Ok,
        };
        let (argument, observed) = match (f, outcome) {
            (OpFunction::Cas, _) => (expected, argument),
            (OpFunction::Read, Outcome::Unknown) => (ValueId::NULL, ValueId::NONE),
            (OpFunction::Read, _) => (ValueId::NULL, result),
            (_, Outcome::Unknown) => (argument, ValueId::NONE),
            _ => (argument, argument),
        };
        let operation = Operation {
            process,
            invoked_ns,
            returned_ns: returned_ns.unwrap_or(NEVER_NS),
            argument,
            observed,
            key: None,
            invoke_line: 0,
            complete_line: 0,
            f,
            node: None,
            error_kind: None,
            outcome,
        };
        Some((FastPathRow { operation, key }, cursor.position()))
    }
}

/// Parses a line's `arg` field. Returns the written value and the expected value; the latter is
/// `ValueId::NONE` except for a `cas`.
#[inline]
fn parse_argument(cursor: &mut ByteCursor<'_>, f: OpFunction) -> Option<(ValueId, ValueId)> {
    match cursor.peek()? {
        b'[' if f == OpFunction::Cas => {
            cursor.eat(b"[")?;
            let expected = ValueId::from_integer(cursor.parse_i64()?)?;
            cursor.eat(b",")?;
            let new = ValueId::from_integer(cursor.parse_i64()?)?;
            cursor.eat(b"]")?;
            Some((new, expected))
        }
        _ if f == OpFunction::Cas => None,
        b'n' => cursor.eat(b"null").map(|()| (ValueId::NULL, ValueId::NONE)),
        _ => Some((ValueId::from_integer(cursor.parse_i64()?)?, ValueId::NONE)),
    }
}

/// Parses `res` into the value read or, for a `cas`, the success flag.
#[inline]
fn parse_result(cursor: &mut ByteCursor<'_>, f: OpFunction) -> Option<(ValueId, Option<bool>)> {
    match cursor.peek()? {
        b'n' => cursor.eat(b"null").map(|()| (ValueId::NULL, None)),
        // For a read, `true` is a value, and only the serde path can intern it.
        b't' if f == OpFunction::Cas => cursor.eat(b"true").map(|()| (ValueId::NULL, Some(true))),
        b'f' if f == OpFunction::Cas => cursor.eat(b"false").map(|()| (ValueId::NULL, Some(false))),
        _ => Some((ValueId::from_integer(cursor.parse_i64()?)?, None)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn integer(value: i64) -> ValueId {
        ValueId::from_integer(value).unwrap()
    }

    #[test]
    fn fast_path_parses_the_canonical_spelling() {
        let line = b"...{\"proc\":3,\"f\":\"cas\",\"key\":\"17\",\"arg\":[-1,2],\"res\":true,\"inv\":1000,\"ret\":2500}\nrest";
        let (row, end) = FastPathRow::parse(line, 3).unwrap();
        assert_eq!(&line[end..], b"rest");
        assert_eq!(row.key.decode_str(line), "17");
        let operation = row.operation;
        assert_eq!((operation.argument, operation.observed), (integer(-1), integer(2)));
        assert_eq!(
            (operation.process, operation.f, operation.outcome),
            (3, OpFunction::Cas, Outcome::Ok)
        );
        assert_eq!((operation.invoked_ns, operation.returned_ns()), (1000, Some(2500)));
    }

    #[test]
    fn leaves_every_other_spelling_and_everything_wrong_to_serde() {
        for line in [
            "{\"proc\": 3,\"f\":\"read\",\"key\":\"17\",\"arg\":null,\"res\":1,\"inv\":1,\"ret\":2}\n",
            "{\"proc\":3,\"f\":\"read\",\"key\":\"1\\u0037\",\"arg\":null,\"res\":1,\"inv\":1,\"ret\":2}\n",
            "{\"proc\":03,\"f\":\"read\",\"key\":\"17\",\"arg\":null,\"res\":1,\"inv\":1,\"ret\":2}\n",
            "{\"proc\":3,\"f\":\"read\",\"key\":\"17\",\"arg\":null,\"res\":true,\"inv\":1,\"ret\":2}\n",
            "{\"proc\":3,\"f\":\"read\",\"key\":\"17\",\"arg\":null,\"res\":1.5,\"inv\":1,\"ret\":2}\n",
            "{\"proc\":3,\"f\":\"read\",\"key\":\"17\",\"arg\":null,\"res\":9999999999999999999,\"inv\":1,\"ret\":2}\n",
            "{\"proc\":3,\"f\":\"read\",\"key\":\"17\",\"arg\":null,\"res\":1,\"inv\":3,\"ret\":2}\n",
            "{\"proc\":3,\"f\":\"write\",\"key\":\"17\",\"arg\":[1,2],\"res\":null,\"inv\":1,\"ret\":2}\n",
            "{\"proc\":3,\"f\":\"cas\",\"key\":\"17\",\"arg\":[1,2],\"res\":null,\"inv\":1,\"ret\":2}\n",
            "{\"proc\":3,\"f\":\"cas\",\"key\":\"17\",\"arg\":1,\"res\":true,\"inv\":1,\"ret\":2}\n",
            "{\"proc\":3,\"f\":\"read\",\"key\":\"17\",\"arg\":null,\"res\":1,\"inv\":1,\"ret\":2}",
            "",
        ] {
            assert_eq!(FastPathRow::parse(line.as_bytes(), 0), None, "{line}");
        }
    }
}
