//! Tests the general linearizability checker against brute force, with injected faults, and on
//! hand-written cases.

mod cases;
mod claims;
mod fuzz;
mod known_answers;
mod large;
mod oracle;
pub(super) mod proved;
mod random;
mod replays;
mod sums;
mod texts;
