//! Detects the format of a history file from its first bytes.

use squall_history::binary::MAGIC;
use squall_history::feeds::is_feed_line;

use super::HistoryFormat;
use super::jepsen_log;
use super::records::has_table_header;
use super::text::has_log_prefix;

/// Detects the format of a file that starts with `head`. Unrecognised input counts as Squall's own
/// format, whose reader then reports the error.
pub fn detect(head: &[u8]) -> HistoryFormat {
    match FileSyntax::detect(head) {
        FileSyntax::Binary => HistoryFormat::Binary,
        FileSyntax::Json => detect_json_format(head),
        FileSyntax::Edn => detect_edn_format(head),
        FileSyntax::JepsenLog => HistoryFormat::JepsenLog,
        FileSyntax::Unknown => HistoryFormat::Squall,
    }
}

/// The surface syntax of a file, regardless of its field names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FileSyntax {
    Binary,
    Json,
    Edn,
    JepsenLog,
    Unknown,
}

impl FileSyntax {
    /// Detects the syntax of a file that starts with `head`.
    pub(crate) fn detect(head: &[u8]) -> FileSyntax {
        if head.starts_with(&MAGIC) {
            return FileSyntax::Binary;
        }
        let text = skip_comments(head.strip_prefix(b"\xef\xbb\xbf").unwrap_or(head));
        let first = |text: &[u8]| text.iter().copied().find(|byte| !byte.is_ascii_whitespace());
        match text.first() {
            Some(b'{') if first(&text[1..]) == Some(b'"') => match jepsen_log::is_json_log(text) {
                true => FileSyntax::JepsenLog,
                false => FileSyntax::Json,
            },
            Some(b'{' | b'(' | b'#' | b'^') => FileSyntax::Edn,
            // Test for a log before `[`, since log lines may start with a bracketed timestamp.
            _ if jepsen_log::is_jepsen_log(text) => FileSyntax::JepsenLog,
            Some(b'[') => {
                let inner = skip_comments(&text[1..]);
                match inner.first() {
                    Some(b'{') if first(&inner[1..]) == Some(b'"') => FileSyntax::Json,
                    Some(b'{' | b'(' | b'#' | b'^' | b'[' | b']') | None => FileSyntax::Edn,
                    _ if has_log_prefix(text) => FileSyntax::Json,
                    _ => FileSyntax::Edn,
                }
            }
            _ if has_log_prefix(text) && !has_table_header(text) => FileSyntax::Json,
            _ => FileSyntax::Unknown,
        }
    }

    /// Returns the syntax that `format` is written in.
    pub(crate) fn from_format(format: HistoryFormat) -> FileSyntax {
        match format {
            HistoryFormat::Binary => FileSyntax::Binary,
            HistoryFormat::Squall | HistoryFormat::OperationLines | HistoryFormat::Etcd => {
                FileSyntax::Json
            }
            HistoryFormat::Edn | HistoryFormat::PorcupineKv => FileSyntax::Edn,
            HistoryFormat::JepsenLog => FileSyntax::JepsenLog,
        }
    }
}

/// Returns whether the first line is a Squall header, so that the file needs no preprocessing.
pub(crate) fn has_squall_header(head: &[u8]) -> bool {
    let line = head.split(|&byte| byte == b'\n').next().unwrap_or_default();
    line.starts_with(b"{")
        && contains(line, b"\"squall_history\"")
        && (line.ends_with(b"}") || line.len() == head.len())
}

/// Skips leading white space, commas and comments. `#` starts a comment unless it starts an EDN
/// form.
fn skip_comments(mut text: &[u8]) -> &[u8] {
    loop {
        let line = || text.split(|&byte| byte == b'\n').next().unwrap_or_default();
        let is_comment = match text {
            [b';', ..] | [b'/', b'/', ..] | [b'`', b'`', b'`', ..] => true,
            [b'#', next, ..] => {
                matches!(next, b' ' | b'!' | b'#' | b'\t' | b'\r' | b'\n')
                    || !line().iter().any(|byte| b"{([\"_".contains(byte))
            }
            _ => false,
        };
        match text.first() {
            _ if is_comment => text = &text[line().len()..],
            Some(byte) if byte.is_ascii_whitespace() || *byte == b',' => text = &text[1..],
            _ => return text,
        }
    }
}

fn detect_json_format(head: &[u8]) -> HistoryFormat {
    let start = contains(head, b"{").then(|| head.iter().position(|&byte| byte == b'{')).flatten();
    let text = &head[start.unwrap_or_default()..];
    let mut lines = text.split(|&byte| byte == b'\n');
    let line = lines.find(|line| !is_feed_line(line) && !line.is_empty()).unwrap_or_default();
    if contains(line, b"\"proc\"") && contains(line, b"\"inv\"") {
        HistoryFormat::OperationLines
    } else if contains(text, b"\"ClientId\"") && contains(text, b"\"Input\"") {
        HistoryFormat::Etcd
    } else {
        HistoryFormat::Squall
    }
}

/// Returns the format of an EDN file: Porcupine's key-value format if the first operation is a get,
/// put or append with a `:key`, and otherwise ordinary EDN.
fn detect_edn_format(text: &[u8]) -> HistoryFormat {
    let text = skip_comments(text);
    let end = text.iter().position(|&byte| byte == b'}').unwrap_or(text.len());
    let first = &text[..end];
    let keyed = contains(first, b":key ")
        && [&b":f :get"[..], b":f :put", b":f :append"].iter().any(|f| contains(first, f));
    if keyed { HistoryFormat::PorcupineKv } else { HistoryFormat::Edn }
}

fn contains(text: &[u8], needle: &[u8]) -> bool {
    memchr::memmem::find(text, needle).is_some()
}
