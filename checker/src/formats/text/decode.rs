//! Decodes a file to plain UTF-8: decompresses gzip, converts UTF-16 and strips a byte order mark.

use std::io::{self, BufReader, ErrorKind, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use flate2::bufread::MultiGzDecoder;

use super::latin1::{Latin1Reader, has_local_encoding};
use super::{ByteSource, PeekedSource, ReadDiagnostics};
use crate::history::binary::MAGIC;

const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];
const UTF8_BOM: &[u8] = &[0xef, 0xbb, 0xbf];

/// Maximum number of encoding layers to remove. Gzipped UTF-16 has two, and three if gzipped again.
const LAYERS_MAX: usize = 4;

/// Buffer size for compressed or UTF-16 input.
const READ_BYTES: usize = 64 << 10;

/// A gzip file may decompress to this many bytes, plus [`EXPANSION_MAX`] per compressed byte.
const BASE_ALLOWANCE_BYTES: u64 = 64 << 20;

/// Maximum decompression ratio. Histories compress by a factor of 10 to 100. Blank lines or
/// comments compress further, and a small file of them would keep a reader busy for minutes.
const EXPANSION_MAX: u64 = 200;

/// For a gzip file inside another gzip file: the number of bytes that the outer one may always
/// decompress to. Beyond that, [`INNER_EXPANSION_MAX`] applies.
///
/// Gzipped data hardly compresses a second time. The exception is a long series of empty archives,
/// which would be slow to read.
const NESTED_GZIP_BASE_BYTES: u64 = 1 << 20;
const INNER_EXPANSION_MAX: u64 = 20;

/// Maximum number of consecutive white-space bytes that a gzip file may decompress to. Empty lines
/// are the slowest input to read, so they have their own limit.
const BLANK_BYTES_MAX: usize = 4 << 20;

/// Wraps the source in the decoders that are needed to yield plain UTF-8.
pub(super) fn decode_to_utf8<'a>(
    mut text: PeekedSource<'a>,
    diagnostics: &ReadDiagnostics,
) -> io::Result<PeekedSource<'a>> {
    // Counts only the outermost gzip stream, so that compressing twice does not multiply the limit.
    let mut packed_bytes: Option<Arc<AtomicU64>> = None;
    for _ in 0..LAYERS_MAX {
        let head = &text.head;
        let source: ByteSource<'a> = if head.starts_with(&MAGIC) {
            break;
        } else if head.starts_with(GZIP_MAGIC) {
            let count = Arc::new(AtomicU64::new(0));
            let outer = packed_bytes.clone();
            let packed_bytes = packed_bytes.get_or_insert_with(|| count.clone()).clone();
            let packed =
                CountingReader { source: text.into_source(), count, outermost_count: outer };
            Box::new(GzipReader {
                source: MultiGzDecoder::new(BufReader::with_capacity(READ_BYTES, packed)),
                compressed_bytes: packed_bytes,
                decompressed_bytes: 0,
                consecutive_blank_bytes: 0,
                diagnostics: diagnostics.clone(),
                ended: false,
            })
        } else if let Some(order) = detect_utf16(head) {
            diagnostics.add_note("the file was decoded as UTF-16");
            Box::new(Utf16Reader::new(text.into_source(), order))
        } else {
            break;
        };
        text = PeekedSource::peek(source)?;
    }
    if text.head.starts_with(GZIP_MAGIC) {
        return Err(io::Error::other(format!(
            "the file has more than {LAYERS_MAX} nested layers of gzip; decompress it first"
        )));
    }
    if text.head.starts_with(UTF8_BOM) {
        text.head.drain(..UTF8_BOM.len());
    }
    if has_local_encoding(&text.head) && !text.head.starts_with(&MAGIC) {
        diagnostics.add_note("the bytes that are not UTF-8 were decoded as Latin-1");
        text = PeekedSource::peek(Box::new(Latin1Reader::new(text.into_source())))?;
    }
    let has = |byte| memchr::memchr(byte, &text.head).is_some();
    if has(b'\r') && !has(b'\n') && !text.head.starts_with(&MAGIC) {
        text = PeekedSource::peek(Box::new(CrToLfReader(text.into_source())))?;
    }
    Ok(text)
}

/// A reader that converts classic Mac OS line endings (a lone carriage return) to newlines.
struct CrToLfReader<S>(S);

impl<S: Read> Read for CrToLfReader<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        buffer[..count].iter_mut().filter(|byte| **byte == b'\r').for_each(|byte| *byte = b'\n');
        Ok(count)
    }
}

fn decompression_limit_error(max_ratio: u64) -> io::Error {
    io::Error::other(format!(
        "the gzip file expands to more than {max_ratio} times its size, which exceeds the \
         decompression limit; if it really is a history, type `gzip -dc FILE | squall check -`"
    ))
}

/// A reader that counts the compressed bytes of a gzip stream.
struct CountingReader<S> {
    source: S,
    count: Arc<AtomicU64>,
    /// For a gzip stream inside another one: the compressed bytes read from the file itself so far.
    outermost_count: Option<Arc<AtomicU64>>,
}

impl<S: Read> Read for CountingReader<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.source.read(buffer)?;
        let total = self.count.fetch_add(count as u64, Ordering::Relaxed);
        let outer = self.outermost_count.as_ref().map(|outer| outer.load(Ordering::Relaxed));
        if outer.is_some_and(|outer| total > NESTED_GZIP_BASE_BYTES + INNER_EXPANSION_MAX * outer) {
            return Err(decompression_limit_error(INNER_EXPANSION_MAX));
        }
        Ok(count)
    }
}

