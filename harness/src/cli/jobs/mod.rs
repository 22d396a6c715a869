//! The commands that need many runs.

pub(super) mod bisect;
pub(super) mod compare;
pub(super) mod demo;
#[cfg(test)]
mod ending_tests;
pub(super) mod fuzz;
pub(super) mod gate;
pub(super) mod job;
#[cfg(test)]
mod job_account_tests;
#[cfg(test)]
mod job_tests;
pub(super) mod replay;
pub(super) mod shrink;
pub(super) mod triage;
pub(super) mod zoo;
