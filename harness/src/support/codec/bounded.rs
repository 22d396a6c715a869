//! Reads files and lines with a size limit, so that huge or endless input is rejected early.

use std::fs::File;
use std::io::{self, BufRead, Read};
use std::path::Path;

/// Size limit for stored files that are read whole, such as a plan or a list of known failures.
const FILE_BYTES_MAX: u64 = 128 << 20;

/// Reads a whole file of UTF-8, or of UTF-16 with a byte order mark.
/// Fails if the file exceeds `FILE_BYTES_MAX`.
pub(crate) fn read_file(path: impl AsRef<Path>) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 <= FILE_BYTES_MAX {
        bytes = squall_checker::formats::to_utf8(&bytes);
    }
    into_bounded_string(bytes, FILE_BYTES_MAX, "file")
}

/// Reads a line of at most `bytes_max` bytes without its terminator, or returns `None` at end of
/// input.
pub(crate) fn read_line(source: impl BufRead, bytes_max: u64) -> io::Result<Option<String>> {
    let mut bytes = Vec::new();
    if source.take(bytes_max + 1).read_until(b'\n', &mut bytes)? == 0 {
        return Ok(None);
    }
    if bytes.pop_if(|byte| *byte == b'\n').is_some() {
        bytes.pop_if(|byte| *byte == b'\r');
    }
    into_bounded_string(bytes, bytes_max, "line").map(Some)
}

fn into_bounded_string(bytes: Vec<u8>, bytes_max: u64, what: &str) -> io::Result<String> {
    let invalid = |message: String| io::Error::new(io::ErrorKind::InvalidData, message);
    if bytes.len() as u64 > bytes_max {
        return Err(invalid(format!("the {what} is longer than {bytes_max} bytes")));
    }
    String::from_utf8(bytes).map_err(|_| invalid(format!("the {what} is not UTF-8")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_up_to_the_limit_are_read_and_an_endless_one_is_refused() {
        let mut source = &b"abcd\nef\r\ng"[..];
        let lines = std::iter::from_fn(|| read_line(&mut source, 4).unwrap());
        assert_eq!(lines.collect::<Vec<_>>(), ["abcd", "ef", "g"]);
        let error = read_line(io::BufReader::new(io::repeat(b'a')), 4).unwrap_err();
        assert_eq!(error.to_string(), "the line is longer than 4 bytes");
    }
}
