//! Writes the canonical form of plain JSON in one pass. JSON is plain if its strings have no
//! escapes, its numbers are short integers, and no object repeats a name.

use std::ops::Range;

/// The deepest nesting that is handled.
pub(crate) const PLAIN_DEPTH_MAX: usize = 16;

/// The longest integer that is certainly canonical, with its sign.
const INTEGER_CHARS_MAX: usize = 18;

struct PlainJsonWriter<'a> {
    rest: &'a str,
    out: String,
    /// The name and the position in `out` of each field of the open objects.
    fields: Vec<(&'a str, Range<usize>)>,
}

/// Returns `json` without white space and with sorted names, or `None` unless it is plain.
pub(crate) fn canonicalize_plain(json: &str) -> Option<String> {
    let mut writer =
        PlainJsonWriter { rest: json, out: String::with_capacity(json.len()), fields: Vec::new() };
    writer.value(0)?;
    writer.peek().is_none().then_some(writer.out)
}

/// Returns whether `json`, which is valid, is a list or an object that [`canonicalize_plain`] would
/// not change, but not a list of two items. Most files have only such values.
pub(crate) fn is_canonical_and_no_pair(json: &str) -> bool {
    let bytes = json.as_bytes();
    // The last name of each open object.
    let mut names: [Option<&[u8]>; PLAIN_DEPTH_MAX] = [None; PLAIN_DEPTH_MAX];
    let (mut at, mut depth, mut n_outer_commas) = (0, 0, 0);
    while let Some(&byte) = bytes.get(at) {
        let start = at;
        at += 1;
        match byte {
            b'[' | b'{' if depth + 1 < PLAIN_DEPTH_MAX => {
                depth += 1;
                names[depth] = None;
            }
            _ if depth == 0 => return false,
            b']' | b'}' => depth -= 1,
            b',' => n_outer_commas += usize::from(depth == 1),
            b'0'..=b'9' | b'-' => {
                at += bytes[at..].iter().take_while(|it| it.is_ascii_digit()).count();
                let is_integer = matches!(bytes.get(at), Some(b',' | b']' | b'}'));
                if !is_integer || at - start > INTEGER_CHARS_MAX || bytes[start..at] == *b"-0" {
                    return false;
                }
            }
            b'"' => {
                at += bytes[at..].iter().take_while(|it| !matches!(it, b'"' | b'\\')).count() + 1;
                let text = Some(&bytes[start + 1..at - 1]);
                let is_name = bytes.get(at) == Some(&b':');
                if bytes.get(at - 1) != Some(&b'"') || is_name && names[depth] >= text {
                    return false;
                }
                names[depth] = if is_name { text } else { names[depth] };
            }
            b':' | b'a'..=b'z' => {}
            _ => return false,
        }
    }
    at > 0 && (n_outer_commas != 1 || bytes[0] != b'[')
}

impl<'a> PlainJsonWriter<'a> {
    fn peek(&mut self) -> Option<u8> {
        self.rest = self.rest.trim_ascii_start();
        self.rest.bytes().next()
    }

