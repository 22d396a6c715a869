//! Checks keys holding strings that are written, appended to and read. A read's text reveals the
//! write and the appends that produced it.
//!
//! An *epoch* of a key starts with a write (or the initial null) and ends at the next write. Within
//! it the text only grows by appends. Once a read's epoch is known ([`EpochIndex`]), two rules
//! hold:
//!
//! - Of two reads in one epoch, one is a prefix of the other, and the later one is no shorter.
//! - An append that began after the epoch started, and returned before a read of that epoch began,
//!   is contained in the read.
//!
//! A violation of either rule refutes the key with two to four operations ([`refute`]). Otherwise
//! the reads determine the order of the appends, each epoch forms one block, and the blocks are
//! sorted like register zones ([`order`]). This is roughly linear in the history's bytes, whereas
//! the general search tries append orders that only a later read distinguishes.
//!
//! Results are not trusted: an order is replayed, and a refutation is checked against the whole key
//! by [`verify::texts`](super::verify::texts), which shares no code with this module. Keys with
//! ambiguous texts are left to the general search.

mod epochs;
mod ops;
mod order;
mod pieces;
mod prefixes;
mod refute;

use self::epochs::EpochIndex;
use self::ops::TextOps;
use self::pieces::{AppendIndex, TextDecomposition};
use crate::history::History;

pub(super) use self::refute::TextCounterexample;

/// Unverified result of analysing a key's texts.
pub(super) enum TextAnalysis {
    /// A candidate linearization, as operation indices.
    Order(Vec<usize>),
    /// A candidate counterexample of a few operations, in invocation order.
    Refuted(TextCounterexample),
    /// The texts do not decide the key.
    Unknown,
}

/// Analyses the texts of the key whose operations are at `indices`.
pub(super) fn analyse_texts(history: &History, indices: &[u32]) -> TextAnalysis {
    let Some(ops) = TextOps::new(history, indices) else {
        return TextAnalysis::Unknown;
    };
    let bases = EpochIndex::new(&ops);
    let reads = bases.assign_epochs(&ops);
    let pieces = AppendIndex::new(&ops);
    let decompositions: Vec<TextDecomposition> =
        reads.epochs().map(|epoch| pieces.decompose(&ops, epoch)).collect();
    if let Some(window) =
        refute::find_counterexample(&ops, &bases, &reads, &pieces, &decompositions)
    {
        return TextAnalysis::Refuted(window);
    }
    match order::linearization(&ops, &reads, &pieces, &decompositions) {
        Some(order) => TextAnalysis::Order(order),
        None => TextAnalysis::Unknown,
    }
}
