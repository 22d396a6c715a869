//! Parses EDN strings, regular expressions and character literals.

use std::io::BufRead;

use super::{EdnReader, excerpt, is_delimiter};
use crate::error::HistoryReadError;

impl<R: BufRead> EdnReader<R> {
    /// Reads the rest of a string whose opening quote was at `start`.
    pub(super) fn read_string(&mut self, start: (u64, usize)) -> Result<String, HistoryReadError> {
        let mut bytes = Vec::new();
        loop {
            let Some(byte) = self.peek()? else {
                return Err(self.unclosed_string_error(start));
            };
            match byte {
                b'"' => {
                    self.bump(byte)?;
                    return String::from_utf8(bytes).map_err(|_| {
                        self.syntax_error_at(start, "this string is not valid UTF-8")
                    });
                }
                b'\\' => {
                    self.bump(byte)?;
                    let character = self.read_escape(start)?;
                    bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                }
                _ => {
                    self.bump(byte)?;
                    bytes.push(byte);
                }
            }
        }
    }

    /// Reads the rest of a regular expression verbatim, up to its closing quote.
    pub(super) fn read_regex(&mut self, start: (u64, usize)) -> Result<String, HistoryReadError> {
        let mut bytes = Vec::new();
        let mut escaped = false;
        loop {
            let Some(byte) = self.peek()? else {
                return Err(self.unclosed_string_error(start));
            };
            self.bump(byte)?;
            if byte == b'"' && !escaped {
                return String::from_utf8(bytes).map_err(|_| {
                    self.syntax_error_at(start, "this regular expression is not valid UTF-8")
                });
            }
            escaped = byte == b'\\' && !escaped;
            bytes.push(byte);
        }
    }

    fn unclosed_string_error(&self, (line, column): (u64, usize)) -> HistoryReadError {
        self.syntax_error(format!(
            "unexpected end of file: the string at line {line}, column {column} is never closed"
        ))
    }

    /// Reads the escape sequence after a backslash in a string.
    fn read_escape(&mut self, start: (u64, usize)) -> Result<char, HistoryReadError> {
        let Some(byte) = self.peek()? else {
            return Err(self.unclosed_string_error(start));
        };
        if matches!(byte, b'0'..=b'7') {
            return self.read_octal_escape();
        }
        self.bump(byte)?;
        Ok(match byte {
            b't' => '\t',
            b'r' => '\r',
            b'n' => '\n',
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            b'"' | b'\\' | b'\'' | b'/' => byte as char,
            b'u' => return self.read_unicode_escape(),
            _ => {
                return Err(self.syntax_error(format!(
                    "`\\{}` is not a valid escape sequence",
                    excerpt(&(byte as char).to_string())
                )));
            }
        })
    }

    /// Reads an octal escape of up to three digits.
    fn read_octal_escape(&mut self) -> Result<char, HistoryReadError> {
        let mut code = 0;
        for _ in 0..3 {
            match self.peek()? {
                Some(byte @ b'0'..=b'7') => {
                    self.bump(byte)?;
                    code = code * 8 + u32::from(byte - b'0');
                }
                _ => break,
            }
        }
        char::from_u32(code)
            .filter(|_| code <= 0o377)
            .ok_or_else(|| self.syntax_error("an octal escape must not be greater than 377"))
    }

    /// Reads the `XXXX` after `\u`, and a second `\uXXXX` if the two form a surrogate pair.
    fn read_unicode_escape(&mut self) -> Result<char, HistoryReadError> {
        let first = self.read_four_hex_digits()?;
        if let Some(character) = char::from_u32(first) {
            return Ok(character);
        }
        for expected in *b"\\u" {
            match self.peek()? {
                Some(byte) if byte == expected => self.bump(byte)?,
                _ => {
                    return Err(self.syntax_error("a `\\u` escape is an unpaired UTF-16 surrogate"));
                }
            }
        }
        let second = self.read_four_hex_digits()?;
        let halves = [first as u16, second as u16];
        match char::decode_utf16(halves).next() {
            Some(Ok(character)) => Ok(character),
            _ => Err(self.syntax_error("a `\\u` escape is an unpaired UTF-16 surrogate")),
        }
    }

    fn read_four_hex_digits(&mut self) -> Result<u32, HistoryReadError> {
        let mut code = 0;
        for _ in 0..4 {
            let digit = self.peek()?.and_then(|byte| Some((byte, (byte as char).to_digit(16)?)));
            let Some((byte, digit)) = digit else {
                return Err(self.syntax_error("`\\u` must be followed by four hexadecimal digits"));
            };
            self.bump(byte)?;
            code = code * 16 + digit;
        }
        Ok(code)
    }

    /// Reads the rest of a character literal whose backslash was at `start`. The first character
    /// may be a delimiter, as in `\(`.
    pub(super) fn read_char(&mut self, start: (u64, usize)) -> Result<char, HistoryReadError> {
        let mut bytes = Vec::new();
        while let Some(byte) = self.peek()? {
            if !bytes.is_empty() && is_delimiter(byte) {
                break;
            }
            self.bump(byte)?;
            bytes.push(byte);
        }
        let name = String::from_utf8(bytes)
            .map_err(|_| self.syntax_error_at(start, "this character is not valid UTF-8"))?;
        let mut characters = name.chars();
        if let (Some(character), None) = (characters.next(), characters.next()) {
            return Ok(character);
        }
        let code =
            |digits: &str, radix| u32::from_str_radix(digits, radix).ok().and_then(char::from_u32);
        let character = match name.as_str() {
            "newline" => Some('\n'),
            "space" => Some(' '),
            "tab" => Some('\t'),
            "return" => Some('\r'),
            "backspace" => Some('\u{8}'),
            "formfeed" => Some('\u{c}'),
            _ => match name.split_at_checked(1) {
                Some(("u", digits)) if digits.len() == 4 => code(digits, 16),
                Some(("o", digits)) if digits.len() <= 3 => code(digits, 8),
                _ => None,
            },
        };
        character.ok_or_else(|| {
            self.syntax_error_at(
                start,
                format!("`\\{}` is not a valid character literal", excerpt(&name)),
            )
        })
    }
}
