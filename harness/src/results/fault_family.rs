//! Groups fault kinds into the families by which reports say what was tested.

use std::collections::BTreeSet;

use squall_checker::history::timeline::Timeline;
use squall_nemeses::FaultMechanism;

use crate::support::parse::fault::fault_info;

pub(crate) const PARTITIONS: &str = "partitions";
pub(crate) const NODE_CRASHES: &str = "node crashes";
pub(crate) const POWER_FAILURES: &str = "power failures";
pub(crate) const CLOCK_FAULTS: &str = "clock faults";
pub(crate) const PAUSES: &str = "pauses";
pub(crate) const LINK_FAULTS: &str = "link faults";
pub(crate) const DISK_FAULTS: &str = "other disk faults";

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
        (_, Ok(FaultMechanism::Gates)) => vec![PARTITIONS],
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

/// Returns whether crashes had several of the `n_nodes` down at once, or else the only one.
pub(crate) fn had_concurrent_kills(timeline: &Timeline, n_nodes: usize) -> bool {
    let crashes = timeline
        .injected()
        .filter(|it| it.bit == Some(true) && families_of(&it.kind).contains(&NODE_CRASHES));
    let crashes = Vec::from_iter(crashes);
    crashes.iter().filter_map(|it| it.applied_ns).any(|now_ns| {
        let active = crashes.iter().filter(|it| {
            it.applied_ns <= Some(now_ns) && it.heal_asked_ns.is_none_or(|ns| now_ns <= ns)
        });
        BTreeSet::from_iter(active.flat_map(|it| it.effect().targets)).len() >= n_nodes.min(2)
    })
}
