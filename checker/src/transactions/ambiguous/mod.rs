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
mod serial;
mod sources;
mod subhistory;
#[cfg(test)]
mod tests;
mod timeline;
mod unique_writes;
pub(super) mod verify;
mod visibility;

pub(super) use self::brute_force::level_holds_by_brute_force;
pub(super) use self::from_history::parse_txn_history;
pub(super) use self::initial::{
    add_initial_list_contents, drop_reads_of_initial_values, has_read_from_future,
    infer_initial_states,
};
pub(super) use self::kinds::first_element_never_appended;
pub(super) use self::levels::{AmbiguousHistoryReport, check_levels};
