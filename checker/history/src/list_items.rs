//! Splits a JSON list into the text of its items, without allocating.
//!
//! Histories of transactions are split many times over, and the readers have validated their values
//! already. So this only matches brackets and quotes, which is several times faster than parsing.

use super::scanner::json_string_len;

/// The items of a list, without surrounding white space.
#[derive(Debug, Clone)]
pub struct ListItems<'a> {
    /// The text after the last item and its comma. The list ends with it, or at an unmatched bracket.
    rest: &'a str,
}

impl<'a> ListItems<'a> {
    /// Returns `None` unless `json` is a list. Invalid JSON gives arbitrary items.
    #[inline]
    pub fn new(json: &'a str) -> Option<ListItems<'a>> {
        let inside = json.trim_ascii().strip_prefix('[')?.strip_suffix(']')?;
        Some(ListItems { rest: inside.trim_ascii() })
    }

    /// Returns the items after `position`, at which `json` has its opening bracket, or the comma or the
    /// bracket that follows an item.
    #[inline]
    pub fn after(json: &'a str, position: usize) -> Option<ListItems<'a>> {
        json.starts_with('[').then_some(ListItems { rest: json.get(position + 1..)? })
    }

    pub(crate) fn is_at_end(&self) -> bool {
        matches!(self.rest.as_bytes().first(), None | Some(b']' | b'}'))
    }

    /// Returns the first items of the next item, with `null` for those that it lacks, or `None` unless
    /// it is a list. Unlike two nested iterators, this reads the text only once.
    #[inline]
    pub(crate) fn next_list<const N: usize>(&mut self) -> Option<[&'a str; N]> {
        let inside = self.rest.trim_ascii_start().strip_prefix('[')?;
        let mut items = ListItems { rest: inside.trim_ascii_start() };
        let first = std::array::from_fn(|_| items.next().unwrap_or("null"));
        while items.next().is_some() {}
        let rest = items.rest.strip_prefix(']')?.trim_ascii_start();
        self.rest = rest.strip_prefix(',').unwrap_or(rest);
        Some(first)
    }
}

impl<'a> Iterator for ListItems<'a> {
    type Item = &'a str;

    #[inline]
    fn next(&mut self) -> Option<&'a str> {
        if self.is_at_end() {
            return None;
        }
        let (item, rest) = self.rest.split_at(first_item_len(self.rest.as_bytes()));
        self.rest = rest.strip_prefix(',').unwrap_or(rest);
        Some(item.trim_ascii())
    }
}

/// Returns the position of the first comma or closing bracket outside strings and brackets, or the
/// length of `bytes`.
#[inline]
fn first_item_len(bytes: &[u8]) -> usize {
    let mut depth = 0_usize;
    let mut position = 0;
    while let Some(&byte) = bytes.get(position) {
        match byte {
            b',' | b']' | b'}' if depth == 0 => return position,
            b'[' | b'{' => {
                depth += 1;
                position += skippable_len(&bytes[position + 1..]);
            }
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

/// Returns the length of the whole blocks of integers and commas with which `bytes` begin. Reads of
/// lists make up most of a history's bytes, and the compiler tests a block with a few instructions.
#[inline]
fn skippable_len(bytes: &[u8]) -> usize {
    const BLOCK_BYTES: usize = 16;
    let is_plain = |byte: &u8| matches!(byte, b' ' | b','..=b'9');
    let blocks = bytes.as_chunks::<BLOCK_BYTES>().0.iter();
    let plain = blocks.take_while(|block| block.iter().fold(true, |all, it| all & is_plain(it)));
    plain.count() * BLOCK_BYTES
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;
    use serde_json::value::RawValue;

    use super::*;

    #[test]
    fn valid_lists_are_split_as_serde_splits_them_and_no_text_panics() {
        const PIECES: [&str; 15] = [
            "[",
            "]",
            ",",
            ",",
            "1",
            "-20",
            "[-20,1, 300000,4000000,50000000,6,7,8,9]",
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
            let pieces = (0..rng.random_range(0..7)).map(|_| PIECES[rng.random_range(0..15)]);
            let json = format!("[{}]", String::from_iter(pieces));
            let items = Vec::from_iter(ListItems::new(&json).unwrap());
            if let Ok(expected) = serde_json::from_str::<Vec<&RawValue>>(&json) {
                assert_eq!(items, Vec::from_iter(expected.iter().map(|it| it.get())), "{json}");
                let pair = format!("[{json} , {json}]");
                let mut lists = ListItems::new(&pair).unwrap();
                let start = [0, 1].map(|index| items.get(index).copied().unwrap_or("null"));
                assert_eq!([lists.next_list(), lists.next_list()], [Some(start); 2], "{json}");
                assert!(lists.is_at_end(), "{json}");
                n_with_several_items += usize::from(items.len() > 1);
            }
        }
        assert!(n_with_several_items > 200, "{n_with_several_items}");
        assert!(ListItems::new(r#""[1]""#).is_none() && ListItems::new("{}").is_none());
    }
}
