//! Isolation levels against their definitions, known answers, and stores that keep one level.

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