    fn copy(&mut self, length: usize) -> &'a str {
        let (text, rest) = self.rest.split_at(length);
        self.out.push_str(text);
        self.rest = rest;
        text
    }

    fn accept(&mut self, symbol: u8) -> bool {
        let is_next = self.peek() == Some(symbol);
        if is_next {
            self.out.push(symbol.into());
            self.rest = &self.rest[1..];
        }
        is_next
    }

    /// Copies a string, and returns it without its quotes.
    fn string(&mut self) -> Option<&'a str> {
        (self.peek()? == b'"').then_some(())?;
        let end =
            1 + self.rest.bytes().skip(1).position(|it| matches!(it, b'"' | b'\\' | 0..0x20))?;
        (self.rest.as_bytes()[end] == b'"').then(|| &self.copy(end + 1)[1..end])
    }

    fn value(&mut self, depth: usize) -> Option<()> {
        match self.peek().filter(|_| depth < PLAIN_DEPTH_MAX)? {
            b'"' => self.string().map(drop),
            b'[' => self.items(b']', |writer| writer.value(depth + 1)),
            b'{' => self.object(depth),
            _ => {
                let length = self
                    .rest
                    .bytes()
                    .take_while(|it| it.is_ascii_alphanumeric() || *it == b'-')
                    .count();
                let word = self.copy(length);
                let is_plain = match word.strip_prefix('-').unwrap_or(word).as_bytes() {
                    [b'1'..=b'9', digits @ ..] => digits.iter().all(u8::is_ascii_digit),
                    _ => matches!(word, "0" | "null" | "true" | "false"),
                };
                (is_plain && length <= INTEGER_CHARS_MAX).then_some(())
            }
        }
    }

    /// Copies a list or an object, from its opening bracket to `close`.
    fn items(&mut self, close: u8, mut item: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        self.copy(1);
        if self.accept(close) {
            return Some(());
        }
        loop {
            item(self)?;
            if !self.accept(b',') {
                return self.accept(close).then_some(());
            }
        }
    }

    fn object(&mut self, depth: usize) -> Option<()> {
        let (first, start) = (self.fields.len(), self.out.len());
        self.items(b'}', |writer| {
            let (start, name) = (writer.out.len(), writer.string()?);
            writer.accept(b':').then_some(())?;
            writer.value(depth + 1)?;
            writer.fields.push((name, start..writer.out.len()));
            Some(())
        })?;
        let fields = &mut self.fields[first..];
        if !fields.is_sorted_by(|one, other| one.0 < other.0) {
            fields.sort_unstable_by_key(|field| field.0);
            fields.is_sorted_by(|one, other| one.0 < other.0).then_some(())?;
            let unsorted = self.out.split_off(start);
            for (index, (_, span)) in fields.iter().enumerate() {
                self.out.push(if index == 0 { '{' } else { ',' });
                self.out.push_str(&unsorted[span.start - start..span.end - start]);
            }
            self.out.push('}');
        }
        self.fields.truncate(first);
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::{canonicalize_plain, is_canonical_and_no_pair};

    #[test]
    fn only_text_that_needs_no_change_counts_as_canonical() {
        for json in [r#"[["poll",{"0":[[0,-1]],"1":[]}]]"#, r#"{"":"b","a":"a"}"#, "[1,null,3]"] {
            assert!(is_canonical_and_no_pair(json), "{json}");
            assert_eq!(canonicalize_plain(json).as_deref(), Some(json));
        }
        let objects = [r#"{"b":1,"a":2}"#, r#"[{"a":{"z":1},"a":2}]"#, r#"["\u0061"]"#];
        let others = ["[1,2]", "[1, 2,3]", "[-0]", "[1.0]", "[1e3]", "[1234567890123456789]", "7"];
        for json in objects.into_iter().chain(others) {
            assert!(!is_canonical_and_no_pair(json), "{json}");
        }
    }

    #[test]
    fn plain_json_loses_its_spaces_and_gets_sorted_names() {
        let json = r#" [ {"w": -8, "f": "é b", "f ": {"z": [], "a": {}}}, [0, null, true] ] "#;
        let expected = serde_json::from_str::<serde_json::Value>(json).unwrap().to_string();
        assert_eq!(canonicalize_plain(json), Some(expected));
    }

    #[test]
    fn other_json_is_left_to_the_general_code() {
        let deep = "[".repeat(17) + &"]".repeat(17);
        for json in [
            "[1.0]",
            "[1e3]",
            "[-0]",
            "[01]",
            "[1234567890123456789]",
            r#"["\u0061"]"#,
            r#"{"a":1,"a":2}"#,
            "[1,]",
            "[1] 2",
            "[\"é",
            "{1:2}",
            &deep,
        ] {
            assert_eq!(canonicalize_plain(json), None, "{json}");
        }
    }
}
