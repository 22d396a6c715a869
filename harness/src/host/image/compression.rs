//! Detects and undoes the compression of a layer or of a whole image archive.

use std::io::{self, BufRead, Read};

use anyhow::{Context, Result, bail};
use flate2::bufread::MultiGzDecoder;
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

/// The largest zstd window that container engines accept.
const ZSTD_WINDOW_BYTES_MAX: u64 = 1 << 29;

/// A compression format that container engines read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BlobCompression {
    Gzip,
    Zstd,
    /// A format that Squall only recognizes, by the name of the program that writes it.
    Unsupported(&'static str),
}

impl BlobCompression {
    /// Returns the format of a file that starts with `head`, or `None` if it is not compressed.
    pub(super) fn detect(head: &[u8]) -> Option<BlobCompression> {
        match head {
            [0x1f, 0x8b, ..] => Some(BlobCompression::Gzip),
            // A data frame or a skippable frame (RFC 8878, section 3.1).
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
                Some(BlobCompression::Zstd)
            }
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Some(BlobCompression::Unsupported("xz")),
            [b'B', b'Z', b'h', _, b'1', b'A', b'Y', b'&', b'S', b'Y', ..] => {
                Some(BlobCompression::Unsupported("bzip2"))
            }
            _ => None,
        }
    }
}

/// Returns a reader that decompresses `blob` if it is gzip or zstd, and passes it through if it is
/// not compressed.
pub(super) fn decompress<'a>(mut blob: impl BufRead + 'a) -> Result<Box<dyn Read + 'a>> {
    let head = blob.fill_buf().context("cannot read the start of the archive")?;
    Ok(match BlobCompression::detect(head) {
        Some(BlobCompression::Gzip) => Box::new(MultiGzDecoder::new(blob)),
        Some(BlobCompression::Zstd) => Box::new(MultiFrameZstdReader::new(blob)),
        Some(BlobCompression::Unsupported(format)) => {
            bail!("it is compressed with {format}, but Squall reads only gzip and zstd")
        }
        None => Box::new(blob),
    })
}

/// Decodes all frames of a zstd stream, whereas `ruzstd`'s own reader stops after the first.
/// `zstd:chunked` layers have a frame per file, and keep their index in skippable frames.
struct MultiFrameZstdReader<R> {
    source: R,
    decoder: FrameDecoder,
}

impl<R: BufRead> MultiFrameZstdReader<R> {
    fn new(source: R) -> MultiFrameZstdReader<R> {
        let mut decoder = FrameDecoder::new();
        decoder.set_max_window_size(ZSTD_WINDOW_BYTES_MAX);
        MultiFrameZstdReader { source, decoder }
    }

    /// Reads the header of the next data frame. Returns false at the end of the stream.
    fn start_next_frame(&mut self) -> io::Result<bool> {
        while !self.source.fill_buf()?.is_empty() {
            match self.decoder.reset(&mut self.source) {
                Ok(()) => return Ok(true),
                Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                    length,
                    ..
                })) => {
                    let mut skipped = self.source.by_ref().take(length.into());
                    if io::copy(&mut skipped, &mut io::sink())? < length.into() {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                }
                Err(error) => return Err(io::Error::other(error)),
            }
        }
        Ok(false)
    }
}

impl<R: BufRead> Read for MultiFrameZstdReader<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.decoder.can_collect() == 0 {
            // A decoder that has not seen a frame yet also counts as finished.
            if self.decoder.is_finished() && !self.start_next_frame()? {
                return Ok(0);
            }
            self.decoder
                .decode_blocks(&mut self.source, BlockDecodingStrategy::UptoBlocks(1))
                .map_err(io::Error::other)?;
        }
        self.decoder.read(into)
    }
}
