//! Parses one operation line: by hand if it is spelled exactly as `histgen` writes it, otherwise
//! with serde.

use serde::de::Error;
use serde::{Deserialize, Deserializer};
use serde_json::Number;
use serde_json::value::RawValue;

use crate::history::line::{Actor, Text};
use crate::history::operation::{Function, NEVER_NS, Operation, Outcome};
use crate::history::pairing::TIME_NS_MAX;
use crate::history::values::ValueId;
use crate::scanner::{Cursor, Span};

/// An operation line that the fast path has parsed and found well-formed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Row {
    /// The operation without its key and line numbers. A `cas` holds its two values in `argument`
    /// and `observed` until the row is added, because pairs are interned in file order.
    pub(super) operation: Operation,
    pub(super) key: Span,
}

/// An operation line in any spelling, parsed by serde.
#[derive(Debug, Deserialize)]
pub(super) struct SlowRow<'a> {
    #[serde(borrow, rename = "proc")]
    pub(super) process: Actor<'a>,
    #[serde(borrow)]
    pub(super) f: Text<'a>,
    #[serde(borrow, default)]
    pub(super) key: Option<Text<'a>>,
    /// `None` only if the field is missing; `null` is a value.
    #[serde(borrow, default, deserialize_with = "present")]
    pub(super) arg: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "present")]
    pub(super) res: Option<&'a RawValue>,
    #[serde(rename = "inv")]
    pub(super) invoked_ns: u64,
    /// `null` means an unknown outcome. A missing field is an error.
    #[serde(rename = "ret", deserialize_with = "returned")]
    pub(super) returned_ns: Option<u64>,
}

/// Deserialises `ret`. Some recorders write -1 or the largest integer if the call never returned.
fn returned<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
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

fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<&'de RawValue>, D::Error> {
    <&RawValue>::deserialize(deserializer).map(Some)
}

impl Row {
    /// Parses the line at offset `begin` and returns it with the offset of the next line. Returns
    /// `None` unless the line is complete and in the canonical spelling.
    #[inline]
    pub(super) fn parse(piece: &[u8], begin: usize) -> Option<(Row, usize)> {
        let mut cursor = Cursor::new(piece, begin);
        cursor.literal(b"{\"proc\":")?;
        let process = cursor.number()?;
        cursor.literal(b",\"f\":\"")?;
        let f = match cursor.peek()? {
            b'r' => cursor.literal(b"read\"").map(|()| Function::Read)?,
            b'w' => cursor.literal(b"write\"").map(|()| Function::Write)?,
            _ => cursor.literal(b"cas\"").map(|()| Function::Cas)?,
        };
        cursor.literal(b",\"key\":\"")?;
        let key = cursor.text()?;
        cursor.literal(b",\"arg\":")?;
        let (argument, expected) = arg(&mut cursor, f)?;
        cursor.literal(b",\"res\":")?;
        let (result, done) = res(&mut cursor, f)?;
        cursor.literal(b",\"inv\":")?;
        let invoked_ns = cursor.number()?;
        cursor.literal(b",\"ret\":")?;
        let returned_ns = if cursor.peek()? == b'n' {
            cursor.literal(b"null").map(|()| None)?
        } else {
            Some(cursor.number()?)
        };
        cursor.literal(b"}\n")?;
        let latest_ns = returned_ns.unwrap_or(invoked_ns);
        if latest_ns < invoked_ns || latest_ns > TIME_NS_MAX {
            return None;
        }
        let outcome = match (returned_ns, f, done) {
            (None, ..) => Outcome::Unknown,
            (Some(_), Function::Cas, None) => return None,
            (Some(_), _, Some(false)) => Outcome::Fail,
            (Some(_), ..) => Outcome::Ok,
        };
        let (argument, observed) = match (f, outcome) {
            (Function::Cas, _) => (expected, argument),
            (Function::Read, Outcome::Unknown) => (ValueId::NULL, ValueId::NONE),
            (Function::Read, _) => (ValueId::NULL, result),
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
        Some((Row { operation, key }, cursor.place()))
    }
}

/// Parses `arg` into the written value and, for a `cas`, the expected value.
#[inline]
fn arg(cursor: &mut Cursor<'_>, f: Function) -> Option<(ValueId, ValueId)> {
    match cursor.peek()? {
        b'[' if f == Function::Cas => {
            cursor.literal(b"[")?;
            let expected = ValueId::of_integer(cursor.integer()?)?;
            cursor.literal(b",")?;
            let new = ValueId::of_integer(cursor.integer()?)?;
            cursor.literal(b"]")?;
            Some((new, expected))
        }
        _ if f == Function::Cas => None,
        b'n' => cursor.literal(b"null").map(|()| (ValueId::NULL, ValueId::NONE)),
        _ => Some((ValueId::of_integer(cursor.integer()?)?, ValueId::NONE)),
    }
}

/// Parses `res` into the value read or, for a `cas`, the success flag.
#[inline]
fn res(cursor: &mut Cursor<'_>, f: Function) -> Option<(ValueId, Option<bool>)> {
    match cursor.peek()? {
        b'n' => cursor.literal(b"null").map(|()| (ValueId::NULL, None)),
        // For a read, `true` is a value, and only the serde path can intern it.
        b't' if f == Function::Cas => cursor.literal(b"true").map(|()| (ValueId::NULL, Some(true))),
        b'f' if f == Function::Cas => {
            cursor.literal(b"false").map(|()| (ValueId::NULL, Some(false)))
        }
        _ => Some((ValueId::of_integer(cursor.integer()?)?, None)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn integer(value: i64) -> ValueId {
        ValueId::of_integer(value).unwrap()
    }

    #[test]
    fn reads_the_usual_spelling_by_hand() {
        let line = b"...{\"proc\":3,\"f\":\"cas\",\"key\":\"17\",\"arg\":[-1,2],\"res\":true,\"inv\":1000,\"ret\":2500}\nrest";
        let (row, end) = Row::parse(line, 3).unwrap();
        assert_eq!(&line[end..], b"rest");
        assert_eq!(row.key.text(line), "17");
        let operation = row.operation;
        assert_eq!((operation.argument, operation.observed), (integer(-1), integer(2)));
        assert_eq!(
            (operation.process, operation.f, operation.outcome),
            (3, Function::Cas, Outcome::Ok)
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
            assert_eq!(Row::parse(line.as_bytes(), 0), None, "{line}");
        }
    }
}
