//! Decodes and validates a binary history, treating every byte as untrusted.

use std::io::{self, Read};

use serde::de::IgnoredAny;

use super::checksum::checksum;
use super::{CAS, MAGIC, OTHERS, PAIR, READ, ROW_BYTES, SECTION_ROWS, TEXT, VERSION, WRITE};
use crate::history::error::{ReadError, ReadErrorKind};
use crate::history::mark::Header;
use crate::history::names::Names;
use crate::history::operation::{Function, KeyId, NEVER_NS, Operation, Outcome, SmallId};
use crate::history::pairing::TIME_NS_MAX;
use crate::history::read::FORMAT_VERSION;
use crate::history::values::{DEPTH_MAX, ValueId, ValueTable};
use crate::history::{CutLine, History, Mark};
use crate::parallel;

/// Reads a binary history, on two threads if `threads` allows.
///
/// # Errors
/// If the source cannot be read, is truncated or corrupt, or was not written by
/// [`write_binary`](super::write_binary).
pub(crate) fn read(mut source: impl Read + Send, threads: usize) -> Result<History, ReadError> {
    history(&mut source, threads).map_err(|kind| ReadError {
        line: 1,
        column: None,
        operation: None,
        kind,
    })
}

type Result<T, E = ReadErrorKind> = std::result::Result<T, E>;

fn wrong(what: impl Into<String>) -> ReadErrorKind {
    ReadErrorKind::Binary(what.into())
}

fn history(source: &mut (impl Read + Send), threads: usize) -> Result<History> {
    let mut begin = [0; 12];
    exactly(source, &mut begin)?;
    let (magic, version) = begin.split_at(8);
    if magic != MAGIC {
        return Err(wrong("the file does not start with the expected magic bytes"));
    }
    let version = u32::from_le_bytes(version.try_into().expect("four bytes of twelve are left"));
    if version != VERSION {
        return Err(ReadErrorKind::FormatVersion { found: version, supported: VERSION });
    }
    let mut bytes = Vec::new();
    section(source, u64::MAX, &mut bytes)?;
    let mut history = Fields(&bytes).tables()?;
    let mut sections = Sections { limits: Limits::of(&history), source, bytes: Vec::new() };
    // Decoding reuses one buffer, but the history needs fresh memory. Its page faults cost as much
    // as all other work, so decoding and appending run on separate threads.
    if threads < 2 {
        while sections.next(&mut history.operations)? {}
    } else {
        let fill = |operations: &mut Vec<Operation>| {
            operations.clear();
            sections.next(operations)
        };
        parallel::relay(threads, fill, |operations| history.operations.append(operations))?;
    }
    if source.read(&mut [0])? > 0 {
        return Err(wrong("there is extra data after the end of the history"));
    }
    history.operations.shrink_to_fit();
    Ok(history)
}

fn exactly(source: &mut impl Read, into: &mut [u8]) -> Result<()> {
    source.read_exact(into).map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => wrong("the file is truncated"),
        _ => error.into(),
    })
}

/// Reads the sections that contain operations.
struct Sections<'a, S> {
    limits: Limits,
    source: &'a mut S,
    /// Reused buffer with the most recently read section.
    bytes: Vec<u8>,
}

impl<S: Read> Sections<'_, S> {
    /// Appends the operations of the next section. Returns false at the final, empty section.
    fn next(&mut self, operations: &mut Vec<Operation>) -> Result<bool> {
        section(self.source, (SECTION_ROWS * ROW_BYTES) as u64, &mut self.bytes)?;
        self.limits.operations(&self.bytes, operations)?;
        Ok(!self.bytes.is_empty())
    }
}

/// Reads a section of at most `bytes_max` bytes into `bytes`, and verifies its checksum.
fn section(source: &mut impl Read, bytes_max: u64, bytes: &mut Vec<u8>) -> Result<()> {
    let mut head = [0; 16];
    exactly(source, &mut head)?;
    let mut fields = Fields(&head);
    let (length, expected) = (fields.number()?, fields.number()?);
    if length > bytes_max {
        return Err(wrong("a section exceeds the maximum length"));
    }
    bytes.clear();
    // The buffer grows with the data actually read, not with the declared length.
    let count = source.take(length).read_to_end(bytes)?;
    if (count as u64) < length {
        return Err(wrong("the file is truncated"));
    }
    if checksum(bytes) != expected {
        return Err(wrong("checksum mismatch, so the file is corrupt"));
    }
    Ok(())
}

