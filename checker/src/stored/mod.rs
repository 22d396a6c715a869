//! Interprets the histories and proofs of earlier releases.
//!
//! The code that reads each format calls this module, so it is outside the order of the layers.

pub(crate) mod crash_kinds;

pub use self::crash_kinds::crash_signature;
use crate::history::History;
use crate::transactions::{Isolation, IsolationLevel, OrderConstraint};

/// Returns the history with ties in the order of the rows, if that differs. The isolation proofs
/// of releases up to 0.2.2 number their transactions in that order.
pub fn with_ties_in_row_order(history: &History) -> Option<History> {
    history.annotations()?.twin_order.as_ref()?;
    let mut earlier = history.clone();
    earlier.annotations_mut().twin_order = None;
    Some(earlier)
}

/// Returns what an older proof may mean by the name of `level`: `causal` had no session order.
pub(crate) fn earlier_meaning_of(level: IsolationLevel) -> Option<IsolationLevel> {
    let is_causal = (level.isolation, level.order) == (Isolation::Causal, OrderConstraint::Session);
    is_causal.then_some(IsolationLevel { order: OrderConstraint::Free, ..level })
}
