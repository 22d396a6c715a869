//! Keeps the last bytes of a file while it is read, which show what a truncated line was.

use std::io::{self, Read};
use std::sync::{Arc, Mutex, PoisonError};

use super::{ByteSource, PeekedSource};

const TAIL_BYTES: usize = 1 << 10;

#[derive(Clone, Default)]
pub(crate) struct FileTail(Arc<Mutex<Vec<u8>>>);

impl FileTail {
    pub(crate) fn follow<'a>(&self, text: PeekedSource<'a>) -> PeekedSource<'a> {
        self.append(&text.head);
        PeekedSource {
            head: text.head,
            rest: Box::new(TailReader { source: text.rest, tail: self.clone() }),
        }
    }

    fn append(&self, bytes: &[u8]) {
        let mut tail = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        tail.extend_from_slice(&bytes[bytes.len().saturating_sub(TAIL_BYTES)..]);
        let n_old = tail.len().saturating_sub(TAIL_BYTES);
        tail.drain(..n_old);
    }

    /// Returns up to `length` bytes of the last line.
    pub(crate) fn last_line(&self, length: usize) -> String {
        let tail = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let text = String::from_utf8_lossy(&tail[tail.len().saturating_sub(length)..]);
        text.lines().last().unwrap_or_default().to_owned()
    }
}

struct TailReader<'a> {
    source: ByteSource<'a>,
    tail: FileTail,
}

impl Read for TailReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.source.read(buffer)?;
        self.tail.append(&buffer[..count]);
        Ok(count)
    }
}
