//! The fault engine: executes the fault schedule, verifies each injection and heal with a probe,
//! and records every stage. It appears in the history as the process `nemesis`.
//!
//! Each fault requests a desired state (`nemeses/src/world.rs`). The engine applies the union of
//! the states of all active faults, so a heal removes one of them and applies the rest. One lock
//! guards the active faults. A fault is applied, and usually verified, before the lock is released,
//! so stages of different faults never interleave half-done.
//!
//! - [`engine`]: runs each fault from its scheduled time to its heal
//! - [`episodes`]: starts and ends faults on the progress of other faults and of the store
//! - [`crash_series`]: runs the crashes at crash points, one at a time
//! - [`rounds`]: plays a bout of rounds, in which one bare majority after another can talk
//! - [`hold`]: keeps a fault of a scenario active until a later step heals it
//! - [`depose`]: deposes the leader after the final reads
//! - [`restarts`]: stops, starts and crashes the nodes of an upgrade
//! - [`triggers`]: events that faults wait for
//! - [`targets`]: selects the target nodes when a fault is due
//! - [`inject`], [`heal`]: start and end a fault; [`pulse`]: toggles an intermittent fault in
//!   between
//! - [`interference`]: finds the fault that defeated another; [`wipe`]: runs a wipe alone
//! - [`turns`]: keeps the faults on a running cluster apart
//! - [`mechanism`]: applies and verifies each part of the desired state, one file each
//! - [`membership`]: the mechanism for changes that only the system itself can make
//! - [`network`]: the links and probes that the network mechanisms share
//! - [`activity`], [`recent_writes`]: client activity, which some faults wait for or target
//! - [`cues`]: tells the clients what the faults are doing
//! - [`probe`], [`stages`]: the records written to the history
//!
//! A new fault kind that uses an existing mechanism needs no change here. A new mechanism needs a
//! file under [`mechanism`] and an entry in its list.

pub(crate) mod activity;
mod crash_series;
pub(crate) mod cues;
mod depose;
mod engine;
mod episodes;
pub(super) mod groups;
mod heal;
mod hold;
mod inject;
mod interference;
pub(crate) mod mechanism;
pub(crate) mod membership;
pub(crate) mod network;
mod probe;
mod pulse;
pub(crate) mod recent_writes;
pub(super) mod restarts;
mod rounds;
pub(super) mod stages;
mod targets;
pub(crate) mod triggers;
mod turns;
mod wipe;

use anyhow::{Result, anyhow, bail};

use crate::support::tasks;

pub(crate) use self::engine::FaultEngine;
pub(super) use self::hold::HeldFault;
pub(crate) use self::targets::ELECTION_TIMEOUT;

/// Runs blocking work outside the async worker threads, turning a panic into an error.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    match tasks::run_blocking(work).await {
        Ok(done) => done,
        Err(panic) if panic.is_panic() => bail!("the code that injects or heals a fault panicked"),
        Err(error) => Err(anyhow!(error)),
    }
}
