//! Limits a node's CPU time, memory and file descriptors.
//!
//! CPU and memory limits use cgroups v1 or v2 (cgroups(7)). The process that starts a run creates
//! one cgroup for it on the host ([`RunCgroups::create`]), with one child per node
//! ([`NodeCgroup`]). Descriptor limits use prlimit(2) on the node's processes, which needs no
//! privilege.
//!
//! Every limit is verified: a CPU limit by a busy probe process in the node's cgroup, which must be
//! throttled until the heal; a memory limit by the kernel's OOM kill count; a descriptor limit by
//! reading `/proc`.
//!
//! - [`groups`]: creates and removes a run's cgroup directories
//! - [`mod@location`]: finds where cgroups can be created on this host
//! - [`node`]: sets the limits of one node's cgroup
//! - [`load`]: probe processes that show that a limit takes effect
//! - [`descriptors`]: file descriptor limits

pub mod descriptors;
pub mod groups;
pub mod load;
pub mod location;
pub mod node;

pub use groups::{CgroupController, CgroupVersion, RunCgroups};
pub use node::NodeCgroup;

use serde::{Deserialize, Serialize};

use crate::compose::Compose;

/// The resource limits of a node; the default is unlimited.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ResourceLimits {
    /// CPU time, in percent of one CPU.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu_percent: Option<u32>,
    /// Memory allowed beyond the node's usage at injection time, in KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spare_memory_kib: Option<u32>,
    /// Number of additional descriptors that each of the node's processes may open.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spare_descriptors: Option<u32>,
}

/// A node's resource limits before and after a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResourceLimitsChange {
    /// The limits before the change.
    pub before: ResourceLimits,
    /// The limits after the change.
    pub now: ResourceLimits,
}

impl Compose for ResourceLimits {
    fn and(&mut self, other: &ResourceLimits) {
        self.cpu_percent = tighter_limit(self.cpu_percent, other.cpu_percent);
        self.spare_memory_kib = tighter_limit(self.spare_memory_kib, other.spare_memory_kib);
        self.spare_descriptors = tighter_limit(self.spare_descriptors, other.spare_descriptors);
    }
}

fn tighter_limit(one: Option<u32>, other: Option<u32>) -> Option<u32> {
    one.into_iter().chain(other).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn composing_limits_keeps_the_tighter() {
        let cpu = |cpu_percent| ResourceLimits { cpu_percent, ..ResourceLimits::default() };
        for (one, other, both) in [
            (Some(5), Some(3), Some(3)),
            (Some(5), None, Some(5)),
            (None, Some(7), Some(7)),
            (None, None, None),
        ] {
            let mut limits = cpu(one);
            limits.and(&cpu(other));
            assert_eq!(limits, cpu(both));
        }
    }
}
