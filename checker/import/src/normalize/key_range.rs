//! Ranges of keys, and the keys of a history that lie in them.

use std::cmp::Ordering;
use std::collections::BTreeSet;

/// A range of keys, bounded by an end key, a prefix or both.
pub(super) struct KeyRange {
    pub(super) start: String,
    pub(super) prefix: Option<String>,
    /// The upper bound, and whether it is inclusive.
    pub(super) end: Option<(String, bool)>,
    /// Whether keys are compared as integers, not byte by byte.
    pub(super) is_numeric: bool,
}

impl KeyRange {
    pub(super) fn compare_keys(&self, left: &str, right: &str) -> Ordering {
        match (left.parse::<i128>(), right.parse::<i128>()) {
            (Ok(left), Ok(right)) if self.is_numeric => left.cmp(&right),
            _ => left.cmp(right),
        }
    }

    pub(super) fn contains(&self, key: &str) -> bool {
        let is_before_end = |(end, is_included): &(String, bool)| {
            self.compare_keys(key, end).is_lt() || (*is_included && key == end)
        };
        self.compare_keys(&self.start, key).is_le()
            && self.prefix.as_ref().is_none_or(|prefix| key.starts_with(prefix))
            && self.end.as_ref().is_none_or(is_before_end)
    }
}

/// All keys of a history, sorted so that a range takes time only for its own keys.
pub(super) struct SortedKeys<'k> {
    by_text: Vec<&'k str>,
    by_number: Vec<(i128, &'k str)>,
}

impl<'k> SortedKeys<'k> {
    pub(super) fn new(keys: &'k BTreeSet<String>) -> SortedKeys<'k> {
        let by_text = Vec::from_iter(keys.iter().map(String::as_str));
        let mut by_number =
            Vec::from_iter(by_text.iter().filter_map(|it| Some((it.parse().ok()?, *it))));
        by_number.sort_unstable();
        SortedKeys { by_text, by_number }
    }

    /// Returns the keys in `range`, in the order of their texts.
    pub(super) fn within(&self, range: &KeyRange) -> Vec<&'k str> {
        if !range.is_numeric {
            let least = range.start.as_str().max(range.prefix.as_deref().unwrap_or_default());
            let first = self.by_text.partition_point(|it| *it < least);
            let rest = &self.by_text[first..];
            return rest[..rest.partition_point(|it| range.contains(it))].to_vec();
        }
        let end = range.end.as_ref().and_then(|it| it.0.parse::<i128>().ok());
        let mut found: Vec<&str> = match range.start.parse::<i128>().ok().zip(end) {
            Some((start, end)) if self.by_number.len() == self.by_text.len() => {
                let first = self.by_number.partition_point(|it| it.0 < start);
                self.by_number[first..].iter().take_while(|it| it.0 <= end).map(|it| it.1).collect()
            }
            _ => self.by_text.clone(),
        };
        found.retain(|it| range.contains(it));
        found.sort_unstable();
        found
    }
}
