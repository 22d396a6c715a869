//! Keeps the bytes that are not UTF-8 through parsers that need UTF-8.

use std::borrow::Cow;
use std::io::{self, BufRead, BufReader, Cursor, Read};

use squall_history::escape::{escape_raw_bytes, raw_byte};

use super::ReadDiagnostics;

const BLOCK_BYTES: u64 = 64 << 10;

/// The most bytes of a UTF-8 character after its first.
const CONTINUATION_BYTES_MAX: usize = 3;

/// A reader that applies [`escape_raw_bytes`].
pub(super) struct RawByteEscaper<S> {
    source: BufReader<S>,
    block: Cursor<Vec<u8>>,
    diagnostics: ReadDiagnostics,
}

impl<S: Read> RawByteEscaper<S> {
    pub(super) fn new(source: S, diagnostics: &ReadDiagnostics) -> RawByteEscaper<S> {
        let diagnostics = diagnostics.clone();
        RawByteEscaper { source: BufReader::new(source), block: Cursor::default(), diagnostics }
    }

    /// Reads a block that ends between two characters.
    fn read_block(&mut self) -> io::Result<()> {
        self.block.set_position(0);
        let block = self.block.get_mut();
        block.clear();
        self.source.by_ref().take(BLOCK_BYTES).read_to_end(block)?;
        for _ in 0..CONTINUATION_BYTES_MAX {
            let Some(byte @ 0x80..0xc0) = self.source.fill_buf()?.first().copied() else { break };
            block.push(byte);
            self.source.consume(1);
        }
        if let Cow::Owned(escaped) = escape_raw_bytes(block) {
            self.diagnostics
                .add_note(r"the file has bytes that are not UTF-8, which are shown like `\xE9`");
            if escaped
                .split_inclusive('\\')
                .any(|it| it.ends_with('\\') && it.chars().nth_back(1).and_then(raw_byte).is_some())
            {
                self.diagnostics.note_backslash_after_raw_byte();
            }
            *block = escaped.into_bytes();
        }
        Ok(())
    }
}

impl<S: Read> Read for RawByteEscaper<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.block.fill_buf()?.is_empty() {
            self.read_block()?;
        }
        self.block.read(buffer)
    }
}
