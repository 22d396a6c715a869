//! Tails a node's trace file, returning only complete lines.
//!
//! A partial last line is left unread rather than buffered. SIGKILL may have interrupted the write,
//! and the restarted node then truncates that line before appending. A buffered fragment would be
//! joined to an unrelated line.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use squall_checker::history::read::LINE_BYTES_MAX;

/// Size of the read buffer: about the trace output of a busy node over a few polls.
const CHUNK_BYTES: usize = 1 << 18;

/// Reads the lines that are appended to one trace file.
#[derive(Debug)]
pub(super) struct TraceTail {
    path: PathBuf,
    file: Option<File>,
    /// File offset just past the last line consumed.
    offset: u64,
}

impl TraceTail {
    /// Creates a reader for `path`, which need not exist yet.
    pub(super) fn new(path: PathBuf) -> TraceTail {
        TraceTail { path, file: None, offset: 0 }
    }

    /// Reads the complete lines appended since the last call, and passes them to `consume` in
    /// chunks. Lines appended during this call may be included. `buffer` is scratch space that can
    /// be shared between readers.
    ///
    /// # Errors
    /// If the file cannot be opened or read, or has shrunk below the consumed offset. A missing
    /// file is not an error.
    pub(super) fn read_new_lines(
        &mut self,
        buffer: &mut Vec<u8>,
        mut consume: impl FnMut(&[u8]),
    ) -> io::Result<()> {
        let file = match &self.file {
            Some(file) => file,
            None => match File::open(&self.path) {
                Ok(file) => self.file.insert(file),
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
                Err(error) => return Err(error),
            },
        };
        // Stop at the current length, so that a fast writer cannot starve the other traces.
        let length = file.metadata()?.len();
        if length < self.offset {
            let what = format!(
                "the file shrank to {length} bytes after {} bytes had been read",
                self.offset
            );
            return Err(io::Error::other(what));
        }
        buffer.resize(CHUNK_BYTES, 0);
        while self.offset < length {
            let n_read = fill_from_offset(file, buffer, self.offset)?;
            let n_complete = match buffer[..n_read].iter().rposition(|byte| *byte == b'\n') {
                Some(end) => end + 1,
                None if n_read < buffer.len() => break,
                None if buffer.len() <= LINE_BYTES_MAX => {
                    buffer.resize(buffer.len() * 2, 0);
                    continue;
                }
                // Too long for a valid line; let the consumer report it.
                None => n_read,
            };
            consume(&buffer[..n_complete]);
            self.offset += n_complete as u64;
        }
        buffer.truncate(CHUNK_BYTES);
        buffer.shrink_to(CHUNK_BYTES);
        Ok(())
    }
}

