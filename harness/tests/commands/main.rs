//! Tests the commands that start no cluster: their output, their usage errors and their
//! documentation.

#[path = "../common/mod.rs"]
mod common;

mod anomalies;
mod client_programs;
mod compose;
mod damage;
mod defaults;
mod documents;
mod downloads;
mod explanations;
mod exported_files;
mod external_histories;
mod feeds;
mod fields;
mod formats;
mod interrupt;
mod invariants;
mod limits;
mod manual_files;
mod memory;
mod model_programs;
mod models;
mod pasted_commands;
mod plans;
mod reference;
mod saved_runs;
mod sim;
mod stored;
mod summaries;
mod transaction_files;
mod trends;
mod unlucky_use;
mod usage;
