//! What commands do with runs: check, pack and repeat them, or make many of them.
//!
//! Each real run is its own process, so a crash affects no other run. [`drive`] starts them for every
//! job. Simulated runs are too short for that and are batched.

mod account;
mod assertion_tally;
mod batch;
pub(crate) mod bisect;
pub(crate) mod checking;
pub(crate) mod compare;
pub(crate) mod drive;
pub(crate) mod fuzz;
pub(crate) mod gate;
mod job_identity;
pub(crate) mod live;
pub(crate) mod measure;
pub(crate) mod pack;
pub(crate) mod replay;
mod reproduce;
pub(crate) mod shrink;
pub(crate) mod sim;
mod target_failure;
pub(crate) mod trends;
pub(crate) mod zoo;

pub(crate) use self::account::JobAccount;
pub(crate) use self::assertion_tally::AssertionCounts;
pub(crate) use self::batch::{read_batch_outcomes, simulator_command};
pub(crate) use self::job_identity::JobIdentity;
pub(crate) use self::reproduce::{AttemptOutcome, FinishedAttempt, Reproducer};
pub(crate) use self::target_failure::{TargetArgs, TargetFailure};
