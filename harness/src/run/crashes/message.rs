//! Removes from a crash's message what differs between runs: numbers, addresses, names with digits,
//! paths and quoted values.

use crate::support::hash::sha256_hex;

/// A longer part of a key ends with a hash of its rest.
const PART_CHARS_MAX: usize = 100;

/// Returns `message` with `#` for each value, and one `#` for a series of them.
pub(super) fn mask_values(message: &str) -> String {
    let mut masked = String::new();
    let mut rest = message.trim();
    while let Some(first) = rest.chars().next() {
        let is_after_word = masked.ends_with(char::is_alphabetic) && !masked.ends_with(" b");
        let quoted = if is_after_word { None } else { quoted_value_length(rest) };
        let word_length = rest.find(|it| !is_word_char(it)).unwrap_or(rest.len());
        let (token, after) = rest.split_at(quoted.unwrap_or(word_length).max(first.len_utf8()));
        rest = after;
        if quoted.is_none() && !is_value(token) {
            masked.push_str(token);
            continue;
        }
        let before = masked.trim_end_matches([' ', ',', ':']);
        if before.ends_with('#') {
            masked.truncate(before.len());
        } else {
            masked.push('#');
        }
    }
    masked.replace("[]", "[#]")
}

fn is_word_char(char: char) -> bool {
    char.is_alphanumeric() || "_./-+@".contains(char)
}

fn is_value(word: &str) -> bool {
    let is_path = word.len() > "i/o".len() && word.contains('/');
    is_path || word.contains(|it: char| it.is_ascii_digit())
}

/// A quotation of several words is a message of its own, unless it is a path.
fn quoted_value_length(text: &str) -> Option<usize> {
    let quote = text.chars().next().filter(|it| ['\'', '"'].contains(it))?;
    let (inner, _) = text[1..].split_once(quote)?;
    (!inner.contains(' ') || inner.starts_with('/')).then_some(inner.len() + 2)
}

/// Returns `text` as a part of a key: short, printable, and safe between backticks.
pub(super) fn to_key_part(text: &str) -> String {
    let words = Vec::from_iter(text.split_whitespace());
    let text = squall_checker::escape::printable(&words.join(" ").replace('`', "'"), usize::MAX);
    match text.char_indices().nth(PART_CHARS_MAX) {
        Some((end, _)) => format!("{}…{}", &text[..end], &sha256_hex(&text[end..])[..6]),
        None => text,
    }
}
