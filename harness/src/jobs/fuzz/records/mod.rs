//! The files of a campaign directory.

pub(super) mod batch;
pub(super) mod compress;
pub(super) mod manifest;
pub(super) mod merged;
pub(super) mod read;
pub(super) mod record;
#[cfg(test)]
pub(crate) mod sample;
pub(super) mod shrink_record;
mod size_limit;
pub(super) mod state_counts;
pub(super) mod store;
