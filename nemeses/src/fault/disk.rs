//! Defines the disk faults that make operations fail, slow them down or ignore fsync. The
//! submodules add power loss, corruption and resource limits.

pub mod damage;
pub mod power;
pub mod resources;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::behaviour::{FaultBehaviour, FaultContext, hits_no_target, hits_target};
use super::resolve::{check_node_names, exclude_down};
use super::{Fault, FaultInfo, FaultMechanism, NodeRoleQuery, ResolvedFault};
use crate::capability::Capability;
use crate::compose::Compose;
use crate::disk::{DiskFaultState, DiskOperation, SyncFault};
use crate::ordered::CollectByInsertion;
use crate::target::{FaultSkipReason, TargetChoice};
use crate::world::DesiredState;

const KILL_AND_RESTART: &[Capability] = &[Capability::Kill, Capability::Restart];

pub(super) const FSYNC: FaultInfo = FaultInfo {
    name: "fsync",
    about: "make a node's first fsync after a write fail and discard the unsynced data, so that a \
         retried fsync succeeds without that data; healing restarts the node if it has exited",
    needs: KILL_AND_RESTART,
    nodes_min: 1,
    mechanism: FaultMechanism::Disks,
    draw: |dice| Fault::Fsync(FsyncFault { target: dice.random_target_node() }),
};

pub(super) const EIO: FaultInfo = FaultInfo {
    name: "eio",
    about: "make a node's reads, writes, fsyncs or directory updates fail with EIO; healing restarts \
         the node if it has exited",
    needs: KILL_AND_RESTART,
    nodes_min: 1,
    mechanism: FaultMechanism::Disks,
    draw: |dice| {
        const OPERATION_SETS: &[&[DiskOperation]] = &[
            &[DiskOperation::Write],
            &[DiskOperation::Sync],
            &[DiskOperation::Write, DiskOperation::Sync, DiskOperation::Names],
            &[DiskOperation::Read, DiskOperation::Write, DiskOperation::Sync, DiskOperation::Names],
        ];
        let operations = dice.choose(OPERATION_SETS).unwrap_or(&[DiskOperation::Write]);
        Fault::Eio(EioFault {
            target: dice.random_target_node(),
            operations: operations.iter().copied().collect_btree(),
        })
    },
};

pub(super) const ENOSPC: FaultInfo = FaultInfo {
    name: "enospc",
    about: "make a node's disk writes fail with ENOSPC; healing restarts the node if it has exited",
    needs: KILL_AND_RESTART,
    nodes_min: 1,
    mechanism: FaultMechanism::Disks,
    draw: |dice| Fault::Enospc(EnospcFault { target: dice.random_target_node() }),
};

pub(super) const SLOW_DISK: FaultInfo = FaultInfo {
    name: "slow-disk",
    about: "add latency to every operation on a node's disk",
    needs: &[],
    nodes_min: 1,
    mechanism: FaultMechanism::Disks,
    // Ranges from a busy disk to one slow enough to cause election timeouts.
    draw: |dice| {
        Fault::SlowDisk(SlowDiskFault {
            target: dice.random_target_node(),
            delay_ms: dice.sample_fault_parameter(5, 200).into(),
        })
    },
};

pub(super) const LYING_FSYNC: FaultInfo = FaultInfo {
    name: "lying-fsync",
    about: "make fsync report success on all nodes without persisting anything, then cut the power \
         to all nodes",
    needs: KILL_AND_RESTART,
    nodes_min: 1,
    mechanism: FaultMechanism::Disks,
    draw: |dice| Fault::LyingFsync(LyingFsyncFault { order: dice.shuffled_nodes() }),
};

/// Makes fsyncs fail once, losing the data written before them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Fsync")]
pub struct FsyncFault {
    /// The target nodes.
    pub target: TargetChoice,
}

/// Makes disk operations fail with `EIO`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Eio")]
pub struct EioFault {
    /// The target nodes.
    pub target: TargetChoice,
    /// The operations that fail; at least one.
    pub operations: BTreeSet<DiskOperation>,
}

/// Makes writes fail with `ENOSPC`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Enospc")]
pub struct EnospcFault {
    /// The target nodes.
    pub target: TargetChoice,
}

/// Slows a disk down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "SlowDisk")]
pub struct SlowDiskFault {
    /// The target nodes.
    pub target: TargetChoice,
    /// Latency added to every operation, in milliseconds; at least 1.
    pub delay_ms: u64,
}

/// Makes fsyncs report success without persisting anything.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "LyingFsync")]
pub struct LyingFsyncFault {
    /// The target nodes; usually all, because data on a majority survives the loss of one disk.
    #[serde(default)]
    pub order: Vec<String>,
}

