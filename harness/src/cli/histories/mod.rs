//! The commands that read saved runs and histories.

pub(super) mod check;
pub(super) mod export;
pub(super) mod interrupt;
pub(super) mod pack;
pub(crate) mod page;
pub(super) mod proof;
pub(super) mod proof_gaps;
pub(super) mod serve;
pub(super) mod show;
