//! Checks histories in which a value does not identify its writer: those with repeated values,
//! deletes, increments or unsupported operations.
//!
//! ```text
//!                      ┌─► serial       runs the transactions one at a time
//! extended ─► a level ─┼─► decide       searches for an order and for each read's writer
//!                      └─► brute_force  tries all orders of a few transactions
//! ```
//!
//! [`extended`] represents the operations. [`unique_writes`] reduces the history to one in which
//! every write has a distinct value. A level that one method cannot decide is passed to the next,
//! and is unknown if none can decide it.

mod brute_force;
mod decide;
pub(super) mod extended;
mod from_history;
mod initial;
mod kinds;
mod levels;
mod minimize;
mod non_repeatable;
mod order;
pub(super) mod replay;
mod serial;
mod sources;
mod subhistory;
#[cfg(test)]
mod tests;
mod timeline;
mod unique_writes;
mod visibility;

pub(super) use self::brute_force::holds_by_definition;
pub(super) use self::from_history::parse_extended_history;
pub(super) use self::initial::{
    has_premature_read, initial_state_candidates, with_initial_elements,
    without_initial_value_reads,
};
pub(super) use self::kinds::first_unappended_element;
pub(super) use self::levels::{AmbiguousHistoryReport, check_levels};