/// A value may expand to this many bytes of text, plus [`VALUE_EXPANSION_MAX`] for each byte of the
/// value table.
const VALUE_BYTES_FREE: usize = 1 << 20;
const VALUE_EXPANSION_MAX: usize = 16;

/// Size of a value once it is expanded to text.
#[derive(Clone, Copy)]
struct Extent {
    /// Nesting depth of pairs, which is limited because pairs are expanded recursively.
    depth: usize,
    /// Lower bound on the length of the text.
    bytes: usize,
}

/// Decodes little-endian fields from the front of a byte slice.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let (array, rest) =
            self.0.split_first_chunk::<N>().ok_or_else(|| wrong("a table is truncated"))?;
        self.0 = rest;
        Ok(*array)
    }

    fn number(&mut self) -> Result<u64> {
        self.array().map(u64::from_le_bytes)
    }

    fn text(&mut self) -> Result<&'a str> {
        let length = self.array().map(u32::from_le_bytes)? as usize;
        let (text, rest) =
            self.0.split_at_checked(length).ok_or_else(|| wrong("a table is truncated"))?;
        self.0 = rest;
        std::str::from_utf8(text).map_err(|_| wrong("a string is not valid UTF-8"))
    }

    fn tables(mut self) -> Result<History> {
        let mut history = History { lines: self.number()?, ..History::default() };
        let (line, bytes) = (self.number()?, self.number()?);
        if line != 0 {
            let bytes = usize::try_from(bytes).map_err(|_| {
                wrong(
                    "the byte count stored for the original history's truncated last line is too \
                     large",
                )
            })?;
            history.cut_line = Some(CutLine { line, bytes });
        }
        history.header = self.header()?;
        for _ in 0..self.number()? {
            let line = self.number()?;
            let text = self.text()?;
            let is_feed = history.feeds.take(text.as_bytes(), line);
            if is_feed.map_err(|_| wrong("a change feed line is invalid"))? {
                continue;
            }
            let event = serde_json::from_str(text)
                .map_err(|_| wrong("a nemesis or harness event is invalid"))?;
            history.marks.push(Mark { line, event });
        }
        for table in [
            &mut history.keys,
            &mut history.functions,
            &mut history.nodes,
            &mut history.error_kinds,
        ] {
            *table = self.names()?;
        }
        history.values = self.values()?;
        if self.0.is_empty() {
            Ok(history)
        } else {
            Err(wrong("there is extra data after the tables"))
        }
    }

    fn header(&mut self) -> Result<Option<Header>> {
        let text = self.text()?;
        if text.is_empty() {
            return Ok(None);
        }
        let header: Header =
            serde_json::from_str(text).map_err(|_| wrong("the header is invalid"))?;
        if header.squall_history != FORMAT_VERSION {
            return Err(ReadErrorKind::FormatVersion {
                found: header.squall_history,
                supported: FORMAT_VERSION,
            });
        }
        Ok(Some(header))
    }

    fn names(&mut self) -> Result<Names> {
        let mut names = Names::default();
        for place in 0..self.number()? {
            if names.intern(self.text()?) as u64 != place {
                return Err(wrong("a name table has a duplicate entry"));
            }
        }
        Ok(names)
    }

    fn values(&mut self) -> Result<ValueTable> {
        let mut values = ValueTable::default();
        let mut extents: Vec<Extent> = Vec::new();
        // A pair may refer to one value twice, so a few bytes could expand exponentially.
        let bytes_max = VALUE_BYTES_FREE + self.0.len() * VALUE_EXPANSION_MAX;
        for _ in 0..self.number()? {
            let (value, extent) = match self.array()? {
                [TEXT] => {
                    let json = self.text()?;
                    serde_json::from_str::<IgnoredAny>(json)
                        .map_err(|_| wrong("a value is not valid JSON"))?;
                    let value =
                        values.intern(json).map_err(|_| wrong("a value is nested too deeply"))?;
                    (value, Extent { depth: 0, bytes: json.len() })
                }
                [PAIR] => {
                    let [(first, one), (second, other)] =
                        [self.earlier_value(&extents)?, self.earlier_value(&extents)?];
                    let depth = one.depth.max(other.depth) + 1;
                    let bytes = one.bytes + other.bytes + "[,]".len();
                    (values.pair_of(first, second), Extent { depth, bytes })
                }
                _ => return Err(wrong("a value has an unknown type tag")),
            };
            if extent.bytes > bytes_max {
                return Err(wrong(
                    "a value would expand to far more than the size of the file, so the file is \
                     probably corrupt",
                ));
            }
            if extent.depth > DEPTH_MAX {
                return Err(wrong("a value is nested too deeply"));
            }
            if value.place() != Some(extents.len()) {
                return Err(wrong("a value is duplicated or is not in canonical form"));
            }
            extents.push(extent);
        }
        Ok(values)
    }

    /// Reads a value ID, which must be inline or refer to an earlier entry of the table.
    fn earlier_value(&mut self, extents: &[Extent]) -> Result<(ValueId, Extent)> {
        let value = known(ValueId::of_raw(self.number()? as i64), extents.len())
            .filter(|value| *value != ValueId::NONE);
        let value = value
            .ok_or_else(|| wrong("a pair of values refers to a value that is not in the file"))?;
        let inline = Extent { depth: usize::from(value.is_small_pair()), bytes: 1 };
        Ok((value, value.place().map_or(inline, |place| extents[place])))
    }
}

