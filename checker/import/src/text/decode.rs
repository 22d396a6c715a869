//! Decodes a file to plain UTF-8: decompresses gzip, converts UTF-16 and strips a byte order mark.

use std::io::{self, BufReader, ErrorKind, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use encoding_rs_io::{DecodeReaderBytes, DecodeReaderBytesBuilder};
use flate2::bufread::MultiGzDecoder;
use squall_history::binary::MAGIC;

use super::raw_bytes::RawByteEscaper;
use super::{PeekedSource, ReadDiagnostics};
use crate::detect::has_squall_header;
use crate::non_history::describe_known_file_type;

const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];

/// Maximum number of layers of gzip to remove.
const LAYERS_MAX: usize = 4;

/// Buffer size for compressed input.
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
        if !text.head.starts_with(GZIP_MAGIC) {
            break;
        }
        let count = Arc::new(AtomicU64::new(0));
        let outer = packed_bytes.clone();
        let packed_bytes = packed_bytes.get_or_insert_with(|| count.clone()).clone();
        let packed = CountingReader { source: text.into_source(), count, outermost_count: outer };
        text = PeekedSource::peek(Box::new(GzipReader {
            source: MultiGzDecoder::new(BufReader::with_capacity(READ_BYTES, packed)),
            compressed_bytes: packed_bytes,
            decompressed_bytes: 0,
            consecutive_blank_bytes: 0,
            diagnostics: diagnostics.clone(),
            ended: false,
        }))?;
    }
    if text.head.starts_with(GZIP_MAGIC) {
        return Err(io::Error::other(format!(
            "the file has more than {LAYERS_MAX} nested layers of gzip; decompress it first"
        )));
    }
    if text.head.starts_with(&MAGIC) || describe_known_file_type(&text.head).is_some() {
        return Ok(text);
    }
    text = PeekedSource::peek(Box::new(decoder(text.into_source())))?;
    // Squall writes UTF-8, so any other byte in its own history is damage.
    if !has_squall_header(&text.head) {
        text = PeekedSource::peek(Box::new(RawByteEscaper::new(text.into_source(), diagnostics)))?;
    }
    let has = |byte| memchr::memchr(byte, &text.head).is_some();
    if has(b'\r') && !has(b'\n') {
        text = PeekedSource::peek(Box::new(CrToLfReader(text.into_source())))?;
    }
    Ok(text)
}

/// Removes a byte order mark, and converts the text to UTF-8 if that is the mark of UTF-16.
pub(crate) fn decoder<S: Read>(source: S) -> DecodeReaderBytes<S, Vec<u8>> {
    DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(source)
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