/// Reads from `offset` until `buffer` is full or the file ends, and returns the byte count.
fn fill_from_offset(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut n_read = 0;
    while n_read < buffer.len() {
        match file.read_at(&mut buffer[n_read..], offset + n_read as u64) {
            Ok(0) => break,
            Ok(more) => n_read += more,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(n_read)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, OpenOptions};
    use std::io::Write;

    use squall_checker::history::read::LINE_BYTES_MAX;
    use tempfile::TempDir;

    use super::{CHUNK_BYTES, TraceTail};

    struct TailFixture {
        dir: TempDir,
        tail: TraceTail,
    }

    impl TailFixture {
        fn new() -> TailFixture {
            let dir = TempDir::new().expect("tests may write to the temporary folder");
            let tail = TraceTail::new(dir.path().join("trace.jsonl"));
            TailFixture { dir, tail }
        }

        fn write(&self, bytes: &[u8]) {
            let path = self.dir.path().join("trace.jsonl");
            let mut file = OpenOptions::new()
                .append(true)
                .create(true)
                .open(path)
                .expect("the folder is ours");
            file.write_all(bytes).expect("there is room");
        }

        fn truncate(&self, length: u64) {
            let path = self.dir.path().join("trace.jsonl");
            let file = OpenOptions::new().write(true).open(path).expect("it is there");
            file.set_len(length).expect("it can be cut");
        }

        fn read_new(&mut self) -> std::io::Result<Vec<u8>> {
            let mut all = Vec::new();
            self.tail.read_new_lines(&mut Vec::new(), |chunk| all.extend_from_slice(chunk))?;
            Ok(all)
        }

        #[track_caller]
        fn assert_reads(&mut self, expected: &[u8]) {
            let taken = self.read_new().expect("it can be read");
            assert!(taken == expected, "{} bytes, not {}", taken.len(), expected.len());
        }
    }

    #[test]
    fn a_file_that_appears_later_is_read_from_the_start() {
        let mut trace = TailFixture::new();
        trace.assert_reads(b"");
        trace.write(b"1\n2\n");
        trace.assert_reads(b"1\n2\n");
        trace.assert_reads(b"");
    }

    #[test]
    fn lines_that_are_written_in_any_two_parts_are_taken_whole_and_once() {
        let text = b"first\nsecond\n\nfourth\n";
        for cut in 0..=text.len() {
            let mut trace = TailFixture::new();
            trace.write(&text[..cut]);
            let mut taken = trace.read_new().expect("it can be read");
            assert!(taken.is_empty() || taken.ends_with(b"\n"), "cut at {cut}");
            trace.write(&text[cut..]);
            taken.extend(trace.read_new().expect("it can be read"));
            assert_eq!(taken, text, "cut at {cut}");
        }
    }

    /// A restarted node truncates the partial line that SIGKILL left
    /// (`node/src/driver/trace_file.rs`).
    #[test]
    fn a_restarted_nodes_lines_are_not_joined_to_a_truncated_partial_line() {
        let mut trace = TailFixture::new();
        trace.write(b"whole\nhalf a li");
        trace.assert_reads(b"whole\n");
        trace.assert_reads(b"");
        trace.truncate(6);
        trace.assert_reads(b"");
        trace.write(b"a new life, longer than the half line\n");
        trace.assert_reads(b"a new life, longer than the half line\n");
    }

    #[test]
    fn a_line_longer_than_a_chunk_is_read_completely() {
        let mut trace = TailFixture::new();
        let long = [vec![b'x'; 5 * CHUNK_BYTES], b"\n".to_vec()].concat();
        let many = b"0123456789\n".repeat(CHUNK_BYTES / 4);
        let text = [&many[..], &long, b"end\n"].concat();
        trace.write(&text);
        trace.assert_reads(&text);
    }

    #[test]
    fn an_unterminated_line_is_passed_on_once_it_exceeds_the_limit() {
        let mut trace = TailFixture::new();
        let endless = vec![b'x'; 2 * LINE_BYTES_MAX];
        trace.write(&endless[..CHUNK_BYTES]);
        trace.assert_reads(b"");
        trace.write(&endless);
        assert!(trace.read_new().expect("it can be read").len() > LINE_BYTES_MAX);
    }

    #[test]
    fn a_file_that_shrinks_below_the_offset_is_an_error() {
        let mut trace = TailFixture::new();
        trace.write(b"one\ntwo\n");
        trace.assert_reads(b"one\ntwo\n");
        trace.truncate(4);
        let error = trace.read_new().expect_err("lines are gone");
        assert_eq!(error.to_string(), "the file shrank to 4 bytes after 8 bytes had been read");
    }

    #[test]
    fn what_cannot_be_opened_is_an_error() {
        let dir = TempDir::new().expect("tests may write to the temporary folder");
        fs::write(dir.path().join("file"), b"").expect("the folder is ours");
        let mut tail = TraceTail::new(dir.path().join("file/trace.jsonl"));
        assert!(tail.read_new_lines(&mut Vec::new(), |_| ()).is_err());
    }
}
