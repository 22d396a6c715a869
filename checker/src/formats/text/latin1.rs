//! Reads the bytes that are not UTF-8 as Latin-1. Whatever the true encoding, different texts stay
//! different, which is all that a verdict needs.

use std::borrow::Cow;
use std::io::{self, BufRead, BufReader, Cursor, Read};

use crate::formats::detect::has_squall_header;
use crate::formats::non_history::describe_known_file_type;
use crate::history::read::LINE_BYTES_MAX;

pub(in crate::formats) fn decode_mixed_text(bytes: &[u8]) -> Cow<'_, str> {
    std::str::from_utf8(bytes).map(Cow::Borrowed).unwrap_or_else(|_| {
        let characters = bytes
            .utf8_chunks()
            .flat_map(|it| it.valid().chars().chain(it.invalid().iter().copied().map(char::from)));
        characters.collect()
    })
}

/// Returns whether the start of a file is text, but not UTF-8.
pub(super) fn has_local_encoding(head: &[u8]) -> bool {
    std::str::from_utf8(head).is_err_and(|it| it.error_len().is_some())
        && !head.contains(&0)
        && !has_squall_header(head)
        && describe_known_file_type(head).is_none()
}

/// A reader that decodes one line at a time.
pub(super) struct Latin1Reader<S> {
    source: BufReader<S>,
    decoded: Cursor<String>,
}

impl<S: Read> Latin1Reader<S> {
    pub(super) fn new(source: S) -> Latin1Reader<S> {
        Latin1Reader { source: BufReader::new(source), decoded: Cursor::default() }
    }
}

impl<S: Read> Read for Latin1Reader<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.decoded.fill_buf()?.is_empty() {
            let mut line = Vec::new();
            self.source.by_ref().take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line)?;
            self.decoded = Cursor::new(decode_mixed_text(&line).into_owned());
        }
        self.decoded.read(buffer)
    }
}
