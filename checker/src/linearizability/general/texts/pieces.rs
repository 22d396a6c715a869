//! Decomposes a read's text into the pieces that were appended.

use super::bases::Dated;
use super::deeds::Deeds;
use super::prefixes::Prefixes;

/// The appends of a key, indexed by text. Empty appends are omitted, since they match everywhere.
pub(super) struct Pieces<'a> {
    texts: Prefixes<'a>,
    /// Indices into [`TextOps::appends`], grouped by text and in invocation order within a group.
    places: Vec<u32>,
    /// Offset of each text's group in `indices`.
    begins: Vec<u32>,
}

/// One appended piece within a read's text.
#[derive(Debug, Clone, Copy)]
pub(super) struct Piece {
    /// Id of the piece among the distinct appended texts.
    pub(super) text: u32,
    /// Byte offset in the read's text at which the piece ends.
    pub(super) end: usize,
}

/// The appended pieces that make up an epoch's longest read, after the text of the epoch's write.
#[derive(Debug)]
pub(super) struct TakenApart {
    pub(super) pieces: Vec<Piece>,
    /// Number of bytes of the read that the write and the pieces explain.
    pub(super) end: usize,
    /// Whether only one piece matched at each offset.
    pub(super) is_only_way: bool,
}

impl<'a> Pieces<'a> {
    pub(super) fn of(deeds: &Deeds<'a>) -> Pieces<'a> {
        let texts = || deeds.appends.iter().map(|append| append.text.unwrap_or_default());
        let different = Prefixes::of(texts().filter(|text| !text.is_empty()).collect());
        let mut grouped: Vec<(u32, u32)> = texts()
            .zip(0..)
            .filter_map(|(text, place)| Some((different.find(text)?, place)))
            .collect();
        // Within a text, index order is invocation order.
        grouped.sort_unstable();
        let mut begins = vec![0; different.len() + 1];
        grouped.iter().for_each(|&(text, _)| begins[text as usize + 1] += 1);
        for text in 1..begins.len() {
            begins[text] += begins[text - 1];
        }
        Pieces {
            texts: different,
            places: grouped.into_iter().map(|(_, place)| place).collect(),
            begins,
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
        &self.places[self.begins[text as usize] as usize..self.begins[text as usize + 1] as usize]
    }

    /// Decomposes the longest read of `epoch`, choosing the longest piece where several match.
    pub(super) fn take_apart(&self, deeds: &Deeds<'a>, epoch: &[Dated]) -> TakenApart {
        let mut apart = TakenApart { pieces: Vec::new(), end: 0, is_only_way: true };
        let Some(last) = epoch.last() else { return apart };
        let text = deeds.reads[last.read as usize].text.unwrap_or_default();
        apart.end = deeds.resets[last.base as usize].text.map_or(0, str::len);
        while apart.end < text.len() {
            let mut fitting = self.texts.of_text(&text[apart.end..]);
            let Some(longest) = fitting.next() else { break };
            apart.is_only_way &= fitting.next().is_none();
            apart.end += self.texts.text(longest).len();
            apart.pieces.push(Piece { text: longest, end: apart.end });
        }
        apart
    }
}
