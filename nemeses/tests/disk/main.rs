//! Tests of the FUSE disk as real programs see it, across faults, power cuts and remounts.

#![allow(
    clippy::unwrap_used,
    clippy::print_stderr,
    reason = "part of tests, though outside a #[test]"
)]

mod append_only;
mod fault_state;
mod machine;
mod operations;
mod probes;
#[path = "../support/program.rs"]
mod program;
mod programs;
#[path = "../support/redis.rs"]
mod redis;
#[path = "../support/requirements.rs"]
mod requirements;
mod sqlite;
