//! Tells the failures of a campaign apart, and relates them to its corpus and triage file.

pub(super) mod acceptance;
pub(super) mod corpus;

pub(super) mod experiments;
pub(super) mod groups;
pub(super) mod identify;
pub(crate) mod known;
pub(super) mod regroup;
pub(super) mod seen_settings;
pub(crate) mod triage;
