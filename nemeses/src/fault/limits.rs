//! Defines the faults that limit a node's CPU time, memory and file descriptors.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::behaviour::{FaultBehaviour, FaultContext, hits_target};
use super::resolve::exclude_down;
use super::{Fault, FaultInfo, FaultMechanism, ResolvedFault};
use crate::capability::Capability;
use crate::limits::{CgroupController, ResourceLimits};
use crate::ordered::CollectByInsertion;
use crate::target::{FaultSkipReason, TargetChoice};
use crate::world::DesiredState;

pub(super) const CPU: FaultInfo = FaultInfo {
    name: "cpu",
    about: "limit a node to a small share of one CPU, and make the node compete with a busy \
        process for that share",
    needs: &[],
    nodes_min: 1,
    mechanism: FaultMechanism::Limits,
    // At 20% the bundled stores slow down; at 1% they miss every deadline.
    draw: |dice| {
        Fault::Cpu(CpuLimitFault {
            target: dice.random_target_node(),
            percent: dice.sample_fault_parameter(20, 1),
        })
    },
};

pub(super) const MEMORY: FaultInfo = FaultInfo {
    name: "memory",
    about: "lower a node's memory limit until the kernel's OOM killer kills the node; healing \
         restarts it",
    needs: &[Capability::Kill, Capability::Restart],
    nodes_min: 1,
    mechanism: FaultMechanism::Limits,
    draw: |dice| {
        Fault::Memory(MemoryLimitFault {
            target: dice.random_target_node(),
            spare_kib: dice.sample_fault_parameter(8 << 10, 1 << 10),
        })
    },
};

pub(super) const FD: FaultInfo = FaultInfo {
    name: "fd",
    about: "lower a node's file descriptor limit so that it can open few or no new files or \
        sockets; existing descriptors stay open",
    needs: &[],
    nodes_min: 1,
    mechanism: FaultMechanism::Limits,
    draw: |dice| {
        Fault::Fd(FdLimitFault {
            target: dice.random_target_node(),
            spare: dice.sample_fault_parameter(4, 0),
        })
    },
};

impl FaultInfo {
    /// Returns the cgroup controller that this fault kind needs, if any.
    #[must_use]
    pub fn controller(&self) -> Option<CgroupController> {
        match self.name {
            name if name == CPU.name => Some(CgroupController::Cpu),
            name if name == MEMORY.name => Some(CgroupController::Memory),
            _ => None,
        }
    }
}

/// Limits a node's CPU time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Cpu")]
pub struct CpuLimitFault {
    /// The target nodes.
    pub target: TargetChoice,
    /// The limit, in percent of one CPU; 1 to 100.
    pub percent: u32,
}

/// Lowers a node's memory limit until the kernel kills the node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Memory")]
pub struct MemoryLimitFault {
    /// The target nodes.
    pub target: TargetChoice,
    /// Memory that the node may allocate beyond its current usage, in KiB.
    pub spare_kib: u32,
}

/// Limits a node's file descriptors.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Fd")]
pub struct FdLimitFault {
    /// The target nodes.
    pub target: TargetChoice,
    /// Number of additional descriptors that each of the node's processes may open.
    pub spare: u32,
}

/// Upper limit for `spare`, the number of further file descriptors that a process may open under
/// this fault. A larger value would not restrict anything. This one is well below the kernel's
/// default `fs.nr_open` of about a million.
const SPARE_DESCRIPTORS_MAX: u32 = 100_000;

fn resolve_resource_limit_fault(
    nodes: Vec<String>,
    target: &TargetChoice,
    context: &FaultContext<'_>,
    limits: &ResourceLimits,
) -> ResolvedFault {
    let state = DesiredState {
        limits: nodes.iter().map(|node| (node.clone(), limits.clone())).collect_btree(),
        ..DesiredState::default()
    };
    ResolvedFault { nodes, key: target.targeted_key_placement(context.roles), state }
}

impl FaultBehaviour for CpuLimitFault {
    fn info(&self) -> &'static FaultInfo {
        &CPU
    }

    hits_target!();

    fn validate_parameters(&self) -> Result<(), String> {
        match self.percent {
            1..=100 => Ok(()),
            percent => Err(format!("`percent` is {percent}; it must be from 1 to 100")),
        }
    }

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        let limits =
            ResourceLimits { cpu_percent: Some(self.percent), ..ResourceLimits::default() };
        let is_limited = |node: &str| {
            context.now.limits.get(node).is_some_and(|limits| limits.cpu_percent.is_some())
        };
        let ineligible = |node: &str| {
            exclude_down(context.now)(node)
                .or_else(|| is_limited(node).then_some("already under a resource limit"))
        };
        let nodes = self.target.resolve(context, ineligible)?;
        Ok(resolve_resource_limit_fault(nodes, &self.target, context, &limits))
    }
}

impl FaultBehaviour for MemoryLimitFault {
    fn info(&self) -> &'static FaultInfo {
        &MEMORY
    }

    hits_target!();

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        let limits =
            ResourceLimits { spare_memory_kib: Some(self.spare_kib), ..ResourceLimits::default() };
        let nodes = self.target.resolve(context, exclude_down(context.now))?;
        let mut resolved = resolve_resource_limit_fault(nodes, &self.target, context, &limits);
        // Keep the targets down until the heal, so that nothing restarts them without enough
        // memory.
        resolved.state.down = resolved.nodes.iter().cloned().collect_btree();
        Ok(resolved)
    }
}

impl FaultBehaviour for FdLimitFault {
    fn info(&self) -> &'static FaultInfo {
        &FD
    }

    hits_target!();

    fn validate_parameters(&self) -> Result<(), String> {
        match self.spare {
            0..=SPARE_DESCRIPTORS_MAX => Ok(()),
            spare => Err(format!("`spare` is {spare}; it must be at most {SPARE_DESCRIPTORS_MAX}")),
        }
    }

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        let limits =
            ResourceLimits { spare_descriptors: Some(self.spare), ..ResourceLimits::default() };
        let is_limited = |node: &str| {
            context.now.limits.get(node).is_some_and(|limits| limits.spare_descriptors.is_some())
        };
        let ineligible = |node: &str| {
            exclude_down(context.now)(node)
                .or_else(|| is_limited(node).then_some("already under a resource limit"))
        };
        let nodes = self.target.resolve(context, ineligible)?;
        Ok(resolve_resource_limit_fault(nodes, &self.target, context, &limits))
    }
}
