//! Tests isolation level checking against brute force, known answers and simulated stores.

mod brute_force;
mod cases;
mod damage;
mod damaged;
pub(super) mod definition;
mod doubled;
mod histories;
mod known_answers;
mod operations;
mod random;
mod sessions;
mod simulated;
pub(super) mod stopped;
