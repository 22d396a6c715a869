//! Chooses and executes the runs of a campaign.

pub(super) mod accepted_share;
pub(super) mod budget;
mod capacity;
pub(super) mod executor;
mod focus;
pub(crate) mod generate;
mod long_runs;
pub(super) mod pairs;
mod retry;
pub(super) mod run_facts;
mod run_kinds;
pub(super) mod scheduler;
pub(super) mod settings;
pub(super) mod shrink_queue;
