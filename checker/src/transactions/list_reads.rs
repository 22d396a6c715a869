//! Interns the elements of list reads. A read mostly repeats the one before it, so only the part of its
//! text that differs is parsed.

use super::data::TxnValue;
use crate::history::list_items::ListItems;

/// The latest list that was read from one key.
#[derive(Debug, Default)]
pub(super) struct LatestListRead {
    /// Its canonical JSON.
    json: String,
    elements: Vec<TxnValue>,
    /// For each element, the position in `json` of the comma or the bracket that follows it.
    ends: Vec<usize>,
}

impl LatestListRead {
    /// Returns the elements of `json`, which is canonical, or `None` unless it is a list.
    pub(super) fn parse(
        &mut self,
        json: &str,
        mut intern: impl FnMut(&str) -> TxnValue,
    ) -> Option<&[TxnValue]> {
        let is_kept = |end: &usize| {
            let (old, new) = (self.json.as_bytes(), json.as_bytes());
            matches!(new.get(*end), Some(b',' | b']')) && old[..*end] == new[..*end]
        };
        let n_kept = self.ends.partition_point(is_kept);
        self.elements.truncate(n_kept);
        self.ends.truncate(n_kept);
        let mut end = self.ends.last().copied().unwrap_or(0);
        for item in ListItems::after(json, end)? {
            end += 1 + item.len();
            self.elements.push(intern(item));
            self.ends.push(end);
        }
        json.clone_into(&mut self.json);
        Some(&self.elements)
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    #[test]
    fn each_read_has_its_own_elements_whatever_was_read_before() {
        const ITEMS: [&str; 6] = ["1", "12", "2", "[1,2]", "[1]", r#""1,2""#];
        let intern = |item: &str| TxnValue(ITEMS.iter().position(|it| *it == item).unwrap() as u32);
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut latest = LatestListRead::default();
        let mut items = Vec::new();
        for _ in 0..20_000 {
            items.truncate(rng.random_range(0..=items.len() + 3));
            items.extend((0..rng.random_range(0..3)).map(|_| ITEMS[rng.random_range(0..6)]));
            let json = format!("[{}]", items.join(","));
            let expected = Vec::from_iter(items.iter().map(|it| intern(it)));
            assert_eq!(latest.parse(&json, intern), Some(&expected[..]), "{json}");
        }
    }
}
