//! Encodes a history in the binary format.

use std::io::{self, Write};

use super::checksum::checksum;
use super::{
    CAS, FIRST_OTHER, MAGIC, READ, ROW_BYTES, SECTION_ROWS, TAG_PAIR, TAG_TEXT, VERSION, WRITE,
};
use crate::History;
use crate::names::NameTable;
use crate::operation::{KeyId, OpFunction, Operation, Outcome, SmallNameId};
use crate::values::InternedValue;

/// Writes `history` to `out` in the binary format.
///
/// # Errors
/// If writing to `out` fails, or a string is longer than 4 GiB.
pub fn write_binary(history: &History, out: &mut impl Write) -> io::Result<()> {
    out.write_all(&MAGIC)?;
    out.write_all(&VERSION.to_le_bytes())?;
    write_section(out, &encode_tables(history)?)?;
    let mut rows = Vec::with_capacity(SECTION_ROWS * ROW_BYTES);
    for operations in history.operations.chunks(SECTION_ROWS) {
        rows.clear();
        for operation in operations {
            write_row(&mut rows, operation);
        }
        write_section(out, &rows)?;
    }
    write_section(out, &[])
}

fn write_section(out: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    out.write_all(&(bytes.len() as u64).to_le_bytes())?;
    out.write_all(&checksum(bytes).to_le_bytes())?;
    out.write_all(bytes)
}

fn encode_tables(history: &History) -> io::Result<Vec<u8>> {
    let mut out = Vec::new();
    out.extend(history.lines.to_le_bytes());
    let (cut_line, cut_bytes) = history.cut_line.map_or((0, 0), |cut| (cut.line, cut.bytes as u64));
    out.extend(cut_line.to_le_bytes());
    out.extend(cut_bytes.to_le_bytes());
    // An empty string encodes the absence of a header.
    let header = history.header.as_ref().map(serde_json::to_string).transpose()?;
    write_str(&mut out, &header.unwrap_or_default())?;
    let feeds = history.feeds.to_json_lines();
    out.extend(((history.marks.len() + feeds.len()) as u64).to_le_bytes());
    for mark in &history.marks {
        out.extend(mark.line.to_le_bytes());
        write_str(&mut out, &serde_json::to_string(&mark.event)?)?;
    }
    for (line, feed) in feeds {
        out.extend(line.to_le_bytes());
        write_str(&mut out, &feed.to_string())?;
    }
    for table in [&history.keys, &history.functions, &history.nodes, &history.error_kinds] {
        write_names(&mut out, table)?;
    }
    out.extend((history.values.len() as u64).to_le_bytes());
    for entry in history.values.entries() {
        match entry {
            InternedValue::Text(json) => {
                out.push(TAG_TEXT);
                write_str(&mut out, json)?;
            }
            InternedValue::Pair(first, second) => {
                out.push(TAG_PAIR);
                out.extend(first.raw().to_le_bytes());
                out.extend(second.raw().to_le_bytes());
            }
        }
    }
    Ok(out)
}

fn write_names(out: &mut Vec<u8>, names: &NameTable) -> io::Result<()> {
    out.extend((names.len() as u64).to_le_bytes());
    names.iter().try_for_each(|name| write_str(out, name))
}

fn write_str(out: &mut Vec<u8>, text: &str) -> io::Result<()> {
    let length = u32::try_from(text.len())
        .map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "a string is longer than 4 GiB"))?;
    out.extend(length.to_le_bytes());
    out.extend(text.as_bytes());
    Ok(())
}

fn write_row(out: &mut Vec<u8>, operation: &Operation) {
    let Operation {
        process,
        invoked_ns,
        returned_ns,
        argument,
        observed,
        key,
        invoke_line,
        complete_line,
        f,
        node,
        error_kind,
        outcome,
    } = *operation;
    // Zero encodes `None`.
    let encode_id = |id: Option<SmallNameId>| id.map_or(0, |id| id.index() as u16 + 1);
    let outcome = match outcome {
        Outcome::Ok => 0_u8,
        Outcome::Fail => 1,
        Outcome::Unknown => 2,
    };
    let function = match f {
        OpFunction::Read => READ,
        OpFunction::Write => WRITE,
        OpFunction::Cas => CAS,
        OpFunction::Other(id) => FIRST_OTHER + id.index() as u32,
    };
    let start = out.len();
    for number in [process, invoked_ns, returned_ns] {
        out.extend(number.to_le_bytes());
    }
    for value in [argument, observed] {
        out.extend(value.raw().to_le_bytes());
    }
    for number in [key.map_or(0, KeyId::raw), invoke_line, complete_line] {
        out.extend(number.to_le_bytes());
    }
    // The outcome goes in the top byte, as the function code needs at most 17 bits.
    out.extend((function | u32::from(outcome) << 24).to_le_bytes());
    for id in [encode_id(node), encode_id(error_kind)] {
        out.extend(id.to_le_bytes());
    }
    assert_eq!(out.len() - start, ROW_BYTES);
}
