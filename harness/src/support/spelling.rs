//! Finds the name that a misspelt word stands for, among the names that are valid in its place.

use strsim::osa_distance;

/// Other common names for Squall's verdicts and fault kinds, which edit distance would not find.
const SYNONYMS: [(&str, &[&str]); 11] = [
    ("invalid", &["fail", "failed", "fails", "failure", "broken", "bad", "violation"]),
    ("valid", &["pass", "passed", "passes", "ok", "good", "success"]),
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

/// A near miss may have one edit per this many characters.
const CHARS_PER_EDIT: usize = 4;

/// A word that needs more edits is a different word, however long it is.
const EDITS_MAX: usize = 3;

/// Returns the one of `names` that `word` most nearly misses, if it is a near miss at all.
///
/// An edit adds, removes or replaces a character, or swaps two neighbours. Case does not count, nor
/// does `_` for `-`.
pub(crate) fn near_miss<'a>(
    word: &str,
    names: impl IntoIterator<Item = &'a str>,
) -> Option<&'a str> {
    let normalize = |text: &str| text.to_lowercase().replace('_', "-");
    let typed = normalize(word);
    let edits_if_near = |name: &'a str| {
        let lengths = [word, name].map(|text| text.chars().count());
        let allowed = match (lengths[0].min(lengths[1]), lengths[0].max(lengths[1])) {
            // One edit turns such a short word into almost any other.
            (..2, _) | (_, ..3) => 0,
            (_, longer) => (longer / CHARS_PER_EDIT).clamp(1, EDITS_MAX),
        };
        let edits = osa_distance(&typed, &normalize(name));
        (name != word && edits <= allowed).then_some((edits, name))
    };
    names.into_iter().filter_map(edits_if_near).min_by_key(|(edits, _)| *edits).map(|it| it.1)
}

/// Like [`near_miss`], but also knows other names of verdicts and faults, such as `crash`.
pub(crate) fn synonym_or_near_miss<'a>(word: &str, names: &[&'a str]) -> Option<&'a str> {
    let meant = SYNONYMS.iter().find(|(_, synonyms)| synonyms.contains(&word));
    let meant = meant.and_then(|(ours, _)| names.iter().copied().find(|name| name == ours));
    meant.or_else(|| near_miss(word, names.iter().copied()))
}

/// Returns the clause that proposes `name`, to append to an error message.
pub(crate) fn did_you_mean(name: &str) -> String {
    format!("; did you mean `{name}`?")
}

/// Returns the clause that proposes a near miss of `word`, or else lists all `names`.
pub(crate) fn suggest_or_list(word: &str, names: &[&str]) -> String {
    near_miss(word, names.iter().copied())
        .map_or_else(|| format!("; choose one of {}", names.join(", ")), did_you_mean)
}

#[cfg(test)]
mod tests {
    use squall_nemeses::FAULTS;

    use super::*;

    #[test]
    fn a_slip_of_the_finger_is_corrected() {
        let names = ["run", "ready", "read", "takes_over", "partition", "n"];
        for (word, meant) in [
            ("rnu", "run"),
            ("ru", "run"),
            ("redy", "ready"),
            ("READ", "read"),
            ("takes-over", "takes_over"),
            ("takeover", "takes_over"),
            ("partitoins", "partition"),
            ("N", "n"),
        ] {
            assert_eq!(near_miss(word, names), Some(meant), "{word}");
        }
    }

    #[test]
    fn a_different_word_is_not_corrected() {
        let names = ["fd", "pause", "kill", "nodes", "run", "read", "eio", "faults", "seed", "n"];
        for word in ["3", "rate", "time", "bind", "roles", "env", "cas", "results", "set", "no", ""]
        {
            assert_eq!(near_miss(word, names), None, "{word}");
        }
        assert_eq!(near_miss("run", names), None, "the word itself is no correction");
    }

    #[test]
    fn a_synonym_counts_only_where_its_name_is_valid() {
        let faults: Vec<&str> = FAULTS.iter().map(|info| info.name).collect();
        let all = [&faults[..], &["valid", "invalid"]].concat();
        for (ours, synonyms) in SYNONYMS {
            for synonym in synonyms {
                assert_eq!(synonym_or_near_miss(synonym, &all), Some(ours));
                assert_eq!(synonym_or_near_miss(synonym, &["kernel", "switch"]), None);
            }
        }
    }
}
