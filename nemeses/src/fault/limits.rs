//! Defines the faults that limit a node's CPU time, memory and file descriptors.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::family::{Family, Scene, hits_target};
use super::settle::unless_down;
use super::{Fault, FaultInfo, Mechanism, Resolved};
use crate::capability::Capability;
use crate::limits::{Controller, Limits};
use crate::ordered::Gather;
use crate::target::{Skipped, TargetChoice};
use crate::world::State;

pub(super) const CPU: FaultInfo = FaultInfo {
    name: "cpu",
    about: "limit a node to a small share of one CPU, and make the node compete with a busy \
        process for that share",
    needs: &[],
    nodes_min: 1,
    mechanism: Mechanism::Limits,
    // At 20% the bundled stores slow down; at 1% they miss every deadline.
    draw: |dice| Fault::Cpu(Cpu { target: dice.target(), percent: dice.between(20, 1) }),
};

pub(super) const MEMORY: FaultInfo = FaultInfo {
    name: "memory",
    about: "lower a node's memory limit until the kernel's OOM killer kills the node; healing \
         restarts it",
    needs: &[Capability::Kill, Capability::Restart],
    nodes_min: 1,
    mechanism: Mechanism::Limits,
    draw: |dice| {
        Fault::Memory(Memory { target: dice.target(), spare_kib: dice.between(8 << 10, 1 << 10) })
    },
};

pub(super) const FD: FaultInfo = FaultInfo {
    name: "fd",
    about: "lower a node's file descriptor limit so that it can open few or no new files or \
        sockets; existing descriptors stay open",
    needs: &[],
    nodes_min: 1,
    mechanism: Mechanism::Limits,
    draw: |dice| Fault::Fd(Fd { target: dice.target(), spare: dice.between(4, 0) }),
};

impl FaultInfo {
    /// Returns the cgroup controller that this fault kind needs, if any.
    #[must_use]
    pub fn controller(&self) -> Option<Controller> {
        match self.name {
            name if name == CPU.name => Some(Controller::Cpu),
            name if name == MEMORY.name => Some(Controller::Memory),
            _ => None,
        }
    }
}

/// Limits a node's CPU time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Cpu {
    /// The target nodes.
    pub target: TargetChoice,
    /// The limit, in percent of one CPU; 1 to 100.
    pub percent: u32,
}

/// Lowers a node's memory limit until the kernel kills the node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Memory {
    /// The target nodes.
    pub target: TargetChoice,
    /// Memory that the node may allocate beyond its current usage, in KiB.
    pub spare_kib: u32,
}

/// Limits a node's file descriptors.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Fd {
    /// The target nodes.
    pub target: TargetChoice,
    /// Number of additional descriptors that each of the node's processes may open.
    pub spare: u32,
}

/// Maximum number of spare descriptors. A larger value is no effective limit, and this one stays
/// well below the kernel's default `fs.nr_open` of about a million.
const SPARE_MAX: u32 = 100_000;

fn limited(
    nodes: Vec<String>,
    target: &TargetChoice,
    scene: &Scene<'_>,
    limits: &Limits,
) -> Resolved {
    let state = State {
        limits: nodes.iter().map(|node| (node.clone(), limits.clone())).gather(),
        ..State::default()
    };
    Resolved { nodes, key: target.key(scene.roles), state }
}

impl Family for Cpu {
    fn info(&self) -> &'static FaultInfo {
        &CPU
    }

    hits_target!();

    fn check(&self) -> Result<(), String> {
        match self.percent {
            1..=100 => Ok(()),
            percent => Err(format!("`percent` is {percent}; it must be from 1 to 100")),
        }
    }

    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        let limits = Limits { cpu_percent: Some(self.percent), ..Limits::default() };
        let is_limited = |node: &str| {
            scene.now.limits.get(node).is_some_and(|limits| limits.cpu_percent.is_some())
        };
        let unfit = |node: &str| {
            unless_down(scene.now)(node)
                .or_else(|| is_limited(node).then_some("already under a resource limit"))
        };
        let nodes = self.target.settle(scene, unfit)?;
        Ok(limited(nodes, &self.target, scene, &limits))
    }
}

impl Family for Memory {
    fn info(&self) -> &'static FaultInfo {
        &MEMORY
    }

    hits_target!();

    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        let limits = Limits { spare_memory_kib: Some(self.spare_kib), ..Limits::default() };
        let nodes = self.target.settle(scene, unless_down(scene.now))?;
        let mut resolved = limited(nodes, &self.target, scene, &limits);
        // Keep the targets down until the heal, so that nothing restarts them without enough
        // memory.
        resolved.state.down = resolved.nodes.iter().cloned().gather();
        Ok(resolved)
    }
}

impl Family for Fd {
    fn info(&self) -> &'static FaultInfo {
        &FD
    }

    hits_target!();

    fn check(&self) -> Result<(), String> {
        match self.spare {
            0..=SPARE_MAX => Ok(()),
            spare => Err(format!("`spare` is {spare}; it must be at most {SPARE_MAX}")),
        }
    }

    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        let limits = Limits { spare_descriptors: Some(self.spare), ..Limits::default() };
        let is_limited = |node: &str| {
            scene.now.limits.get(node).is_some_and(|limits| limits.spare_descriptors.is_some())
        };
        let unfit = |node: &str| {
            unless_down(scene.now)(node)
                .or_else(|| is_limited(node).then_some("already under a resource limit"))
        };
        let nodes = self.target.settle(scene, unfit)?;
        Ok(limited(nodes, &self.target, scene, &limits))
    }
}
