//! Prints EDN forms as text that Clojure and Squall's reader both parse back to the same forms.

use std::fmt::{self, Display, Formatter, Write};

use super::EdnForm;

impl Display for EdnForm {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            EdnForm::Nil => f.write_str("nil"),
            EdnForm::Bool(truth) => write!(f, "{truth}"),
            EdnForm::Integer(integer) => write!(f, "{integer}"),
            // An integer that exceeds Java's `long` needs the `N` suffix for every reader to accept
            // it.
            EdnForm::BigInt(digits) => write!(f, "{digits}N"),
            EdnForm::Float(float) if float.is_nan() => f.write_str("##NaN"),
            EdnForm::Float(float) if float.is_infinite() => {
                f.write_str(if *float > 0.0 { "##Inf" } else { "##-Inf" })
            }
            EdnForm::Float(float) => write!(f, "{float:?}"),
            EdnForm::Decimal(digits) => write!(f, "{digits}M"),
            EdnForm::Ratio(ratio) => f.write_str(ratio),
            EdnForm::Char(character) => write_char_literal(*character, f),
            EdnForm::Text(text) => write_string(text, f),
            EdnForm::Keyword(name) => write!(f, ":{name}"),
            EdnForm::Symbol(name) => f.write_str(name),
            EdnForm::Regex(pattern) => write!(f, "#\"{pattern}\""),
            EdnForm::List(items) => write_sequence(f, "(", items, ")"),
            EdnForm::Vector(items) => write_sequence(f, "[", items, "]"),
            EdnForm::Set(items) => write_sequence(f, "#{", items, "}"),
            EdnForm::Map(pairs) => {
                f.write_char('{')?;
                for (index, (key, value)) in pairs.iter().enumerate() {
                    write!(f, "{}{key} {value}", if index == 0 { "" } else { ", " })?;
                }
                f.write_char('}')
            }
            EdnForm::Tagged(tag, form) => write!(f, "#{tag} {form}"),
        }
    }
}

fn write_sequence(
    f: &mut Formatter<'_>,
    open: &str,
    items: &[EdnForm],
    close: &str,
) -> fmt::Result {
    f.write_str(open)?;
    for (index, item) in items.iter().enumerate() {
        write!(f, "{}{item}", if index == 0 { "" } else { " " })?;
    }
    f.write_str(close)
}

/// Writes a string literal. Newlines are escaped so that each operation stays on one line.
fn write_string(text: &str, f: &mut Formatter<'_>) -> fmt::Result {
    f.write_char('"')?;
    for character in text.chars() {
        match character {
            '"' => f.write_str("\\\"")?,
            '\\' => f.write_str("\\\\")?,
            '\n' => f.write_str("\\n")?,
            '\r' => f.write_str("\\r")?,
            '\t' => f.write_str("\\t")?,
            _ if character.is_control() => write!(f, "\\u{:04x}", u32::from(character))?,
            _ => f.write_char(character)?,
        }
    }
    f.write_char('"')
}

fn write_char_literal(character: char, f: &mut Formatter<'_>) -> fmt::Result {
    match character {
        '\n' => f.write_str("\\newline"),
        ' ' => f.write_str("\\space"),
        '\t' => f.write_str("\\tab"),
        '\r' => f.write_str("\\return"),
        '\u{8}' => f.write_str("\\backspace"),
        '\u{c}' => f.write_str("\\formfeed"),
        _ if character.is_control() => write!(f, "\\u{:04x}", u32::from(character)),
        _ => write!(f, "\\{character}"),
    }
}
