//! Decomposes a read's text into the pieces that were appended.

use super::epochs::EpochRead;
use super::ops::TextOps;
use super::prefixes::PrefixIndex;

/// The appends of a key, indexed by text. Empty appends are omitted, since they match everywhere.
pub(super) struct AppendIndex<'a> {
    texts: PrefixIndex<'a>,
    /// Indices into [`TextOps::appends`], grouped by text and in invocation order within a group.
    indices: Vec<u32>,
    /// Offset of each text's group in `indices`.
    offsets: Vec<u32>,
}

/// One appended piece within a read's text.
#[derive(Debug, Clone, Copy)]
pub(super) struct TextPiece {
    /// Id of the piece among the distinct appended texts.
    pub(super) text: u32,
    /// Byte offset in the read's text at which the piece ends.
    pub(super) end: usize,
}

/// The appended pieces that make up an epoch's longest read, after the text of the epoch's write.
#[derive(Debug)]
pub(super) struct TextDecomposition {
    pub(super) pieces: Vec<TextPiece>,
    /// Number of bytes of the read that the write and the pieces explain.
    pub(super) end: usize,
    /// Whether only one piece matched at each offset.
    pub(super) is_unique: bool,
}

impl<'a> AppendIndex<'a> {
    pub(super) fn new(ops: &TextOps<'a>) -> AppendIndex<'a> {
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
        AppendIndex {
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

    /// Returns the appends of one text, as indices into [`TextOps::appends`] in invocation order.
    pub(super) fn appends(&self, text: u32) -> &[u32] {
        &self.indices
            [self.offsets[text as usize] as usize..self.offsets[text as usize + 1] as usize]
    }

    /// Decomposes the longest read of `epoch`, choosing the longest piece where several match.
    pub(super) fn decompose(&self, ops: &TextOps<'a>, epoch: &[EpochRead]) -> TextDecomposition {
        let mut decomposition = TextDecomposition { pieces: Vec::new(), end: 0, is_unique: true };
        let Some(last) = epoch.last() else { return decomposition };
        let text = ops.reads[last.read as usize].text.unwrap_or_default();
        decomposition.end = ops.resets[last.base as usize].text.map_or(0, str::len);
        while decomposition.end < text.len() {
            let mut fitting = self.texts.prefixes_of(&text[decomposition.end..]);
            let Some(longest) = fitting.next() else { break };
            decomposition.is_unique &= fitting.next().is_none();
            decomposition.end += self.texts.text(longest).len();
            decomposition.pieces.push(TextPiece { text: longest, end: decomposition.end });
        }
        decomposition
    }
}
