//! Tests the general linearizability checker against brute force, with injected faults, and on
//! hand-written cases.

mod cases;
mod claims;
mod fuzz;
mod joint;
mod known_answers;
mod large;
mod oracle;
mod random;
mod replays;
mod sums;
mod texts;
pub(super) mod verification;
