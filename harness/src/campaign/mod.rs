//! Runs as processes of their own: how they are started, asked to end, and read.
//!
//! Simulated runs are too short for that: many of them share a process.
//!
//! All that need many runs use a [`Pool`]: `run --runs`, `replay`, `compare`, `gate`, `shrink` and the
//! zoo. It ends a run that hangs, and a run that dies takes nothing else with it. `fuzz` keeps its
//! own book of what is under way, as simulated runs and shrinking share its time.

mod batch;
pub(crate) mod bisect;
mod child;
pub(crate) mod compare;
mod deadline;
mod duration;
pub mod fuzz;
pub(crate) mod gate;
pub(crate) mod nights;
mod pool;
pub(crate) mod replay;
pub(crate) mod shrink;
mod trial;
pub mod zoo;

pub(crate) use self::batch::outcomes;
pub(crate) use self::child::{ChildRun, Order};
pub(crate) use self::duration::expected_duration;
pub(crate) use self::pool::{Done, Pool};
pub(crate) use self::trial::{Seen, Trial, Trials};
