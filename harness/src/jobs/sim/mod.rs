//! Simulates many plans in parallel, and summarizes their failures.

pub(crate) mod explore;
pub(crate) mod report;