/// Returns `value` unless it refers to a table entry at or past `count`. This rules out cycles.
fn known(value: ValueId, count: usize) -> Option<ValueId> {
    let known = value.is_by_itself()
        || value == ValueId::NONE
        || value.place().is_some_and(|place| place < count);
    known.then_some(value)
}

/// Sizes of the tables that an operation may refer to, for validating its indices.
struct Limits {
    lines: u64,
    keys: usize,
    functions: usize,
    nodes: usize,
    error_kinds: usize,
    values: usize,
}

impl Limits {
    fn of(history: &History) -> Limits {
        Limits {
            lines: history.lines,
            keys: history.keys.len(),
            functions: history.functions.len(),
            nodes: history.nodes.len(),
            error_kinds: history.error_kinds.len(),
            values: history.values.len(),
        }
    }

    fn operations(&self, section: &[u8], operations: &mut Vec<Operation>) -> Result<()> {
        let (rows, rest) = section.as_chunks::<ROW_BYTES>();
        if !rest.is_empty() {
            return Err(wrong("a section ends in the middle of an operation"));
        }
        operations.reserve(rows.len());
        for row in rows {
            operations.push(self.operation(row)?);
        }
        Ok(())
    }

    fn operation(&self, row: &[u8; ROW_BYTES]) -> Result<Operation> {
        let mut fields = Fields(row);
        let (process, invoked_ns, returned_ns) =
            (fields.number()?, fields.number()?, fields.number()?);
        let (argument, observed) =
            (ValueId::of_raw(fields.number()? as i64), ValueId::of_raw(fields.number()? as i64));
        let mut four = || fields.array().map(u32::from_le_bytes);
        let (key, invoke_line, complete_line, what) = (four()?, four()?, four()?, four()?);
        let mut two = || fields.array().map(u16::from_le_bytes);
        let (node, error_kind) = (two()?, two()?);
        let outcome = match what >> 24 {
            0 => Outcome::Ok,
            1 => Outcome::Fail,
            2 => Outcome::Unknown,
            _ => return Err(wrong("an operation has an unknown outcome code")),
        };
        let never = returned_ns == NEVER_NS;
        if never != (outcome == Outcome::Unknown)
            || invoked_ns > TIME_NS_MAX
            || (!never && !(invoked_ns..=TIME_NS_MAX).contains(&returned_ns))
        {
            return Err(wrong("an operation's timestamps contradict each other or its outcome"));
        }
        if invoke_line == 0 || (complete_line == 0 && !never) {
            return Err(wrong("an operation has no line number"));
        }
        if u64::from(invoke_line.max(complete_line)) > self.lines {
            return Err(wrong("an operation's line number is past the end of the history"));
        }
        let names = || wrong("an operation refers to a name or value that does not exist");
        let value = |value| known(value, self.values).ok_or_else(names);
        let small = |number: u16, count: usize| match number.checked_sub(1).map(usize::from) {
            None => Ok(None),
            Some(place) if place < count => Ok(SmallId::new(place)),
            Some(_) => Err(names()),
        };
        let f = match what & 0x00ff_ffff {
            READ => Function::Read,
            WRITE => Function::Write,
            CAS => Function::Cas,
            other => {
                let place = (other - OTHERS) as usize;
                let id = SmallId::new(place).filter(|_| place < self.functions);
                Function::Other(id.ok_or_else(names)?)
            }
        };
        let key = KeyId::of_number(key);
        if key.is_some_and(|key| key.index() >= self.keys) || argument == ValueId::NONE {
            return Err(names());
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
            node: small(node, self.nodes)?,
            error_kind: small(error_kind, self.error_kinds)?,
            outcome,
        })
    }
}
