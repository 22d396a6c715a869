//! The types of what a Squall run records besides its client operations.
//!
//! Writers and readers share these definitions. The serde names are the stored format, so they
//! never change.

pub mod checkpoints;
pub mod crashes;
pub mod driver_events;
pub mod fault_remarks;
pub mod mark;
pub mod responses;
pub mod rounds;
pub mod rule;
pub mod steps;
mod stored;
pub mod trace;
pub mod verdict;
