//! Replaces the values of variables in a text by their names.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, BufRead, Read, Write};
use std::ops::Range;
use std::path::Path;

use aho_corasick::{AhoCorasick, Match};
use squall_checker::sorting::LightSort as _;

use super::base64::{self, EncodedLine, SharedEnds};
use crate::support::codec;
use crate::support::files;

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
    spellings: Vec<SecretSpelling>,
}

/// One way in which a value may be written.
#[derive(Debug, Clone)]
struct SecretSpelling {
    text: Vec<u8>,
    replacement: String,
    /// Set if this is the value in Base64.
    encoded: Option<SharedEnds>,
}

/// How much of a file is masked at once, unless a line is longer.
const PART_BYTES: u64 = 64 << 10;

/// Shorter Base64 text can occur by chance in a large file.
const UNMISTAKABLE_ENCODED_CHARS: usize = 6;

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
        let mut spellings = Vec::new();
        for (name, value) in hidden {
            let numbered = (2..).map(|number| format!("${{{name}#{number}}}"));
            let free = [format!("${{{name}}}")]
                .into_iter()
                .chain(numbered)
                .find(|it| !all.contains_key(it.as_bytes()));
            if let Some(free) = free.filter(|_| !all.contains_key(value.as_bytes())) {
                // A replacement stands for itself, so that a text can be masked twice.
                all.extend([value, &free].map(|it| (it.into(), free.clone())));
                for (encoded, shared) in base64::encodings(value) {
                    for text in [unescape(&encoded).0, encoded.into_bytes()] {
                        spellings.push(SecretSpelling {
                            text,
                            replacement: free.clone(),
                            encoded: Some(shared),
                        });
                    }
                }
                let plain = Some(unescape(value).0).filter(|it| it.len() >= 4);
                plain.map(|it| all.entry(it).or_insert(free));
            }
        }
        let plain = all.into_iter().map(|(text, replacement)| SecretSpelling {
            text,
            replacement,
            encoded: None,
        });
        spellings.extend(plain);
        spellings.light_sort_by(|one, other| one.text.cmp(&other.text));
        spellings.dedup_by(|one, other| one.text == other.text);
        SecretMask::from_spellings(spellings)
    }

    fn from_spellings(spellings: Vec<SecretSpelling>) -> SecretMask {
        let mut finder = None;
        if !spellings.is_empty() {
            let built = AhoCorasick::new(spellings.iter().map(|it| &it.text));
            finder = Some(built.expect("the values are far below its limits"));
        }
        SecretMask { finder, spellings }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.spellings.is_empty()
    }

    /// Returns the mask without the values that may also be a number or a word, and those for which
    /// `is_public` holds. Their Base64 stays hidden.
    pub(crate) fn only_unmistakable(mut self, is_public: impl Fn(&str) -> bool) -> SecretMask {
        self.spellings.retain(|spelling| {
            let text = String::from_utf8_lossy(&spelling.text);
            match spelling.encoded {
                Some(_) => text.len() >= UNMISTAKABLE_ENCODED_CHARS,
                None if text == spelling.replacement => true,
                None => is_distinctive(&text) && text.parse::<f64>().is_err() && !is_public(&text),
            }
        });
        SecretMask::from_spellings(self.spellings)
    }

    /// Returns `text` without the values. A short one is replaced only where it is a whole word.
    pub(crate) fn apply(&self, text: &str) -> String {
        let Some(finder) = &self.finder else { return text.to_owned() };
        let found =
            finder.find_overlapping_iter(text).map(|it| (it.range(), it.pattern().as_usize()));
        let text = self.replace(text, found.chain(self.pieces_at_line_breaks(text)).collect());
        if !text.contains(ESCAPE_CHARS) {
            return text;
        }
        let (bytes, origins) = unescape(&text);
        let origin = |it: Match| {
            (origins[it.start()].start..origins[it.end() - 1].end, it.pattern().as_usize())
        };
        self.replace(&text, finder.find_overlapping_iter(&bytes).map(origin).collect())
    }

    /// Finds the values in Base64 that an encoder has broken into lines.
    fn pieces_at_line_breaks(&self, text: &str) -> Vec<(Range<usize>, usize)> {
        let mut found = Vec::new();
        for line in EncodedLine::all_in(text) {
            for (index, spelling) in self.spellings.iter().enumerate() {
                if spelling.encoded.is_some()
                    && let Ok(encoded) = str::from_utf8(&spelling.text)
                {
                    found.extend(line.pieces_of(encoded).into_iter().map(|range| (range, index)));
                }
            }
        }
        found
    }

    /// Replaces the parts of `text` that were `found`, each with the index of its spelling.
    fn replace(&self, text: &str, mut found: Vec<(Range<usize>, usize)>) -> String {
        let (mut masked, mut copied) = (String::new(), 0);
        // All matches are needed, as a short value inside a word must not shadow another one.

        found.light_sort_by_key(|(range, _)| (range.start, usize::MAX - range.end));
        for (range, index) in found {
            let Some(value) = text.get(range.clone()).filter(|_| range.start >= copied) else {
                continue;
            };
            let SecretSpelling { replacement, encoded, .. } = &self.spellings[index];
            if let Some(shared) = encoded {
                let range = shared.widen(text, range);
                masked.extend([&text[copied..range.start.max(copied)], replacement]);
                copied = range.end;
                continue;
            }
            let (before, after) = (&text[..range.start], &text[range.end..]);
            // An option as in `-pWORD`, or an escape as in `\nWORD`, is not part of the word.
            let is_joined = before.ends_with(char::is_alphanumeric)
                && !matches!(before.chars().nth_back(1), Some('-' | '\\'));
            if is_distinctive(value) || !(is_joined || after.starts_with(char::is_alphanumeric)) {
                masked.extend([&before[copied..], replacement]);
                copied = range.end;
            }
        }
        masked + &text[copied..]
    }

    /// Copies a file of any size and kind without the values. Returns whether it had any.
    pub(crate) fn copy(&self, from: &mut dyn BufRead, to: &mut dyn Write) -> io::Result<bool> {
        let mut has_any = false;
        let mut part = Vec::new();
        while from.take(PART_BYTES).read_to_end(&mut part)? > 0 {
            from.take(FILE_BYTES_MAX).read_until(b'\n', &mut part)?;
            for chunk in part.utf8_chunks() {
                let masked = self.apply(chunk.valid());
                has_any |= masked != chunk.valid();
                to.write_all(masked.as_bytes())?;
                to.write_all(chunk.invalid())?;
            }
            part.clear();
        }
        Ok(has_any)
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
                && files::replace(&path, masked).is_err()
            {
                // The disk is full, and the secret must not stay.
                let _ = fs::remove_file(&path);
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

    fn encode(text: &str) -> String {
        ::base64::Engine::encode(&::base64::prelude::BASE64_STANDARD, text)
    }

    #[test]
    fn a_value_in_base64_is_hidden_at_each_alignment_and_other_base64_stays() {
        for value in ["Zx81-hunter-Qq77", "a>>>???~~~b", "p4ss"] {
            let mask = SecretMask::new(&[("DB_PASSWORD".into(), value.into())], &[]);
            for (before, after) in
                ["", "a:", "app:", "admin:"].into_iter().flat_map(|it| [(it, ""), (it, "\n!")])
            {
                let text = encode(&format!("{before}{value}{after}"));
                let url_safe = text.replace('+', "-").replace('/', "_");
                let escaped = text.replace('+', "%2B").replace('/', "\\/");
                for text in [text, url_safe, escaped] {
                    let masked = mask.apply(&format!("Basic {text};"));
                    let (head, tail) = masked.split_once("${DB_PASSWORD}").expect(&masked);
                    assert!(head.len() <= "Basic ".len() + before.len() * 4 / 3, "{masked}");
                    assert!(tail.trim_end_matches(['=', ';']).len() <= after.len() * 2, "{masked}");
                    assert_eq!(mask.apply(&masked), masked);
                }
            }
            let other = encode("app:Zx81-Hunter-Qq77 and some more text");
            assert_eq!(mask.apply(&other), other);
        }
    }

    #[test]
    fn a_value_in_base64_is_hidden_across_line_breaks() {
        let value = crate::support::hash::sha256_hex("a").repeat(2);
        let mask = SecretMask::new(&[("TOKEN".into(), value.clone())], &[]);
        for offset in 0..60 {
            let text = encode(&format!("{}{value}", "\0".repeat(offset)));
            for line in text.as_bytes().chunks(76) {
                let masked = mask.apply(str::from_utf8(line).unwrap());
                let left = masked.replace("${TOKEN}", "").replace(['A', '='], "");
                assert!(left.len() <= 4, "{offset}: {masked}");
            }
        }
    }
}
