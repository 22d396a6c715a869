//! Parses EDN numbers, keywords and symbols, which all end at a delimiter.

use std::io::BufRead;

use super::{EdnReader, excerpt, is_delimiter};
use crate::edn::EdnForm;
use crate::error::HistoryReadError;

impl<R: BufRead> EdnReader<R> {
    /// Reads all bytes up to the next delimiter.
    pub(super) fn read_token(&mut self) -> Result<String, HistoryReadError> {
        let start = (self.line, self.column);
        let mut bytes = Vec::new();
        while let Some(byte) = self.peek()?.filter(|&byte| !is_delimiter(byte)) {
            if self.bytes_left == 0 {
                // The form is too long, so `bump` returns the error.
                self.bump(byte)?;
            }
            let left = self.bytes_left;
            let buffered = self.buffered();
            let buffered = &buffered[..buffered.len().min(left)];
            let end = buffered.iter().position(|&byte| is_delimiter(byte));
            let length = end.unwrap_or(buffered.len());
            bytes.extend_from_slice(&buffered[..length]);
            // A token never contains a newline, as `advance` requires.
            self.advance(length);
            self.bytes_left -= length;
        }
        String::from_utf8(bytes)
            .map_err(|_| self.syntax_error_at(start, "this token is not valid UTF-8"))
    }

    /// Reads a number, keyword, symbol, boolean or nil.
    pub(super) fn read_atom(&mut self, start: (u64, usize)) -> Result<EdnForm, HistoryReadError> {
        let token = self.read_token()?;
        let digits = token.trim_start_matches(['+', '-']);
        if token.len() - digits.len() <= 1
            && digits.starts_with(|first: char| first.is_ascii_digit())
        {
            return parse_number(&token).ok_or_else(|| {
                self.syntax_error_at(start, format!("`{}` is not a number", excerpt(&token)))
            });
        }
        Ok(match token.as_str() {
            "nil" => EdnForm::Nil,
            "true" => EdnForm::Bool(true),
            "false" => EdnForm::Bool(false),
            "" | ":" => {
                let byte = self.peek()?.map_or(':', |byte| byte as char);
                return Err(self.syntax_error_at(
                    start,
                    format!("unexpected character `{}`", excerpt(&byte.to_string())),
                ));
            }
            _ if token.starts_with(':') => {
                let mut name = token;
                name.remove(0);
                EdnForm::Keyword(name)
            }
            _ => EdnForm::Symbol(token),
        })
    }
}

fn parse_number(token: &str) -> Option<EdnForm> {
    let token = token.strip_prefix('+').unwrap_or(token);
    let digits_only = token.strip_suffix('N').unwrap_or(token);
    if is_integer(digits_only) {
        return Some(match digits_only.parse() {
            Ok(integer) => EdnForm::Integer(integer),
            Err(_) => EdnForm::BigInt(digits_only.to_owned()),
        });
    }
    // Hexadecimal occurs in addresses, as in `#object[java.lang.Object 0x1f "…"]`.
    if let Some(digits) = token.strip_prefix("0x") {
        return digits
            .bytes()
            .all(|byte| byte.is_ascii_hexdigit())
            .then(|| i64::from_str_radix(digits, 16).ok().map(EdnForm::Integer))?;
    }
    if let Some((numerator, denominator)) = token.split_once('/') {
        let is_valid_denominator = is_integer(denominator) && !denominator.starts_with(['-', '0']);
        return (is_integer(numerator) && is_valid_denominator)
            .then(|| EdnForm::Ratio(token.to_owned()));
    }
    if let Some(decimal) = token.strip_suffix('M') {
        return decimal.parse::<f64>().is_ok().then(|| EdnForm::Decimal(decimal.to_owned()));
    }
    let is_float = token.contains(['.', 'e', 'E']);
    is_float.then(|| token.parse().ok().map(EdnForm::Float)).flatten()
}

/// Returns whether `text` is a decimal integer without a leading zero, which is octal in Clojure.
fn is_integer(text: &str) -> bool {
    let digits = text.strip_prefix('-').unwrap_or(text);
    !digits.is_empty()
        && digits.bytes().all(|byte| byte.is_ascii_digit())
        && (digits.len() == 1 || !digits.starts_with('0'))
}
