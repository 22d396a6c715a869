//! Reduces a response or a log line to its form: the text without keys, values, times and addresses.

use std::ops::Range;

/// Words in the name of a field whose 0 may mean "no". So may any past participle, such as `stored`.
const OUTCOME_WORDS: &str = "code status errno error err errors errcode retcode rc ret return result res \
    state outcome ok success successful found exists exist present valid done written set saved ack acks \
    count n replicas copies quorum leader integer";

/// Returns the words of `text` that have a digit, except for negative numbers, which often stand for an
/// error.
fn words_with_digits(text: &str) -> impl Iterator<Item = Range<usize>> {
    let words = text.split(|it: char| !it.is_ascii_alphanumeric() && !"_.+/-".contains(it));
    let is_negative = |word: &str| word.parse::<i64>().is_ok_and(|number| number < 0);
    words.filter(move |it| it.contains(|it: char| it.is_ascii_digit()) && !is_negative(it)).map(
        |word| {
            let start = word.as_ptr().addr() - text.as_ptr().addr();
            start..start + word.len()
        },
    )
}

/// Returns the words of `text` that vary between messages of one kind: those with a digit. Zero does
/// not count, because it often stands for `false`.
pub(crate) fn variable_words(text: &str) -> impl Iterator<Item = Range<usize>> {
    words_with_digits(text).filter(|word| &text[word.clone()] != "0")
}

/// Returns the text before, between and after the [`variable_words`].
pub(crate) fn fixed_parts(text: &str) -> Vec<&str> {
    parts_around(text, variable_words(text))
}

/// Returns the words with a digit, except for the numbers with which a response states its outcome.
pub(crate) fn variable_words_of_response(text: &str) -> impl Iterator<Item = Range<usize>> {
    words_with_digits(text).filter(|word| {
        let before = text[..word.start].trim_end_matches([' ', '"', '\'', ':', '=', ')']);
        let name = before.rsplit(|it: char| !it.is_ascii_alphabetic() && it != '_').next();
        !is_outcome(name.unwrap_or_default(), &text[word.clone()])
    })
}

/// Returns whether `word`, after the field's `name`, is a code.
fn is_outcome(name: &str, word: &str) -> bool {
    if word == "0" {
        return name.is_empty() || words_of_name(name).iter().any(|it| can_state_outcome(it));
    }
    let ends_in = |end: &&str| {
        name.get(name.len().saturating_sub(end.len())..)
            .is_some_and(|it| it.eq_ignore_ascii_case(end))
    };
    word.bytes().all(|it| it.is_ascii_digit())
        && ["code", "status", "errno", "error", "err"].iter().any(ends_in)
}

fn can_state_outcome(word: &str) -> bool {
    (word.ends_with("ed") && word != "elapsed") || OUTCOME_WORDS.split(' ').any(|it| it == word)
}

/// Splits `isOk` and `is_ok` into `is` and `ok`. Returns no words for the name of an identifier, such
/// as `leader_id`.
fn words_of_name(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut follows_lower_case = false;
    for letter in name.chars() {
        if follows_lower_case && letter.is_ascii_uppercase() {
            spaced.push('_');
        }
        follows_lower_case = letter.is_ascii_lowercase();
        spaced.push(letter.to_ascii_lowercase());
    }
    let words = Vec::from_iter(spaced.split('_').map(str::to_owned));
    let is_identifier = words.last().is_some_and(|it| ["id", "index", "by", "at"].contains(&&**it));
    if is_identifier { Vec::new() } else { words }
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

    #[test]
    fn a_zero_is_a_code_only_under_a_name_that_can_state_an_outcome() {
        let is_code = |text: &str| fixed_parts_of_response(text).len() == 1;
        for name in ["success", "isOk", "rows_affected", "ACKS", "stored", "error_code"] {
            assert!(is_code(&format!(r#"{{"{name}": 0}}"#)), "{name}");
        }
        for name in ["shard", "term", "elapsed_ms", "leaderId", "applied_index", "value"] {
            assert!(!is_code(&format!(r#"{{"{name}": 0}}"#)), "{name}");
        }
        assert!(is_code("0") && is_code("(integer) 0") && !is_code("OK shard=0"));
    }
}
