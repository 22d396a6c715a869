//! Groups fault kinds into the families by which reports say what was tested.

use squall_nemeses::FaultMechanism;

use crate::parse::fault::fault_info;

pub(crate) const PARTITIONS: &str = "partitions";
pub(crate) const NODE_CRASHES: &str = "node crashes";
pub(crate) const POWER_FAILURES: &str = "power failures";
pub(crate) const CLOCK_FAULTS: &str = "clock faults";
pub(crate) const PAUSES: &str = "pauses";
pub(crate) const LINK_FAULTS: &str = "link faults";
const DISK_FAULTS: &str = "other disk faults";

/// The families that a job names if it did not test them.
pub(crate) const COMMON_FAMILIES: [&str; 7] =
    [PARTITIONS, NODE_CRASHES, POWER_FAILURES, PAUSES, CLOCK_FAULTS, LINK_FAULTS, DISK_FAULTS];

/// Returns the families that a fault of this kind tests. Any other kind, such as a custom fault, is
/// a family of its own.
pub(crate) fn families_of(kind: &str) -> Vec<&str> {
    match (kind, fault_info(kind).map(|info| info.mechanism)) {
        ("partition" | "flapping" | "swizzle" | "spine-cut" | "rack-down" | "secede", _) => {
            vec![PARTITIONS]
        }
        ("kill" | "restart-storm", _) => vec![NODE_CRASHES],
        ("power" | "torn", _) => vec![NODE_CRASHES, POWER_FAILURES],
        ("wipe", _) => vec![kind],
        (_, Ok(FaultMechanism::Motion)) => vec![PAUSES],
        (_, Ok(FaultMechanism::Clocks)) => vec![CLOCK_FAULTS],
        (_, Ok(FaultMechanism::Links)) => vec![LINK_FAULTS],
        (_, Ok(FaultMechanism::Disks)) => vec![DISK_FAULTS],
        _ => vec![kind],
    }
}
