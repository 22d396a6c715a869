//! Reads hand-edited text files: UTF-8 with an optional byte order mark, and LF or CRLF line
//! endings.

use std::fs::File;
use std::io::Read;
use std::path::Path;

/// Reads a text file, or standard input if the path is `-`.
///
/// # Errors
/// A message that says why the file is unreadable, too long or not UTF-8, and how to convert it.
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
    let text = String::from_utf8(bytes).map_err(|error| {
        describe_encoding_error(error.as_bytes(), error.utf8_error().valid_up_to())
    })?;
    // UTF-16 text without a byte order mark can be valid UTF-8, but it contains NUL bytes.
    if text.contains('\0') {
        return Err(describe_encoding_error(text.as_bytes(), text.find('\0').unwrap_or_default()));
    }
    let text = text.strip_prefix('\u{feff}').map(str::to_owned).unwrap_or(text);
    Ok(if text.contains('\r') { text.replace("\r\n", "\n") } else { text })
}

/// Returns an error message that names the actual encoding, or the line of the first invalid byte.
fn describe_encoding_error(bytes: &[u8], valid_up_to: usize) -> String {
    let encoding = match bytes {
        [0x1f, 0x8b, ..] => {
            return "this file is compressed with gzip; unpack it with `gunzip`".into();
        }
        [0xff, 0xfe, 0, 0, ..] | [1..=255, 0, 0, 0, ..] => "UTF-32LE",
        [0, 0, 0xfe, 0xff, ..] | [0, 0, 0, 1..=255, ..] => "UTF-32BE",
        [0xff, 0xfe, ..] | [1..=255, 0, ..] => "UTF-16LE",
        [0xfe, 0xff, ..] | [0, 1..=255, ..] => "UTF-16BE",
        _ => {
            let valid = String::from_utf8_lossy(&bytes[..valid_up_to]);
            let line = valid.matches('\n').count() + 1;
            return format!("line {line}: invalid UTF-8; save the file as UTF-8");
        }
    };
    let (name, _) = encoding.split_at("UTF-16".len());
    format!(
        "this file is encoded as {name}; save it as UTF-8, or convert it with `iconv -f \
         {encoding} -t UTF-8`"
    )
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
    fn other_encodings_are_named_in_the_error() {
        let wide = |to_bytes: fn(u16) -> [u8; 2], text: &str| {
            text.encode_utf16().flat_map(to_bytes).collect::<Vec<u8>>()
        };
        for (bytes, expected) in [
            (
                wide(u16::to_le_bytes, "\u{feff}{}"),
                "this file is encoded as UTF-16; save it as UTF-8, or convert it with `iconv -f UTF-16LE",
            ),
            (wide(u16::to_be_bytes, "\u{feff}{}"), "iconv -f UTF-16BE"),
            (wide(u16::to_le_bytes, "{\"seed\": 7}"), "iconv -f UTF-16LE"),
            (wide(u16::to_be_bytes, "seed = 7"), "iconv -f UTF-16BE"),
            (b"\xff\xfe\0\0{\0\0\0".to_vec(), "this file is encoded as UTF-32"),
            (b"\x1f\x8b\x08\0\0".to_vec(), "gzip"),
            (b"seed = 7\n# na\xefve\n".to_vec(), "line 2: invalid UTF-8"),
            (b"seed = 7\n\0\n".to_vec(), "line 2: invalid UTF-8"),
            (vec![b'#'; 41], "the file is longer than 40 bytes"),
        ] {
            let error = read(&bytes).expect_err("it is no text in UTF-8");
            assert!(error.contains(expected), "{bytes:?}: {error}");
        }
    }
}
