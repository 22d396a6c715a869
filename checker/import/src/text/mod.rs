//! Stream adapters that turn any input file into the plain UTF-8 lines that the readers expect.
//!
//! [`decode`] decompresses gzip and converts UTF-16, [`objects`] reformats any JSON as one object
//! per line, and [`forms`] drops a truncated last EDN form. All of them stream in a few buffers and
//! preserve line numbers. [`ReadDiagnostics`] records what they changed or found missing.

mod decode;
mod diagnostics;
mod forms;
mod numbered;
mod objects;
mod raw_bytes;
mod tail;
mod wrapper;

use std::io::{self, Cursor, Read};

pub(super) use self::decode::decoder;
pub(super) use self::diagnostics::{
    FileOrigin, ImportAmbiguities, ReadDiagnostics, SkippedLineKind,
};
use self::forms::TruncatedEdnFilter;
pub(super) use self::numbered::strip_line_numbers;
use self::objects::JsonLinesAdapter;
pub(super) use self::objects::{float_to_integer, has_log_prefix, replace_non_finite};
pub(super) use self::tail::FileTail;

/// Number of leading bytes that are buffered to detect the format.
const HEAD_BYTES: usize = 64 << 10;

/// A boxed reader that can be sent to another thread.
pub(super) type ByteSource<'a> = Box<dyn Read + Send + 'a>;

/// Range of read sizes. Reads start small for short files and grow for long ones.
const READ_BYTES: std::ops::RangeInclusive<usize> = (8 << 10)..=(256 << 10);

/// Appends more bytes from `source` to `input`, doubling the read size. Returns `false` at end of
/// file.
fn read_next_chunk(source: &mut impl Read, input: &mut Vec<u8>) -> io::Result<bool> {
    let begin = input.len();
    // Read at least as much as is buffered, so that a long form is not moved and rescanned many
    // times.
    let wanted = input.capacity().clamp(*READ_BYTES.start(), *READ_BYTES.end()).max(begin);
    input.resize(begin + wanted, 0);
    let count = loop {
        match source.read(&mut input[begin..]) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            other => break other,
        }
    };
    input.truncate(begin + *count.as_ref().unwrap_or(&0));
    Ok(count? > 0)
}

/// A byte source whose first bytes are buffered for format detection.
pub(super) struct PeekedSource<'a> {
    /// The first bytes, or the whole file if it is short.
    pub(super) head: Vec<u8>,
    rest: ByteSource<'a>,
}

impl<'a> PeekedSource<'a> {
    /// Opens a source, decompressing it and converting it to UTF-8 as needed.
    ///
    /// # Errors
    /// Fails if the first bytes cannot be read.
    pub(super) fn open(
        source: impl Read + Send + 'a,
        diagnostics: &ReadDiagnostics,
    ) -> io::Result<PeekedSource<'a>> {
        decode::decode_to_utf8(PeekedSource::peek(Box::new(source))?, diagnostics)
    }

    /// Wraps bytes that are entirely in memory.
    pub(super) fn from_bytes(head: Vec<u8>) -> PeekedSource<'static> {
        PeekedSource { head, rest: Box::new(io::empty()) }
    }

    /// Reformats JSON as one object per line, without adding missing timestamps.
    ///
    /// # Errors
    /// Fails if the first bytes cannot be read.
    pub(super) fn into_json_lines_without_adding_times(
        self,
        diagnostics: &ReadDiagnostics,
    ) -> io::Result<PeekedSource<'a>> {
        PeekedSource::peek(Box::new(
            JsonLinesAdapter::new(self.into_source(), diagnostics).without_synthetic_times(),
        ))
    }

    /// Reformats JSON as one object per line, and adds timestamps if the events have none.
    ///
    /// # Errors
    /// Fails if the first bytes cannot be read.
    pub(super) fn into_json_lines(
        self,
        diagnostics: &ReadDiagnostics,
    ) -> io::Result<PeekedSource<'a>> {
        PeekedSource::peek(Box::new(JsonLinesAdapter::new(self.into_source(), diagnostics)))
    }

    /// Returns this source without its last EDN form if the file ends in the middle of that form.
    ///
    /// # Errors
    /// Fails if the first bytes cannot be read.
    pub(super) fn drop_truncated_last_edn_form(
        self,
        diagnostics: &ReadDiagnostics,
    ) -> io::Result<PeekedSource<'a>> {
        PeekedSource::peek(Box::new(TruncatedEdnFilter::new(self.into_source(), diagnostics)))
    }

    /// Buffers the first bytes of a source without decoding it.
    ///
    /// # Errors
    /// Fails if the first bytes cannot be read.
    pub(super) fn peek(mut source: ByteSource<'a>) -> io::Result<PeekedSource<'a>> {
        // Most files are short, but an empty buffer would cause many tiny reads.
        let mut head = Vec::with_capacity(*READ_BYTES.start());
        source.by_ref().take(HEAD_BYTES as u64).read_to_end(&mut head)?;
        Ok(PeekedSource { head, rest: source })
    }

    /// Returns a reader over all bytes, including the buffered ones.
    pub(super) fn into_source(self) -> ByteSource<'a> {
        Box::new(Cursor::new(self.head).chain(self.rest))
    }
}
