//! Finds all strings of a fixed set that are prefixes of a given string.

/// Sorted, distinct strings, each linked to its longest proper prefix in the set.
#[derive(Debug, Default)]
pub(super) struct PrefixIndex<'a> {
    texts: Vec<&'a str>,
    /// For each string, the index of the longest other string in `texts` that is a prefix of it, or
    /// [`NONE`].
    longest_prefix: Vec<u32>,
}

const NONE: u32 = u32::MAX;

impl<'a> PrefixIndex<'a> {
    pub(super) fn new(mut texts: Vec<&'a str>) -> PrefixIndex<'a> {
        texts.sort_unstable();
        texts.dedup();
        let mut longest_prefix = Vec::with_capacity(texts.len());
        // In sorted order, the extensions of a string directly follow it.
        for (index, text) in texts.iter().enumerate() {
            let mut candidate = (index as u32).wrapping_sub(1);
            while candidate != NONE && !text.starts_with(texts[candidate as usize]) {
                candidate = longest_prefix[candidate as usize];
            }
            longest_prefix.push(candidate);
        }
        PrefixIndex { texts, longest_prefix }
    }

    pub(super) fn len(&self) -> usize {
        self.texts.len()
    }

    pub(super) fn text(&self, index: u32) -> &'a str {
        self.texts[index as usize]
    }

    /// Returns the index of `text`, if it is in the set.
    pub(super) fn find(&self, text: &str) -> Option<u32> {
        self.texts.binary_search(&text).ok().map(|index| index as u32)
    }

    /// Returns the indices of the strings that are prefixes of `text`, longest first.
    pub(super) fn prefixes_of(&self, text: &str) -> impl Iterator<Item = u32> {
        // The longest prefix of `text` is also a prefix of the last string that sorts at or before
        // `text`.
        let end = self.texts.partition_point(|other| *other <= text) as u32;
        let mut index = end.wrapping_sub(1);
        while index != NONE && !text.starts_with(self.texts[index as usize]) {
            index = self.longest_prefix[index as usize];
        }
        std::iter::successors((index != NONE).then_some(index), |&index| {
            Some(self.longest_prefix[index as usize]).filter(|&index| index != NONE)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_every_prefix_of_a_text() {
        let texts = ["", "a", "ab", "abc", "abd", "b", "ba", "é"];
        let prefixes = PrefixIndex::new(texts.into_iter().chain(["ab", ""]).collect());
        assert_eq!(prefixes.len(), texts.len());
        for text in ["", "a", "abcd", "abd", "abz", "ac", "b", "bb", "baa", "éa", "zz"] {
            let found: Vec<&str> =
                prefixes.prefixes_of(text).map(|index| prefixes.text(index)).collect();
            let mut expected: Vec<&str> =
                texts.into_iter().filter(|other| text.starts_with(other)).collect();
            expected.reverse();
            assert_eq!(found, expected, "{text}");
        }
        assert_eq!(PrefixIndex::new(vec!["b"]).prefixes_of("a").count(), 0);
        assert_eq!(PrefixIndex::new(Vec::new()).prefixes_of("a").count(), 0);
    }
}
