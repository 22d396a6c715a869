//! The format of a cluster file: its fields and tables, and their validation.

pub(super) mod choices;
pub(super) mod claims;
pub(super) mod commands;
pub(super) mod config_files;
pub(super) mod connection_table;
pub(super) mod defaults;
pub(super) mod driver_table;
pub(super) mod existing;
pub(super) mod fields;
pub(super) mod format;
pub(super) mod from_url;
pub(super) mod guarantee;
mod habits;
pub(super) mod log_table;
pub(super) mod misplaced;
pub(super) mod node_checks;
pub(super) mod program_table;
pub(super) mod role_table;
pub(crate) mod secret_table;
pub(super) mod service_checks;
pub(crate) mod service_table;
pub(crate) mod setting_guarantee;
pub(crate) mod setting_table;
pub(super) mod span;
pub(crate) mod upgrade_table;
pub(super) mod warnings;
