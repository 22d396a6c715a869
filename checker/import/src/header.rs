//! Extracts a Squall header from a file that Squall did not record.
//!
//! The header is removed before format detection, so it cannot affect how the rest is read. It may
//! therefore precede JSON, EDN or a table, and may span several lines.

use squall_history::mark::HistoryHeader;
use squall_history::read::FORMAT_VERSION;

use super::text::PeekedSource;

/// Removes a header that the user added to the start of `text`, and returns it. Its newlines stay,
/// to preserve line numbers. A malformed header is left for the reader to report.
pub(crate) fn extract_custom_header(text: &mut PeekedSource<'_>) -> Option<HistoryHeader> {
    let head = &text.head;
    let start = memchr::memchr(b'{', head)?;
    let is_preamble = |line: &[u8]| {
        let line = line.strip_prefix(b"\xef\xbb\xbf").unwrap_or(line).trim_ascii();
        matches!(line, [] | [b'['] | [b'#' | b';', ..] | [b'/', b'/', ..] | [b'`', b'`', b'`', ..])
    };
    memchr::memmem::find(&head[start..], b"\"squall_history\"")?;
    head[..start].split(|byte| *byte == b'\n').all(is_preamble).then_some(())?;
    let mut objects =
        serde_json::Deserializer::from_slice(&head[start..]).into_iter::<HistoryHeader>();
    let header = objects.next()?.ok()?;
    if header.is_recorded_by_squall() || header.squall_history != FORMAT_VERSION {
        return None;
    }
    let mut end = start + objects.byte_offset();
    let rest = head[end..].trim_ascii_start();
    if rest.starts_with(b",") {
        end = head.len() - rest.len() + 1;
    }
    let n_line_ends = memchr::memchr_iter(b'\n', &head[start..end]).count();
    text.head.splice(start..end, std::iter::repeat_n(b'\n', n_line_ends));
    Some(header)
}
