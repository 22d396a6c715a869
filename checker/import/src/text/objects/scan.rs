//! Finds the end of a JSON object incrementally, as the file is read.

use std::borrow::Cow;

use squall_history::scanner::json_string_len;

use super::lines::ansi_escape_length;
use super::numbers::{float_to_integer, to_tagged_float_json};

/// The state of the search for the end of one JSON object.
#[derive(Debug, Clone, Default)]
pub(super) struct ObjectScanner {
    /// Number of bytes scanned, which is the object's length once it is complete.
    pub(super) length: usize,
    depth: usize,
    in_string: bool,
    /// Number of newlines in the object.
    pub(super) lines: u64,
    /// Whether the object has a number with a decimal point or an exponent.
    pub(super) has_floats: bool,
    /// Whether the object contains ANSI colour sequences.
    pub(super) has_colours: bool,
}

/// Whether the scanner has reached the end of the object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ObjectScanStatus {
    Complete,
    Unfinished,
}

impl ObjectScanner {
    /// Resumes the scan. `bytes` must start at the object and include everything scanned so far.
    pub(super) fn continue_scan(&mut self, bytes: &[u8]) -> ObjectScanStatus {
        while self.length < bytes.len() {
            if self.in_string {
                let rest = &bytes[self.length..];
                let Some(stop) = memchr::memchr3(b'"', b'\\', b'\n', rest) else {
                    self.length = bytes.len();
                    return ObjectScanStatus::Unfinished;
                };
                match rest[stop] {
                    b'"' => self.in_string = false,
                    b'\n' => self.lines += 1,
                    // The escaped character has not been read yet.
                    _ if stop + 1 == rest.len() => {
                        self.length += stop;
                        return ObjectScanStatus::Unfinished;
                    }
                    _ => self.length += 1,
                }
                self.length += stop + 1;
                continue;
            }
            let offset = self.length;
            match bytes[offset] {
                b'"' => self.in_string = true,
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' => self.depth = self.depth.saturating_sub(1),
                b'\n' => self.lines += 1,
                b'.' | b'e' | b'E' => {
                    self.has_floats |= offset > 0 && bytes[offset - 1].is_ascii_digit()
                }
                0x1b => {
                    let Some(length) = ansi_escape_length(&bytes[offset..]) else {
                        return ObjectScanStatus::Unfinished;
                    };
                    self.has_colours = true;
                    self.length += length;
                    continue;
                }
                _ => {}
            }
            self.length += 1;
            if self.depth == 0 {
                return ObjectScanStatus::Complete;
            }
        }
        ObjectScanStatus::Unfinished
    }

    /// Returns the JSON object on one line and without ANSI colours.
    ///
    /// A number such as `12.0` becomes `12`. In the `value`, `arg` and `res` fields it becomes
    /// `{"float":"12.0"}` instead, which records that it was written as a float, and as a `key`
    /// it becomes `"12.0"`.
    pub(super) fn to_single_line<'a>(&self, object: &'a [u8]) -> Cow<'a, [u8]> {
        if self.lines == 0 && !self.has_floats && !self.has_colours {
            return Cow::Borrowed(object);
        }
        let mut out = Vec::with_capacity(object.len());
        let (mut offset, mut depth) = (0, 0_i64);
        let mut name: &[u8] = b"";
        while let Some(&byte) = object.get(offset) {
            let rest = &object[offset..];
            let length = match byte {
                b'"' => {
                    let length = json_string_len(rest).unwrap_or(rest.len());
                    if depth == 1 && rest[length..].trim_ascii_start().starts_with(b":") {
                        name = &rest[..length];
                    }
                    length
                }
                b'0'..=b'9' | b'-' => {
                    let is_of_number = |byte: &u8| byte.is_ascii_digit() || b"+-.eE".contains(byte);
                    let length =
                        rest.iter().position(|byte| !is_of_number(byte)).unwrap_or(rest.len());
                    if let Some(integer) = float_to_integer(&rest[..length]) {
                        let is_value = [&b"\"value\""[..], b"\"arg\"", b"\"res\""].contains(&name);
                        let text = if is_value {
                            to_tagged_float_json(&integer)
                        } else if depth == 1 && name.eq_ignore_ascii_case(b"\"key\"") {
                            format!("\"{integer}.0\"")
                        } else {
                            integer
                        };
                        out.extend_from_slice(text.as_bytes());
                        offset += length;
                        continue;
                    }
                    length
                }
                b'\n' | b'\r' => {
                    out.push(b' ');
                    offset += 1;
                    continue;
                }
                0x1b => {
                    offset += ansi_escape_length(rest).unwrap_or(1);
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
            offset += length;
        }
        Cow::Owned(out)
    }
}
