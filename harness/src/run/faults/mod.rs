//! The fault engine: plays the schedule, proves each injection and each heal, and records every
//! stage. In the history it is the process `nemesis`.
//!
//! A fault asks for a state of the world (`nemeses/src/world.rs`). The world is what all faults in
//! force ask for together, so a heal takes one of them away and applies the rest. One lock guards
//! the world. A fault that changes it is applied and proved before the lock is released, so stages
//! of different faults never interleave half-done.
//!
//! - [`engine`]: the schedule, each fault from its time to its heal
//! - [`triggers`]: events that faults wait for
//! - [`targets`]: which nodes are hit, settled when a fault is due
//! - [`inject`], [`heal`]: the two ends of a fault; [`pulse`]: faults that come and go in between
//! - [`mechanism`]: how each part of the world is changed and seen, one file each
//! - [`membership`]: the mechanism of what only the system itself can do
//! - [`network`]: the links and the probes that the mechanisms of the network share
//! - [`activity`]: what clients are doing, which some faults wait for or aim at
//! - [`probe`], [`stages`]: what goes into the history
//!
//! A new kind of fault of a known mechanism needs nothing here. A new mechanism is a file below
//! [`mechanism`] and a line in its list.

pub(crate) mod activity;
mod engine;
mod heal;
mod inject;
pub(crate) mod mechanism;
pub(crate) mod membership;
pub(crate) mod network;
mod probe;
mod pulse;
pub(super) mod stages;
mod targets;
pub(crate) mod triggers;

use anyhow::{Result, anyhow, bail};

use crate::tasks;

pub(crate) use self::engine::Engine;
pub(crate) use self::targets::ELECTION_BOUND;

/// Runs blocking work off the async threads.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    match tasks::blocking(work).await {
        Ok(done) => done,
        Err(panic) if panic.is_panic() => bail!("the code that injects or heals a fault panicked"),
        Err(error) => Err(anyhow!(error)),
    }
}
