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

use super::behaviour::{ClusterLayout, FaultBehaviour, FaultContext, hits_no_target, hits_target};
use super::resolve::{exclude_down, exclude_temporary_members};
use super::{Fault, FaultInfo, FaultMechanism, ResolvedFault};
use crate::capability::Capability;
use crate::ordered::CollectByInsertion;
use crate::target::{FaultSkipReason, TargetChoice};
use crate::world::DesiredState;

pub(super) const GROW: FaultInfo = FaultInfo {
    name: "grow",
    about: "add new nodes to the cluster; healing removes and stops them",
    needs: &[Capability::Grow],
    nodes_min: 1,
    mechanism: FaultMechanism::System,
    // Add one or two nodes, so that a cluster of three sometimes has an even number of members.
    draw: |dice| Fault::Grow(GrowFault { by: dice.sample_fault_parameter(1, 3).min(2) }),
};

pub(super) const REPLACE: FaultInfo = FaultInfo {
    name: "replace",
    about: "kill a member and replace it with a spare node; healing restores the member and removes \
         the spare node",
    needs: &[Capability::Grow, Capability::Membership, Capability::Kill, Capability::Restart],
    nodes_min: 3,
    mechanism: FaultMechanism::System,
    draw: |dice| Fault::Replace(ReplaceFault { target: dice.random_target_node() }),
};

/// Adds spare nodes to the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Grow")]
pub struct GrowFault {
    /// Number of nodes to add; at least 1. If fewer spare nodes are available, all of them are
    /// added.
    pub by: u32,
}

/// Replaces a member with a spare node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Replace")]
pub struct ReplaceFault {
    /// The member to replace.
    pub target: TargetChoice,
}

fn no_spare_node_skip_reason() -> FaultSkipReason {
    FaultSkipReason("no spare node is available".into())
}

impl FaultBehaviour for GrowFault {
    fn info(&self) -> &'static FaultInfo {
        &GROW
    }

    hits_no_target!();

    fn validate_for_cluster(&self, cluster: ClusterLayout<'_>) -> Result<(), String> {
        match (self.by, cluster.spares.len()) {
            (by, spares) if by >= 1 && by as usize <= spares => Ok(()),
            (by, spares) => Err(format!(
                "`by` is {by}; it must be from 1 to {spares}, the number of spare nodes"
            )),
        }
    }

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        let joined: BTreeSet<String> =
            context.spares.iter().take(self.by as usize).cloned().collect_btree();
        if joined.is_empty() {
            return Err(no_spare_node_skip_reason());
        }
        Ok(ResolvedFault {
            nodes: Vec::new(),
            key: None,
            state: DesiredState { joined, ..DesiredState::default() },
        })
    }
}

impl FaultBehaviour for ReplaceFault {
    fn info(&self) -> &'static FaultInfo {
        &REPLACE
    }

    hits_target!();

    fn allows_multiple_targets(&self) -> bool {
        false
    }

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        // As for `membership`, only one member is removed at a time.
        if let Some(removed) = context.now.removed.first() {
            return Err(FaultSkipReason(format!(
                "another fault has removed {removed}, and only one fault at a time may replace members"
            )));
        }
        let spare = context.spares.first().ok_or_else(no_spare_node_skip_reason)?;
        let ineligible = |node: &str| {
            exclude_temporary_members(context.now)(node).or_else(|| exclude_down(context.now)(node))
        };
        let nodes = self.target.resolve(context, ineligible)?;
        let state = DesiredState {
            removed: nodes.iter().cloned().collect_btree(),
            down: nodes.iter().cloned().collect_btree(),
            joined: BTreeSet::from([spare.clone()]),
            ..DesiredState::default()
        };
        Ok(ResolvedFault { nodes, key: self.target.targeted_key_placement(context.roles), state })
    }
}
