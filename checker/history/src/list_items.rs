//! Splits a JSON list into the text of its items, without allocating.
//!
//! Histories of transactions are split many times over, and the readers have validated their values
//! already. So this only matches brackets and quotes, which is several times faster than parsing.

use super::scanner::json_string_len;

/// The items of a list, without surrounding white space.
#[derive(Debug, Clone)]
pub struct ListItems<'a> {
    /// The text after the last item and its comma, up to the closing bracket.
    rest: &'a str,
}

impl<'a> ListItems<'a> {
    /// Returns `None` unless `json` is a list. Invalid JSON gives arbitrary items.
    #[inline]
    pub fn new(json: &'a str) -> Option<ListItems<'a>> {
        let inside = json.trim_ascii().strip_prefix('[')?.strip_suffix(']')?;
        Some(ListItems { rest: inside.trim_ascii() })
    }
}

impl<'a> Iterator for ListItems<'a> {
    type Item = &'a str;

    #[inline]
    fn next(&mut self) -> Option<&'a str> {
        if self.rest.is_empty() {
            return None;
        }
        let (item, rest) = self.rest.split_at(first_item_len(self.rest.as_bytes()));
        self.rest = rest.strip_prefix(',').unwrap_or(rest);
        Some(item.trim_ascii())
    }
}

/// Returns the position of the first comma outside strings and brackets, or the length of `bytes`.
#[inline]
fn first_item_len(bytes: &[u8]) -> usize {
    let mut depth = 0_isize;
    let mut position = 0;
    while let Some(&byte) = bytes.get(position) {
        match byte {
            b',' if depth == 0 => return position,
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth -= 1,
            b'"' => match json_string_len(&bytes[position..]) {
                Some(length) => position += length - 1,
                None => break,
            },
            _ => {}
        }
        position += 1;
    }
    bytes.len()
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;
    use serde_json::value::RawValue;

    use super::*;

    #[test]
    fn valid_lists_are_split_as_serde_splits_them_and_no_text_panics() {
        const PIECES: [&str; 14] = [
            "[",
            "]",
            ",",
            ",",
            "1",
            "-20",
            " ",
            "null",
            "[]",
            r#""a,]""#,
            r#""\"é\\""#,
            r#"{"}":[1,2],"b":{}}"#,
            "\"",
            "é",
        ];
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut n_with_several_items = 0;
        for _ in 0..50_000 {
            let pieces = (0..rng.random_range(0..7)).map(|_| PIECES[rng.random_range(0..14)]);
            let json = format!("[{}]", String::from_iter(pieces));
            let items = Vec::from_iter(ListItems::new(&json).unwrap());
            if let Ok(expected) = serde_json::from_str::<Vec<&RawValue>>(&json) {
                assert_eq!(items, Vec::from_iter(expected.iter().map(|it| it.get())), "{json}");
                n_with_several_items += usize::from(items.len() > 1);
            }
        }
        assert!(n_with_several_items > 200, "{n_with_several_items}");
        assert!(ListItems::new(r#""[1]""#).is_none() && ListItems::new("{}").is_none());
    }
}
