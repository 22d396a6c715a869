//! Finds all strings of a fixed set that are prefixes of a given string.

/// Sorted, distinct strings, each linked to its longest proper prefix in the set.
#[derive(Debug, Default)]
pub(super) struct Prefixes<'a> {
    texts: Vec<&'a str>,
    /// For each string, the index of its longest proper prefix in `texts`, or [`NONE`].
    shorter: Vec<u32>,
}

const NONE: u32 = u32::MAX;

impl<'a> Prefixes<'a> {
    pub(super) fn of(mut texts: Vec<&'a str>) -> Prefixes<'a> {
        texts.sort_unstable();
        texts.dedup();
        let mut shorter = Vec::with_capacity(texts.len());
        // In sorted order, the extensions of a string directly follow it.
        for (place, text) in texts.iter().enumerate() {
            let mut candidate = (place as u32).wrapping_sub(1);
            while candidate != NONE && !text.starts_with(texts[candidate as usize]) {
                candidate = shorter[candidate as usize];
            }
            shorter.push(candidate);
        }
        Prefixes { texts, shorter }
    }

    pub(super) fn len(&self) -> usize {
        self.texts.len()
    }

    pub(super) fn text(&self, place: u32) -> &'a str {
        self.texts[place as usize]
    }

    /// Returns the index of `text`, if it is in the set.
    pub(super) fn find(&self, text: &str) -> Option<u32> {
        self.texts.binary_search(&text).ok().map(|place| place as u32)
    }

    /// Returns the indices of the strings that are prefixes of `text`, longest first.
    pub(super) fn of_text(&self, text: &str) -> impl Iterator<Item = u32> {
        // The longest prefix of `text` is also a prefix of the last string that sorts at or before
        // `text`.
        let behind = self.texts.partition_point(|other| *other <= text) as u32;
        let mut place = behind.wrapping_sub(1);
        while place != NONE && !text.starts_with(self.texts[place as usize]) {
            place = self.shorter[place as usize];
        }
        std::iter::successors((place != NONE).then_some(place), |&place| {
            Some(self.shorter[place as usize]).filter(|&place| place != NONE)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_all_that_a_text_begins_with() {
        let texts = ["", "a", "ab", "abc", "abd", "b", "ba", "é"];
        let prefixes = Prefixes::of(texts.into_iter().chain(["ab", ""]).collect());
        assert_eq!(prefixes.len(), texts.len());
        for text in ["", "a", "abcd", "abd", "abz", "ac", "b", "bb", "baa", "éa", "zz"] {
            let found: Vec<&str> =
                prefixes.of_text(text).map(|place| prefixes.text(place)).collect();
            let mut expected: Vec<&str> =
                texts.into_iter().filter(|other| text.starts_with(other)).collect();
            expected.reverse();
            assert_eq!(found, expected, "{text}");
        }
        assert_eq!(Prefixes::of(vec!["b"]).of_text("a").count(), 0);
        assert_eq!(Prefixes::of(Vec::new()).of_text("a").count(), 0);
    }
}
