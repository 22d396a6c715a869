//! Defines the disk resource faults: a full disk, a read-only disk and limited throughput.
//!
//! The FUSE file system implements them itself, so they need no privilege to create cgroups or
//! mounts. A cgroup I/O limit would not affect a node anyway, because its disk is served by a
//! process outside its cgroup.

use std::num::NonZeroU64;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{KILL_AND_RESTART, resolve_disk_fault};
use crate::disk::DiskFaultState;
use crate::fault::behaviour::{FaultBehaviour, FaultContext, hits_target};
use crate::fault::{Fault, FaultInfo, FaultMechanism, ResolvedFault};
use crate::target::{FaultSkipReason, TargetChoice};

pub(in crate::fault) const DISK_FULL: FaultInfo = FaultInfo {
    name: "disk-full",
    about: "fill a node's disk, so that writes fail until the node frees some space; healing \
         restarts the node if it has exited",
    needs: KILL_AND_RESTART,
    nodes_min: 1,
    mechanism: FaultMechanism::Disks,
    draw: |dice| Fault::DiskFull(DiskFullFault { target: dice.random_target_node() }),
};

pub(in crate::fault) const READ_ONLY: FaultInfo = FaultInfo {
    name: "read-only",
    about: "make a node's disk read-only (EROFS), as Linux does after a disk error; healing restarts \
         the node if it has exited",
    needs: KILL_AND_RESTART,
    nodes_min: 1,
    mechanism: FaultMechanism::Disks,
    draw: |dice| Fault::ReadOnly(ReadOnlyFault { target: dice.random_target_node() }),
};

pub(in crate::fault) const DISK_RATE: FaultInfo = FaultInfo {
    name: "disk-rate",
    about: "throttle a node's disk to a low throughput and to one operation at a time",
    needs: &[],
    nodes_min: 1,
    mechanism: FaultMechanism::Disks,
    // Ranges from a busy shared volume to one that cannot keep up with a write-ahead log.
    draw: |dice| {
        Fault::DiskRate(DiskRateFault {
            target: dice.random_target_node(),
            kib_per_s: dice.sample_fault_parameter(2_048, 32).into(),
        })
    },
};

/// Highest accepted throughput limit, in KiB/s (16 GiB/s).
const KIB_PER_S_MAX: u64 = 16 << 20;

/// Fills a disk, so that writes fail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "DiskFull")]
pub struct DiskFullFault {
    /// The target nodes.
    pub target: TargetChoice,
}

/// Makes a disk read-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "ReadOnly")]
pub struct ReadOnlyFault {
    /// The target nodes.
    pub target: TargetChoice,
}

/// Limits the throughput of a disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "DiskRate")]
pub struct DiskRateFault {
    /// The target nodes.
    pub target: TargetChoice,
    /// Combined read and write throughput, in KiB per second; at least 1.
    pub kib_per_s: u64,
}

impl FaultBehaviour for DiskFullFault {
    fn info(&self) -> &'static FaultInfo {
        &DISK_FULL
    }

    hits_target!();

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        let fault_state = DiskFaultState { packed: true, ..DiskFaultState::default() };
        resolve_disk_fault(&self.target, context, fault_state)
    }
}

impl FaultBehaviour for ReadOnlyFault {
    fn info(&self) -> &'static FaultInfo {
        &READ_ONLY
    }

    hits_target!();

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        let fault_state = DiskFaultState { read_only: true, ..DiskFaultState::default() };
        resolve_disk_fault(&self.target, context, fault_state)
    }
}

impl FaultBehaviour for DiskRateFault {
    fn info(&self) -> &'static FaultInfo {
        &DISK_RATE
    }

    hits_target!();

    fn validate_parameters(&self) -> Result<(), String> {
        match self.kib_per_s {
            1..=KIB_PER_S_MAX => Ok(()),
            rate => Err(format!("`kib_per_s` is {rate}; it must be from 1 to {KIB_PER_S_MAX}")),
        }
    }

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        let fault_state = DiskFaultState {
            bytes_per_s: NonZeroU64::new(self.kib_per_s * 1_024),
            ..DiskFaultState::default()
        };
        resolve_disk_fault(&self.target, context, fault_state)
    }
}
