//! Help texts, lists and usage errors.

pub(super) mod list;
pub(super) mod man;
pub(super) mod overview;
#[cfg(test)]
mod readme_tests;
pub(super) mod short_help;
pub(super) mod usage_tips;
