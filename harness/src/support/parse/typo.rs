//! Adds source positions to error messages about a misspelt word.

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
    fn the_position_is_that_of_the_mistake_and_not_of_the_suggestion() {
        let text = "name = 'one'\nrun = 'raft --nods 3'\n# --nodes";
        let error = "check `one`: `run`: unexpected argument '--nods'; did you mean `--nodes`?";
        assert_eq!(add_position(text, "one", error), format!("line 2, column 13: {error}"));
    }
}
