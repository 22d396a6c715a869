//! Streams EDN and drops a last form that is truncated.
//!
//! Forms are passed on once they are complete. The remainder at end of file is given to the EDN
//! parser. If the parser runs out of input, the file was truncated, and the fragment is dropped and
//! reported. Any other remainder is passed on unchanged, for the reader to reject.

use std::io::{self, Read};

use super::{Findings, read_more};
use crate::formats::edn::reader::{Item, Reader};
use crate::history::CutLine;
use crate::history::read::LINE_BYTES_MAX;
use crate::scanner::text_length;

/// A reader of EDN that ends after the last complete form.
pub(super) struct Forms<S> {
    source: S,
    findings: Findings,
    input: Vec<u8>,
    /// Offsets in `input`: bytes passed on, end of the last complete form, and bytes scanned.
    given: usize,
    whole: usize,
    seen: usize,
    /// Line number at offset `complete`.
    line: u64,
    ended: bool,
    depth: usize,
    /// The closing bracket of the vector or list that encloses all forms, if there is one.
    closer: Option<u8>,
    gave_up: bool,
}

impl<S: Read> Forms<S> {
    pub(super) fn new(source: S, findings: &Findings) -> Forms<S> {
        Forms {
            source,
            findings: findings.clone(),
            input: Vec::new(),
            given: 0,
            whole: 0,
            seen: 0,
            line: 1,
            ended: false,
            depth: 0,
            closer: None,
            gave_up: false,
        }
    }

    fn fill(&mut self) -> io::Result<()> {
        self.input.drain(..self.given);
        self.whole -= self.given;
        self.seen -= self.given;
        self.given = 0;
        self.ended = !read_more(&mut self.source, &mut self.input)?;
        if !self.gave_up {
            self.look();
        }
        if self.input.len() - self.whole > LINE_BYTES_MAX {
            self.gave_up = true;
        }
        if self.gave_up {
            self.whole = self.input.len();
            self.seen = self.whole;
        } else if self.ended {
            self.end();
        }
        Ok(())
    }

    /// Scans the new input and advances `complete` to the end of the last complete form.
    fn look(&mut self) {
        let base = |closer: Option<u8>| usize::from(closer.is_some());
        let mut whole = self.whole;
        while let Some(&byte) = self.input.get(self.seen) {
            let rest = &self.input[self.seen..];
            let length = match byte {
                b'"' => text_length(rest),
                b';' => memchr::memchr(b'\n', rest),
                b'#' | b'/' | b'`' if self.depth == base(self.closer) => match comment_length(rest)
                {
                    Some(length) => {
                        self.input[self.seen..][..length].fill(b' ');
                        Some(length)
                    }
                    None if rest.len() == 1 || (is_comment(rest) && !self.ended) => None,
                    None => Some(1),
                },
                b'\\' => (rest.len() > 1).then_some(2),
                b'[' | b'(' if self.depth == 0 => {
                    self.closer = Some(if byte == b'[' { b']' } else { b')' });
                    self.depth = 1;
                    whole = self.seen + 1;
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
                        whole = self.seen + 1;
                    }
                    Some(1)
                }
                _ => Some(1),
            };
            match length {
                Some(length) => self.seen += length,
                None => break,
            }
        }
        self.line += memchr::memchr_iter(b'\n', &self.input[self.whole..whole]).count() as u64;
        self.whole = whole;
    }

    /// Handles the bytes after the last complete form of the file.
    fn end(&mut self) {
        let rest = &self.input[self.whole..];
        let mut reader = Reader::new(rest, 1);
        match reader.item(None, 0) {
            Ok(Item::End) if self.closer.is_some() => {
                self.findings.note("the file is truncated: its closing bracket is missing")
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
                self.findings.cut(CutLine { line, bytes });
                self.input.truncate(self.whole + blank);
            }
            Ok(_) | Err(_) => {
                self.whole = self.input.len();
                return;
            }
        }
        if let Some(closer) = self.closer.take() {
            // The newline ends any comment that would otherwise hide the bracket.
            self.input.extend_from_slice(&[b'\n', closer]);
        }
        self.whole = self.input.len();
    }
}

impl<S: Read> Read for Forms<S> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.given == self.whole && !self.ended {
            self.fill()?;
        }
        let count = into.len().min(self.whole - self.given);
        into[..count].copy_from_slice(&self.input[self.given..][..count]);
        self.given += count;
        Ok(count)
    }
}

/// Returns whether `bytes` starts with a non-EDN comment, such as `# recorded on staging`.
fn is_comment(bytes: &[u8]) -> bool {
    matches!(bytes, [b'#', b' ' | b'\t' | b'!', ..] | [b'/', b'/', ..] | [b'`', b'`', b'`', ..])
}

/// Returns the length of a non-EDN comment without its newline; `None` if there is no complete one.
fn comment_length(bytes: &[u8]) -> Option<usize> {
    is_comment(bytes).then(|| memchr::memchr(b'\n', bytes)).flatten()
}
