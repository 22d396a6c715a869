//! Where a word stands that is wrong, and which one was meant.

use squall_nemeses::FAULTS;
use strsim::levenshtein;

/// Words that mean the same as one of Squall's, however different they look.
const SAME: [(&str, &[&str]); 2] = [
    ("invalid", &["fail", "failed", "fails", "failure", "broken", "bad", "violation"]),
    ("valid", &["pass", "passed", "passes", "ok", "good", "success"]),
];

/// What others call Squall's faults.
const FAULTS_ELSEWHERE: [(&str, &[&str]); 9] = [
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

/// Letters that may differ between a word and the one that was meant.
const DISTANCE_MAX: usize = 3;

/// The error with the likely word in place of all that are allowed. `others` are words that may stand
/// there, beside kinds of faults and what the error itself names.
pub(crate) fn suggested<'a>(error: &str, others: impl IntoIterator<Item = &'a str>) -> String {
    suggested_within(DISTANCE_MAX, error, others)
}

/// The same with another limit on the letters that may differ.
pub(crate) fn suggested_within<'a>(
    distance_max: usize,
    error: &str,
    others: impl IntoIterator<Item = &'a str>,
) -> String {
    // These name a word that is spelled right.
    if ["missing field `", "duplicate field `", "duplicate key"].iter().any(|it| error.contains(it))
    {
        return error.to_owned();
    }
    let quoted = quoted(error);
    let Some(wrong) = quoted.first() else { return error.to_owned() };
    let is_meant =
        |(word, same): &&(&str, &[&str])| same.contains(wrong) && quoted[1..].contains(word);
    if let Some((word, _)) = SAME.iter().find(is_meant) {
        return said(error, wrong, word);
    }
    let is_named = |(_, same): &&(&str, &[&str])| same.contains(wrong);
    let is_fault = error.contains("unknown fault");
    if let Some((word, _)) = FAULTS_ELSEWHERE.iter().find(is_named).filter(|_| is_fault) {
        return said(error, wrong, word);
    }
    let names = FAULTS.iter().map(|info| info.name);
    let names = names.chain(others);
    // A word in which more than two thirds of the letters differ is another word, not a typo.
    let near = |word: &'_ str| {
        let edits = levenshtein(wrong, word);
        (1..=distance_max).contains(&edits) && 3 * edits <= 2 * word.len().min(wrong.len())
    };
    // What the error itself names would fit there.
    let listed = quoted[1..].iter().copied().filter(|word| near(word));
    let nearest = listed.min_by_key(|word| levenshtein(wrong, word));
    let named = names.filter(|word| near(word)).min_by_key(|word| levenshtein(wrong, word));
    let Some(meant) = nearest.or(named) else { return error.to_owned() };
    said(error, wrong, meant)
}

/// The error up to the wrong word, behind which come the words that would be right, and the word that was
/// meant.
fn said(error: &str, wrong: &str, meant: &str) -> String {
    let end = error.find(wrong).map_or(error.len(), |at| at + wrong.len() + 1);
    let said = error.get(..end).unwrap_or(error).trim_end_matches([',', ';', ' ']);
    format!("{said}; did you mean `{meant}`?")
}

/// The error of a check, with the place of the word that it quotes, and what was meant as in
/// [`suggested`].
pub(crate) fn placed<'a>(
    text: &str,
    check: &str,
    error: &str,
    others: impl IntoIterator<Item = &'a str>,
) -> String {
    let begin = text.find(check).unwrap_or(0);
    let what = error.rsplit("`run`: ").next().unwrap_or(error);
    let word = quoted(what).first().map(|word| (*word).to_owned());
    let at = word.and_then(|word| text[begin..].find(&word)).map_or(begin, |at| begin + at);
    let before = &text[..at];
    let line = before.matches('\n').count() + 1;
    let column = before.chars().rev().take_while(|char| *char != '\n').count() + 1;
    let about = error.strip_suffix(what).unwrap_or_default();
    // Outside of `run`, the first quoted word is the name of the check, which is never a typo.
    let what = if about.is_empty() { what.to_owned() } else { suggested(what, others) };
    format!("line {line}, column {column}: {about}{what}")
}

/// The words between `backticks` or 'quotes'.
fn quoted(text: &str) -> Vec<&str> {
    let mark = if text.contains('`') { '`' } else { '\'' };
    text.split(mark).skip(1).step_by(2).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_word_is_not_corrected_to_an_unrelated_short_word() {
        for error in ["invalid time `3x`", "unknown bug `nope`", "unknown demo `to`"] {
            assert_eq!(suggested(error, []), error);
        }
        assert!(suggested("unknown fault `cup`", []).ends_with("did you mean `cpu`?"));
    }

    #[test]
    fn what_others_call_a_fault_leads_to_ours() {
        for (ours, names) in FAULTS_ELSEWHERE {
            assert!(FAULTS.iter().any(|info| info.name == ours), "{ours}");
            for name in names {
                let said = suggested(&format!("unknown fault `{name}`"), []);
                assert!(said.ends_with(&format!("did you mean `{ours}`?")), "{said}");
            }
        }
    }

    #[test]
    fn the_name_of_a_check_is_not_corrected() {
        let error = "check `one`: `runs` is 0";
        assert_eq!(
            placed("name = 'one'", "one", error, ["none"]),
            format!("line 1, column 9: {error}")
        );
    }

    #[test]
    fn what_is_like_nothing_known_gets_no_guess() {
        assert_eq!(
            suggested("unknown system `postgres`; choose", ["raft"]),
            "unknown system `postgres`; choose"
        );
        assert_eq!(suggested("missing field `name`", ["rate"]), "missing field `name`");
        assert_eq!(suggested("no word", []), "no word");
        assert_eq!(
            suggested("unknown system `rafd`; choose", ["quorum", "raft"]),
            "unknown system `rafd`; did you mean `raft`?"
        );
    }
}
