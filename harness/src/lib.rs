//! The Squall test harness behind the `squall` binary: plans, sandbox, systems under test, runner,
//! recorder, results and reports.
//!
//! This crate is internal to the program. Any of its items may change in any release.
//!
//! Each run is one process tree in one sandbox. There is no daemon that owns clusters, because a
//! crashed daemon would leak them. Data flows one way from the plan, and each stage can be rerun
//! alone from its input file.

mod bounded_tar;
mod build;
mod cache_dir;
mod campaign;
mod checking;
mod cli;
mod client;
mod codec;
mod command_line;
mod crashes;
mod deadline;
mod doctor;
mod download;
mod exact;
mod exit;
mod files;
mod hash;
mod image;
mod log;
mod memory;
mod model_program;
mod options;
mod pack;
mod parse;
mod plan;
mod report;
mod results;
mod run;
mod runner;
mod sandbox;
mod secrets;
mod seed;
mod server_url;
mod sim;
mod spelling;
mod statistics;
mod stored;
mod supervise;
mod systems;
mod tasks;
mod text_form;

pub use cli::main;
pub use memory::OomReportingAllocator;

/// The items for this package's tests and benchmarks. Every other module is private, so that the
/// compiler finds dead code.
pub mod testing {
    pub use crate::client::StoreClient;
    pub use crate::doctor::{DoctorReport, Feature, FeatureFinding, Options as DoctorOptions};
    pub use crate::doctor::{probe_machine, render, run_probe};
    pub use crate::options::plan::plan_from_args;
    pub use crate::plan::RunPlan;
    pub use crate::plan::schedule::profiles::PROFILES;
    pub use crate::run::client_thread::ClientThread;
    pub use crate::run::clients::{ClientDriver, ClientIndex, ClientStats, DriverSettings, drive};
    pub use crate::run::record::{
        Recorder, RecorderHandle, RunClock, TapReceiver, TappedLine, tap,
    };
    pub use crate::sim::{Options as SimOptions, SimCheckMode, SimReport, simulate_plan};
}
