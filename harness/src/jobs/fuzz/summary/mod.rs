//! Evaluates a campaign's records, and renders the result.

pub(super) mod canary;
pub(super) mod evaluation;
mod example;
mod overview;
pub(crate) mod page;
pub(super) mod repeats;
pub(crate) mod report;
pub(super) mod systems;
