//! Decomposes a read's text into the pieces that were appended.

use super::epochs::EpochRead;
use super::ops::StringKeyOps;
use super::prefixes::PrefixIndex;

/// An index from each appended string to the operations that appended it. Empty strings are
/// omitted, because they would match at every position.
pub(super) struct AppendsByText<'a> {
    texts: PrefixIndex<'a>,
    /// Indices into [`StringKeyOps::appends`], grouped by text and in invocation order within a
    /// group.
    indices: Vec<u32>,
    /// For each distinct string, the position in `indices` at which its appends start.
    offsets: Vec<u32>,
}

/// The part of a read's result that came from one append.
#[derive(Debug, Clone, Copy)]
pub(super) struct AppendedSubstring {
    /// The appended string, as its index among the key's distinct appended strings.
    pub(super) text: u32,
    /// Byte offset in the read's text at which the piece ends.
    pub(super) end: usize,
}

/// The appends that followed one write, recovered from the longest string read before the next
/// write. For example, after a write of "a", a read of "abc" may split into the appends "b" and
/// "c".
#[derive(Debug)]
pub(super) struct AppendSequence {
    pub(super) pieces: Vec<AppendedSubstring>,
    /// Length in bytes of the prefix of the read's result that the write and `pieces` account for.
    pub(super) end: usize,
    /// Whether the split is unambiguous: at each offset, only one appended string matched.
    pub(super) is_unique: bool,
}

impl<'a> AppendsByText<'a> {
    pub(super) fn new(ops: &StringKeyOps<'a>) -> AppendsByText<'a> {
        let texts = || ops.appends.iter().map(|append| append.text.unwrap_or_default());
        let distinct = PrefixIndex::new(texts().filter(|text| !text.is_empty()).collect());
        let mut grouped: Vec<(u32, u32)> = texts()
            .zip(0..)
            .filter_map(|(text, index)| Some((distinct.find(text)?, index)))
            .collect();
        // Within a text, index order is invocation order.
        grouped.sort_unstable();
        let mut offsets = vec![0; distinct.len() + 1];
        grouped.iter().for_each(|&(text, _)| offsets[text as usize + 1] += 1);
        for text in 1..offsets.len() {
            offsets[text] += offsets[text - 1];
        }
        AppendsByText {
            texts: distinct,
            indices: grouped.into_iter().map(|(_, index)| index).collect(),
            offsets,
        }
    }

    /// Returns the number of distinct appended texts.
    pub(super) fn len(&self) -> usize {
        self.texts.len()
    }

    /// Returns the id of `text` among the distinct appended texts.
    pub(super) fn find(&self, text: &str) -> Option<u32> {
        self.texts.find(text)
    }

    /// Returns the appends of one text, as indices into [`StringKeyOps::appends`] in invocation
    /// order.
    pub(super) fn appends_of_text(&self, text_id: u32) -> &[u32] {
        &self.indices
            [self.offsets[text_id as usize] as usize..self.offsets[text_id as usize + 1] as usize]
    }

    /// Splits the longest string among `reads_of_write` into appended pieces, choosing the longest
    /// piece where several match.
    pub(super) fn split_into_appends(
        &self,
        ops: &StringKeyOps<'a>,
        reads_of_write: &[EpochRead],
    ) -> AppendSequence {
        let mut decomposition = AppendSequence { pieces: Vec::new(), end: 0, is_unique: true };
        let Some(last) = reads_of_write.last() else { return decomposition };
        let text = ops.reads[last.read as usize].text.unwrap_or_default();
        decomposition.end = ops.resets[last.base as usize].text.map_or(0, str::len);
        while decomposition.end < text.len() {
            let mut fitting = self.texts.prefixes_of(&text[decomposition.end..]);
            let Some(longest) = fitting.next() else { break };
            decomposition.is_unique &= fitting.next().is_none();
            decomposition.end += self.texts.text(longest).len();
            decomposition.pieces.push(AppendedSubstring { text: longest, end: decomposition.end });
        }
        decomposition
    }
}
