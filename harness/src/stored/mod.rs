//! Reads what earlier releases stored, and converts it to today's types.
//!
//! The reader of each format calls this module, which builds that reader's types. It is therefore
//! outside the order of the layers. `harness/tests/commands/stored.rs` opens a sample of each format.

pub(crate) mod campaign_names;
pub(crate) mod campaign_records;
pub(crate) mod campaign_summary;
pub(crate) mod failure_names;
pub(crate) mod known_bugs;
pub(crate) mod output_folders;
mod schedules;
