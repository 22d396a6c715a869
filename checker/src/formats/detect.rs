//! Detects the format of a history file from its first bytes.

use super::Format;
use super::jepsen_log;
use super::text::has_prefix;
use crate::history::binary::MAGIC;
use crate::history::feeds::is_feed;

/// Detects the format of a file that starts with `head`. Unrecognised input counts as Squall's own
/// format, whose reader then reports the error.
pub fn detect(head: &[u8]) -> Format {
    match Notation::of(head) {
        Notation::Binary => Format::Binary,
        Notation::Json => json(head),
        Notation::Edn => edn(head),
        Notation::JepsenLog => Format::JepsenLog,
        Notation::Unknown => Format::Squall,
    }
}

/// The surface syntax of a file, regardless of its field names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Notation {
    Binary,
    Json,
    Edn,
    JepsenLog,
    Unknown,
}

impl Notation {
    /// Detects the syntax of a file that starts with `head`.
    pub(super) fn of(head: &[u8]) -> Notation {
        if head.starts_with(&MAGIC) {
            return Notation::Binary;
        }
        let text = skip_comments(head.strip_prefix(b"\xef\xbb\xbf").unwrap_or(head));
        let first = |text: &[u8]| text.iter().copied().find(|byte| !byte.is_ascii_whitespace());
        match text.first() {
            Some(b'{') if first(&text[1..]) == Some(b'"') => match jepsen_log::is_json_log(text) {
                true => Notation::JepsenLog,
                false => Notation::Json,
            },
            Some(b'{' | b'(' | b'#' | b'^') => Notation::Edn,
            // Test for a log before `[`, since log lines may start with a bracketed timestamp.
            _ if jepsen_log::is_log(text) => Notation::JepsenLog,
            Some(b'[') => {
                let inner = skip_comments(&text[1..]);
                match inner.first() {
                    Some(b'{') if first(&inner[1..]) == Some(b'"') => Notation::Json,
                    Some(b'{' | b'(' | b'#' | b'^' | b'[' | b']') | None => Notation::Edn,
                    _ if has_prefix(text) => Notation::Json,
                    _ => Notation::Edn,
                }
            }
            _ if has_prefix(text) => Notation::Json,
            _ => Notation::Unknown,
        }
    }

    /// Returns the syntax that `format` is written in.
    pub(super) fn of_format(format: Format) -> Notation {
        match format {
            Format::Binary => Notation::Binary,
            Format::Squall | Format::OperationLines | Format::Etcd => Notation::Json,
            Format::Edn | Format::PorcupineKv => Notation::Edn,
            Format::JepsenLog => Notation::JepsenLog,
        }
    }
}

/// Returns whether the first line is a Squall header, so that the file needs no preprocessing.
pub(super) fn has_header(head: &[u8]) -> bool {
    let line = head.split(|&byte| byte == b'\n').next().unwrap_or_default();
    line.starts_with(b"{")
        && contains(line, b"\"squall_history\"")
        && (line.ends_with(b"}") || line.len() == head.len())
}

/// Skips leading white space, commas and comments. `#` starts a comment unless it starts an EDN
/// form.
fn skip_comments(mut text: &[u8]) -> &[u8] {
    loop {
        let line = text.split(|&byte| byte == b'\n').next().unwrap_or_default();
        let is_comment = match text {
            [b';', ..] | [b'/', b'/', ..] | [b'`', b'`', b'`', ..] => true,
            [b'#', next, ..] => {
                matches!(next, b' ' | b'!' | b'#' | b'\t' | b'\r' | b'\n')
                    || !line.iter().any(|byte| b"{([\"_".contains(byte))
            }
            _ => false,
        };
        match text.first() {
            _ if is_comment => text = &text[line.len()..],
            Some(byte) if byte.is_ascii_whitespace() || *byte == b',' => text = &text[1..],
            _ => return text,
        }
    }
}

fn json(head: &[u8]) -> Format {
    let begin = contains(head, b"{").then(|| head.iter().position(|&byte| byte == b'{')).flatten();
    let text = &head[begin.unwrap_or_default()..];
    let mut lines = text.split(|&byte| byte == b'\n');
    let line = lines.find(|line| !is_feed(line) && !line.is_empty()).unwrap_or_default();
    if contains(line, b"\"proc\"") && contains(line, b"\"inv\"") {
        Format::OperationLines
    } else if contains(text, b"\"ClientId\"") && contains(text, b"\"Input\"") {
        Format::Etcd
    } else {
        Format::Squall
    }
}

/// Tells Porcupine's key-value files, which have a `:key` in each operation, from other EDN.
fn edn(text: &[u8]) -> Format {
    let text = skip_comments(text);
    let end = text.iter().position(|&byte| byte == b'}').unwrap_or(text.len());
    let first = &text[..end];
    let keyed = contains(first, b":key ")
        && [&b":f :get"[..], b":f :put", b":f :append"].iter().any(|f| contains(first, f));
    if keyed { Format::PorcupineKv } else { Format::Edn }
}

fn contains(text: &[u8], piece: &[u8]) -> bool {
    memchr::memmem::find(text, piece).is_some()
}
