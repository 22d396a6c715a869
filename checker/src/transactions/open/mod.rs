//! Histories that say less, or more, than who wrote what: values that return, deletes, increments,
//! and steps that nobody knows.
//!
//! ```text
//!                    ┌─► serial      runs them one after the other
//! script ─► a level ─┼─► decide      looks for an order, and for the write that each read saw
//!                    └─► definition  tries all orders of a few transactions
//! ```
//!
//! [`script`] says what each step does. [`versions`] makes the usual history of it, in which each
//! write has a value of its own. Whatever one way cannot decide is left to the next one, and what
//! none can decide is unknown.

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
