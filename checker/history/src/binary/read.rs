//! Decodes and validates a binary history, treating every byte as untrusted.

use std::io::{self, Read};

use serde::de::IgnoredAny;

use super::checksum::checksum;
use super::{
    CAS, FIRST_OTHER, MAGIC, READ, ROW_BYTES, SECTION_ROWS, TAG_PAIR, TAG_TEXT, VERSION, WRITE,
};
use crate::error::{HistoryReadError, ReadErrorKind};
use crate::mark::HistoryHeader;
use crate::names::NameTable;
use crate::operation::{KeyId, NEVER_NS, OpFunction, Operation, Outcome, SmallNameId};
use crate::pairing::TIME_NS_MAX;
use crate::parallel;
use crate::read::FORMAT_VERSION;
use crate::values::{DEPTH_MAX, ValueId, ValueTable};
use crate::{History, NonClientEvent, TruncatedLine};

/// Reads a binary history, on two threads if `threads` allows.
///
/// # Errors
/// If the source cannot be read, is truncated or corrupt, or was not written by
/// [`write_binary`](super::write_binary).
pub fn read_binary(
    mut source: impl Read + Send,
    threads: usize,
) -> Result<History, HistoryReadError> {
    decode_history(&mut source, threads).map_err(|kind| HistoryReadError {
        line: 1,
        column: None,
        operation: None,
        kind,
    })
}

type Result<T, E = ReadErrorKind> = std::result::Result<T, E>;

fn invalid_format_error(message: impl Into<String>) -> ReadErrorKind {
    ReadErrorKind::Binary(message.into())
}

fn decode_history(source: &mut (impl Read + Send), threads: usize) -> Result<History> {
    let mut preamble = [0; 12];
    read_exact(source, &mut preamble)?;
    let (magic, version) = preamble.split_at(8);
    if magic != MAGIC {
        return Err(invalid_format_error("the file does not start with the expected magic bytes"));
    }
    let version = u32::from_le_bytes(version.try_into().expect("the version field has four bytes"));
    if version != VERSION {
        return Err(ReadErrorKind::FormatVersion { found: version, supported: VERSION });
    }
    let mut bytes = Vec::new();
    read_section(source, u64::MAX, &mut bytes)?;
    let mut history = ByteDecoder(&bytes).read_tables()?;
    let mut sections = SectionReader {
        bounds: OperationDecoder::from_history(&history),
        source,
        bytes: Vec::new(),
    };
    // Decoding reuses one buffer, but the history needs fresh memory. Its page faults cost as much
    // as all other work, so decoding and appending run on separate threads.
    if threads < 2 {
        while sections.read_next(&mut history.operations)? {}
    } else {
        let fill = |operations: &mut Vec<Operation>| {
            operations.clear();
            sections.read_next(operations)
        };
        parallel::pipeline(threads, fill, |operations| history.operations.append(operations))?;
    }
    if source.read(&mut [0])? > 0 {
        return Err(invalid_format_error("there is extra data after the end of the history"));
    }
    history.operations.shrink_to_fit();
    Ok(history)
}

fn read_exact(source: &mut impl Read, buffer: &mut [u8]) -> Result<()> {
    source.read_exact(buffer).map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => invalid_format_error("the file is truncated"),
        _ => error.into(),
    })
}

/// Reads the sections that contain operations.
struct SectionReader<'a, S> {
    bounds: OperationDecoder,
    source: &'a mut S,
    /// Reused buffer with the most recently read section.
    bytes: Vec<u8>,
}

impl<S: Read> SectionReader<'_, S> {
    /// Appends the operations of the next section. Returns false at the final, empty section.
    fn read_next(&mut self, operations: &mut Vec<Operation>) -> Result<bool> {
        read_section(self.source, (SECTION_ROWS * ROW_BYTES) as u64, &mut self.bytes)?;
        self.bounds.decode_section(&self.bytes, operations)?;
        Ok(!self.bytes.is_empty())
    }
}

