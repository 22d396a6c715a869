//! Removes from a message the details that differ between runs.

use std::borrow::Cow;

/// Replaces the numbers and quoted names in `message`, which differ between runs, with
/// placeholders.
pub fn normalize_message(message: &str) -> String {
    let mut shape = String::new();
    let (mut is_quoted, mut is_option, mut is_location) = (false, false, false);
    for (at, char) in message.char_indices() {
        if at == 0 || message[..at].ends_with(' ') {
            // Keep source locations, because crashes at different lines are different failures.
            let word = message[at..].split(' ').next().unwrap_or_default();
            is_location = word.contains('/') && word.contains(':');
        }
        match char {
            _ if is_location => shape.push(char),
            '`' if is_option => {
                (is_quoted, is_option) = (false, false);
                shape.push('`');
            }
            '`' => {
                is_quoted = !is_quoted;
                // Keep command-line options: they are the same in every run and tell the user what
                // to do.
                is_option = is_quoted && message[at + 1..].starts_with("--");
                if is_quoted {
                    shape.push(if is_option { '`' } else { '…' });
                }
            }
            _ if is_quoted && !is_option => {}
            '0'..='9' if shape.ends_with('#') => {}
            '0'..='9' => shape.push('#'),
            // Treat a decimal such as `0.635` as one number.
            '.' if shape.ends_with('#') => {}
            char => shape.push(char),
        }
    }
    let mut is_counted = false;
    let tokens = shape.split(' ').map(|word| {
        let is_noun = std::mem::replace(&mut is_counted, word == "#");
        if is_noun { singular(word) } else { word.into() }
    });
    tokens.collect::<Vec<_>>().join(" ")
}

/// Converts a plural noun to the singular, so that `1 read` and `2 reads` count as the same failure
/// message. Units such as `ms` are unchanged.
fn singular(word: &str) -> Cow<'_, str> {
    let (noun, rest) =
        word.split_at(word.find(|char: char| !char.is_alphabetic()).unwrap_or(word.len()));
    if let Some(stem) = noun.strip_suffix("ies") {
        return format!("{stem}y{rest}").into();
    }
    match noun.strip_suffix('s') {
        Some(stem) if stem.len() > 2 && !stem.ends_with('s') => format!("{stem}{rest}").into(),
        _ => word.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_of_options_stay_in_a_message() {
        let message = "2 operations after `k1`, but 50 are needed; use a longer `--time`";
        assert_eq!(
            normalize_message(message),
            "# operation after …, but # are needed; use a longer `--time`"
        );
    }

    #[test]
    fn singular_and_plural_are_alike() {
        assert_eq!(normalize_message("after 1 reply"), normalize_message("after 2 replies"));
        assert_eq!(normalize_message("1 node at 1.5 ms"), "# node at # ms");
    }
}
