//! Escapes untrusted text so that it is safe to print.
//!
//! Keys, values and node names come from a system under fault injection, or from an external file.
//! Control characters would drive the terminal and invisible characters would mislead the reader,
//! so both are escaped.

use std::borrow::Cow;

/// A byte that is not UTF-8 is kept as this code point plus its value, at the end of the last plane
/// for private use.
const RAW_BYTE_BASE: u32 = 0x10_ff00;

/// Converts `bytes` to text. Each byte that is not UTF-8 gets a character of its own, so different
/// texts stay different in any encoding. [`printable`] shows it as `\xE9`.
pub fn escape_raw_bytes(bytes: &[u8]) -> Cow<'_, str> {
    // The characters that stand for bytes begin with 0xF4.
    if let Ok(text) = str::from_utf8(bytes)
        && memchr::memchr(0xf4, bytes).is_none()
    {
        return Cow::Borrowed(text);
    }
    let mut text = String::with_capacity(bytes.len());
    let escape = |byte: &u8| char::from_u32(RAW_BYTE_BASE + u32::from(*byte));
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match raw_byte(character) {
                // It must differ from the byte that it would stand for.
                Some(_) => text.extend(character.to_string().as_bytes().iter().filter_map(escape)),
                None => text.push(character),
            }
        }
        text.extend(chunk.invalid().iter().filter_map(escape));
    }
    Cow::Owned(text)
}

/// Returns the byte that [`escape_raw_bytes`] keeps as `character`.
pub fn raw_byte(character: char) -> Option<u8> {
    let byte = u8::try_from(u32::from(character).checked_sub(RAW_BYTE_BASE)?).ok()?;
    (!byte.is_ascii()).then_some(byte)
}

/// Returns `text` with every control, bidirectional and zero-width character escaped as `\u{…}`.
/// Text longer than `chars_max` characters is truncated with `…`.
pub fn printable(text: &str, chars_max: usize) -> String {
    let mut escaped = String::with_capacity(text.len().min(chars_max));
    for (count, character) in text.chars().enumerate() {
        if count == chars_max {
            escaped.push('…');
            break;
        }
        if let Some(byte) = raw_byte(character) {
            escaped.push_str(&format!(r"\x{byte:02X}"));
        } else if needs_escaping(character) {
            escaped.extend(character.escape_unicode());
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// Returns whether `character` is a control character or invisible: a line or paragraph separator,
/// a zero-width or bidirectional mark, a Unicode tag, or a noncharacter that XML forbids.
pub fn needs_escaping(character: char) -> bool {
    character.is_control()
        || matches!(character,
            '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}'
            | '\u{feff}' | '\u{fff9}'..='\u{fffb}' | '\u{fffe}' | '\u{ffff}'
            | '\u{e0000}'..='\u{e007f}')
}

#[cfg(test)]
mod tests {
    use super::printable;

    #[test]
    fn escapes_control_and_invisible_characters() {
        assert_eq!(printable("k1", 10), "k1");
        assert_eq!(printable("a\u{1b}[31mb\n\u{9b}", 99), r"a\u{1b}[31mb\u{a}\u{9b}");
        assert_eq!(printable("x\u{202e}y\u{200b}", 99), r"x\u{202e}y\u{200b}");
        assert_eq!(printable("Zürich 東京", 99), "Zürich 東京");
    }

    #[test]
    fn truncates_long_text() {
        assert_eq!(printable("abc", 3), "abc");
        assert_eq!(printable("abcd", 3), "abc…");
    }
}
