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

mod bases;
mod deeds;
mod order;
mod pieces;
mod prefixes;
mod refute;

use self::bases::Bases;
use self::deeds::Deeds;
use self::pieces::{Pieces, TakenApart};
use crate::history::History;

pub(super) use self::refute::Window;

/// Unverified result of analysing a key's texts.
pub(super) enum Told {
    /// A candidate linearization, as operation indices.
    Order(Vec<usize>),
    /// A candidate counterexample of a few operations, in invocation order.
    Refuted(Window),
    /// The texts do not decide the key.
    Nothing,
}

/// Analyses the texts of the key whose operations are at `indices`.
pub(super) fn told(history: &History, places: &[u32]) -> Told {
    let Some(deeds) = Deeds::of(history, places) else {
        return Told::Nothing;
    };
    let bases = Bases::of(&deeds);
    let reads = bases.epochs(&deeds);
    let pieces = Pieces::of(&deeds);
    let taken_apart: Vec<TakenApart> =
        reads.epochs().map(|epoch| pieces.take_apart(&deeds, epoch)).collect();
    if let Some(window) = refute::window(&deeds, &bases, &reads, &pieces, &taken_apart) {
        return Told::Refuted(window);
    }
    match order::order(&deeds, &reads, &pieces, &taken_apart) {
        Some(order) => Told::Order(order),
        None => Told::Nothing,
    }
}
