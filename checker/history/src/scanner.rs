//! Scans numbers, strings and symbols in bytes, for the fast paths of all readers.
//!
//! It accepts only the common spelling of each token, on which JSON and EDN agree. For any other
//! spelling it returns `None`, and the caller falls back to a general parser. The tests of each
//! reader check that its fast path and the general parser give the same result.

use serde_json::value::RawValue;

/// Byte range of a string within the buffer that it was parsed from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ByteSpan {
    start: u32,
    length: u32,
}

impl ByteSpan {
    /// Returns the span `start..end`, or `None` if its start or length does not fit in 32 bits.
    /// Files are parsed in chunks smaller than that.
    #[inline]
    fn new(start: usize, end: usize) -> Option<ByteSpan> {
        Some(ByteSpan {
            start: u32::try_from(start).ok()?,
            length: u32::try_from(end - start).ok()?,
        })
    }

    /// Returns the bytes that the span covers.
    #[inline]
    pub fn slice(self, bytes: &[u8]) -> &[u8] {
        &bytes[self.start as usize..][..self.length as usize]
    }

    /// Returns the substring that the span covers, without validating UTF-8 again.
    #[inline]
    pub(crate) fn slice_str(self, text: &str) -> &str {
        &text[self.start as usize..][..self.length as usize]
    }

    /// Returns the covered bytes as a string. The cursor has validated them as UTF-8.
    #[inline]
    pub fn decode_str(self, bytes: &[u8]) -> &str {
        std::str::from_utf8(self.slice(bytes)).expect("the scanner validated the span as UTF-8")
    }
}

/// A parse position in a byte buffer. Every parsing method returns `None` on unexpected input.
pub struct ByteCursor<'a> {
    buffer: &'a [u8],
    rest: &'a [u8],
}

impl<'a> ByteCursor<'a> {
    /// Creates a cursor at the offset `start`.
    #[inline]
    pub fn new(buffer: &'a [u8], start: usize) -> ByteCursor<'a> {
        ByteCursor { buffer, rest: &buffer[start..] }
    }

    /// Returns the current byte offset in the buffer.
    #[inline]
    pub fn position(&self) -> usize {
        self.buffer.len() - self.rest.len()
    }

    #[inline]
    pub(crate) fn rewind_to(&mut self, position: usize) {
        self.rest = &self.buffer[position..];
    }

    /// Returns the next byte without consuming it.
    #[inline]
    pub fn peek(&self) -> Option<u8> {
        self.rest.first().copied()
    }

    /// Returns the bytes that have not been consumed yet.
    #[inline]
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// Consumes `n_bytes` bytes, which the caller has already examined.
    #[inline]
    pub fn skip(&mut self, n_bytes: usize) {
        self.rest = &self.rest[n_bytes..];
    }

    /// Consumes and returns the longest prefix whose bytes all satisfy `accepts`.
    #[inline]
    pub fn take_while(&mut self, accepts: impl Fn(u8) -> bool) -> &'a [u8] {
        let length = self.rest.iter().position(|byte| !accepts(*byte)).unwrap_or(self.rest.len());
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        taken
    }

    /// Consumes a symbol: an ASCII letter followed by any letters, digits, `-` and `_`.
    #[inline]
    pub fn parse_symbol(&mut self) -> Option<&'a [u8]> {
        let symbol =
            self.take_while(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'));
        symbol.first()?.is_ascii_alphabetic().then_some(symbol)
    }

    /// Consumes `expected` if it comes next.
    #[inline]
    pub fn eat<const N: usize>(&mut self, expected: &[u8; N]) -> Option<()> {
        let (head, tail) = self.rest.split_first_chunk::<N>()?;
        if head != expected {
            return None;
        }
        self.rest = tail;
        Some(())
    }

