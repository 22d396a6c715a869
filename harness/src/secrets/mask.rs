//! Replaces the values of variables in a text by their names.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use aho_corasick::{AhoCorasick, MatchKind};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::codec;

/// Parts of the names of variables that hold credentials.
const CREDENTIAL_WORDS: [&str; 6] = ["PASS", "PWD", "SECRET", "TOKEN", "KEY", "AUTH"];

const URL_ENCODED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Larger files are data, and are not rewritten.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// The values to hide, each with its replacement.
#[derive(Debug, Default)]
pub(crate) struct SecretMask {
    finder: Option<AhoCorasick>,
    replacements: Vec<String>,
}

/// Returns whether `value` is unlikely to occur by chance, unlike `1`, `debug` or `localhost`.
fn is_distinctive(value: &str) -> bool {
    let is_word = [u8::is_ascii_lowercase, u8::is_ascii_digit]
        .iter()
        .any(|it| value.as_bytes().iter().all(it));
    value.len() >= if is_word { 12 } else { 8 }
}

/// Returns `value` as JSON, a URL, or a node's start command would have it.
fn spellings(value: &str) -> [String; 4] {
    let in_json = |text: &str| {
        let quoted = codec::to_json(&text);
        quoted[1..quoted.len() - 1].to_owned()
    };
    let in_url = utf8_percent_encode(value, URL_ENCODED).to_string();
    [value.to_owned(), in_json(value), in_json(&value.replace('\'', r"'\''")), in_url]
}

impl SecretMask {
    /// Returns whether the value of the variable `name` is hidden. Hiding every `1` or `true` would
    /// make a log unreadable, and reveal the value all the same.
    pub(crate) fn covers(name: &str, value: &str) -> bool {
        let is_credential = CREDENTIAL_WORDS.iter().any(|it| name.to_uppercase().contains(it));
        let is_flag = value.len() < 4 || ["true", "false"].contains(&value);
        is_distinctive(value) || (is_credential && !is_flag)
    }

    /// Hides `passwords` of any length, and the values of `variables`. Different values get different
    /// replacements, so that two assertions or values never become one.
    pub(crate) fn new(variables: &[(String, String)], passwords: &[String]) -> SecretMask {
        let mut hidden = Vec::from_iter(passwords.iter().map(|it| ("password", it.as_str())));
        for (name, value) in variables {
            // Logs are masked line by line.
            let lines = value.lines().map(str::trim).filter(|it| SecretMask::covers(name, it));
            let in_url = || Some(value.split_once("://")?.1.rsplit_once('@')?.0.split_once(':')?.1);
            let password = in_url().filter(|it| SecretMask::covers("PASS", it));
            hidden.extend(lines.chain(password).map(|it| (name.as_str(), it)));
        }
        // A reference to another variable reveals nothing.
        hidden.retain(|(_, it)| {
            !(it.is_empty() || it.starts_with("${") && it.find('}') == Some(it.len() - 1))
        });
        let mut all = BTreeMap::new();
        for (name, value) in hidden {
            let numbered = (2..).map(|number| format!("${{{name}#{number}}}"));
            let free = [format!("${{{name}}}")]
                .into_iter()
                .chain(numbered)
                .find(|it| !all.contains_key(it));
            if let Some(free) = free.filter(|_| !all.contains_key(value)) {
                // A replacement stands for itself, so that a text can be masked twice.
                all.extend(
                    spellings(value).into_iter().chain([free.clone()]).map(|it| (it, free.clone())),
                );
            }
        }
        let build =
            || AhoCorasick::builder().match_kind(MatchKind::LeftmostLongest).build(all.keys());
        let finder =
            (!all.is_empty()).then(|| build().expect("the values are far below its limits"));
        SecretMask { finder, replacements: all.into_values().collect() }
    }

    /// Returns `text` without the values. A short one is replaced only where it is a whole word.
    pub(crate) fn apply(&self, text: &str) -> String {
        let Some(finder) = &self.finder else { return text.to_owned() };
        let mut masked = String::new();
        finder.replace_all_with(text, &mut masked, |found, value, masked| {
            let (before, after) = (&text[..found.start()], &text[found.end()..]);
            // An option as in `-pWORD`, or an escape as in `\nWORD`, is not part of the word.
            let is_joined = before.ends_with(char::is_alphanumeric)
                && !matches!(before.chars().nth_back(1), Some('-' | '\\'));
            let is_hidden =
                is_distinctive(value) || !(is_joined || after.starts_with(char::is_alphanumeric));
            *masked += if is_hidden { &self.replacements[found.pattern()] } else { value };
            true
        });
        masked
    }

    /// Masks the text files below `dir`, which no node may use any longer. Follows no link.
    pub(crate) fn apply_to_files(&self, dir: &Path) {
        for entry in self.finder.iter().flat_map(|_| fs::read_dir(dir)).flatten().flatten() {
            let (path, Ok(data)) = (entry.path(), entry.metadata()) else { continue };
            if data.is_dir() {
                self.apply_to_files(&path);
            } else if data.is_file()
                && data.len() <= FILE_BYTES_MAX
                && let Some(text) = fs::read_to_string(&path).ok().filter(|it| !it.contains('\0'))
                && let Some(masked) = Some(self.apply(&text)).filter(|masked| *masked != text)
            {
                // The file may be read-only.
                let _ = (fs::remove_file(&path), fs::write(&path, masked));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_become_names_in_every_spelling_and_common_words_stay() {
        let variables = [
            ("A", "it's/\"one\""),
            ("A", "another-value"),
            ("URL", "pg://app:hunter2@db"),
            ("PEM", "first-line\r\nsecond-line"),
            ("DB_PASS", "word"),
            ("HOST", "localhost"),
            ("EMPTY_PASSWORD", "1"),
        ];
        let variables = variables.map(|(name, value)| (name.into(), value.into()));
        let mask = SecretMask::new(&variables, &["pw".into(), "URL".into(), String::new()]);
        for (text, expected) in [
            (r#"it's/"one" it's/\"one\" it%27s%2F%22one%22"#, "${A} ${A} ${A}"),
            ("xanother-valuex", "x${A#2}x"),
            ("pg://app:hunter2@db, hunter2", "${URL}, ${URL#2}"),
            ("second-line", "${PEM#2}"),
            (
                r"word -pword \nword sword words",
                r"${DB_PASS} -p${DB_PASS} \n${DB_PASS} sword words",
            ),
            ("é pw upward localhost 1", "é ${password} upward localhost 1"),
        ] {
            assert_eq!((&*mask.apply(text), &*mask.apply(expected)), (expected, expected));
        }
    }
}
