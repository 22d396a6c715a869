//! Recognises files that are not histories, and suggests a command to run instead.

use squall_history::escape::printable;

use super::records::is_rule;

/// Magic bytes of known file types, each with its description and remedy.
const SIGNATURES: [(&[u8], &str); 19] = [
    (
        b"SQLite format 3\0",
        "an SQLite database; export its operations to a file with one JSON object per line",
    ),
    (b"PK\x03\x04", "a zip archive; extract it with `unzip FILE` and pass the history file inside"),
    (b"PK\x05\x06", "an empty zip archive"),
    (b"\x28\xb5\x2f\xfd", "compressed with zstd; type `zstd -dc FILE | squall check -`"),
    (b"\xfd7zXZ\0", "compressed with xz; type `xz -dc FILE | squall check -`"),
    (b"BZh", "compressed with bzip2; type `bzip2 -dc FILE | squall check -`"),
    (b"\x04\x22\x4d\x18", "compressed with lz4; type `lz4 -dc FILE | squall check -`"),
    (b"7z\xbc\xaf\x27\x1c", "a 7z archive; extract it and pass the history file inside"),
    (b"\x89PNG", "a PNG image"),
    (b"\xff\xd8\xff", "a JPEG image"),
    (b"GIF8", "a GIF image"),
    (b"%PDF", "a PDF document"),
    (b"\x7fELF", "an executable"),
    (
        b"PAR1",
        "a Parquet file; export its rows as JSON lines, for example in pandas with \
         `to_json(orient=\"records\", lines=True)`",
    ),
    (b"JEPSEN", "Jepsen's binary test file; pass the `history.edn` in the same directory"),
    (b"\xff\xfe\0\0", "encoded as UTF-32; type `iconv -f UTF-32 -t UTF-8 FILE | squall check -`"),
    (b"\0\0\xfe\xff", "encoded as UTF-32; type `iconv -f UTF-32 -t UTF-8 FILE | squall check -`"),
    (b"{\\rtf", "an RTF document; save it as plain text"),
    (b"\xd0\xcf\x11\xe0", "a legacy Office document; save it as plain text"),
];

/// Offset and magic bytes of a tar archive.
const TAR_MAGIC: (usize, &[u8]) = (257, b"ustar");

/// Maximum length of a file excerpt in an error message, in characters.
const EXCERPT_CHARS_MAX: usize = 40;

/// Names the encoding of a file that begins with ASCII characters of two bytes each.
fn unmarked_utf16(first_bytes: &[u8]) -> Option<&'static str> {
    match first_bytes {
        [1..0x80, 0, 1..0x80, 0, ..] => Some("UTF-16LE"),
        [0, 1..0x80, 0, 1..0x80, ..] => Some("UTF-16BE"),
        _ => None,
    }
}

/// Describes a file that is not a history, such as a tar archive, and says what to do with it.
/// Returns `None` if `first_bytes` match no known file type.
pub(crate) fn describe_known_file_type(first_bytes: &[u8]) -> Option<String> {
    if let Some((_, description)) =
        SIGNATURES.iter().find(|(prefix, _)| first_bytes.starts_with(prefix))
    {
        return Some((*description).to_owned());
    }
    if first_bytes.get(TAR_MAGIC.0..).is_some_and(|rest| rest.starts_with(TAR_MAGIC.1)) {
        return Some(
            "a tar archive; extract it with `tar xf FILE` and pass the history file inside".into(),
        );
    }
    if let Some(encoding) = unmarked_utf16(first_bytes) {
        return Some(format!(
            "encoded as UTF-16 without a byte order mark; type `gzip -dcf FILE | iconv -f {encoding} -t UTF-8 | squall check -`"
        ));
    }
    let text = first_bytes.trim_ascii_start();
    let starts_with = |word: &str| {
        text.get(..word.len()).is_some_and(|prefix| prefix.eq_ignore_ascii_case(word.as_bytes()))
    };
    if ["<!doctype html", "<html", "<head", "<body"].into_iter().any(starts_with) {
        return Some(
            "an HTML page; download the raw file instead of the web page that displays it".into(),
        );
    }
    if text.starts_with(b"<?xml") || text.starts_with(b"<svg") {
        return Some("XML, which is not a supported history format".into());
    }
    let first = &text[..text.len().min(4 << 10)];
    let has = |piece: &[u8]| memchr::memmem::find(first, piece).is_some();
    // A history's header embeds its plan, so a plan marker alone is not enough.
    let is_history = has(b"\"squall_history\"");
    if text.starts_with(b"{") && has(b"\"squall_plan\"") && !is_history
        || starts_with("squall_plan")
        || has(b"\nsquall_plan =")
    {
        return Some("a plan file; to run it, type `squall run --plan FILE`".into());
    }
    if starts_with("[topology]") || has(b"\n[topology]") {
        return Some("a topology file; to use it, type `squall run --topology FILE`".into());
    }
    if text.starts_with(b"{\"log\":") && has(b"\"stream\":") {
        return Some(
            "a Docker JSON log file; type `docker logs CONTAINER | squall check -`".into(),
        );
    }
    if text.starts_with(b"{") && has(b"\"squall_proof\"") {
        return Some(
            "a proof file; to verify it, type `squall check HISTORY --verify FILE`".into(),
        );
    }
    if text.starts_with(b"{:") && has(b":valid?") && !has(b":process") {
        return Some(
            "the results file of a Jepsen test; pass the `history.edn` in the same directory"
                .into(),
        );
    }
    None
}

