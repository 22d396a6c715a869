//! Replaces the values of variables in a text by their names.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::Path;

use aho_corasick::{AhoCorasick, Match, PatternID};
use squall_checker::sorting::LightSort as _;

use crate::codec;

/// Parts of the names of variables that hold credentials.
const CREDENTIAL_WORDS: [&str; 6] = ["PASS", "PWD", "SECRET", "TOKEN", "KEY", "AUTH"];

/// The characters with which JSON, URLs, shells and string literals escape others.
const ESCAPE_CHARS: [char; 5] = ['\\', '\'', '"', '%', '+'];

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

/// Undoes the escapes of `text`, and drops its quotes and backslashes, so that all spellings of a
/// value become one. Also returns the part of `text` from which each byte comes.
fn unescape(text: &str) -> (Vec<u8>, Vec<Range<usize>>) {
    let (mut bytes, mut origins, mut at) = (Vec::new(), Vec::new(), 0);
    while let Some(first) = text[at..].chars().next() {
        let rest = &text[at..];
        let hex = |prefix: &str| {
            let byte = u8::from_str_radix(rest.strip_prefix(prefix)?.get(..2)?, 16).ok()?;
            Some((vec![byte], prefix.len() + 2))
        };
        let unicode = |length: usize| {
            let escape = rest.get(..length).filter(|it| it.starts_with("\\u"))?;
            Some((codec::from_json::<String>(&format!("\"{escape}\"")).ok()?.into_bytes(), length))
        };
        let decoded = matches!(first, '%' | '\\')
            .then(|| hex("%").or(hex("\\x")).or(unicode(6)).or(unicode(12)))
            .flatten();
        let length = decoded.as_ref().map_or(first.len_utf8(), |it| it.1);
        for byte in decoded.as_ref().map_or(&rest.as_bytes()[..length], |it| &it.0) {
            if !matches!(byte, b'\\' | b'\'' | b'"') {
                bytes.push(if *byte == b'+' { b' ' } else { *byte });
                origins.push(at..at + length);
            }
        }
        at += length;
    }
    (bytes, origins)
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
        let mut hidden = Vec::new();
        for (name, value) in variables {
            // Logs are masked line by line.
            let lines = value.lines().map(str::trim).filter(|it| SecretMask::covers(name, it));
            let in_url = || Some(value.split_once("://")?.1.rsplit_once('@')?.0.split_once(':')?.1);
            let parameters = value.split(['?', '&', ';', ' ']).filter_map(|it| it.split_once('='));
            let in_query = parameters.filter(|it| {
                ["password", "pwd", "secret", "token"]
                    .iter()
                    .any(|word| it.0.to_lowercase().contains(word))
            });
            let passwords =
                in_query.map(|it| it.1).chain(in_url()).filter(|it| SecretMask::covers("PASS", it));
            hidden.extend(lines.chain(passwords).map(|it| (name.as_str(), it)));
        }
        hidden.extend(passwords.iter().map(|it| ("password", it.as_str())));
        // A reference to another variable reveals nothing.
        hidden.retain(|(_, it)| {
            !(it.is_empty() || it.starts_with("${") && it.find('}') == Some(it.len() - 1))
        });
        let mut all: BTreeMap<Vec<u8>, String> = BTreeMap::new();
        for (name, value) in hidden {
            let numbered = (2..).map(|number| format!("${{{name}#{number}}}"));
            let free = [format!("${{{name}}}")]
                .into_iter()
                .chain(numbered)
                .find(|it| !all.contains_key(it.as_bytes()));
            if let Some(free) = free.filter(|_| !all.contains_key(value.as_bytes())) {
                // A replacement stands for itself, so that a text can be masked twice.
                all.extend([value, &free].map(|it| (it.into(), free.clone())));
                let plain = Some(unescape(value).0).filter(|it| it.len() >= 4);
                plain.map(|it| all.entry(it).or_insert(free));
            }
        }
        let finder = (!all.is_empty())
            .then(|| AhoCorasick::new(all.keys()).expect("the values are far below its limits"));
        SecretMask { finder, replacements: all.into_values().collect() }
    }

    /// Returns `text` without the values. A short one is replaced only where it is a whole word.
    pub(crate) fn apply(&self, text: &str) -> String {
        let Some(finder) = &self.finder else { return text.to_owned() };
        let text = self.replace(
            text,
            &mut finder.find_overlapping_iter(text).map(|it| (it.range(), it.pattern())),
        );
        if !text.contains(ESCAPE_CHARS) {
            return text;
        }
        let (bytes, origins) = unescape(&text);
        let origin =
            |it: Match| (origins[it.start()].start..origins[it.end() - 1].end, it.pattern());
        self.replace(&text, &mut finder.find_overlapping_iter(&bytes).map(origin))
    }

    fn replace(
        &self,
        text: &str,
        found: &mut dyn Iterator<Item = (Range<usize>, PatternID)>,
    ) -> String {
        let (mut masked, mut copied) = (String::new(), 0);
        // All matches are needed, as a short value inside a word must not shadow another one.
        let mut found = Vec::from_iter(found);
        found.light_sort_by_key(|(range, _)| (range.start, usize::MAX - range.end));
        for (range, pattern) in found {
            let Some(value) = text.get(range.clone()).filter(|_| range.start >= copied) else {
                continue;
            };
            let (before, after) = (&text[..range.start], &text[range.end..]);
            // An option as in `-pWORD`, or an escape as in `\nWORD`, is not part of the word.
            let is_joined = before.ends_with(char::is_alphanumeric)
                && !matches!(before.chars().nth_back(1), Some('-' | '\\'));
            if is_distinctive(value) || !(is_joined || after.starts_with(char::is_alphanumeric)) {
                masked.extend([&before[copied..], &self.replacements[pattern]]);
                copied = range.end;
            }
        }
        masked + &text[copied..]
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
            ("A", "it's/\"one"),
            ("B", "a b&é😀z"),
            ("A", "another-value"),
            ("URL", "pg://app:hunter2@db"),
            ("DSN", "pg://db?user=app&password=swordfish&ssl=1"),
            ("PEM", "first-line\r\nsecond-line"),
            ("DB_PASS", "word"),
            ("HOST", "localhost"),
            ("EMPTY_PASSWORD", "1"),
        ];
        let variables = variables.map(|(name, value)| (name.into(), value.into()));
        let mask = SecretMask::new(&variables, &["pw".into(), "URL".into(), String::new()]);
        for (text, expected) in [
            (r#"it's/"one it'\''s/\"one it%27s%2F%22one"#, "${A} ${A} ${A}"),
            (r"a b\u0026\u00e9\ud83d\ude00z, a+b%26\xc3\xa9😀z, 5%", "${B}, ${B}, 5%"),
            ("xanother-valuex", "x${A#2}x"),
            ("pg://app:hunter2@db, hunter2", "${URL}, ${URL#2}"),
            ("app: swordfish", "app: ${DSN#2}"),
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
