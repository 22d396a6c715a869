//! Defines the faults that the system under test carries out on request: leadership transfers and
//! membership changes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::behaviour::{FaultBehaviour, FaultContext, NodeRoleQuery, hits_no_target, hits_target};
use super::resolve::{
    check_node_names, check_order_complete, exclude_down_or_paused, exclude_temporary_members,
};
use super::{Fault, FaultInfo, FaultMechanism, ResolvedFault};
use crate::capability::Capability;
use crate::ordered::CollectByInsertion;
use crate::partition;
use crate::target::{FaultSkipReason, TargetChoice};
use crate::world::DesiredState;

pub(super) const TRANSFER: FaultInfo = FaultInfo {
    name: "transfer",
    about: "transfer leadership to another node; there is nothing to heal afterwards",
    needs: &[Capability::Transfer, Capability::Leader],
    nodes_min: 2,
    mechanism: FaultMechanism::System,
    draw: |dice| {
        Fault::Transfer(TransferFault {
            target: TargetChoice::Any { order: dice.shuffled_nodes() },
        })
    },
};

pub(super) const MEMBERSHIP: FaultInfo = FaultInfo {
    name: "membership",
    about: "remove a member from the cluster; healing adds it back",
    needs: &[Capability::Membership],
    nodes_min: 3,
    mechanism: FaultMechanism::System,
    draw: |dice| Fault::Membership(MembershipFault { target: dice.random_target_node() }),
};

pub(super) const SHRINK: FaultInfo = FaultInfo {
    name: "shrink",
    about: "shrink the cluster by removing several members; healing adds them back",
    needs: &[Capability::Membership],
    nodes_min: 3,
    mechanism: FaultMechanism::System,
    draw: |dice| {
        let most = u32::try_from(dice.nodes.len()).unwrap_or(u32::MAX).saturating_sub(1);
        // At the highest intensity a majority is removed, and the remaining cluster tolerates no
        // failure.
        let to = dice.sample_fault_parameter(most, 1).clamp(1, most.max(1));
        Fault::Shrink(ShrinkFault { order: dice.shuffled_nodes(), to })
    },
};

pub(super) const SECEDE: FaultInfo = FaultInfo {
    name: "secede",
    about: "isolate the leader and ask it to remove all other members (a correct store cannot commit \
         this change without a quorum); after healing, leadership is transferred back to the node \
         that was isolated",
    needs: &[Capability::Membership, Capability::Leader],
    nodes_min: 3,
    mechanism: FaultMechanism::Cuts,
    draw: |_| Fault::Secede(SecedeFault {}),
};

/// Isolates the leader and asks only that node to remove the other members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Secede")]
pub struct SecedeFault {}

/// Transfers leadership to another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Transfer")]
pub struct TransferFault {
    /// The node that should become leader.
    pub target: TargetChoice,
}

/// Removes a member from the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Membership")]
pub struct MembershipFault {
    /// The member to remove.
    pub target: TargetChoice,
}

/// Removes several members from the cluster at once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Shrink")]
pub struct ShrinkFault {
    /// All nodes, starting with those that remain members.
    #[serde(default)]
    pub order: Vec<String>,
    /// Number of members that remain; at least 1, and fewer than the cluster has.
    pub to: u32,
}

/// Returns a reason to skip this fault if another active fault has already removed members.
/// Otherwise two faults could remove two of three members, and leave the third as a cluster of its
/// own.
fn require_no_removed_members(current: &DesiredState) -> Result<(), FaultSkipReason> {
    match current.removed.first() {
        Some(removed) => Err(FaultSkipReason(format!(
            "another fault has removed {removed}, and only one fault at a time may remove members"
        ))),
        None => Ok(()),
    }
}

