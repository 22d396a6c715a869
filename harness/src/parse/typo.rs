//! Adds "did you mean" suggestions and source positions to error messages about a misspelt word.

use squall_nemeses::FAULTS;
use strsim::levenshtein;

/// Synonyms of Squall's verdict names, which edit distance would not find.
const VERDICT_SYNONYMS: [(&str, &[&str]); 2] = [
    ("invalid", &["fail", "failed", "fails", "failure", "broken", "bad", "violation"]),
    ("valid", &["pass", "passed", "passes", "ok", "good", "success"]),
];

/// Other common names for Squall's fault kinds.
const FAULT_SYNONYMS: [(&str, &[&str]); 9] = [
    ("kill", &["crash", "restart", "stop", "terminate", "sigkill"]),
    ("pause", &["freeze", "hang", "suspend", "sigstop", "stall"]),
    ("partition", &["split", "netsplit", "isolate", "isolation", "network", "split-brain"]),
    ("clock", &["skew", "clock-skew", "time", "drift", "ntp"]),
    ("delay", &["latency", "lag", "jitter"]),
    ("loss", &["drop", "packet-loss", "drops"]),
    ("power", &["power-failure", "power-loss", "outage", "unplug"]),
    ("disk-full", &["full", "no-space"]),
    ("memory", &["oom", "ram"]),
];

/// Default maximum edit distance between a typo and its suggestion.
const DISTANCE_MAX: usize = 3;

/// Replaces the list of allowed words in an error message with a "did you mean" suggestion. The
/// suggestion is chosen from `candidates`, the fault kinds, and the words that `error` quotes.
pub(crate) fn with_suggestion<'a>(
    error: &str,
    candidates: impl IntoIterator<Item = &'a str>,
) -> String {
    with_suggestion_within(DISTANCE_MAX, error, candidates)
}

/// Replaces the list of allowed words in `error` with a "did you mean" suggestion that is at most
/// `max_edit_distance` edits from the misspelt word.
pub(crate) fn with_suggestion_within<'a>(
    max_edit_distance: usize,
    error: &str,
    candidates: impl IntoIterator<Item = &'a str>,
) -> String {
    // These errors quote a word that is spelt correctly.
    if ["missing field `", "duplicate field `", "duplicate key"].iter().any(|it| error.contains(it))
    {
        return error.to_owned();
    }
    let quoted = quoted_words(error);
    let Some(wrong) = quoted.first() else { return error.to_owned() };
    let is_meant = |(word, synonyms): &&(&str, &[&str])| {
        synonyms.contains(wrong) && quoted[1..].contains(word)
    };
    if let Some((word, _)) = VERDICT_SYNONYMS.iter().find(is_meant) {
        return format_did_you_mean(error, wrong, word);
    }
    let is_named = |(_, synonyms): &&(&str, &[&str])| synonyms.contains(wrong);
    let is_fault = error.contains("unknown fault");
    if let Some((word, _)) = FAULT_SYNONYMS.iter().find(is_named).filter(|_| is_fault) {
        return format_did_you_mean(error, wrong, word);
    }
    let names = FAULTS.iter().map(|info| info.name);
    let names = names.chain(candidates);
    // If more than two thirds of the letters differ, it is a different word rather than a typo.
    let near = |word: &'_ str| {
        let edits = levenshtein(wrong, word);
        (1..=max_edit_distance).contains(&edits) && 3 * edits <= 2 * word.len().min(wrong.len())
    };
    // Prefer the words that the error lists, since they are known to be valid there.
    let listed = quoted[1..].iter().copied().filter(|word| near(word));
    let nearest = listed.min_by_key(|word| levenshtein(wrong, word));
    let named = names.filter(|word| near(word)).min_by_key(|word| levenshtein(wrong, word));
    let Some(meant) = nearest.or(named) else { return error.to_owned() };
    format_did_you_mean(error, wrong, meant)
}

/// Keeps `error` up to the word `misspelt`, and replaces the rest (the list of allowed words) with
/// "did you mean `suggestion`?".
fn format_did_you_mean(error: &str, misspelt: &str, suggestion: &str) -> String {
    let end = error.find(misspelt).map_or(error.len(), |at| at + misspelt.len() + 1);
    let said = error.get(..end).unwrap_or(error).trim_end_matches([',', ';', ' ']);
    format!("{said}; did you mean `{suggestion}`?")
}

/// Adds a line and column, and a "did you mean" suggestion, to an error in the `[[check]]` table
/// named `check_name` of the gate file `text`. The position is that of the first word that `error`
/// quotes.
pub(crate) fn add_position_and_suggestion<'a>(
    text: &str,
    check_name: &str,
    error: &str,
    candidates: impl IntoIterator<Item = &'a str>,
) -> String {
    let begin = text.find(check_name).unwrap_or(0);
    let what = error.rsplit("`run`: ").next().unwrap_or(error);
    let word = quoted_words(what).first().map(|word| (*word).to_owned());
    let at = word.and_then(|word| text[begin..].find(&word)).map_or(begin, |at| begin + at);
    let before = &text[..at];
    let line = before.matches('\n').count() + 1;
    let column = before.chars().rev().take_while(|char| *char != '\n').count() + 1;
    let about = error.strip_suffix(what).unwrap_or_default();
    // Outside of `run`, the first quoted word is the name of the check, which is never a typo.
    let what = if about.is_empty() { what.to_owned() } else { with_suggestion(what, candidates) };
    format!("line {line}, column {column}: {about}{what}")
}

/// Returns the words in `text` that are enclosed in backticks, or else in single quotes.
fn quoted_words(text: &str) -> Vec<&str> {
    let delimiter = if text.contains('`') { '`' } else { '\'' };
    text.split(delimiter).skip(1).step_by(2).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_word_is_not_corrected_to_an_unrelated_short_word() {
        for error in ["invalid time `3x`", "unknown bug `nope`", "unknown demo `to`"] {
            assert_eq!(with_suggestion(error, []), error);
        }
        assert!(with_suggestion("unknown fault `cup`", []).ends_with("did you mean `cpu`?"));
    }

    #[test]
    fn a_fault_synonym_suggests_squalls_name() {
        for (ours, names) in FAULT_SYNONYMS {
            assert!(FAULTS.iter().any(|info| info.name == ours), "{ours}");
            for name in names {
                let message = with_suggestion(&format!("unknown fault `{name}`"), []);
                assert!(message.ends_with(&format!("did you mean `{ours}`?")), "{message}");
            }
        }
    }

    #[test]
    fn the_name_of_a_check_is_not_corrected() {
        let error = "check `one`: `runs` is 0";
        assert_eq!(
            add_position_and_suggestion("name = 'one'", "one", error, ["none"]),
            format!("line 1, column 9: {error}")
        );
    }

    #[test]
    fn a_dissimilar_word_gets_no_suggestion() {
        assert_eq!(
            with_suggestion("unknown system `postgres`; choose", ["raft"]),
            "unknown system `postgres`; choose"
        );
        assert_eq!(with_suggestion("missing field `name`", ["rate"]), "missing field `name`");
        assert_eq!(with_suggestion("no word", []), "no word");
        assert_eq!(
            with_suggestion("unknown system `rafd`; choose", ["quorum", "raft"]),
            "unknown system `rafd`; did you mean `raft`?"
        );
    }
}
