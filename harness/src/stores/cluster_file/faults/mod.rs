//! The faults that a cluster file defines with commands of its own.

pub(super) mod custom_faults;
pub(super) mod fault_runner;
pub(super) mod hold;