    /// Parses up to 18 digits (safely within 63 bits) without a leading zero. Reads eight digits at
    /// a time, because numbers make up half of a line.
    #[inline]
    pub fn parse_u64(&mut self) -> Option<u64> {
        let (mut number, mut length) = (0, 0);
        while let Some(eight) = self.rest[length..].first_chunk::<8>() {
            let (digits, count) = parse_leading_digits(*eight);
            if length + count > DIGITS_MAX {
                return None;
            }
            number = number * POWERS_OF_TEN[count] + digits;
            length += count;
            if count < 8 {
                return self.consume_parsed_digits(number, length);
            }
        }
        // Fewer than eight bytes remain in the buffer.
        self.parse_remaining_digits(number, length)
    }

    /// Accepts the same numbers as [`parse_u64`](Self::parse_u64), but reads one byte at a time.
    /// That is faster for numbers of a few digits, such as the elements of a list.
    #[inline]
    pub fn parse_short_u64(&mut self) -> Option<u64> {
        self.parse_remaining_digits(0, 0)
    }

    /// Finishes parsing an integer whose first `length` digits have the value `number`.
    #[inline]
    fn parse_remaining_digits(&mut self, mut number: u64, mut length: usize) -> Option<u64> {
        for &byte in &self.rest[length..] {
            let digit = byte.wrapping_sub(b'0');
            if digit > 9 {
                break;
            }
            length += 1;
            if length > DIGITS_MAX {
                return None;
            }
            number = number * 10 + u64::from(digit);
        }
        self.consume_parsed_digits(number, length)
    }

    #[inline]
    fn consume_parsed_digits(&mut self, number: u64, n_digits: usize) -> Option<u64> {
        if n_digits == 0 || (n_digits > 1 && self.rest[0] == b'0') {
            return None;
        }
        self.rest = &self.rest[n_digits..];
        Some(number)
    }

    /// Parses a decimal integer of up to 18 digits, with an optional minus sign.
    #[inline]
    pub fn parse_i64(&mut self) -> Option<i64> {
        let negative = self.peek()? == b'-';
        if negative {
            self.rest = &self.rest[1..];
        }
        let number = i64::try_from(self.parse_u64()?).ok()?;
        Some(if negative { -number } else { number })
    }

    /// Parses a string without escapes, from after its opening quote to past its closing quote.
    #[inline]
    pub fn parse_str(&mut self) -> Option<ByteSpan> {
        let start = self.position();
        ByteSpan::new(start, start + self.parse_string_bytes()?.len())
    }

    /// Parses a string without escapes, from after its opening quote to past its closing quote.
    /// Returns its contents, which are valid UTF-8.
    #[inline]
    pub fn parse_string_bytes(&mut self) -> Option<&'a [u8]> {
        let (mut length, mut bits) = (0, 0);
        loop {
            let byte = *self.rest.get(length)?;
            if byte == b'"' || byte == b'\\' || byte < 0x20 {
                break;
            }
            bits |= byte;
            length += 1;
        }
        let (text, tail) = self.rest.split_at(length);
        if bits >= 0x80 {
            std::str::from_utf8(text).ok()?;
        }
        self.rest = tail.strip_prefix(b"\"")?;
        Some(text)
    }

    /// Validates any JSON value with serde and returns its span.
    pub(crate) fn parse_json(&mut self) -> Option<ByteSpan> {
        // serde would skip leading white space, which would shift the span.
        if self.peek()?.is_ascii_whitespace() {
            return None;
        }
        let mut values = serde_json::Deserializer::from_slice(self.rest).into_iter::<&RawValue>();
        let length = values.next()?.ok()?.get().len();
        let start = self.position();
        self.rest = &self.rest[length..];
        ByteSpan::new(start, start + length)
    }
}

/// Returns the length of the string at the start of `bytes`, including both quotation marks, or
/// `None` if the string is unterminated. Escape sequences are skipped without being validated.
#[inline]
pub fn json_string_len(bytes: &[u8]) -> Option<usize> {
    // Names are short, and a vector search takes longer to start.
    let is_special = |byte: &u8| matches!(byte, b'"' | b'\\');
    let n_plain = bytes.iter().skip(1).take(8).take_while(|it| !is_special(it)).count();
    let mut position = 1 + n_plain;
    if bytes.get(position) == Some(&b'"') {
        return Some(position + 1);
    }
    loop {
        position += memchr::memchr2(b'"', b'\\', bytes.get(position..)?)? + 1;
        if bytes[position - 1] == b'"' {
            return Some(position);
        }
        position += 1;
    }
}

