//! Bytes as UTF-8: unpacked, out of UTF-16, without a byte order mark.

use std::io::{self, BufReader, ErrorKind, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use flate2::bufread::MultiGzDecoder;

use super::{Findings, Source, Text};
use crate::history::binary::MAGIC;

const GZIP: &[u8] = &[0x1f, 0x8b];
const UTF8_MARK: &[u8] = &[0xef, 0xbb, 0xbf];

/// Deepest packing that is undone: a gzip file of UTF-16 takes two steps, a gzip file that was
/// packed again three.
const STEPS_MAX: usize = 4;

/// Bytes taken at once of what is packed or encoded.
const READ_BYTES: usize = 64 << 10;

/// A gzip file may unpack to this many bytes, and [`EXPANSION_MAX`] more for each of its own.
const UNPACKED_BYTES_FREE: u64 = 64 << 20;

/// Histories shrink to between a tenth and a hundredth. Endless blank lines or comments
/// shrink further, and a small file of them would keep any reader busy for minutes.
const EXPANSION_MAX: u64 = 200;

/// The same for a gzip stream inside another, which hardly shrinks again unless it is a long series
/// of empty archives. Each of these is slow to open.
const INNER_BYTES_FREE: u64 = 1 << 20;
const INNER_EXPANSION_MAX: u64 = 20;

/// Most white space in a row in a gzip file. Empty lines are the slowest bytes to read.
const BLANK_BYTES_MAX: usize = 4 << 20;

/// The same text in UTF-8.
pub(super) fn decoded<'a>(mut text: Text<'a>, findings: &Findings) -> io::Result<Text<'a>> {
    // Of the outermost gzip stream, so that packing twice does not multiply the limit.
    let mut packed_bytes: Option<Arc<AtomicU64>> = None;
    for _ in 0..STEPS_MAX {
        let head = &text.head;
        let source: Source<'a> = if head.starts_with(&MAGIC) {
            break;
        } else if head.starts_with(GZIP) {
            let count = Arc::new(AtomicU64::new(0));
            let outer = packed_bytes.clone();
            let packed_bytes = packed_bytes.get_or_insert_with(|| count.clone()).clone();
            let packed = Counted { source: text.into_source(), count, outer };
            Box::new(Unpacked {
                source: MultiGzDecoder::new(BufReader::with_capacity(READ_BYTES, packed)),
                packed_bytes,
                unpacked_bytes: 0,
                blank_bytes: 0,
                findings: findings.clone(),
                ended: false,
            })
        } else if let Some(order) = utf16_order(head) {
            findings.note("the file was decoded as UTF-16");
            Box::new(Utf16::new(text.into_source(), order))
        } else {
            break;
        };
        text = Text::peek(source)?;
    }
    if text.head.starts_with(GZIP) {
        return Err(io::Error::other(format!(
            "the file has more than {STEPS_MAX} nested layers of gzip; decompress it first"
        )));
    }
    if text.head.starts_with(UTF8_MARK) {
        text.head.drain(..UTF8_MARK.len());
    }
    let has = |byte| memchr::memchr(byte, &text.head).is_some();
    if has(b'\r') && !has(b'\n') && !text.head.starts_with(&MAGIC) {
        text = Text::peek(Box::new(ReturnsOnly(text.into_source())))?;
    }
    Ok(text)
}

/// A text whose lines end in a carriage return alone, as old programs for the Mac write them.
struct ReturnsOnly<S>(S);

impl<S: Read> Read for ReturnsOnly<S> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(into)?;
        into[..count].iter_mut().filter(|byte| **byte == b'\r').for_each(|byte| *byte = b'\n');
        Ok(count)
    }
}

fn expands_too_much(factor: u64) -> io::Error {
    io::Error::other(format!(
        "the gzip file expands to more than {factor} times its size, which exceeds the \
         decompression limit; if it really is a history, type `gzip -dc FILE | squall check -`"
    ))
}

/// The packed bytes of a gzip stream, counted.
struct Counted<S> {
    source: S,
    count: Arc<AtomicU64>,
    /// Those of the outermost stream, if this one is inside it.
    outer: Option<Arc<AtomicU64>>,
}

impl<S: Read> Read for Counted<S> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.source.read(into)?;
        let total = self.count.fetch_add(count as u64, Ordering::Relaxed);
        let outer = self.outer.as_ref().map(|outer| outer.load(Ordering::Relaxed));
        if outer.is_some_and(|outer| total > INNER_BYTES_FREE + INNER_EXPANSION_MAX * outer) {
            return Err(expands_too_much(INNER_EXPANSION_MAX));
        }
        Ok(count)
    }
}

