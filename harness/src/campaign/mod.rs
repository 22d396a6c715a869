//! Runs as processes of their own: how they are started, asked to end, and read.
//!
//! Simulated runs are too short for that: many of them share a process.
//!
//! Every command that needs many runs uses a [`Pool`]: `run --runs`, `replay`, `compare`, `gate`,
//! `shrink`, `fuzz` and `zoo`. The pool kills a run that hangs, and a run that crashes does not
//! affect the others.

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