/// Reads a section of at most `bytes_max` bytes into `bytes`, and verifies its checksum.
fn read_section(source: &mut impl Read, bytes_max: u64, bytes: &mut Vec<u8>) -> Result<()> {
    let mut head = [0; 16];
    read_exact(source, &mut head)?;
    let mut decoder = ByteDecoder(&head);
    let (length, expected) = (decoder.read_u64()?, decoder.read_u64()?);
    if length > bytes_max {
        return Err(invalid_format_error("a section exceeds the maximum length"));
    }
    bytes.clear();
    // The buffer grows with the data actually read, not with the declared length.
    let count = source.take(length).read_to_end(bytes)?;
    if (count as u64) < length {
        return Err(invalid_format_error("the file is truncated"));
    }
    if checksum(bytes) != expected {
        return Err(invalid_format_error("checksum mismatch, so the file is corrupt"));
    }
    Ok(())
}

/// Fixed part of the size limit for one decoded value, in bytes of JSON text. The limit grows by
/// [`VALUE_EXPANSION_MAX`] for each byte of the file's value table.
const VALUE_BYTES_BASE: usize = 1 << 20;
const VALUE_EXPANSION_MAX: usize = 16;

/// The nesting depth and length that a value would have as JSON text, with all references to other
/// values resolved.
#[derive(Clone, Copy)]
struct ExpandedValueSize {
    /// How deeply the value nests pairs (two-element arrays). It is limited because converting a
    /// value to text recurses that deep.
    depth: usize,
    /// Lower bound on the length of the text.
    bytes: usize,
}

/// Decodes little-endian fields from the front of a byte slice.
struct ByteDecoder<'a>(&'a [u8]);

