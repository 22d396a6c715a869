//! The Squall test harness behind the `squall` binary: plans, sandbox, systems under test, runner,
//! recorder, results and reports.
//!
//! ```
//! use squall::plan::RunPlan;
//!
//! let plan = RunPlan::from_toml(
//!     r#"
//!     squall_plan = 1
//!     seed = 7
//!     [system.raft]
//!     nodes = 5
//!     "#,
//! );
//! assert_eq!(plan.expect("the rest may be left out").system.nodes(), 5);
//! ```
//!
//! Each run is one process tree in one sandbox. There is no daemon that owns clusters, because a
//! crashed daemon would leak them. Data flows one way from the plan, and each stage can be rerun
//! alone from its input file.

mod bounded_tar;
pub(crate) mod build;
mod cache_dir;
pub(crate) mod campaign;
mod checking;
#[doc(hidden)]
pub mod cli;
#[doc(hidden)]
pub mod client;
pub(crate) mod codec;
pub(crate) mod command_line;
mod compat;
mod crashes;
pub(crate) mod deadline;
#[doc(hidden)]
pub mod doctor;
pub(crate) mod download;
pub(crate) mod exact;
pub mod exit;
mod files;
mod hash;
pub(crate) mod image;
#[doc(hidden)]
pub mod log;
#[doc(hidden)]
pub mod memory;
mod model_program;
pub(crate) mod options;
pub(crate) mod pack;
pub(crate) mod parse;
pub mod plan;
pub mod report;
pub mod results;
#[doc(hidden)]
pub mod run;
mod runner;
#[doc(hidden)]
pub mod sandbox;
mod secrets;
pub(crate) mod seed;
mod server_url;
pub mod sim;
mod spelling;
pub(crate) mod statistics;
#[doc(hidden)]
pub mod supervise;
pub mod systems;
pub(crate) mod tasks;
mod text_form;

// Paths from earlier releases.
#[doc(hidden)]
pub use self::campaign::{fuzz, zoo};
#[doc(hidden)]
pub use self::plan::schedule;
#[doc(hidden)]
pub use self::run::{clocks, cluster, record};
