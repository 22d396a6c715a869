//! What commands do with runs: check, pack and repeat them, or make many of them.
//!
//! Each real run is its own process, so a crash affects no other run. Simulated runs are too short
//! for that and are batched.
//!
//! `run --runs`, `replay`, `compare`, `gate`, `shrink`, `fuzz` and `zoo` all use a [`RunPool`],
//! which kills runs that hang.

mod account;
mod assertion_tally;
mod batch;
pub(crate) mod bisect;
pub(crate) mod checking;
mod child;
pub(crate) mod compare;
mod deadline;
mod duration;
pub(crate) mod fuzz;
pub(crate) mod gate;
mod job_identity;
pub(crate) mod live;
pub(crate) mod pack;
pub(crate) mod sim;

mod full_disk;
mod pool;
pub(crate) mod replay;
mod reproduce;
pub(crate) mod shrink;
mod target_failure;
pub(crate) mod trends;
pub(crate) mod zoo;

pub(crate) use self::account::JobAccount;
pub(crate) use self::assertion_tally::AssertionCounts;
pub(crate) use self::batch::read_batch_outcomes;
pub(crate) use self::child::{ChildRun, ChildRunSpec};
pub(crate) use self::duration::expected_duration;
pub(crate) use self::job_identity::JobIdentity;

pub(crate) use self::full_disk::ensure_disk_had_room;
pub(crate) use self::pool::{ExitedRun, RunPool};
pub(crate) use self::reproduce::{AttemptOutcome, FinishedAttempt, Reproducer};
pub(crate) use self::target_failure::{TargetArgs, TargetFailure};