impl<'a> ByteDecoder<'a> {
    fn read_array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let (array, rest) = self
            .0
            .split_first_chunk::<N>()
            .ok_or_else(|| invalid_format_error("a table is truncated"))?;
        self.0 = rest;
        Ok(*array)
    }

    fn read_u64(&mut self) -> Result<u64> {
        self.read_array().map(u64::from_le_bytes)
    }

    fn read_str(&mut self) -> Result<&'a str> {
        let length = self.read_array().map(u32::from_le_bytes)? as usize;
        let (text, rest) = self
            .0
            .split_at_checked(length)
            .ok_or_else(|| invalid_format_error("a table is truncated"))?;
        self.0 = rest;
        std::str::from_utf8(text).map_err(|_| invalid_format_error("a string is not valid UTF-8"))
    }

    fn read_tables(mut self) -> Result<History> {
        let mut history = History { lines: self.read_u64()?, ..History::default() };
        let (line, bytes) = (self.read_u64()?, self.read_u64()?);
        if line != 0 {
            let bytes = usize::try_from(bytes).map_err(|_| {
                invalid_format_error(
                    "the byte count stored for the original history's truncated last line is too \
                     large",
                )
            })?;
            history.cut_line = Some(TruncatedLine { line, bytes });
        }
        history.header = self.read_header()?;
        for _ in 0..self.read_u64()? {
            let line = self.read_u64()?;
            let text = self.read_str()?;
            let is_feed = history.feeds.try_add_line(text.as_bytes(), line);
            if is_feed.map_err(|_| invalid_format_error("a change feed line is invalid"))? {
                continue;
            }
            let event = serde_json::from_str(text)
                .map_err(|_| invalid_format_error("a nemesis or harness event is invalid"))?;
            history.marks.push(NonClientEvent::new(line, event));
        }
        for table in [
            &mut history.keys,
            &mut history.functions,
            &mut history.nodes,
            &mut history.error_kinds,
        ] {
            *table = self.read_names()?;
        }
        history.values = self.read_values()?;
        if self.0.is_empty() {
            Ok(history)
        } else {
            Err(invalid_format_error("there is extra data after the tables"))
        }
    }

    fn read_header(&mut self) -> Result<Option<HistoryHeader>> {
        let text = self.read_str()?;
        if text.is_empty() {
            return Ok(None);
        }
        let header: HistoryHeader = serde_json::from_str(text)
            .map_err(|_| invalid_format_error("the header is invalid"))?;
        if header.squall_history != FORMAT_VERSION {
            return Err(ReadErrorKind::FormatVersion {
                found: header.squall_history,
                supported: FORMAT_VERSION,
            });
        }
        Ok(Some(header))
    }

    fn read_names(&mut self) -> Result<NameTable> {
        let mut names = NameTable::default();
        for index in 0..self.read_u64()? {
            if names.intern(self.read_str()?) as u64 != index {
                return Err(invalid_format_error("a name table has a duplicate entry"));
            }
        }
        Ok(names)
    }

    fn read_values(&mut self) -> Result<ValueTable> {
        let mut values = ValueTable::default();
        let mut sizes: Vec<ExpandedValueSize> = Vec::new();
        // A pair may refer to one value twice, so a few bytes could expand exponentially.
        let bytes_max = VALUE_BYTES_BASE + self.0.len() * VALUE_EXPANSION_MAX;
        for _ in 0..self.read_u64()? {
            let (value, size) = match self.read_array()? {
                [TAG_TEXT] => {
                    let json = self.read_str()?;
                    serde_json::from_str::<IgnoredAny>(json)
                        .map_err(|_| invalid_format_error("a value is not valid JSON"))?;
                    let value = values
                        .intern(json)
                        .map_err(|_| invalid_format_error("a value is nested too deeply"))?;
                    (value, ExpandedValueSize { depth: 0, bytes: json.len() })
                }
                [TAG_PAIR] => {
                    let [(first, one), (second, other)] =
                        [self.read_pair_element(&sizes)?, self.read_pair_element(&sizes)?];
                    let depth = one.depth.max(other.depth) + 1;
                    let bytes = one.bytes + other.bytes + "[,]".len();
                    (values.intern_pair(first, second), ExpandedValueSize { depth, bytes })
                }
                _ => return Err(invalid_format_error("a value has an unknown type tag")),
            };
            if size.bytes > bytes_max {
                return Err(invalid_format_error(
                    "a value would expand to far more than the size of the file, so the file is \
                     probably corrupt",
                ));
            }
            if size.depth > DEPTH_MAX {
                return Err(invalid_format_error("a value is nested too deeply"));
            }
            if value.table_index() != Some(sizes.len()) {
                return Err(invalid_format_error(
                    "a value is duplicated or is not in canonical form",
                ));
            }
            sizes.push(size);
        }
        Ok(values)
    }

    /// Reads the value ID of one element of a pair, and returns it with the element's size. The ID
    /// must either hold its value inline or refer to an earlier entry of the value table.
    fn read_pair_element(
        &mut self,
        decoded_sizes: &[ExpandedValueSize],
    ) -> Result<(ValueId, ExpandedValueSize)> {
        let value =
            validate_value_id(ValueId::from_raw(self.read_u64()? as i64), decoded_sizes.len())
                .filter(|value| *value != ValueId::NONE);
        let value = value.ok_or_else(|| {
            invalid_format_error("a pair of values refers to a value that is not in the file")
        })?;
        let inline = ExpandedValueSize { depth: usize::from(value.is_small_pair()), bytes: 1 };
        Ok((value, value.table_index().map_or(inline, |index| decoded_sizes[index])))
    }
}

/// Returns `value` unless it points past the first `n_entries` entries of the value table. An entry
/// may refer only to earlier ones, so a value cannot contain itself.
fn validate_value_id(value: ValueId, n_entries: usize) -> Option<ValueId> {
    let is_valid = value.is_inline()
        || value == ValueId::NONE
        || value.table_index().is_some_and(|index| index < n_entries);
    is_valid.then_some(value)
}

/// Decodes operations from a binary history. It knows the size of each table (keys, nodes, values
/// and so on), so that it can reject out-of-range indices.
struct OperationDecoder {
    lines: u64,
    keys: usize,
    functions: usize,
    nodes: usize,
    error_kinds: usize,
    values: usize,
}

