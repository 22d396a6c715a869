//! Reduces a response or a log line to its form: the text without keys, values, times and addresses.

use std::ops::Range;

/// Returns the words of `text` that vary between messages of one kind: those with a digit. Zero and
/// negative numbers do not count, because they often stand for `false` or for an error.
pub(crate) fn variable_words(text: &str) -> impl Iterator<Item = Range<usize>> {
    let words = text.split(|it: char| !it.is_ascii_alphanumeric() && !"_.+/-".contains(it));
    let is_code = |word: &str| word == "0" || word.parse::<i64>().is_ok_and(|number| number < 0);
    words.filter(move |it| it.contains(|it: char| it.is_ascii_digit()) && !is_code(it)).map(
        |word| {
            let start = word.as_ptr().addr() - text.as_ptr().addr();
            start..start + word.len()
        },
    )
}

/// Returns the text before, between and after the [`variable_words`].
pub(crate) fn fixed_parts(text: &str) -> Vec<&str> {
    parts_around(text, variable_words(text))
}

/// Like [`variable_words`], except for the numbers with which a response states its outcome.
pub(crate) fn variable_words_of_response(text: &str) -> impl Iterator<Item = Range<usize>> {
    variable_words(text).filter(|word| {
        let before = text[..word.start].trim_end_matches([' ', '"', ':', '=']);
        let label = before
            .rsplit(|it: char| !it.is_ascii_alphabetic())
            .next()
            .unwrap_or_default()
            .to_ascii_lowercase();
        let is_labeled =
            ["code", "status", "errno", "error", "err"].iter().any(|it| label.ends_with(it));
        !(is_labeled && text[word.clone()].bytes().all(|it| it.is_ascii_digit()))
    })
}

pub(crate) fn fixed_parts_of_response(text: &str) -> Vec<&str> {
    parts_around(text, variable_words_of_response(text))
}

fn parts_around(text: &str, words: impl Iterator<Item = Range<usize>>) -> Vec<&str> {
    let mut start = 0;
    let words = words.chain(std::iter::once(text.len()..text.len()));
    words.map(|word| &text[std::mem::replace(&mut start, word.end)..word.start]).collect()
}

/// Returns `text` with `#` for each of its [`variable_words`].
pub(crate) fn form_of(text: &str) -> String {
    fixed_parts(text.trim()).join("#")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_form_keeps_words_and_codes() {
        for (text, form) in [
            (r#"{"ok":1,"at":"10.0.0.2:80","id":"ab-12-cd"}"#, r##"{"ok":#,"at":"#:#","id":"#"}"##),
            (r#"{"ok":0,"code":-1,"é":true}"#, r#"{"ok":0,"code":-1,"é":true}"#),
            (" VALUE squall-trial1 7\r\n", "VALUE # #"),
            ("", ""),
        ] {
            assert_eq!(form_of(text), form);
        }
    }
}
