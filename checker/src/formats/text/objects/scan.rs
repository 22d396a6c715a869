//! Where a JSON object ends, looked for while the file is read.

use std::borrow::Cow;

use super::lines::colour;
use super::numbers::{fraction, whole};
use crate::scanner::text_length;

/// What is known of an object whose begin was read.
#[derive(Debug, Clone, Default)]
pub(super) struct Scan {
    /// How many of its bytes were looked at; all of them once it is whole.
    pub(super) length: usize,
    depth: usize,
    in_text: bool,
    /// How many line ends stand in it.
    pub(super) lines: u64,
    /// Whether there are numbers with a point or an exponent.
    pub(super) has_floats: bool,
    /// Whether colours of a terminal stand in it.
    pub(super) has_colours: bool,
}

/// What was found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scanned {
    Whole,
    Unfinished,
}

impl Scan {
    /// Goes on where it stopped. `bytes` begin with the object, and with all that was seen before.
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
                    // What is escaped may not have been read yet.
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

    /// The object on one line and without colours. Whole numbers are integers, but a value that is
    /// written as a fraction keeps that it was one.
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
