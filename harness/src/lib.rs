//! The Squall test harness behind the `squall` binary: plans, sandbox, systems under test, runner,
//! recorder, results and reports.
//!
//! ```
//! use squall::plan::Plan;
//!
//! let plan = Plan::from_toml(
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

pub(crate) mod build;
pub(crate) mod campaign;
mod checking;
pub mod cli;
pub mod client;
pub(crate) mod codec;
mod compat;
pub(crate) mod deadline;
pub mod doctor;
pub(crate) mod download;
pub(crate) mod exact;
pub mod exit;
pub(crate) mod image;
pub mod log;
pub mod memory;
mod model_program;
pub(crate) mod options;
pub(crate) mod pack;
pub(crate) mod parse;
pub mod plan;
pub mod report;
pub mod results;
pub mod run;
pub mod sandbox;
pub(crate) mod seed;
pub mod sim;
pub(crate) mod statistics;
pub mod supervise;
pub mod systems;
pub(crate) mod tasks;

// Re-exports under the paths that external users rely on.
pub use self::campaign::{fuzz, zoo};
pub use self::plan::schedule;
pub use self::run::{clocks, cluster, record};
