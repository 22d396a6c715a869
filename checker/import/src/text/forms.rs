//! Streams EDN and drops a last form that is truncated.
//!
//! Forms are passed on once they are complete. The remainder at end of file is given to the EDN
//! parser. If the parser runs out of input, the file was truncated, and the fragment is dropped and
//! reported. Any other remainder is passed on unchanged, for the reader to reject.

use std::io::{self, Read};

use squall_history::TruncatedLine;
use squall_history::read::LINE_BYTES_MAX;
use squall_history::scanner::json_string_len;

use super::{ReadDiagnostics, read_next_chunk};
use crate::edn::reader::{EdnItem, EdnReader};

/// A reader that passes EDN through, but drops the last form if the file ends in the middle of it.
pub(super) struct TruncatedEdnFilter<S> {
    source: S,
    diagnostics: ReadDiagnostics,
    input: Vec<u8>,
    /// Number of bytes of `input` that have been passed on to the caller.
    consumed: usize,
    /// Offset in `input` of the end of the last complete form.
    complete: usize,
    /// Number of bytes of `input` that have been scanned.
    scanned: usize,
    /// Number of the line on which the last complete form ends.
    line: u64,
    ended: bool,
    depth: usize,
    /// The closing bracket of the vector or list that encloses all forms, if there is one.
    closer: Option<u8>,
    is_passthrough: bool,
}

impl<S: Read> TruncatedEdnFilter<S> {
    pub(super) fn new(source: S, diagnostics: &ReadDiagnostics) -> TruncatedEdnFilter<S> {
        TruncatedEdnFilter {
            source,
            diagnostics: diagnostics.clone(),
            input: Vec::new(),
            consumed: 0,
            complete: 0,
            scanned: 0,
            line: 1,
            ended: false,
            depth: 0,
            closer: None,
            is_passthrough: false,
        }
    }

    fn fill(&mut self) -> io::Result<()> {
        self.input.drain(..self.consumed);
        self.complete -= self.consumed;
        self.scanned -= self.consumed;
        self.consumed = 0;
        self.ended = !read_next_chunk(&mut self.source, &mut self.input)?;
        if !self.is_passthrough {
            self.scan_forms();
        }
        if self.input.len() - self.complete > LINE_BYTES_MAX {
            self.is_passthrough = true;
        }
        if self.is_passthrough {
            self.complete = self.input.len();
            self.scanned = self.complete;
        } else if self.ended {
            self.handle_trailing_bytes();
        }
        Ok(())
    }

    /// Scans the new input and advances `complete` to the end of the last complete form.
    fn scan_forms(&mut self) {
        let base = |closer: Option<u8>| usize::from(closer.is_some());
        let mut complete = self.complete;
        while let Some(&byte) = self.input.get(self.scanned) {
            let rest = &self.input[self.scanned..];
            let length = match byte {
                b'"' => json_string_len(rest),
                b';' => memchr::memchr(b'\n', rest),
                b'#' | b'/' | b'`' if self.depth == base(self.closer) => match comment_length(rest)
                {
                    Some(length) => {
                        self.input[self.scanned..][..length].fill(b' ');
                        Some(length)
                    }
                    None if rest.len() == 1 || (is_comment(rest) && !self.ended) => None,
                    None => Some(1),
                },
                b'\\' => (rest.len() > 1).then_some(2),
                b'[' | b'(' if self.depth == 0 => {
                    self.closer = Some(if byte == b'[' { b']' } else { b')' });
                    self.depth = 1;
                    complete = self.scanned + 1;
                    Some(1)
                }
                b'[' | b'(' | b'{' => {
                    self.depth += 1;
                    Some(1)
                }
                b']' | b')' | b'}' => {
                    self.depth = self.depth.saturating_sub(1);
                    if self.depth == 0 {
                        self.closer = None;
                    }
                    if self.depth == base(self.closer) {
                        complete = self.scanned + 1;
                    }
                    Some(1)
                }
                _ => Some(1),
            };
            match length {
                Some(length) => self.scanned += length,
                None => break,
            }
        }
        self.line +=
            memchr::memchr_iter(b'\n', &self.input[self.complete..complete]).count() as u64;
        self.complete = complete;
    }

    /// Handles the bytes after the last complete form of the file.
    fn handle_trailing_bytes(&mut self) {
        let rest = &self.input[self.complete..];
        let mut reader = EdnReader::new(rest, 1);
        match reader.read_item(None, 0) {
            Ok(EdnItem::Eof) if self.closer.is_some() => {
                self.diagnostics.add_note("the file is truncated: its closing bracket is missing")
            }
            // The parser ran out of input, so the form is truncated. But a form that contains a
            // second operation is malformed rather than truncated.
            Err(_)
                if matches!(reader.peek(), Ok(None))
                    && memchr::memmem::find_iter(rest, b":type").count() < 2 =>
            {
                let blank = rest.len() - rest.trim_ascii_start().len();
                let line = self.line + memchr::memchr_iter(b'\n', &rest[..blank]).count() as u64;
                let bytes = rest.trim_ascii().len();
                self.diagnostics.set_truncated_line(TruncatedLine { line, bytes });
                self.input.truncate(self.complete + blank);
            }
            Ok(_) | Err(_) => {
                self.complete = self.input.len();
                return;
            }
        }
        if let Some(closer) = self.closer.take() {
            // The newline ends any comment that would otherwise hide the bracket.
            self.input.extend_from_slice(&[b'\n', closer]);
        }
        self.complete = self.input.len();
    }
}

impl<S: Read> Read for TruncatedEdnFilter<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.consumed == self.complete && !self.ended {
            self.fill()?;
        }
        let count = buffer.len().min(self.complete - self.consumed);
        buffer[..count].copy_from_slice(&self.input[self.consumed..][..count]);
        self.consumed += count;
        Ok(count)
    }
}

/// Returns whether `bytes` starts with a non-EDN comment, such as `# recorded on staging`.
fn is_comment(bytes: &[u8]) -> bool {
    matches!(bytes, [b'#', b' ' | b'\t' | b'!', ..] | [b'/', b'/', ..] | [b'`', b'`', b'`', ..])
}

/// Returns the length of the comment line, such as `# recorded on staging`, at the start of
/// `bytes`, without the newline. Returns `None` if there is no such comment or its newline is
/// missing.
fn comment_length(bytes: &[u8]) -> Option<usize> {
    is_comment(bytes).then(|| memchr::memchr(b'\n', bytes)).flatten()
}
