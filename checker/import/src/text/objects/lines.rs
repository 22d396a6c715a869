//! Classifies the text around JSON objects: comments, brackets, ANSI colours and log prefixes. Also
//! finds the lines that need no reformatting.

use std::sync::LazyLock;

use memchr::memmem::Finder;

/// The kind of text found between JSON objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NonObjectText {
    /// The opening `[` of a file that is one JSON array of objects.
    ArrayStart,
    /// An ANSI colour sequence or a byte order mark. The number is its length in bytes.
    Invisible(usize),
    Comment,
    /// A prefix before an object, such as a timestamp or a container name, with its length.
    Prefixed(usize),
    /// A log line without any JSON.
    LogLine,
    /// A fragment of a malformed object.
    Broken,
}

/// Classifies text found between JSON objects, such as a comment or a log prefix. `rest_of_line`
/// must not start with white space or `{`.
pub(super) fn classify_non_object_text(rest_of_line: &[u8], is_line_start: bool) -> NonObjectText {
    if let Some(length) = ansi_escape_length(rest_of_line) {
        return NonObjectText::Invisible(length);
    }
    if rest_of_line.starts_with("\u{feff}".as_bytes()) {
        return NonObjectText::Invisible(3);
    }
    // Text copied from an issue may be enclosed in a Markdown fence.
    if [&b"#"[..], b";", b"//", b"```"].iter().any(|begin| rest_of_line.starts_with(begin)) {
        return NonObjectText::Comment;
    }
    if rest_of_line[0] == b'['
        && matches!(
            rest_of_line[1..].trim_ascii_start().first(),
            None | Some(b'{' | b']' | b'#' | b'/' | b';')
        )
    {
        return NonObjectText::ArrayStart;
    }
    if !is_line_start {
        return NonObjectText::Broken;
    }
    if let Some(length) = log_prefix_length(rest_of_line) {
        return NonObjectText::Prefixed(length);
    }
    if contains_bytes(rest_of_line, b"\":") {
        NonObjectText::Broken
    } else {
        NonObjectText::LogLine
    }
}

/// Returns the length of the log prefix before a line's first object; `None` if there is no prefix
/// or it contains JSON.
pub(super) fn log_prefix_length(line: &[u8]) -> Option<usize> {
    let begins = |offset: usize| {
        matches!(line[offset + 1..].trim_ascii_start().first(), Some(b'"' | b'}' | 0x1b) | None)
    };
    let length = memchr::memchr_iter(b'{', line).find(|&offset| begins(offset))?;
    let before = line[..length].last()?;
    let is_apart = before.is_ascii_whitespace() || b":|>m".contains(before);
    (is_apart && !line[..length].iter().any(|byte| b"\"{}".contains(byte))).then_some(length)
}

/// Returns whether any of these lines has a log prefix before its object.
pub(crate) fn has_log_prefix(lines: &[u8]) -> bool {
    lines
        .split(|&byte| byte == b'\n')
        .any(|line| !line.trim_ascii_start().starts_with(b"{") && log_prefix_length(line).is_some())
}

/// Returns the length of a leading ANSI escape sequence such as `ESC [ 3 1 m`. Valid JSON never
/// contains one.
pub(super) fn ansi_escape_length(bytes: &[u8]) -> Option<usize> {
    let rest = bytes.strip_prefix(b"\x1b[")?;
    let end = rest.iter().position(|byte| (0x40..=0x7e).contains(byte))?;
    Some(end + 3)
}

/// Returns the number of lines if every line has the form `{…}`, and `None` otherwise. A `.`
/// anywhere also gives `None`, since it may belong to a float.
///
/// The inner loop has no branches, so that it vectorises.
fn count_lines_if_all_objects(bytes: &[u8]) -> Option<u64> {
    /// Number of bytes scanned at a time. It is small enough that their newline count fits in a
    /// `u8`.
    const BLOCK_BYTES: usize = 128;
    if !bytes.starts_with(b"{") || !bytes.ends_with(b"}\n") {
        return None;
    }
    let (before, rest) = (&bytes[..bytes.len() - 2], &bytes[1..]);
    let blocks =
        before.chunks(BLOCK_BYTES).zip(rest.chunks(BLOCK_BYTES)).zip(rest[1..].chunks(BLOCK_BYTES));
    let mut lines = 1;
    for ((before, here), after) in blocks {
        let (mut ends, mut is_other) = (0_u8, 0_u8);
        for ((before, here), after) in before.iter().zip(here).zip(after) {
            let is_end = u8::from(*here == b'\n');
            let is_cut = u8::from(*before != b'}') | u8::from(*after != b'{');
            ends += is_end;
            is_other |= (is_end & is_cut) | u8::from(*here == b'.');
        }
        if is_other != 0 {
            return None;
        }
        lines += u64::from(ends);
    }
    Some(lines)
}

/// Measures the start of `bytes` that already has one JSON object per line.
///
/// Returns `(n_bytes, n_lines, stopped_at_float)`. The last is true if the next line has an integer
/// written as a float, such as `12.0`.
pub(super) fn measure_json_lines_prefix(bytes: &[u8]) -> (usize, u64, bool) {
    static FRACTION: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(b".0"));
    let whole = memchr::memrchr(b'\n', bytes).map_or(0, |line_end| line_end + 1);
    if let Some(lines) = count_lines_if_all_objects(&bytes[..whole]) {
        return (whole, lines, false);
    }
    let (mut end, mut lines) = (0, 0);
    for line_end in memchr::memchr_iter(b'\n', bytes) {
        let line = &bytes[end..line_end];
        if line.first() != Some(&b'{') || line.last() != Some(&b'}') {
            break;
        }
        end = line_end + 1;
        lines += 1;
    }
    let is_whole = |offset: &usize| {
        let digits = &bytes[offset + 1..end];
        let behind = digits.iter().find(|byte| **byte != b'0');
        *offset > 0
            && bytes[offset - 1].is_ascii_digit()
            && matches!(behind, Some(b',' | b'}' | b']' | b' ' | b'e' | b'E'))
    };
    let Some(offset) = FRACTION.find_iter(&bytes[..end]).find(is_whole) else {
        return (end, lines, false);
    };
    let begin = memchr::memrchr(b'\n', &bytes[..offset]).map_or(0, |line_end| line_end + 1);
    (begin, memchr::memchr_iter(b'\n', &bytes[..begin]).count() as u64, true)
}

fn contains_bytes(haystack: &[u8], needle: &[u8]) -> bool {
    memchr::memmem::find(haystack, needle).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fast_line_count_accepts_only_plain_lines() {
        let line = "{\"time\":1,\"value\":[1,2]}\n";
        for n_lines in [1, 2, 9, 300] {
            let lines = line.repeat(n_lines);
            assert_eq!(count_lines_if_all_objects(lines.as_bytes()), Some(n_lines as u64));
            assert_eq!(
                measure_json_lines_prefix(lines.as_bytes()),
                (lines.len(), n_lines as u64, false)
            );
            let more = format!("{lines}{{\"time\"");
            assert_eq!(
                measure_json_lines_prefix(more.as_bytes()),
                (lines.len(), n_lines as u64, false)
            );
            for (index, other) in
                ["\n", " \n", "# a comment\n", "{\"a\":1.5}\n", "[\n"].iter().enumerate()
            {
                let spoiled = format!("{}{other}{lines}", line.repeat(index * 7));
                assert_eq!(count_lines_if_all_objects(spoiled.as_bytes()), None, "{other}");
            }
        }
        assert_eq!(count_lines_if_all_objects(b""), None);
        assert_eq!(count_lines_if_all_objects(b"}\n"), None);
    }
}
