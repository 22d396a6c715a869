//! Defines the disk resource faults: a full disk, a read-only disk and limited throughput.
//!
//! The FUSE file system implements them itself, so they need no privilege to create cgroups or
//! mounts. A cgroup I/O limit would not affect a node anyway, because its disk is served by a
//! process outside its cgroup.

use std::num::NonZeroU64;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{LIFE, troubled};
use crate::disk::Trouble;
use crate::fault::family::{Family, Scene, hits_target};
use crate::fault::{Fault, FaultInfo, Mechanism, Resolved};
use crate::target::{Skipped, TargetChoice};

pub(in crate::fault) const DISK_FULL: FaultInfo = FaultInfo {
    name: "disk-full",
    about: "fill a node's disk, so that writes fail until the node frees some space; healing \
         restarts the node if it has exited",
    needs: LIFE,
    nodes_min: 1,
    mechanism: Mechanism::Disks,
    draw: |dice| Fault::DiskFull(DiskFull { target: dice.target() }),
};

pub(in crate::fault) const READ_ONLY: FaultInfo = FaultInfo {
    name: "read-only",
    about: "make a node's disk read-only (EROFS), as Linux does after a disk error; healing restarts \
         the node if it has exited",
    needs: LIFE,
    nodes_min: 1,
    mechanism: Mechanism::Disks,
    draw: |dice| Fault::ReadOnly(ReadOnly { target: dice.target() }),
};

pub(in crate::fault) const DISK_RATE: FaultInfo = FaultInfo {
    name: "disk-rate",
    about: "throttle a node's disk to a low throughput and to one operation at a time",
    needs: &[],
    nodes_min: 1,
    mechanism: Mechanism::Disks,
    // Ranges from a busy shared volume to one that cannot keep up with a write-ahead log.
    draw: |dice| {
        Fault::DiskRate(DiskRate {
            target: dice.target(),
            kib_per_s: dice.between(2_048, 32).into(),
        })
    },
};

/// Highest accepted throughput limit, in KiB/s (16 GiB/s).
const KIB_PER_S_MAX: u64 = 16 << 20;

/// Fills a disk, so that writes fail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DiskFull {
    /// The target nodes.
    pub target: TargetChoice,
}

/// Makes a disk read-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReadOnly {
    /// The target nodes.
    pub target: TargetChoice,
}

/// Limits the throughput of a disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DiskRate {
    /// The target nodes.
    pub target: TargetChoice,
    /// Combined read and write throughput, in KiB per second; at least 1.
    pub kib_per_s: u64,
}

impl Family for DiskFull {
    fn info(&self) -> &'static FaultInfo {
        &DISK_FULL
    }

    hits_target!();

    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        let trouble = Trouble { packed: true, ..Trouble::default() };
        troubled(&self.target, scene, trouble)
    }
}

impl Family for ReadOnly {
    fn info(&self) -> &'static FaultInfo {
        &READ_ONLY
    }

    hits_target!();

    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        let trouble = Trouble { read_only: true, ..Trouble::default() };
        troubled(&self.target, scene, trouble)
    }
}

impl Family for DiskRate {
    fn info(&self) -> &'static FaultInfo {
        &DISK_RATE
    }

    hits_target!();

    fn check(&self) -> Result<(), String> {
        match self.kib_per_s {
            1..=KIB_PER_S_MAX => Ok(()),
            rate => Err(format!("`kib_per_s` is {rate}; it must be from 1 to {KIB_PER_S_MAX}")),
        }
    }

    fn resolve(&self, scene: &Scene<'_>) -> Result<Resolved, Skipped> {
        let trouble =
            Trouble { bytes_per_s: NonZeroU64::new(self.kib_per_s * 1_024), ..Trouble::default() };
        troubled(&self.target, scene, trouble)
    }
}
