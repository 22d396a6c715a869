//! The commands that plan and execute single runs.

pub(super) mod clean;
pub(super) mod exact;
pub(super) mod hold;
pub(super) mod live;
pub(super) mod network;
pub(super) mod no_sandbox;
pub(super) mod plan;
pub(super) mod run;
pub(super) mod self_test;
pub(super) mod series;
pub(super) mod sim;
pub(super) mod tally;
pub(super) mod unsupported_faults;
