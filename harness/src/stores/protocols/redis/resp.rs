//! RESP2, the wire format of Redis.

use std::fmt::{self, Write};

use bytes::Buf;

use super::super::error::ProtocolError;
use super::super::transport::{BufferedTransport, check_reply_size};

/// `ROLE` nests arrays three deep, and no command here nests deeper.
const DEPTH_MAX: usize = 8;

const LINE_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RedisReply {
    Null,
    /// A simple string or a bulk string.
    Text(String),
    Integer(i64),
    Error(String),
    Array(Vec<RedisReply>),
}

impl RedisReply {
    pub(super) fn text(&self) -> Option<&str> {
        match self {
            RedisReply::Text(text) => Some(text),
            _ => None,
        }
    }
}

impl fmt::Display for RedisReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RedisReply::Null => write!(f, "(nil)"),
            RedisReply::Text(text) | RedisReply::Error(text) => write!(f, "`{text}`"),
            RedisReply::Integer(number) => write!(f, "the integer {number}"),
            RedisReply::Array(items) => write!(f, "an array of length {}", items.len()),
        }
    }
}

/// Appends a command to the bytes that are sent next.
pub(super) fn encode_command(transport: &mut BufferedTransport, words: &[impl AsRef<str>]) {
    // Writing to memory cannot fail.
    let _ = write!(transport.output, "*{}\r\n", words.len());
    for word in words.iter().map(AsRef::as_ref) {
        let _ = write!(transport.output, "${}\r\n{word}\r\n", word.len());
    }
}

/// One element of a reply.
enum RespElement {
    Value(RedisReply),
    /// The start of an array with this many elements, at least one.
    ArrayOf(usize),
}

/// Parses the element at the start of `input`, and returns it with its length. Returns `None` if it
/// is incomplete.
fn parse_element(input: &[u8]) -> Result<Option<(RespElement, usize)>, ProtocolError> {
    let malformed = || ProtocolError::malformed("the reply is not valid RESP");
    if input.first().is_some_and(|kind| !b"+-:$*".contains(kind)) {
        return Err(malformed());
    }
    let Some(end) = input.iter().position(|byte| *byte == b'\n') else {
        return if input.len() > LINE_BYTES_MAX { Err(malformed()) } else { Ok(None) };
    };
    let line = String::from_utf8_lossy(input[1..end].strip_suffix(b"\r").ok_or_else(malformed)?);
    let (mut length, number) = (end + 1, line.parse::<i64>());
    let value = match (input[0], number) {
        (b'+', _) => RedisReply::Text(line.into_owned()),
        (b'-', _) => RedisReply::Error(line.into_owned()),
        (b':', Ok(number)) => RedisReply::Integer(number),
        (b'$' | b'*', Ok(-1)) => RedisReply::Null,
        (b'*', Ok(0)) => RedisReply::Array(Vec::new()),
        (kind, Ok(size)) => {
            let size = usize::try_from(size).map_err(|_| malformed())?;
            check_reply_size(size)?;
            if kind == b'*' {
                return Ok(Some((RespElement::ArrayOf(size), length)));
            }
            let Some(body) = input.get(length..length + size + 2) else { return Ok(None) };
            length += body.len();
            let body = body.strip_suffix(b"\r\n").ok_or_else(malformed)?;
            RedisReply::Text(String::from_utf8_lossy(body).into_owned())
        }
        (_, Err(_)) => return Err(malformed()),
    };
    Ok(Some((RespElement::Value(value), length)))
}

pub(super) async fn receive_reply(
    transport: &mut BufferedTransport,
) -> Result<RedisReply, ProtocolError> {
    let mut open_arrays: Vec<(usize, Vec<RedisReply>)> = Vec::new();
    loop {
        let Some((element, length)) = parse_element(&transport.input)? else {
            transport.receive().await?;
            continue;
        };
        transport.input.advance(length);
        transport.memory.add(1, 0)?;
        let mut value = match element {
            RespElement::Value(value) => value,
            RespElement::ArrayOf(_) if open_arrays.len() == DEPTH_MAX => {
                return Err(ProtocolError::malformed("the reply is nested too deeply"));
            }
            RespElement::ArrayOf(size) => {
                open_arrays.push((size, Vec::new()));
                continue;
            }
        };
        loop {
            let Some((size, mut items)) = open_arrays.pop() else { return Ok(value) };
            items.push(value);
            if items.len() < size {
                open_arrays.push((size, items));
                break;
            }
            value = RedisReply::Array(items);
        }
    }
}