/// A gzip decoder with expansion limits. A truncated file ends normally, with a note for the user.
struct GzipReader<S> {
    source: MultiGzDecoder<S>,
    compressed_bytes: Arc<AtomicU64>,
    decompressed_bytes: u64,
    /// Number of white-space bytes decompressed in a row. Only reads that are entirely blank count.
    consecutive_blank_bytes: usize,
    diagnostics: ReadDiagnostics,
    ended: bool,
}

impl<S: io::BufRead> Read for GzipReader<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.ended {
            return Ok(0);
        }
        match self.source.read(buffer) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                self.ended = true;
                self.diagnostics.add_note("the gzip file is truncated");
                Ok(0)
            }
            Err(error)
                if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::InvalidData) =>
            {
                Err(io::Error::new(error.kind(), format!("the gzip file is corrupt: {error}")))
            }
            Ok(count) => {
                // In UTF-16, each white space byte comes with a zero byte.
                let is_blank = |byte: &u8| byte.is_ascii_whitespace() || *byte == 0;
                let is_blank = buffer[..count].iter().all(is_blank);
                self.consecutive_blank_bytes =
                    if is_blank { self.consecutive_blank_bytes + count } else { 0 };
                if self.consecutive_blank_bytes > BLANK_BYTES_MAX {
                    return Err(io::Error::other(format!(
                        "the gzip file expands to more than {} MiB of consecutive whitespace",
                        BLANK_BYTES_MAX >> 20
                    )));
                }
                self.decompressed_bytes += count as u64;
                let packed_bytes = self.compressed_bytes.load(Ordering::Relaxed);
                if self.decompressed_bytes > BASE_ALLOWANCE_BYTES + EXPANSION_MAX * packed_bytes {
                    return Err(decompression_limit_error(EXPANSION_MAX));
                }
                Ok(count)
            }
            error => error,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Utf16ByteOrder {
    LittleEndian,
    BigEndian,
}

/// Returns the byte order if the file is UTF-16. Without a byte order mark, it is detected from
/// leading ASCII characters, since histories start with brackets, quotes or digits.
fn detect_utf16(head: &[u8]) -> Option<Utf16ByteOrder> {
    let is_ascii = |byte: u8| matches!(byte, b'\t' | b'\n' | b'\r' | 0x20..=0x7e);
    match *head {
        // No text starts with NUL, so this is the UTF-32 byte order mark.
        [0xff, 0xfe, 0, 0, ..] => None,
        [0xff, 0xfe, ..] => Some(Utf16ByteOrder::LittleEndian),
        [0xfe, 0xff, ..] => Some(Utf16ByteOrder::BigEndian),
        [first, 0, second, 0, ..] if is_ascii(first) && is_ascii(second) => {
            Some(Utf16ByteOrder::LittleEndian)
        }
        [0, first, 0, second, ..] if is_ascii(first) && is_ascii(second) => {
            Some(Utf16ByteOrder::BigEndian)
        }
        _ => None,
    }
}

/// A reader that converts UTF-16 to UTF-8. An unpaired surrogate becomes U+FFFD.
struct Utf16Reader<S> {
    source: S,
    order: Utf16ByteOrder,
    /// Input that is not decoded yet: an odd byte, or the first half of a surrogate pair.
    raw: Vec<u8>,
    text: Vec<u8>,
    consumed: usize,
    begun: bool,
    ended: bool,
}

impl<S: Read> Utf16Reader<S> {
    fn new(source: S, order: Utf16ByteOrder) -> Utf16Reader<S> {
        Utf16Reader {
            source,
            order,
            raw: Vec::new(),
            text: Vec::new(),
            consumed: 0,
            begun: false,
            ended: false,
        }
    }

    /// Decodes the next block of input. Returns `false` at end of file.
    fn fill(&mut self) -> io::Result<bool> {
        let wanted = (READ_BYTES - self.raw.len()) as u64;
        let is_end = self.source.by_ref().take(wanted).read_to_end(&mut self.raw)? == 0;
        let unit = |pair: &[u8]| match (self.order, pair) {
            (Utf16ByteOrder::LittleEndian, &[low, high])
            | (Utf16ByteOrder::BigEndian, &[high, low]) => u16::from_le_bytes([low, high]),
            _ => 0,
        };
        // A truncated file may end in an odd byte, which is dropped.
        let mut whole = self.raw.len() & !1;
        let is_first_half = |unit: u16| (0xd800..0xdc00).contains(&unit);
        if !is_end && whole >= 2 && is_first_half(unit(&self.raw[whole - 2..whole])) {
            whole -= 2;
        }
        let characters = char::decode_utf16(self.raw[..whole].chunks(2).map(unit));
        let text: String =
            characters.map(|character| character.unwrap_or(char::REPLACEMENT_CHARACTER)).collect();
        let text =
            if self.begun { text.as_str() } else { text.strip_prefix('\u{feff}').unwrap_or(&text) };
        self.begun = true;
        self.text.clear();
        self.text.extend_from_slice(text.as_bytes());
        self.consumed = 0;
        self.raw.drain(..whole);
        Ok(!is_end)
    }
}

impl<S: Read> Read for Utf16Reader<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.consumed == self.text.len() && !self.ended {
            self.ended = !self.fill()?;
        }
        let count = buffer.len().min(self.text.len() - self.consumed);
        buffer[..count].copy_from_slice(&self.text[self.consumed..][..count]);
        self.consumed += count;
        Ok(count)
    }
}