/// Says how to convert a file of objects as a language prints them, which would pass for EDN with odd
/// symbols.
pub(crate) fn describe_printed_objects(first_bytes: &[u8]) -> Option<&'static str> {
    let text = first_bytes.strip_prefix(b"[").unwrap_or(first_bytes).trim_ascii_start();
    let object = text.strip_prefix(b"{")?.trim_ascii_start();
    let is_in_name = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    let after_name = |quote: &[u8]| {
        let name = object.strip_prefix(quote)?;
        let n_bytes = name.iter().position(|it| !is_in_name(it)).filter(|it| *it > 0)?;
        Some(&name[n_bytes..])
    };
    let quoted = after_name(b"\"").and_then(|it| it.strip_prefix(b"\""));
    if object.starts_with(b"'") {
        Some("these are Python's printed dictionaries; write each with `json.dumps`")
    } else if after_name(b":").or(quoted).is_some_and(|it| it.trim_ascii_start().starts_with(b"=>"))
    {
        Some("these are Ruby's printed hashes; write each with `to_json`")
    } else if after_name(b"").is_some_and(|it| it.starts_with(b": ")) {
        Some(
            "these objects are not JSON, as their names have no quotes; write each with \
             JavaScript's `JSON.stringify` or Ruby's `to_json`",
        )
    } else {
        None
    }
}

/// Guesses a description for a file whose start no reader recognises.
pub(crate) fn guess_file_type(head: &[u8]) -> Option<String> {
    let lines: Vec<&[u8]> = head
        .split(|&byte| byte == b'\n')
        .map(<[u8]>::trim_ascii)
        .filter(|line| !is_rule(&String::from_utf8_lossy(line)))
        .take(3)
        .collect();
    let first = lines.first()?;
    let excerpt = printable(&String::from_utf8_lossy(first), EXCERPT_CHARS_MAX);
    if head.contains(&0) {
        return Some("a binary file in an unknown format".into());
    }
    if let Some(form) = memchr::memmem::find(first, b"{:") {
        let before = printable(String::from_utf8_lossy(&first[..form]).trim(), EXCERPT_CHARS_MAX);
        return Some(format!(
            "EDN with the prefix `{before}` before each `{{`; to strip the prefix, type `sed \
             's/^[^{{]*//' FILE | squall check -`"
        ));
    }
    let separators = [(b',', "commas"), (b';', "semicolons"), (b'\t', "tabs"), (b'|', "bars")];
    for (separator, name) in separators {
        let columns = |line: &&[u8]| memchr::memchr_iter(separator, line).count();
        let count = columns(first);
        if count >= 2 && !first.contains(&b'{') && lines.iter().all(|line| columns(line) == count) {
            return Some(format!(
                "a table separated by {name} that starts with `{excerpt}`; if its rows are \
                 operations, name the column of their functions: type `--fields f=…`"
            ));
        }
    }
    Some(format!(
        "not JSON, EDN or a Jepsen log, and starts with `{excerpt}`; a table needs a \
         header row, such as `client,op,key,value,start,end`, and a cell for each column"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_that_holds_its_plan_is_a_history() {
        let plan = br#"{"squall_plan":1,"seed":7}"#;
        assert!(
            describe_known_file_type(plan)
                .is_some_and(|description| description.starts_with("a plan"))
        );
        assert_eq!(
            describe_known_file_type(br#"{"squall_history":1,"plan":{"squall_plan":1,"seed":7}}"#),
            None
        );
    }
}
