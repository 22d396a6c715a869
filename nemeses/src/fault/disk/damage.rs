//! Defines silent disk corruption: bit rot and misdirected writes. None of the bundled systems
//! claims to survive it; those with checksums detect it.
//!
//! The corruption is permanent. Healing stops further corruption and restarts the node so that it
//! reads its data again, and the node may then refuse to start.

use std::num::NonZeroU32;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{KILL_AND_RESTART, resolve_disk_fault};
use crate::disk::{self, DiskFaultState, MisdirectedWritesFault};
use crate::fault::behaviour::{FaultBehaviour, FaultContext, hits_target};
use crate::fault::{Fault, FaultInfo, FaultMechanism, ResolvedFault};
use crate::target::{FaultSkipReason, TargetChoice};

pub(in crate::fault) const BIT_ROT: FaultInfo = FaultInfo {
    name: "bit-rot",
    about: "permanently flip bits in a node's data on disk; healing restarts the node, which may \
         reject the corrupted data",
    needs: KILL_AND_RESTART,
    nodes_min: 1,
    mechanism: FaultMechanism::Disks,
    draw: |dice| {
        Fault::BitRot(BitRotFault {
            target: dice.random_target_node(),
            flips: dice.sample_fault_parameter(1, 16),
            seed: u64::from(dice.random_below(u32::MAX)),
            file: None,
        })
    },
};

pub(in crate::fault) const MISDIRECTED_WRITE: FaultInfo = FaultInfo {
    name: "misdirected-write",
    about: "send a node's writes to the wrong offsets on its disk, which corrupts the data \
         permanently; healing restarts the node, which may reject that data",
    needs: KILL_AND_RESTART,
    nodes_min: 1,
    mechanism: FaultMechanism::Disks,
    draw: |dice| {
        Fault::MisdirectedWrite(MisdirectedWriteFault {
            target: dice.random_target_node(),
            every: dice.sample_fault_parameter(200, 5),
            seed: u64::from(dice.random_below(u32::MAX)),
        })
    },
};

/// Maximum number of bits that one fault flips; each flip is recorded in the history.
const FLIPS_MAX: u32 = 10_000;

/// Flips bits in durable data, once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "BitRot")]
pub struct BitRotFault {
    /// The target nodes.
    pub target: TargetChoice,
    /// Number of bits to flip; at least 1.
    pub flips: u32,
    /// Seed that selects the bits to flip.
    pub seed: u64,
    /// Path of the only file to corrupt, relative to the node's data directory; any file by
    /// default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
}

/// Sends writes to the wrong offsets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "MisdirectedWrite")]
pub struct MisdirectedWriteFault {
    /// The target nodes.
    pub target: TargetChoice,
    /// Misdirect the next write, and then one write in every this many; at least 1.
    pub every: u32,
    /// Seed that selects the offsets to which writes are misdirected.
    pub seed: u64,
}

impl FaultBehaviour for BitRotFault {
    fn info(&self) -> &'static FaultInfo {
        &BIT_ROT
    }

    hits_target!();

    fn validate_parameters(&self) -> Result<(), String> {
        if !(1..=FLIPS_MAX).contains(&self.flips) {
            return Err(format!("`flips` is {}; it must be from 1 to {FLIPS_MAX}", self.flips));
        }
        let is_below = |file: &String| {
            let parts = std::path::Path::new(file).components();
            !file.is_empty()
                && parts.into_iter().all(|part| matches!(part, std::path::Component::Normal(_)))
        };
        match &self.file {
            Some(file) if !is_below(file) => Err(format!(
                "`file` is `{file}`; it must be a path inside the node's data directory"
            )),
            _ => Ok(()),
        }
    }

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        let fault_state = DiskFaultState {
            rot: Some(disk::BitRot { seed: self.seed, flips: self.flips, file: self.file.clone() }),
            ..DiskFaultState::default()
        };
        resolve_disk_fault(&self.target, context, fault_state)
    }
}

impl FaultBehaviour for MisdirectedWriteFault {
    fn info(&self) -> &'static FaultInfo {
        &MISDIRECTED_WRITE
    }

    hits_target!();

    fn validate_parameters(&self) -> Result<(), String> {
        match self.every {
            0 => {
                Err("`every` is 0; it must be at least 1 (a value of N misdirects every Nth write)"
                    .into())
            }
            _ => Ok(()),
        }
    }

    fn resolve(&self, context: &FaultContext<'_>) -> Result<ResolvedFault, FaultSkipReason> {
        let fault_state = DiskFaultState {
            misdirects: NonZeroU32::new(self.every)
                .map(|every| MisdirectedWritesFault { seed: self.seed, every }),
            ..DiskFaultState::default()
        };
        resolve_disk_fault(&self.target, context, fault_state)
    }
}
