//! Parses EDN numbers, keywords and symbols, which all end at a delimiter.

use std::io::BufRead;

use super::{Reader, is_delimiter, shown};
use crate::formats::edn::Form;
use crate::history::error::ReadError;

impl<R: BufRead> Reader<R> {
    /// Reads all bytes up to the next delimiter.
    pub(super) fn token(&mut self) -> Result<String, ReadError> {
        let place = (self.line, self.column);
        let mut bytes = Vec::new();
        while let Some(byte) = self.peek()?.filter(|&byte| !is_delimiter(byte)) {
            if self.left == 0 {
                // The form is too long, so `bump` returns the error.
                self.bump(byte)?;
            }
            let left = self.left;
            let at_hand = self.at_hand();
            let at_hand = &at_hand[..at_hand.len().min(left)];
            let end = at_hand.iter().position(|&byte| is_delimiter(byte));
            let length = end.unwrap_or(at_hand.len());
            bytes.extend_from_slice(&at_hand[..length]);
            // A token never contains a newline, as `advance` requires.
            self.step_over(length);
            self.left -= length;
        }
        String::from_utf8(bytes).map_err(|_| self.edn_at(place, "this token is not valid UTF-8"))
    }

    /// Reads a number, keyword, symbol, boolean or nil.
    pub(super) fn atom(&mut self, place: (u64, usize)) -> Result<Form, ReadError> {
        let token = self.token()?;
        let digits = token.trim_start_matches(['+', '-']);
        if token.len() - digits.len() <= 1
            && digits.starts_with(|first: char| first.is_ascii_digit())
        {
            return number(&token)
                .ok_or_else(|| self.edn_at(place, format!("`{}` is not a number", shown(&token))));
        }
        Ok(match token.as_str() {
            "nil" => Form::Nil,
            "true" => Form::Bool(true),
            "false" => Form::Bool(false),
            "" | ":" => {
                let byte = self.peek()?.map_or(':', |byte| byte as char);
                return Err(self.edn_at(
                    place,
                    format!("unexpected character `{}`", shown(&byte.to_string())),
                ));
            }
            _ if token.starts_with(':') => {
                let mut name = token;
                name.remove(0);
                Form::Keyword(name)
            }
            _ => Form::Symbol(token),
        })
    }
}

fn number(token: &str) -> Option<Form> {
    let token = token.strip_prefix('+').unwrap_or(token);
    let whole = token.strip_suffix('N').unwrap_or(token);
    if is_integer(whole) {
        return Some(match whole.parse() {
            Ok(integer) => Form::Integer(integer),
            Err(_) => Form::Big(whole.to_owned()),
        });
    }
    // Hexadecimal occurs in addresses, as in `#object[java.lang.Object 0x1f "…"]`.
    if let Some(digits) = token.strip_prefix("0x") {
        return digits
            .bytes()
            .all(|byte| byte.is_ascii_hexdigit())
            .then(|| i64::from_str_radix(digits, 16).ok().map(Form::Integer))?;
    }
    if let Some((above, below)) = token.split_once('/') {
        let below_is_number = is_integer(below) && !below.starts_with(['-', '0']);
        return (is_integer(above) && below_is_number).then(|| Form::Ratio(token.to_owned()));
    }
    if let Some(decimal) = token.strip_suffix('M') {
        return decimal.parse::<f64>().is_ok().then(|| Form::Decimal(decimal.to_owned()));
    }
    let is_float = token.contains(['.', 'e', 'E']);
    is_float.then(|| token.parse().ok().map(Form::Float)).flatten()
}

/// Returns whether `text` is a decimal integer without a leading zero, which is octal in Clojure.
fn is_integer(text: &str) -> bool {
    let digits = text.strip_prefix('-').unwrap_or(text);
    !digits.is_empty()
        && digits.bytes().all(|byte| byte.is_ascii_digit())
        && (digits.len() == 1 || !digits.starts_with('0'))
}