impl OperationDecoder {
    fn from_history(history: &History) -> OperationDecoder {
        OperationDecoder {
            lines: history.lines,
            keys: history.keys.len(),
            functions: history.functions.len(),
            nodes: history.nodes.len(),
            error_kinds: history.error_kinds.len(),
            values: history.values.len(),
        }
    }

    fn decode_section(&self, section: &[u8], operations: &mut Vec<Operation>) -> Result<()> {
        let (rows, rest) = section.as_chunks::<ROW_BYTES>();
        if !rest.is_empty() {
            return Err(invalid_format_error("a section ends in the middle of an operation"));
        }
        operations.reserve(rows.len());
        for row in rows {
            operations.push(self.decode_operation(row)?);
        }
        Ok(())
    }

    fn decode_operation(&self, row: &[u8; ROW_BYTES]) -> Result<Operation> {
        let mut decoder = ByteDecoder(row);
        let (process, invoked_ns, returned_ns) =
            (decoder.read_u64()?, decoder.read_u64()?, decoder.read_u64()?);
        let (argument, observed) = (
            ValueId::from_raw(decoder.read_u64()? as i64),
            ValueId::from_raw(decoder.read_u64()? as i64),
        );
        let mut read_u32 = || decoder.read_array().map(u32::from_le_bytes);
        let (key, invoke_line, complete_line, codes) =
            (read_u32()?, read_u32()?, read_u32()?, read_u32()?);
        let mut read_u16 = || decoder.read_array().map(u16::from_le_bytes);
        let (node, error_kind) = (read_u16()?, read_u16()?);
        let outcome = match codes >> 24 {
            0 => Outcome::Ok,
            1 => Outcome::Fail,
            2 => Outcome::Unknown,
            _ => return Err(invalid_format_error("an operation has an unknown outcome code")),
        };
        let is_pending = returned_ns == NEVER_NS;
        if is_pending != (outcome == Outcome::Unknown)
            || invoked_ns > TIME_NS_MAX
            || (!is_pending && !(invoked_ns..=TIME_NS_MAX).contains(&returned_ns))
        {
            return Err(invalid_format_error(
                "an operation's timestamps contradict each other or its outcome",
            ));
        }
        if invoke_line == 0 || (complete_line == 0 && !is_pending) {
            return Err(invalid_format_error("an operation has no line number"));
        }
        if u64::from(invoke_line.max(complete_line)) > self.lines {
            return Err(invalid_format_error(
                "an operation's line number is past the end of the history",
            ));
        }
        let dangling =
            || invalid_format_error("an operation refers to a name or value that does not exist");
        let value = |value| validate_value_id(value, self.values).ok_or_else(dangling);
        let small_id = |number: u16, count: usize| match number.checked_sub(1).map(usize::from) {
            None => Ok(None),
            Some(index) if index < count => Ok(SmallNameId::new(index)),
            Some(_) => Err(dangling()),
        };
        let f = match codes & 0x00ff_ffff {
            READ => OpFunction::Read,
            WRITE => OpFunction::Write,
            CAS => OpFunction::Cas,
            other => {
                let index = (other - FIRST_OTHER) as usize;
                let id = SmallNameId::new(index).filter(|_| index < self.functions);
                OpFunction::Other(id.ok_or_else(dangling)?)
            }
        };
        let key = KeyId::from_raw(key);
        if key.is_some_and(|key| key.index() >= self.keys) || argument == ValueId::NONE {
            return Err(dangling());
        }
        Ok(Operation {
            process,
            invoked_ns,
            returned_ns,
            argument: value(argument)?,
            observed: value(observed)?,
            key,
            invoke_line,
            complete_line,
            f,
            node: small_id(node, self.nodes)?,
            error_kind: small_id(error_kind, self.error_kinds)?,
            outcome,
        })
    }
}
