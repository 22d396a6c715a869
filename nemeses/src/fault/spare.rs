//! Defines the faults that add spare nodes to a running cluster, through the system's own
//! membership protocol, and remove them again.
//!
//! Spare nodes are chosen when the fault is due, preferring those that never ran. To replace a
//! member, it is killed and then swapped in a single request if the system supports that. Otherwise
//! the spare is added first, or, if that is refused, the dead member is removed first, as an
//! operator would do.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::family::{Family, Ground, Scene, hits_no_target, hits_target};
use super::settle::{unless_down, unless_spare};
use super::{Fault, FaultInfo, Mechanism, Resolved};
use crate::capability::Capability;
use crate::ordered::Gather;
use crate::target::{Skipped, TargetChoice};
use crate::world::State;

pub(super) const GROW: FaultInfo = FaultInfo {
    name: "grow",
    about: "add new nodes to the cluster; healing removes and stops them",
    needs: &[Capability::Grow],
    nodes_min: 1,
    mechanism: Mechanism::System,
    // Add one or two nodes, so that a cluster of three sometimes has an even number of members.
    draw: |dice| Fault::Grow(Grow { by: dice.between(1, 3).min(2) }),
};

pub(super) const REPLACE: FaultInfo = FaultInfo {
    name: "replace",
    about: "kill a member and replace it with a spare node; healing restores the member and removes \
         the spare node",
    needs: &[Capability::Grow, Capability::Membership, Capability::Kill, Capability::Restart],
    nodes_min: 3,
    mechanism: Mechanism::System,
    draw: |dice| Fault::Replace(Replace { target: dice.target() }),
};

/// Adds spare nodes to the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Grow {
    /// Number of nodes to add; at least 1. If fewer spare nodes are available, all of them are
    /// added.
    pub by: u32,
}

/// Replaces a member with a spare node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Replace {
    /// The member to replace.
    pub target: TargetChoice,
}

fn no_spare() -> Skipped {
    Skipped("no spare node is available".into())
}

impl Family for Grow {
    fn info(&self) -> &'static FaultInfo {
        &GROW
    }

    hits_no_target!();

    fn validate_on(&self, ground: Ground<'_>) -> Result<(), String> {
        match (self.by, ground.spares.len()) {
            (by, spares) if by >= 1 && by as usize <= spares => Ok(()),
            (by, spares) => Err(format!(
                "`by` is {by}; it must be from 1 to {spares}, the number of spare nodes"
            )),
        }
    }

    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        let joined: BTreeSet<String> = scene.spares.iter().take(self.by as usize).cloned().gather();
        if joined.is_empty() {
            return Err(no_spare());
        }
        Ok(Resolved { nodes: Vec::new(), key: None, state: State { joined, ..State::default() } })
    }
}

impl Family for Replace {
    fn info(&self) -> &'static FaultInfo {
        &REPLACE
    }

    hits_target!();

    fn takes_several(&self) -> bool {
        false
    }

    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        // As for `membership`, only one member is removed at a time.
        if let Some(out) = scene.now.removed.first() {
            return Err(Skipped(format!(
                "another fault has removed {out}, and only one fault at a time may replace members"
            )));
        }
        let spare = scene.spares.first().ok_or_else(no_spare)?;
        let unfit =
            |node: &str| unless_spare(scene.now)(node).or_else(|| unless_down(scene.now)(node));
        let nodes = self.target.settle(scene, unfit)?;
        let state = State {
            removed: nodes.iter().cloned().gather(),
            down: nodes.iter().cloned().gather(),
            joined: BTreeSet::from([spare.clone()]),
            ..State::default()
        };
        Ok(Resolved { nodes, key: self.target.key(scene.roles), state })
    }
}
