//! Help texts, lists and usage errors.

pub(super) mod list;
pub(super) mod man;
pub(super) mod screens;
pub(super) mod usage_tips;