impl FaultBehaviour for SecedeFault {
    fn info(&self) -> &'static FaultInfo {
        &SECEDE
    }

    hits_no_target!();

    fn role_query(&self) -> NodeRoleQuery {
        NodeRoleQuery::LEADER
    }

    /// Returns a partition that isolates the leader. The fault also asks the leader to remove the
    /// other members, but that is expected to fail, so the returned state has no membership change.
    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        require_no_removed_members(context.now)?;
        let ineligible = |node: &str| {
            exclude_temporary_members(context.now)(node)
                .or_else(|| exclude_down_or_paused(context.now)(node))
        };
        let nodes = TargetChoice::Leader.resolve(context, ineligible)?;
        let cuts =
            nodes.iter().flat_map(|alone| partition::isolate(alone, context.nodes)).collect_btree();
        Ok(ResolvedFault {
            nodes,
            key: None,
            state: DesiredState { cuts, ..DesiredState::default() },
        })
    }
}

impl FaultBehaviour for ShrinkFault {
    fn info(&self) -> &'static FaultInfo {
        &SHRINK
    }

    hits_no_target!();

    fn target_order_mut(&mut self) -> Option<&mut Vec<String>> {
        Some(&mut self.order)
    }

    fn validate(&self, nodes: &[String]) -> Result<(), String> {
        check_node_names(&self.order, nodes)?;
        check_order_complete(&self.order, nodes)?;
        match self.to as usize {
            to if (1..nodes.len()).contains(&to) => Ok(()),
            to => {
                Err(format!("`to` is {to}; it must be from 1 to {}", nodes.len().saturating_sub(1)))
            }
        }
    }

    /// Chooses running nodes as the remaining members, so that they form a working cluster. Nodes
    /// that are down or paused are removed instead.
    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        require_no_removed_members(context.now)?;
        let is_unavailable = |node: &&String| exclude_down_or_paused(context.now)(node).is_some();
        let (unavailable, running): (Vec<&String>, Vec<&String>) =
            self.order.iter().partition(is_unavailable);
        let to = self.to as usize;
        let replayed = context.roles.struck.as_ref().map(|targets| targets.nodes.clone());
        let stays = |node: &&&String| replayed.as_ref().is_none_or(|gone| !gone.contains(node));
        let n_running = running.iter().filter(stays).count();
        if n_running < to {
            return Err(FaultSkipReason(format!(
                "the fault would shrink the cluster to {to} members, but only {n_running} of the \
                 members that could remain are running"
            )));
        }
        let nodes = replayed
            .unwrap_or_else(|| running.into_iter().skip(to).chain(unavailable).cloned().collect());
        let state = DesiredState {
            removed: nodes.iter().cloned().collect_btree(),
            ..DesiredState::default()
        };
        Ok(ResolvedFault { nodes, key: None, state })
    }
}

impl FaultBehaviour for TransferFault {
    fn info(&self) -> &'static FaultInfo {
        &TRANSFER
    }

    hits_target!();

    fn allows_multiple_targets(&self) -> bool {
        false
    }

    /// Asks for the current leader to be looked up, so that leadership is not transferred to the
    /// node that already has it.
    fn role_query(&self) -> NodeRoleQuery {
        NodeRoleQuery::LEADER
    }

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        let FaultContext { now, roles, .. } = *context;
        let ineligible = |node: &str| match node {
            _ if now.removed.contains(node) => Some("not currently a member"),
            _ if roles.leader.as_deref() == Some(node) => Some("already the leader"),
            _ => exclude_down_or_paused(now)(node),
        };
        let nodes = self.target.resolve(context, ineligible)?;
        let state = DesiredState { led_by: nodes.first().cloned(), ..DesiredState::default() };
        Ok(ResolvedFault { nodes, key: None, state })
    }
}

impl FaultBehaviour for MembershipFault {
    fn info(&self) -> &'static FaultInfo {
        &MEMBERSHIP
    }

    hits_target!();

    fn allows_multiple_targets(&self) -> bool {
        false
    }

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        require_no_removed_members(context.now)?;
        let nodes = self.target.resolve(context, exclude_temporary_members(context.now))?;
        let state = DesiredState {
            removed: nodes.iter().cloned().collect_btree(),
            ..DesiredState::default()
        };
        Ok(ResolvedFault { nodes, key: self.target.targeted_key_placement(context.roles), state })
    }
}
