//! The phases of a run, and the occasions on which it waits for a node.

use serde::{Deserialize, Serialize};

/// A phase of a run. They follow each other in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum RunPhase {
    /// The clients run without faults.
    WarmUp,
    /// Faults are injected.
    Storm,
    /// The faults are healed, and the store gets time to serve again.
    Recovery,
    /// The clients read all data.
    Final,
    /// A phase of a later release, or of another tool.
    #[serde(other)]
    Other,
}

impl RunPhase {
    /// Returns the stored name.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// The event after which the harness waited for a node to become ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReadinessWaitReason {
    /// The start of the cluster.
    Start,
    /// The restart of this node, while other faults may be active.
    Restart,
    /// All faults were healed at the end of the run, and the final reads come next.
    #[serde(other)]
    Recovery,
}
