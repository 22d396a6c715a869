//! The facts and caveats that accompany a verdict.

pub(super) mod account;
pub(super) mod client_limits;
pub(super) mod crash_points;
pub(crate) mod debug_build;
pub(super) mod known_bugs;
pub(crate) mod losses;
pub(crate) mod refusals;
pub(crate) mod roles;
pub(super) mod sandbox_notes;
pub(super) mod scope;
pub(super) mod service_notes;
pub(super) mod stack_traces;
pub(super) mod steps;
pub(crate) mod strict_disk_rules;
