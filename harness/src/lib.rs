//! The Squall test harness behind the `squall` binary: plans, sandbox, systems under test, runner,
//! recorder, results and reports.
//!
//! This crate is internal to the program. Any of its items may change in any release.
//!
//! Each run is one process tree in one sandbox. There is no daemon that owns clusters, because a
//! crashed daemon would leak them. Data flows one way from the plan, and each stage can be rerun
//! alone from its input file.

mod cli;
mod host;
mod jobs;
mod plan;
mod report;
mod results;
mod run;
mod stored;
mod stores;
mod support;

pub use cli::main;
pub use host::memory::OomReportingAllocator;

/// The items for this package's tests and benchmarks. Every other module is private, so that the
/// compiler finds dead code.
pub mod testing {
    pub use crate::host::doctor::{
        DoctorReport, Feature, FeatureFinding, Options as DoctorOptions,
    };
    pub use crate::host::doctor::{probe_machine, render, run_probe};
    pub use crate::plan::RunPlan;
    pub use crate::plan::options::plan::plan_from_args;
    pub use crate::plan::schedule::profiles::PROFILES;
    pub use crate::run::client_thread::ClientThread;
    pub use crate::run::clients::{ClientDriver, ClientIndex, ClientStats, DriverSettings, drive};
    pub use crate::run::record::{
        Recorder, RecorderHandle, RunClock, TapReceiver, TappedLine, tap,
    };
    pub use crate::run::sim::{Options as SimOptions, SimCheckMode, SimReport, simulate_plan};
    pub use crate::stores::client::StoreClient;
}
