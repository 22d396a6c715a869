//! Reads hand-edited text files: UTF-8, or UTF-16 with a byte order mark, with LF or CRLF line
//! endings.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use squall_checker::escape::{escape_raw_bytes, raw_byte};
use squall_checker::formats::to_utf8;

/// Reads a text file, or standard input if the path is `-`.
///
/// # Errors
/// A message that says why the file is unreadable, too long or in another encoding.
pub(crate) fn read_text(path: &Path, bytes_max: u64) -> Result<String, String> {
    let cannot_read = |error| format!("cannot read the file: {error}");
    let mut bytes = Vec::new();
    let read = if path == Path::new("-") {
        std::io::stdin().take(bytes_max + 1).read_to_end(&mut bytes)
    } else {
        File::open(path).and_then(|file| file.take(bytes_max + 1).read_to_end(&mut bytes))
    };
    if read.map_err(cannot_read)? as u64 > bytes_max {
        return Err(format!("the file is longer than {bytes_max} bytes"));
    }
    if bytes.starts_with(b"\x1f\x8b") {
        return Err("this file is compressed with gzip; unpack it with `gunzip`".into());
    }
    let text = escape_raw_bytes(&to_utf8(&bytes)).into_owned();
    for (number, line) in (1..).zip(text.lines()) {
        if line.contains('\0') {
            return Err(format!(
                "line {number} has a NUL byte, as in UTF-32 or in UTF-16 without a byte order mark; save the file as UTF-8"
            ));
        }
        // The bytes of a command could not be saved in a plan, but those of a comment need not be.
        if !line.trim_start().starts_with('#') && line.chars().any(|it| raw_byte(it).is_some()) {
            return Err(format!("line {number}: invalid UTF-8; save the file as UTF-8"));
        }
    }
    Ok(if text.contains('\r') { text.replace("\r\n", "\n") } else { text })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes `bytes` to a temporary file and reads it back as text.
    fn read(bytes: &[u8]) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        std::fs::write(file.path(), bytes).expect("room for it");
        read_text(file.path(), 40)
    }

    #[test]
    fn byte_order_marks_and_crlf_are_normalised() {
        for saved in [
            "seed = 7\na = \"é\"\n",
            "\u{feff}seed = 7\na = \"é\"\n",
            "\u{feff}seed = 7\r\na = \"é\"\r\n",
        ] {
            assert_eq!(read(saved.as_bytes()).as_deref(), Ok("seed = 7\na = \"é\"\n"), "{saved:?}");
        }
        assert_eq!(read(b""), Ok(String::new()));
    }

    #[test]
    fn other_encodings_are_read_or_named_in_the_error() {
        let wide = |to_bytes: fn(u16) -> [u8; 2], text: &str| {
            text.encode_utf16().flat_map(to_bytes).collect::<Vec<u8>>()
        };
        for to_bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            assert_eq!(read(&wide(to_bytes, "\u{feff}a = 'é'\r\n")).as_deref(), Ok("a = 'é'\n"));
        }
        assert!(read(b"# na\xefve\nseed = 7\n").is_ok_and(|it| it.ends_with("\nseed = 7\n")));
        for (bytes, expected) in [
            (wide(u16::to_le_bytes, "{\"seed\": 7}"), "UTF-16 without a byte order mark"),
            (wide(u16::to_be_bytes, "seed = 7"), "UTF-16 without a byte order mark"),
            (b"\xff\xfe\0\0{\0\0\0".to_vec(), "UTF-32"),
            (b"\x1f\x8b\x08\0\0".to_vec(), "gzip"),
            (b"seed = 7\na = 'na\xefve'\n".to_vec(), "line 2: invalid UTF-8"),
            (b"seed = 7\n\0\n".to_vec(), "line 2 has a NUL byte"),
            (vec![b'#'; 41], "the file is longer than 40 bytes"),
        ] {
            let error = read(&bytes).expect_err("it is no text in UTF-8");
            assert!(error.contains(expected), "{bytes:?}: {error}");
        }
    }
}
