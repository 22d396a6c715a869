//! Adds "did you mean" suggestions and source positions to error messages about a misspelt word.

use crate::spelling::{did_you_mean, near_miss};

/// Replaces all after the first quoted word of `error` with a "did you mean" suggestion, if that
/// word is a near miss of one of `names`. These must be valid in its place.
pub(crate) fn with_suggestion<'a>(error: &str, names: impl IntoIterator<Item = &'a str>) -> String {
    let suggest = |(start, word): (usize, &str)| {
        let said = error.get(..=start + word.len())?;
        Some(format!("{said}{}", did_you_mean(near_miss(word, names)?)))
    };
    first_quoted_word(error).and_then(suggest).unwrap_or_else(|| error.to_owned())
}

/// Adds a line and column to an error in the `[[check]]` table named `check_name` of the gate file
/// `text`. The position is that of the first word that `error` quotes.
pub(crate) fn add_position(text: &str, check_name: &str, error: &str) -> String {
    let begin = text.find(check_name).unwrap_or(0);
    let what = error.rsplit("`run`: ").next().unwrap_or(error);
    let at = first_quoted_word(what).and_then(|(_, word)| text[begin..].find(word));
    let before = &text[..begin + at.unwrap_or(0)];
    let line = before.matches('\n').count() + 1;
    let column = before.chars().rev().take_while(|char| *char != '\n').count() + 1;
    format!("line {line}, column {column}: {error}")
}

/// Returns the first word of `text` in backticks or single quotes, with its offset.
fn first_quoted_word(text: &str) -> Option<(usize, &str)> {
    let (at, quote) = text.match_indices(['`', '\'']).next()?;
    let (word, _) = text[at + 1..].split_once(quote)?;
    Some((at + 1, word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_given_names_are_proposed() {
        assert_eq!(
            with_suggestion("unknown system `rafd`; choose", ["quorum", "raft"]),
            "unknown system `rafd`; did you mean `raft`?"
        );
        for error in ["unknown system `postgres`; choose", "unknown demo `kil`", "no word"] {
            assert_eq!(with_suggestion(error, ["raft"]), error);
        }
    }

    #[test]
    fn the_position_is_that_of_the_mistake_and_not_of_the_suggestion() {
        let text = "name = 'one'\nrun = 'raft --nods 3'\n# --nodes";
        let error = "check `one`: `run`: unexpected argument '--nods'; did you mean `--nodes`?";
        assert_eq!(add_position(text, "one", error), format!("line 2, column 13: {error}"));
    }
}
