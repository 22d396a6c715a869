//! Recognises integers that are written as floats, such as `12.0` or `1e3`. Spreadsheets, pandas
//! and JavaScript write integers this way.

use std::borrow::Cow;

use squall_history::scanner::json_string_len;

/// Maximum digits of a converted integer, so that it always fits 64 bits.
const DIGITS_MAX: usize = 18;

/// Converts a JSON float with an integral value to integer text. Returns `None` if the number is
/// already an integer, has a fractional part, or is too large.
pub(crate) fn float_to_integer(number: &[u8]) -> Option<String> {
    let number = std::str::from_utf8(number).ok()?;
    let (sign, digits) = match number.strip_prefix('-') {
        Some(digits) => ("-", digits),
        None => ("", number),
    };
    let (digits, exponent) = match digits.split_once(['e', 'E']) {
        Some((digits, exponent)) => (digits, exponent.parse::<i32>().ok()?),
        None if !digits.contains('.') => return None,
        None => (digits, 0),
    };
    let (integer_part, fraction_part) = digits.split_once('.').unwrap_or((digits, "0"));
    let is_number =
        |digits: &str| !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    if !is_number(integer_part)
        || !is_number(fraction_part)
        || (integer_part.len() > 1 && integer_part.starts_with('0'))
    {
        return None;
    }
    if exponent == 0 && !fraction_part.ends_with('0') {
        return None;
    }
    let all = format!("{integer_part}{fraction_part}");
    let point = i64::try_from(integer_part.len()).ok()? + i64::from(exponent);
    let significant = all.trim_end_matches('0');
    if significant.is_empty() {
        return Some("0".to_owned());
    }
    let point = usize::try_from(point).ok()?;
    if point < significant.len() {
        return None;
    }
    let zeros = point.saturating_sub(all.len());
    let leading = all.bytes().take_while(|byte| *byte == b'0').count();
    if point.saturating_sub(leading) > DIGITS_MAX {
        return None;
    }
    let integer = all[leading..point.min(all.len())].to_owned() + &"0".repeat(zeros);
    Some(format!("{sign}{integer}"))
}

/// Replaces Python's `NaN` with null, and puts its `Infinity` in quotes. The text may end inside such a
/// word.
pub(crate) fn replace_non_finite(text: &[u8]) -> Cow<'_, [u8]> {
    const WORDS: [[&[u8]; 2]; 3] =
        [[b"NaN", b"null"], [b"Infinity", b"\"Infinity\""], [b"-Infinity", b"\"-Infinity\""]];
    let mut replaced = Vec::new();
    let mut offset = 0;
    let mut n_copied = 0;
    while let rest @ [first, ..] = &text[offset..] {
        if *first == b'"' {
            offset += json_string_len(rest).unwrap_or(rest.len());
        } else if let Some([word, json]) =
            WORDS.iter().find(|it| rest.starts_with(it[0]) || it[0].starts_with(rest))
        {
            replaced.extend_from_slice(&text[n_copied..offset]);
            replaced.extend_from_slice(json);
            offset += word.len().min(rest.len());
            n_copied = offset;
        } else {
            offset += 1;
        }
    }
    if n_copied == 0 {
        Cow::Borrowed(text)
    } else {
        Cow::Owned([&replaced, &text[n_copied..]].concat())
    }
}

/// Returns the JSON that marks `integer` as having been written as a float: `12` becomes
/// `{"float":"12.0"}`. Values converted from EDN use the same marker.
pub(crate) fn to_tagged_float_json(integer: &str) -> String {
    format!("{{\"float\":\"{integer}.0\"}}")
}

#[cfg(test)]
mod tests {
    use super::float_to_integer;

    #[test]
    fn whole_numbers_are_integers_and_nothing_else_is() {
        for (number, integer) in [
            ("12.0", Some("12")),
            ("-12.000", Some("-12")),
            ("1e3", Some("1000")),
            ("1E+03", Some("1000")),
            ("1.5e1", Some("15")),
            ("1200e-2", Some("12")),
            ("0.05e2", Some("5")),
            ("0.0", Some("0")),
            ("-0.0", Some("0")),
            ("0e9", Some("0")),
            ("1.714552272e+17", Some("171455227200000000")),
            ("12", None),
            ("1.5", None),
            ("1e-3", None),
            ("0.5", None),
            ("1e999", None),
            ("1e18", None),
            ("12.", None),
            (".5e1", None),
            ("01.0", None),
            ("1.0.0", None),
            ("1e", None),
            ("-", None),
        ] {
            assert_eq!(float_to_integer(number.as_bytes()).as_deref(), integer, "{number}");
        }
    }
}