/// Chooses the nodes for a disk fault according to `target`. A node is eligible if it is running
/// and `fault_state` does not conflict with a fault that is already active on its disk.
fn resolve_disk_fault(
    target: &TargetChoice,
    context: &FaultContext<'_>,
    fault_state: DiskFaultState,
) -> Result<ResolvedFault, FaultSkipReason> {
    let conflict = |node: &str| {
        context.now.disks.get(node).and_then(|active| conflict_reason(active, &fault_state))
    };
    let nodes = target
        .resolve(context, |node| exclude_down(context.now)(node).or_else(|| conflict(node)))?;
    let state = DesiredState {
        disks: nodes.iter().map(|node| (node.clone(), fault_state.clone())).collect_btree(),
        ..DesiredState::default()
    };
    Ok(ResolvedFault { nodes, key: target.targeted_key_placement(context.roles), state })
}

/// Returns why `added` cannot be combined with the `active` faults of a disk, or `None` if it can.
fn conflict_reason(active: &DiskFaultState, added: &DiskFaultState) -> Option<&'static str> {
    let mut both = active.clone();
    both.and(added);
    if added.may_crash_node() && active.may_crash_node() {
        // Two simultaneous errors would hide which one the node hit, and a node that exits on the
        // first never sees the second.
        Some("already affected by a disk error")
    } else if added.may_crash_node() && active.ignores_syncs() {
        // A lying fsync ends with a power cut, and verifying that needs successful writes.
        // Corruption needs durable data, and such a disk has no new durable data.
        Some(
            "using a disk that ignores fsync, which prevents Squall from verifying another disk \
             fault",
        )
    } else {
        (both == *active).then_some("already affected by an equal or more severe disk fault")
    }
}

impl FaultBehaviour for FsyncFault {
    fn info(&self) -> &'static FaultInfo {
        &FSYNC
    }

    hits_target!();

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        let fault_state =
            DiskFaultState { sync: Some(SyncFault::Fails), ..DiskFaultState::default() };
        resolve_disk_fault(&self.target, context, fault_state)
    }
}

impl FaultBehaviour for EioFault {
    fn info(&self) -> &'static FaultInfo {
        &EIO
    }

    hits_target!();

    fn validate_parameters(&self) -> Result<(), String> {
        match self.operations.is_empty() {
            true => Err("`operations` is empty".into()),
            false => Ok(()),
        }
    }

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        let fault_state =
            DiskFaultState { broken: self.operations.clone(), ..DiskFaultState::default() };
        resolve_disk_fault(&self.target, context, fault_state)
    }
}

impl FaultBehaviour for EnospcFault {
    fn info(&self) -> &'static FaultInfo {
        &ENOSPC
    }

    hits_target!();

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        let fault_state = DiskFaultState { full: true, ..DiskFaultState::default() };
        resolve_disk_fault(&self.target, context, fault_state)
    }
}

impl FaultBehaviour for SlowDiskFault {
    fn info(&self) -> &'static FaultInfo {
        &SLOW_DISK
    }

    hits_target!();

    fn validate_parameters(&self) -> Result<(), String> {
        match self.delay_ms {
            1..=2_000 => Ok(()),
            delay => Err(format!(
                "`delay_ms` is {delay}; it must be from 1 to 2000 (Squall waits for a delayed \
                 disk operation to verify this fault, so a longer delay would hold up other \
                 faults)"
            )),
        }
    }

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        let fault_state =
            DiskFaultState { delay_us: self.delay_ms * 1_000, ..DiskFaultState::default() };
        resolve_disk_fault(&self.target, context, fault_state)
    }
}

impl FaultBehaviour for LyingFsyncFault {
    fn info(&self) -> &'static FaultInfo {
        &LYING_FSYNC
    }

    hits_no_target!();

    fn target_order_mut(&mut self) -> Option<&mut Vec<String>> {
        Some(&mut self.order)
    }

    fn validate(&self, nodes: &[String]) -> Result<(), String> {
        check_node_names(&self.order, nodes)?;
        match self.order.is_empty() {
            true => Err("`order` is empty".into()),
            false => Ok(()),
        }
    }

    fn role_query(&self) -> NodeRoleQuery {
        NodeRoleQuery::default()
    }

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        let lies = DiskFaultState { sync: Some(SyncFault::Lies), ..DiskFaultState::default() };
        if self.order.iter().all(|node| context.now.down.contains(node)) {
            return Err(FaultSkipReason("all nodes are down".into()));
        }
        let lies_already =
            |node: &String| context.now.disks.get(node).is_some_and(DiskFaultState::ignores_syncs);
        if self.order.iter().all(lies_already) {
            return Err(FaultSkipReason("this fault is already active on all nodes".into()));
        }
        // Verifying a lying fsync needs successful writes, which the final power cut then discards.
        if let Some(node) =
            context.find_node_with_disk_fault(&self.order, DiskFaultState::may_crash_node)
        {
            return Err(FaultSkipReason(format!(
                "another fault makes the disk of {node} fail, so this fault cannot be verified"
            )));
        }
        let runs = |node: &&String| !context.now.down.contains(*node);
        Ok(ResolvedFault {
            nodes: self.order.iter().filter(runs).cloned().collect(),
            key: None,
            state: DesiredState {
                disks: self.order.iter().map(|node| (node.clone(), lies.clone())).collect_btree(),
                ..DesiredState::default()
            },
        })
    }
}
