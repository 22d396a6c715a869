//! Runs as processes of their own: how they are started, asked to end, and read.
//!
//! Simulated runs are too short for that: many of them share a process.
//!
//! Every command that needs many runs uses a [`RunPool`]: `run --runs`, `replay`, `compare`, `gate`,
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
mod pool;
pub(crate) mod replay;
mod reproduce;
pub(crate) mod shrink;
pub(crate) mod trends;
pub mod zoo;

pub(crate) use self::batch::read_batch_outcomes;
pub(crate) use self::child::{ChildRun, ChildRunSpec};
pub(crate) use self::duration::expected_duration;
pub(crate) use self::pool::{ExitedRun, RunPool};
pub(crate) use self::reproduce::{AttemptOutcome, Reproducer, ReproductionAttempt};
