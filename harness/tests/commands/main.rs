//! Tests the commands that start no cluster: their output, their usage errors and their
//! documentation.

#[path = "../common/mod.rs"]
mod common;

mod anomalies;
mod client_programs;
mod documents;
mod feeds;
mod fields;
mod foreign_files;
mod formats;
mod interrupt;
mod invariants;
mod memory;
mod model_programs;
mod models;
mod nights;
mod plans;
mod reference;
mod releases;
mod saved_runs;
mod sim;
mod transaction_files;
mod usage;
mod usual;
