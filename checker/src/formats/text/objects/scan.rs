//! Finds the end of a JSON object incrementally, as the file is read.

use std::borrow::Cow;

use super::lines::colour;
use super::numbers::{fraction, whole};
use crate::scanner::text_length;

/// The state of the search for the end of one JSON object.
#[derive(Debug, Clone, Default)]
pub(super) struct Scan {
    /// Number of bytes scanned, which is the object's length once it is complete.
    pub(super) length: usize,
    depth: usize,
    in_text: bool,
    /// Number of newlines in the object.
    pub(super) lines: u64,
    /// Whether the object has a number with a decimal point or an exponent.
    pub(super) has_floats: bool,
    /// Whether the object contains ANSI colour sequences.
    pub(super) has_colours: bool,
}

/// Whether the scanner has reached the end of the object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scanned {
    Whole,
    Unfinished,
}

impl Scan {
    /// Resumes the scan. `bytes` must start at the object and include everything scanned so far.
    pub(super) fn go_on(&mut self, bytes: &[u8]) -> Scanned {
        while self.length < bytes.len() {
            if self.in_text {
                let rest = &bytes[self.length..];
                let Some(stop) = memchr::memchr3(b'"', b'\\', b'\n', rest) else {
                    self.length = bytes.len();
                    return Scanned::Unfinished;
                };
                match rest[stop] {
                    b'"' => self.in_text = false,
                    b'\n' => self.lines += 1,
                    // The escaped character has not been read yet.
                    _ if stop + 1 == rest.len() => {
                        self.length += stop;
                        return Scanned::Unfinished;
                    }
                    _ => self.length += 1,
                }
                self.length += stop + 1;
                continue;
            }
            let place = self.length;
            match bytes[place] {
                b'"' => self.in_text = true,
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' => self.depth = self.depth.saturating_sub(1),
                b'\n' => self.lines += 1,
                b'.' | b'e' | b'E' => {
                    self.has_floats |= place > 0 && bytes[place - 1].is_ascii_digit()
                }
                0x1b => {
                    let Some(length) = colour(&bytes[place..]) else {
                        return Scanned::Unfinished;
                    };
                    self.has_colours = true;
                    self.length += length;
                    continue;
                }
                _ => {}
            }
            self.length += 1;
            if self.depth == 0 {
                return Scanned::Whole;
            }
        }
        Scanned::Unfinished
    }

    /// Returns the object on one line and without ANSI colours. Integral floats become integers,
    /// except that an operation's value is tagged as having been a float.
    pub(super) fn flat<'a>(&self, object: &'a [u8]) -> Cow<'a, [u8]> {
        if self.lines == 0 && !self.has_floats && !self.has_colours {
            return Cow::Borrowed(object);
        }
        let mut out = Vec::with_capacity(object.len());
        let (mut place, mut depth) = (0, 0_i64);
        let mut name: &[u8] = b"";
        while let Some(&byte) = object.get(place) {
            let rest = &object[place..];
            let length = match byte {
                b'"' => {
                    let length = text_length(rest).unwrap_or(rest.len());
                    if depth == 1 && rest[length..].trim_ascii_start().starts_with(b":") {
                        name = &rest[..length];
                    }
                    length
                }
                b'0'..=b'9' | b'-' => {
                    let is_of_number = |byte: &u8| byte.is_ascii_digit() || b"+-.eE".contains(byte);
                    let length =
                        rest.iter().position(|byte| !is_of_number(byte)).unwrap_or(rest.len());
                    if let Some(integer) = whole(&rest[..length]) {
                        let is_value = [&b"\"value\""[..], b"\"arg\"", b"\"res\""].contains(&name);
                        let text = if is_value { fraction(&integer) } else { integer };
                        out.extend_from_slice(text.as_bytes());
                        place += length;
                        continue;
                    }
                    length
                }
                b'\n' | b'\r' => {
                    out.push(b' ');
                    place += 1;
                    continue;
                }
                0x1b => {
                    place += colour(rest).unwrap_or(1);
                    continue;
                }
                b'{' | b'[' => {
                    depth += 1;
                    1
                }
                b'}' | b']' => {
                    depth -= 1;
                    1
                }
                _ => 1,
            };
            out.extend_from_slice(&rest[..length]);
            place += length;
        }
        Cow::Owned(out)
    }
}
