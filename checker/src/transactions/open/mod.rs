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

mod alone;
mod decide;
mod definition;
mod fewest;
mod first;
mod from_history;
mod kinds;
mod levels;
mod order;
mod past;
pub(super) mod replay;
pub(super) mod script;
mod serial;
mod sight;
mod sources;
#[cfg(test)]
mod tests;
mod unsteady;
mod versions;

pub(super) use self::definition::holds_by_definition;
pub(super) use self::first::{first_values, reads_too_early, with_elements, without_reads_of};
pub(super) use self::from_history::of_history;
pub(super) use self::kinds::first_unappended;
pub(super) use self::levels::{Opened, judge};
