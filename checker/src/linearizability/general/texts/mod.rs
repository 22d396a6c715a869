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
use self::ops::StringKeyOps;
use self::pieces::{AppendSequence, AppendsByText};
use crate::history::History;

pub(super) use self::refute::TextCounterexample;

/// The result of the fast linearizability check of a string-valued key. The caller must still
/// verify it.
pub(super) enum StringKeyAnalysis {
    /// A candidate linearization, as operation indices.
    Order(Vec<usize>),
    /// A candidate counterexample of a few operations, in invocation order.
    Refuted(TextCounterexample),
    /// The strings that were read are not enough to decide whether the key is linearizable.
    Unknown,
}

/// Looks for a linearization or a counterexample for one string key, using only the strings that
/// were read and written. `indices` are the positions of the key's operations in `history`.
pub(super) fn analyse_string_key(history: &History, indices: &[u32]) -> StringKeyAnalysis {
    let Some(ops) = StringKeyOps::new(history, indices) else {
        return StringKeyAnalysis::Unknown;
    };
    let bases = EpochIndex::new(&ops);
    let reads = bases.group_reads_by_epoch(&ops);
    let pieces = AppendsByText::new(&ops);
    let decompositions: Vec<AppendSequence> =
        reads.grouped_by_write().map(|epoch| pieces.split_into_appends(&ops, epoch)).collect();
    if let Some(window) =
        refute::find_counterexample(&ops, &bases, &reads, &pieces, &decompositions)
    {
        return StringKeyAnalysis::Refuted(window);
    }
    match order::build_candidate_linearization(&ops, &reads, &pieces, &decompositions) {
        Some(order) => StringKeyAnalysis::Order(order),
        None => StringKeyAnalysis::Unknown,
    }
}
