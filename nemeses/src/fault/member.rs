//! Defines the faults that the system under test carries out on request: leadership transfers and
//! membership changes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::family::{Asks, Family, Scene, hits_no_target, hits_target};
use super::settle::{check_all, check_names, unless_down_or_paused, unless_spare};
use super::{Fault, FaultInfo, Mechanism, Resolved};
use crate::capability::Capability;
use crate::ordered::Gather;
use crate::partition;
use crate::target::{Skipped, TargetChoice};
use crate::world::State;

pub(super) const TRANSFER: FaultInfo = FaultInfo {
    name: "transfer",
    about: "transfer leadership to another node; there is nothing to heal afterwards",
    needs: &[Capability::Transfer, Capability::Leader],
    nodes_min: 2,
    mechanism: Mechanism::System,
    draw: |dice| Fault::Transfer(Transfer { target: TargetChoice::Any { order: dice.order() } }),
};

pub(super) const MEMBERSHIP: FaultInfo = FaultInfo {
    name: "membership",
    about: "remove a member from the cluster; healing adds it back",
    needs: &[Capability::Membership],
    nodes_min: 3,
    mechanism: Mechanism::System,
    draw: |dice| Fault::Membership(Membership { target: dice.target() }),
};

pub(super) const SHRINK: FaultInfo = FaultInfo {
    name: "shrink",
    about: "shrink the cluster by removing several members; healing adds them back",
    needs: &[Capability::Membership],
    nodes_min: 3,
    mechanism: Mechanism::System,
    draw: |dice| {
        let most = u32::try_from(dice.nodes.len()).unwrap_or(u32::MAX).saturating_sub(1);
        // At the highest intensity a majority is removed, and the remaining cluster tolerates no
        // failure.
        let to = dice.between(most, 1).clamp(1, most.max(1));
        Fault::Shrink(Shrink { order: dice.order(), to })
    },
};

pub(super) const SECEDE: FaultInfo = FaultInfo {
    name: "secede",
    about: "isolate the leader and ask it to remove all other members (a correct store cannot commit \
         this change without a quorum); after healing, leadership is transferred back to the node \
         that was isolated",
    needs: &[Capability::Membership, Capability::Leader],
    nodes_min: 3,
    mechanism: Mechanism::Cuts,
    draw: |_| Fault::Secede(Secede {}),
};

/// Isolates the leader and asks only that node to remove the other members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Secede {}

/// Transfers leadership to another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Transfer {
    /// The node that should become leader.
    pub target: TargetChoice,
}

/// Removes a member from the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Membership {
    /// The member to remove.
    pub target: TargetChoice,
}

/// Removes several members from the cluster at once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Shrink {
    /// All nodes, starting with those that remain members.
    #[serde(default)]
    pub order: Vec<String>,
    /// Number of members that remain; at least 1, and fewer than the cluster has.
    pub to: u32,
}

/// Skips a fault that removes members while another such fault is active. With two of three members
/// removed, the third would be a cluster of its own.
fn unless_members_are_out(now: &State) -> Result<(), Skipped> {
    match now.removed.first() {
        Some(out) => Err(Skipped(format!(
            "another fault has removed {out}, and only one fault at a time may remove members"
        ))),
        None => Ok(()),
    }
}

impl Family for Secede {
    fn info(&self) -> &'static FaultInfo {
        &SECEDE
    }

    hits_no_target!();

    fn asks(&self) -> Asks {
        Asks::LEADER
    }

    /// Resolves to the cuts only, because the membership request is expected to fail.
    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        unless_members_are_out(scene.now)?;
        let unfit = |node: &str| {
            unless_spare(scene.now)(node).or_else(|| unless_down_or_paused(scene.now)(node))
        };
        let nodes = TargetChoice::Leader.settle(scene, unfit)?;
        let cuts = nodes.iter().flat_map(|alone| partition::isolate(alone, scene.nodes)).gather();
        Ok(Resolved { nodes, key: None, state: State { cuts, ..State::default() } })
    }
}

impl Family for Shrink {
    fn info(&self) -> &'static FaultInfo {
        &SHRINK
    }

    hits_no_target!();

    fn order_mut(&mut self) -> Option<&mut Vec<String>> {
        Some(&mut self.order)
    }

    fn validate(&self, nodes: &[String]) -> Result<(), String> {
        check_names(&self.order, nodes)?;
        check_all(&self.order, nodes)?;
        match self.to as usize {
            to if (1..nodes.len()).contains(&to) => Ok(()),
            to => {
                Err(format!("`to` is {to}; it must be from 1 to {}", nodes.len().saturating_sub(1)))
            }
        }
    }

    /// Chooses running nodes as the remaining members, so that they form a working cluster. Nodes
    /// that are down or paused are removed instead.
    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        unless_members_are_out(scene.now)?;
        let is_away = |node: &&String| unless_down_or_paused(scene.now)(node).is_some();
        let (away, here): (Vec<&String>, Vec<&String>) = self.order.iter().partition(is_away);
        let to = self.to as usize;
        let before = scene.roles.struck.as_ref().map(|struck| struck.nodes.clone());
        let stays = |node: &&&String| before.as_ref().is_none_or(|gone| !gone.contains(node));
        let n_here = here.iter().filter(stays).count();
        if n_here < to {
            return Err(Skipped(format!(
                "the fault would shrink the cluster to {to} members, but only {n_here} of the \
                 members that could remain are running"
            )));
        }
        let nodes =
            before.unwrap_or_else(|| here.into_iter().skip(to).chain(away).cloned().collect());
        let state = State { removed: nodes.iter().cloned().gather(), ..State::default() };
        Ok(Resolved { nodes, key: None, state })
    }
}

impl Family for Transfer {
    fn info(&self) -> &'static FaultInfo {
        &TRANSFER
    }

    hits_target!();

    fn takes_several(&self) -> bool {
        false
    }

    /// Queries the leader, so that it is not chosen as the target of the transfer.
    fn asks(&self) -> Asks {
        Asks::LEADER
    }

    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        let Scene { now, roles, .. } = *scene;
        let unfit = |node: &str| match node {
            _ if now.removed.contains(node) => Some("not currently a member"),
            _ if roles.leader.as_deref() == Some(node) => Some("already the leader"),
            _ => unless_down_or_paused(now)(node),
        };
        let nodes = self.target.settle(scene, unfit)?;
        let state = State { led_by: nodes.first().cloned(), ..State::default() };
        Ok(Resolved { nodes, key: None, state })
    }
}

impl Family for Membership {
    fn info(&self) -> &'static FaultInfo {
        &MEMBERSHIP
    }

    hits_target!();

    fn takes_several(&self) -> bool {
        false
    }

    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        unless_members_are_out(scene.now)?;
        let nodes = self.target.settle(scene, unless_spare(scene.now))?;
        let state = State { removed: nodes.iter().cloned().gather(), ..State::default() };
        Ok(Resolved { nodes, key: self.target.key(scene.roles), state })
    }
}
