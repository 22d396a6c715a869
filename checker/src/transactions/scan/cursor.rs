//! A minimal tokeniser for one line of JSON or EDN.
//!
//! It accepts only the common spelling of a transaction. The parsers in [`formats`](crate::formats)
//! accept the same input with the same meaning; a test checks that on corrupted files.

use super::TxnValue;
use crate::scanner::{self, json_string_len};

pub(super) struct LineCursor<'b> {
    pub(super) bytes: &'b [u8],
    pub(super) at: usize,
    pub(super) is_edn: bool,
}

/// A scalar key or value, as written in the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum ScalarToken<'b> {
    Null,
    /// A non-negative integer and its digits.
    Number(u64, &'b [u8]),
    /// The contents of a string that has no escapes.
    Text(&'b [u8]),
    /// An EDN keyword, without its colon.
    Keyword(&'b [u8]),
}

impl<'b> LineCursor<'b> {
    pub(super) fn new(bytes: &'b [u8], is_edn: bool) -> LineCursor<'b> {
        LineCursor { bytes, at: 0, is_edn }
    }

    /// Skips whitespace and returns the next byte without consuming it. Commas are whitespace in
    /// EDN.
    #[inline]
    pub(super) fn peek(&mut self) -> Option<u8> {
        loop {
            match *self.bytes.get(self.at)? {
                b' ' | b'\t' | b'\n' | b'\r' => self.at += 1,
                b',' if self.is_edn => self.at += 1,
                byte => return Some(byte),
            }
        }
    }

    #[inline]
    pub(super) fn expect(&mut self, byte: u8) -> Option<()> {
        (self.peek()? == byte).then(|| self.at += 1)
    }

    /// Returns whether the collection has another item, consuming the separator or the closing
    /// bracket.
    #[inline]
    pub(super) fn advance_to_next_item(
        &mut self,
        is_first_item: bool,
        closing_bracket: u8,
    ) -> Option<bool> {
        let byte = self.peek()?;
        if byte == closing_bracket {
            self.at += 1;
            return Some(false);
        }
        if !self.is_edn && !is_first_item {
            self.expect(b',')?;
            return (self.peek()? != closing_bracket).then_some(true);
        }
        Some(true)
    }

    /// Returns whether only whitespace remains.
    pub(super) fn is_at_end(&mut self) -> bool {
        self.peek().is_none()
    }

    /// Runs `read` on a byte cursor at the current position, and advances past the token if it
    /// succeeds.
    #[inline(always)]
    fn read_token_with<T>(
        &mut self,
        read: impl FnOnce(&mut scanner::ByteCursor<'b>) -> Option<T>,
    ) -> Option<T> {
        let mut cursor = scanner::ByteCursor::new(self.bytes, self.at);
        let token = read(&mut cursor)?;
        self.at = cursor.position();
        Some(token)
    }

    /// Parses a string without escapes, starting just after its opening quote.
    #[inline]
    fn parse_string(&mut self) -> Option<&'b [u8]> {
        self.read_token_with(scanner::ByteCursor::parse_string_bytes)
    }

    /// Parses a symbol, or a keyword whose colon is already consumed.
    #[inline]
    fn parse_symbol(&mut self) -> Option<&'b [u8]> {
        self.read_token_with(scanner::ByteCursor::parse_symbol)
            .filter(|_| self.expect_token_end().is_some())
    }

    /// Returns `Some` if the cursor is at a delimiter or the end of the line.
    #[inline]
    fn expect_token_end(&self) -> Option<()> {
        let next = self.bytes.get(self.at);
        matches!(next, None | Some(b' ' | b',' | b'\t' | b'\n' | b'\r' | b']' | b'}')).then_some(())
    }

    /// Parses a field or function name: a string in JSON, a keyword in EDN.
    #[inline(always)]
    pub(super) fn parse_name(&mut self) -> Option<&'b [u8]> {
        self.at += 1;
        match (self.bytes[self.at - 1], self.is_edn) {
            (b'"', false) => self.parse_string(),
            (b':', true) => self.parse_symbol(),
            _ => None,
        }
    }

    /// Parses a non-negative decimal integer.
    #[inline]
    pub(super) fn parse_number(&mut self) -> Option<u64> {
        self.read_token_with(scanner::ByteCursor::parse_short_u64)
            .filter(|_| self.expect_token_end().is_some())
    }

    #[inline]
    pub(super) fn parse_scalar(&mut self) -> Option<ScalarToken<'b>> {
        Some(match self.peek()? {
            b'0'..=b'9' => {
                let begin = self.at;
                let number = self.parse_number()?;
                ScalarToken::Number(number, &self.bytes[begin..self.at])
            }
            b'"' => {
                self.at += 1;
                ScalarToken::Text(self.parse_string()?)
            }
            b':' if self.is_edn => {
                self.at += 1;
                ScalarToken::Keyword(self.parse_symbol()?)
            }
            b'n' => {
                let null: &[u8] = if self.is_edn { b"nil" } else { b"null" };
                (self.parse_symbol()? == null).then_some(ScalarToken::Null)?
            }
            _ => return None,
        })
    }

    /// Fast path for lists of integers with up to nine digits. Appends each integer that is
    /// followed by another to `into`, and leaves the last element to the general parser.
    #[inline]
    pub(super) fn parse_leading_small_integers(&mut self, into: &mut Vec<TxnValue>) {
        let mut bytes = &self.bytes[self.at..];
        loop {
            let (mut number, mut rest) = (0_u64, bytes);
            while let [digit @ b'0'..=b'9', more @ ..] = rest {
                number = number * 10 + u64::from(digit - b'0');
                rest = more;
                if bytes.len() - rest.len() > 9 {
                    break;
                }
            }
            let length = bytes.len() - rest.len();
            // Consume the number only if another number follows.
            let next = match rest {
                [b',', b' ', next @ ..] | [b',', next @ ..] => next,
                [b' ', next @ ..] if self.is_edn => next,
                _ => break,
            };
            if !matches!(next, [b'0'..=b'9', ..]) {
                break;
            }
            let is_canonical = length == 1 || (length > 1 && bytes[0] != b'0');
            let Some(value) = TxnValue::from_small_integer(number).filter(|_| is_canonical) else {
                break;
            };
            into.push(value);
            bytes = next;
        }
        self.at = self.bytes.len() - bytes.len();
    }

    /// Skips one value of any shape without validating it, and returns its bytes.
    pub(super) fn skip_value(&mut self) -> Option<&'b [u8]> {
        let first = self.peek()?;
        let begin = self.at;
        if !matches!(first, b'[' | b'{' | b'(' | b'"' | b'#') {
            let ends = |byte: &u8| b" ,\t\n\r]}[{()\"".contains(byte);
            let rest = &self.bytes[begin..];
            self.at += rest.iter().position(ends).unwrap_or(rest.len());
            return (self.at > begin).then_some(&self.bytes[begin..self.at]);
        }
        let mut depth = 0_usize;
        loop {
            let rest = self.bytes.get(self.at..)?;
            let length = rest.iter().position(|byte| b"[{(]})\"\\;".contains(byte))?;
            self.at += length + 1;
            match rest[length] {
                b'[' | b'{' | b'(' => depth += 1,
                b']' | b'}' | b')' => depth = depth.checked_sub(1)?,
                b'"' => self.at += json_string_len(&rest[length..])? - 1,
                // Give up on EDN character literals and comments, which may contain brackets.
                _ => return None,
            }
            if depth == 0 {
                return Some(&self.bytes[begin..self.at]);
            }
        }
    }
}
