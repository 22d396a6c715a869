//! Tests isolation level checking against brute force, known answers and simulated stores.

mod brute_force;
pub(super) mod cancellation;
mod cases;
mod damage;
mod damaged;
mod duplicates;
mod known_answers;
mod notation;
mod operations;
mod proofs;
mod random;
pub(super) mod reference;
mod sessions;
mod simulated;
