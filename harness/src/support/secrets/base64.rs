//! Finds a value in Base64 text (RFC 4648), where it may be only a part of what was encoded, as a
//! password is in HTTP's Basic credentials.

use std::ops::Range;

use base64::Engine;
use base64::prelude::{BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE_NO_PAD};

/// Shorter pieces occur by chance.
const PIECE_CHARS_MIN: usize = 4;

/// Encoders break their lines after 60, 64 or 76 characters.
const LINE_CHARS_MIN: usize = 60;

/// Says which characters next to an encoded value have some of its bits.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SharedEnds {
    before: bool,
    after: bool,
}

/// Returns the characters that depend only on `value`, for both alphabets and each of the three
/// places in a group of bytes at which it may start.
pub(super) fn encodings(value: &str) -> Vec<(String, SharedEnds)> {
    let mut all = Vec::new();
    for offset in 0..3 {
        let bytes = [&[0; 2][..offset], value.as_bytes()].concat();
        let own = (offset * 8).div_ceil(6)..bytes.len() * 8 / 6;
        let shared = SharedEnds { before: offset > 0, after: !bytes.len().is_multiple_of(3) };
        if value.len() >= PIECE_CHARS_MIN {
            for alphabet in [BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE_NO_PAD] {
                all.push((alphabet.encode(&bytes)[own.clone()].to_owned(), shared));
            }
        }
    }
    all
}

fn is_digit(character: char) -> bool {
    character.is_ascii_alphanumeric() || "+/-_".contains(character)
}

impl SharedEnds {
    /// Extends `range`, the place of the value in `text`, by the characters that it shares.
    pub(super) fn widen(self, text: &str, range: Range<usize>) -> Range<usize> {
        let before = self.before && text[..range.start].ends_with(is_digit);
        let after = self.after && text[range.end..].starts_with(is_digit);
        range.start - usize::from(before)..range.end + usize::from(after)
    }
}

/// The Base64 text at the end of a line, which may continue on the lines around it.
pub(super) struct EncodedLine<'a> {
    start: usize,
    digits: &'a str,
    may_continue_earlier_line: bool,
}

impl EncodedLine<'_> {
    pub(super) fn all_in(text: &str) -> Vec<EncodedLine<'_>> {
        let mut all = Vec::new();
        let mut line_start = 0;
        for line in text.split_inclusive('\n') {
            let unpadded = line.trim_end().trim_end_matches('=');
            let before = unpadded.trim_end_matches(is_digit);
            let digits = &unpadded[before.len()..];
            if digits.len() >= PIECE_CHARS_MIN {
                // A log puts the time before each line.
                let may_continue_earlier_line = before.split_whitespace().nth(2).is_none()
                    && !before.ends_with(|it: char| !it.is_whitespace());
                let start = line_start + before.len();
                all.push(EncodedLine { start, digits, may_continue_earlier_line });
            }
            line_start += line.len();
        }
        all.retain(|line| line.may_continue_earlier_line || line.digits.len() >= LINE_CHARS_MIN);
        all
    }

    /// Returns the places of the pieces of `encoded` that a line break has cut off.
    pub(super) fn pieces_of(&self, encoded: &str) -> Vec<Range<usize>> {
        let EncodedLine { start, digits, .. } = *self;
        let end = start + digits.len();
        let is_full = digits.len() >= LINE_CHARS_MIN;
        if is_full && encoded.contains(digits) {
            return Vec::from_iter(Some(start..end));
        }
        let mut pieces = Vec::new();
        if self.may_continue_earlier_line {
            let mut rests =
                encoded.match_indices(&digits[..PIECE_CHARS_MIN]).map(|(at, _)| &encoded[at..]);
            pieces.extend(
                rests.find(|rest| digits.starts_with(rest)).map(|it| start..start + it.len()),
            );
        }
        if is_full {
            let mut places = digits.match_indices(&encoded[..PIECE_CHARS_MIN]).map(|(at, _)| at);
            pieces.extend(
                places.find(|at| encoded.starts_with(&digits[*at..])).map(|at| start + at..end),
            );
        }
        pieces
    }
}
