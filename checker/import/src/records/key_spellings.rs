//! Notices keys that are one number in several spellings, such as `7`, `7.0` and `"7"`.

use std::borrow::Cow;
use std::io::{BufRead, BufReader, Read};

use rustc_hash::FxHashMap;

use crate::ValueEquality;

/// The spellings of the numeric keys of a file.
#[derive(Default)]
pub(super) struct KeySpellings {
    /// The first JSON text of each number.
    first: FxHashMap<Box<str>, Box<str>>,
    /// Whether some number has two spellings.
    pub(super) are_mixed: bool,
}

impl KeySpellings {
    /// Returns the name of the key `json`, or `None` if it keeps its usual name.
    pub(super) fn name<'j>(
        &mut self,
        json: &'j str,
        equality: Option<ValueEquality>,
    ) -> Option<Cow<'j, str>> {
        let text = json.trim_matches(['"', '\\']);
        let number = text.strip_suffix(".0").unwrap_or(text);
        let digits = number.strip_prefix('-').unwrap_or(number);
        if digits.is_empty() || !digits.bytes().all(|it| it.is_ascii_digit()) {
            return None;
        }
        match self.first.get(number) {
            Some(first) => self.are_mixed |= **first != *json,
            None => drop(self.first.insert(number.into(), json.into())),
        }
        Some(match equality? {
            ValueEquality::Alike => number.into(),
            ValueEquality::Exact if text == number => json.into(),
            ValueEquality::Exact => text.into(),
        })
    }
}

/// Returns whether JSON has both keys that are integers and keys that are floats or numbers in quotes.
pub(crate) fn has_quoted_and_bare_keys(json: impl Read) -> bool {
    const NAME: &[u8] = b"\"key\":";
    let finder = memchr::memmem::Finder::new(NAME);
    let mut source = BufReader::with_capacity(64 << 10, json);
    let mut lines = Vec::new();
    let mut has_quoted = false;
    let mut has_bare = false;
    while !(has_quoted && has_bare) {
        lines.clear();
        let Ok(block @ [_, ..]) = source.fill_buf() else { return false };
        lines.extend_from_slice(block);
        source.consume(lines.len());
        if source.read_until(b'\n', &mut lines).is_err() {
            return false;
        }
        for start in finder.find_iter(&lines) {
            match lines[start + NAME.len()..].trim_ascii_start() {
                [b'"', b'0'..=b'9' | b'-', ..] => has_quoted = true,
                number @ [b'0'..=b'9' | b'-', ..] => {
                    let end = number[1..].iter().find(|it| !it.is_ascii_digit());
                    // A float is put in quotes when its line is read.
                    if end == Some(&b'.') {
                        has_quoted = true;
                    } else {
                        has_bare = true;
                    }
                }
                _ => {}
            }
        }
    }
    true
}
