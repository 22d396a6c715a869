//! The program: plan, sandbox, systems, runner, recorder, results and report behind the one binary
//! `squall`.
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
//! Main decision: one run is one process tree in one sandbox, and after the plan data flows one
//! way; every stage can be run again alone from its file. The decision not taken was a long-lived
//! daemon that owns clusters: a crashed daemon leaks, a dead process tree cannot.

pub(crate) mod build;
pub(crate) mod campaign;
pub mod cli;
pub mod client;
pub(crate) mod codec;
pub mod doctor;
pub(crate) mod exact;
pub mod exit;
pub(crate) mod image;
mod judging;
pub mod log;
pub mod memory;
mod model_program;
pub(crate) mod options;
pub(crate) mod pack;
pub(crate) mod parse;
pub(crate) mod patience;
pub mod plan;
pub(crate) mod release;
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

// Names by which other programs know these modules.
pub use self::campaign::{fuzz, zoo};
pub use self::plan::schedule;
pub use self::run::{clocks, cluster, record};
