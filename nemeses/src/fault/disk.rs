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

use super::family::{Family, Scene, hits_no_target, hits_target};
use super::settle::{check_names, unless_down};
use super::{Asks, Fault, FaultInfo, Mechanism, Resolved};
use crate::capability::Capability;
use crate::compose::Compose;
use crate::disk::{Operation, SyncTrouble, Trouble};
use crate::ordered::Gather;
use crate::target::{Skipped, TargetChoice};
use crate::world::State;

const LIFE: &[Capability] = &[Capability::Kill, Capability::Restart];

pub(super) const FSYNC: FaultInfo = FaultInfo {
    name: "fsync",
    about: "make a node's first fsync after a write fail and discard the unsynced data, so that a \
         retried fsync succeeds without that data; healing restarts the node if it has exited",
    needs: LIFE,
    nodes_min: 1,
    mechanism: Mechanism::Disks,
    draw: |dice| Fault::Fsync(Fsync { target: dice.target() }),
};

pub(super) const EIO: FaultInfo = FaultInfo {
    name: "eio",
    about: "make a node's reads, writes, fsyncs or directory updates fail with EIO; healing restarts \
         the node if it has exited",
    needs: LIFE,
    nodes_min: 1,
    mechanism: Mechanism::Disks,
    draw: |dice| {
        const MOST: &[&[Operation]] = &[
            &[Operation::Write],
            &[Operation::Sync],
            &[Operation::Write, Operation::Sync, Operation::Names],
            &[Operation::Read, Operation::Write, Operation::Sync, Operation::Names],
        ];
        let operations = dice.one_of(MOST).unwrap_or(&[Operation::Write]);
        Fault::Eio(Eio { target: dice.target(), operations: operations.iter().copied().gather() })
    },
};

pub(super) const ENOSPC: FaultInfo = FaultInfo {
    name: "enospc",
    about: "make a node's disk writes fail with ENOSPC; healing restarts the node if it has exited",
    needs: LIFE,
    nodes_min: 1,
    mechanism: Mechanism::Disks,
    draw: |dice| Fault::Enospc(Enospc { target: dice.target() }),
};

pub(super) const SLOW_DISK: FaultInfo = FaultInfo {
    name: "slow-disk",
    about: "add latency to every operation on a node's disk",
    needs: &[],
    nodes_min: 1,
    mechanism: Mechanism::Disks,
    // Ranges from a busy disk to one slow enough to cause election timeouts.
    draw: |dice| {
        Fault::SlowDisk(SlowDisk { target: dice.target(), delay_ms: dice.between(5, 200).into() })
    },
};

pub(super) const LYING_FSYNC: FaultInfo = FaultInfo {
    name: "lying-fsync",
    about: "make fsync report success on all nodes without persisting anything, then cut the power \
         to all nodes",
    needs: LIFE,
    nodes_min: 1,
    mechanism: Mechanism::Disks,
    draw: |dice| Fault::LyingFsync(LyingFsync { order: dice.order() }),
};

/// Makes fsyncs fail once, losing the data written before them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Fsync {
    /// The target nodes.
    pub target: TargetChoice,
}

/// Makes disk operations fail with `EIO`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Eio {
    /// The target nodes.
    pub target: TargetChoice,
    /// The operations that fail; at least one.
    pub operations: BTreeSet<Operation>,
}

/// Makes writes fail with `ENOSPC`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Enospc {
    /// The target nodes.
    pub target: TargetChoice,
}

/// Slows a disk down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SlowDisk {
    /// The target nodes.
    pub target: TargetChoice,
    /// Latency added to every operation, in milliseconds; at least 1.
    pub delay_ms: u64,
}

/// Makes fsyncs report success without persisting anything.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LyingFsync {
    /// The target nodes; usually all, because data on a majority survives the loss of one disk.
    #[serde(default)]
    pub order: Vec<String>,
}

/// Resolves `target` to running nodes whose disks can take `fault_state` on top of their active
/// faults.
fn troubled(
    target: &TargetChoice,
    scene: &Scene<'_>,
    trouble: Trouble,
) -> Result<Resolved, Skipped> {
    let has_trouble =
        |node: &str| scene.now.disks.get(node).and_then(|now| why_not_also(now, &trouble));
    let nodes =
        target.settle(scene, |node| unless_down(scene.now)(node).or_else(|| has_trouble(node)))?;
    let state = State {
        disks: nodes.iter().map(|node| (node.clone(), trouble.clone())).gather(),
        ..State::default()
    };
    Ok(Resolved { nodes, key: target.key(scene.roles), state })
}