/// A gzip file's content. One that is cut has an end all the same, and the user is told.
struct Unpacked<S> {
    source: MultiGzDecoder<S>,
    packed_bytes: Arc<AtomicU64>,
    unpacked_bytes: u64,
    /// Of the latest reads that had nothing but white space.
    blank_bytes: usize,
    findings: Findings,
    ended: bool,
}

impl<S: io::BufRead> Read for Unpacked<S> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.ended {
            return Ok(0);
        }
        match self.source.read(into) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                self.ended = true;
                self.findings.note("the gzip file is truncated");
                Ok(0)
            }
            Err(error)
                if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::InvalidData) =>
            {
                Err(io::Error::new(error.kind(), format!("the gzip file is corrupt: {error}")))
            }
            Ok(count) => {
                // UTF-16 has a zero beside each blank.
                let is_blank = |byte: &u8| byte.is_ascii_whitespace() || *byte == 0;
                let is_blank = into[..count].iter().all(is_blank);
                self.blank_bytes = if is_blank { self.blank_bytes + count } else { 0 };
                if self.blank_bytes > BLANK_BYTES_MAX {
                    return Err(io::Error::other(format!(
                        "the gzip file expands to more than {} MiB of consecutive whitespace",
                        BLANK_BYTES_MAX >> 20
                    )));
                }
                self.unpacked_bytes += count as u64;
                let packed_bytes = self.packed_bytes.load(Ordering::Relaxed);
                if self.unpacked_bytes > UNPACKED_BYTES_FREE + EXPANSION_MAX * packed_bytes {
                    return Err(expands_too_much(EXPANSION_MAX));
                }
                Ok(count)
            }
            error => error,
        }
    }
}

/// Which byte of two comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Order {
    LowFirst,
    HighFirst,
}

/// The order of the bytes if this is UTF-16. Without a mark it is known by its ASCII: histories
/// begin with brackets, quotes and digits.
fn utf16_order(head: &[u8]) -> Option<Order> {
    let is_ascii = |byte: u8| matches!(byte, b'\t' | b'\n' | b'\r' | 0x20..=0x7e);
    match *head {
        // A zero character is no begin of a text: this is UTF-32.
        [0xff, 0xfe, 0, 0, ..] => None,
        [0xff, 0xfe, ..] => Some(Order::LowFirst),
        [0xfe, 0xff, ..] => Some(Order::HighFirst),
        [first, 0, second, 0, ..] if is_ascii(first) && is_ascii(second) => Some(Order::LowFirst),
        [0, first, 0, second, ..] if is_ascii(first) && is_ascii(second) => Some(Order::HighFirst),
        _ => None,
    }
}

/// UTF-16 as UTF-8. Half a character becomes the replacement character, as everywhere.
struct Utf16<S> {
    source: S,
    order: Order,
    /// What was read and is not decoded yet: an odd byte, or half of a pair of surrogates.
    raw: Vec<u8>,
    text: Vec<u8>,
    given: usize,
    begun: bool,
    ended: bool,
}

impl<S: Read> Utf16<S> {
    fn new(source: S, order: Order) -> Utf16<S> {
        Utf16 {
            source,
            order,
            raw: Vec::new(),
            text: Vec::new(),
            given: 0,
            begun: false,
            ended: false,
        }
    }

    /// Decodes the next bytes; `false` if these were the last.
    fn fill(&mut self) -> io::Result<bool> {
        let wanted = (READ_BYTES - self.raw.len()) as u64;
        let is_end = self.source.by_ref().take(wanted).read_to_end(&mut self.raw)? == 0;
        let unit = |pair: &[u8]| match (self.order, pair) {
            (Order::LowFirst, &[low, high]) | (Order::HighFirst, &[high, low]) => {
                u16::from_le_bytes([low, high])
            }
            _ => 0,
        };
        // The file may be cut behind an odd byte, which is nothing by itself.
        let mut whole = self.raw.len() & !1;
        let is_first_half = |unit: u16| (0xd800..0xdc00).contains(&unit);
        if !is_end && whole >= 2 && is_first_half(unit(&self.raw[whole - 2..whole])) {
            whole -= 2;
        }
        let characters = char::decode_utf16(self.raw[..whole].chunks(2).map(unit));
        let text: String =
            characters.map(|character| character.unwrap_or(char::REPLACEMENT_CHARACTER)).collect();
        let text =
            if self.begun { text.as_str() } else { text.strip_prefix('\u{feff}').unwrap_or(&text) };
        self.begun = true;
        self.text.clear();
        self.text.extend_from_slice(text.as_bytes());
        self.given = 0;
        self.raw.drain(..whole);
        Ok(!is_end)
    }
}

impl<S: Read> Read for Utf16<S> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.given == self.text.len() && !self.ended {
            self.ended = !self.fill()?;
        }
        let count = into.len().min(self.text.len() - self.given);
        into[..count].copy_from_slice(&self.text[self.given..][..count]);
        self.given += count;
        Ok(count)
    }
}
