//! Describes a crash that waits for a crash point, the decision to inject it, and its effect.

use std::sync::{Arc, Mutex};

use tokio::time::Instant;

use crate::run::faults::triggers::start_sweep::StartSweep;

/// The nodes that a pending crash hits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CrashReach {
    /// Not all nodes; usually only the node that reached the crash point.
    Some,
    /// All nodes.
    All,
    /// All nodes at the first tries of each sync site, and otherwise like `Some`.
    AllAtNewSyncs,
}

/// A crash that waits for a crash point.
#[derive(Debug, Clone)]
pub(crate) struct CrashRequest {
    pub(crate) cuts_power: bool,
    pub(crate) reach: CrashReach,
    /// The nodes whose file operations may trigger the crash; empty for all nodes.
    pub(crate) nodes: Vec<String>,
    pub(crate) armed_at: Instant,
    /// Time at which the crash is given up.
    pub(crate) deadline: Instant,
    /// Set if the node is starting, and this chooses the point.
    pub(crate) sweep: Option<Arc<Mutex<StartSweep>>>,
}

/// The decision to crash at a point.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CrashChoice {
    pub(crate) hits_all: bool,
    /// Whether the other nodes may need a while to reach the same site, and are worth waiting for.
    pub(crate) awaits_peers: bool,
    /// Whether the store is still recovering from the last crash.
    pub(super) is_early: bool,
}

/// What a fault did to the node that was blocked at a crash point.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CrashEffect {
    PowerFailure,
    /// Any other fault, usually a kill, which loses no unsynced data.
    Other,
}