/// Maximum number of digits that the fast path parses.
const DIGITS_MAX: usize = 18;

const POWERS_OF_TEN: [u64; 9] =
    [1, 10, 100, 1_000, 10_000, 100_000, 1_000_000, 10_000_000, 100_000_000];

/// Returns the value and the count of the decimal digits at the start of eight bytes.
///
/// The bytes are processed as one `u64` (SWAR). Adding 0x76 to a byte sets its top bit exactly if
/// it exceeds 9, and three multiplications combine digits into pairs, fours and eight (Lemire,
/// "Quickly parsing eight digits", 2018).
#[inline]
fn parse_leading_digits(bytes: [u8; 8]) -> (u64, usize) {
    let values = u64::from_le_bytes(bytes) ^ 0x3030_3030_3030_3030;
    let non_digits = (values.wrapping_add(0x7676_7676_7676_7676) | values) & 0x8080_8080_8080_8080;
    let count = non_digits.trailing_zeros() as usize / 8;
    if count == 0 {
        return (0, 0);
    }
    // Shift out the non-digits, which pads the number with leading zeros.
    let digits = values << (64 - 8 * count);
    let pairs = digits.wrapping_mul(10 * 0x100 + 1) >> 8 & 0x00ff_00ff_00ff_00ff;
    let fours = pairs.wrapping_mul(100 * 0x1_0000 + 1) >> 16 & 0x0000_ffff_0000_ffff;
    let number = fours.wrapping_mul(10_000 * 0x1_0000_0000 + 1) >> 32;
    (number, count)
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    /// Returns the number at the start of `text`, and how many bytes remain.
    fn parse_number(text: &str) -> Option<(u64, usize)> {
        let [wide, short] = [ByteCursor::parse_u64, ByteCursor::parse_short_u64].map(|parse| {
            let mut cursor = ByteCursor::new(text.as_bytes(), 0);
            parse(&mut cursor).map(|number| (number, cursor.rest.len()))
        });
        assert_eq!(wide, short, "both parsers must agree on {text:?}");
        wide
    }

    #[test]
    fn reads_numbers_of_every_length_with_anything_behind_them() {
        let mut rng = ChaCha8Rng::seed_from_u64(7);
        for length in 1..=18 {
            for _ in 0..50 {
                let (low, high) = (10_u64.pow(length - 1), 10_u64.pow(length));
                let expected =
                    if length == 1 { rng.random_range(0..10) } else { rng.random_range(low..high) };
                for suffix in
                    ["", ",", "}", "}\n", ":/;\u{e9}", ".5", "e1", ",12345678901234567890"]
                {
                    assert_eq!(
                        parse_number(&format!("{expected}{suffix}")),
                        Some((expected, suffix.len())),
                        "{expected}{suffix}"
                    );
                }
            }
        }
    }

    #[test]
    fn rejects_anything_but_a_plain_number() {
        for text in [
            "",
            "a",
            "-1",
            "01",
            "00",
            "0123456789",
            "1234567890123456789",
            "1234567890123456789,........",
            " 1",
            ":",
            "/",
        ] {
            assert_eq!(parse_number(text), None, "{text}");
        }
        assert_eq!(parse_number("0"), Some((0, 0)));
    }

    #[test]
    fn parse_json_agrees_with_serde() {
        for (text, value) in [
            ("1.5e3,", Some("1.5e3")),
            ("\"a\\\"b\"}", Some("\"a\\\"b\"")),
            ("[1,{\"a\":[]}],1", Some("[1,{\"a\":[]}]")),
            ("null", Some("null")),
            (" 1", None),
            ("nul,", None),
            ("[1", None),
            ("\"\u{1}\"", None),
            ("01", None),
        ] {
            let mut cursor = ByteCursor::new(text.as_bytes(), 0);
            assert_eq!(
                cursor.parse_json().map(|span| span.decode_str(text.as_bytes())),
                value,
                "{text}"
            );
        }
    }
}