/// Returns why `added` cannot be combined with the `active` faults of a disk, or `None` if it can.
fn why_not_also(now: &Trouble, trouble: &Trouble) -> Option<&'static str> {
    let mut both = now.clone();
    both.and(trouble);
    if trouble.may_end_a_node() && now.may_end_a_node() {
        // Two simultaneous errors would hide which one the node hit, and a node that exits on the
        // first never sees the second.
        Some("already affected by a disk error")
    } else if trouble.may_end_a_node() && now.lies() {
        // A lying fsync ends with a power cut, and verifying that needs successful writes.
        // Corruption needs durable data, and such a disk has no new durable data.
        Some(
            "using a disk that ignores fsync, which prevents Squall from verifying another disk \
             fault",
        )
    } else {
        (both == *now).then_some("already affected by an equal or more severe disk fault")
    }
}

impl Family for Fsync {
    fn info(&self) -> &'static FaultInfo {
        &FSYNC
    }

    hits_target!();

    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        let trouble = Trouble { sync: Some(SyncTrouble::Fails), ..Trouble::default() };
        troubled(&self.target, scene, trouble)
    }
}

impl Family for Eio {
    fn info(&self) -> &'static FaultInfo {
        &EIO
    }

    hits_target!();

    fn check(&self) -> Result<(), String> {
        match self.operations.is_empty() {
            true => Err("`operations` is empty".into()),
            false => Ok(()),
        }
    }

    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        let trouble = Trouble { broken: self.operations.clone(), ..Trouble::default() };
        troubled(&self.target, scene, trouble)
    }
}

impl Family for Enospc {
    fn info(&self) -> &'static FaultInfo {
        &ENOSPC
    }

    hits_target!();

    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        let trouble = Trouble { full: true, ..Trouble::default() };
        troubled(&self.target, scene, trouble)
    }
}

impl Family for SlowDisk {
    fn info(&self) -> &'static FaultInfo {
        &SLOW_DISK
    }

    hits_target!();

    fn check(&self) -> Result<(), String> {
        match self.delay_ms {
            1..=2_000 => Ok(()),
            delay => Err(format!(
                "`delay_ms` is {delay}; it must be from 1 to 2000 (Squall waits for a delayed \
                 disk operation to verify this fault, so a longer delay would hold up other \
                 faults)"
            )),
        }
    }

    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        let trouble = Trouble { delay_us: self.delay_ms * 1_000, ..Trouble::default() };
        troubled(&self.target, scene, trouble)
    }
}

impl Family for LyingFsync {
    fn info(&self) -> &'static FaultInfo {
        &LYING_FSYNC
    }

    hits_no_target!();

    fn order_mut(&mut self) -> Option<&mut Vec<String>> {
        Some(&mut self.order)
    }

    fn validate(&self, nodes: &[String]) -> Result<(), String> {
        check_names(&self.order, nodes)?;
        match self.order.is_empty() {
            true => Err("`order` is empty".into()),
            false => Ok(()),
        }
    }

    fn asks(&self) -> Asks {
        Asks::default()
    }

    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        let lies = Trouble { sync: Some(SyncTrouble::Lies), ..Trouble::default() };
        if self.order.iter().all(|node| scene.now.down.contains(node)) {
            return Err(Skipped("all nodes are down".into()));
        }
        let lies_already = |node: &String| scene.now.disks.get(node).is_some_and(Trouble::lies);
        if self.order.iter().all(lies_already) {
            return Err(Skipped("this fault is already active on all nodes".into()));
        }
        // Verifying a lying fsync needs successful writes, which the final power cut then discards.
        if let Some(node) = scene.disk_of(&self.order, Trouble::may_end_a_node) {
            return Err(Skipped(format!(
                "another fault makes the disk of {node} fail, so this fault cannot be verified"
            )));
        }
        let runs = |node: &&String| !scene.now.down.contains(*node);
        Ok(Resolved {
            nodes: self.order.iter().filter(runs).cloned().collect(),
            key: None,
            state: State {
                disks: self.order.iter().map(|node| (node.clone(), lies.clone())).gather(),
                ..State::default()
            },
        })
    }
}
