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
pub mod node;
pub mod place;

pub use groups::{Controller, Folder, Groups, Version};
pub use node::NodeGroup;

use serde::{Deserialize, Serialize};

use crate::compose::Compose;

/// The resource limits of a node; the default is unlimited.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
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
pub struct Relimited {
    /// The limits before the change.
    pub before: Limits,
    /// The limits after the change.
    pub now: Limits,
}

impl Compose for Limits {
    fn and(&mut self, other: &Limits) {
        self.cpu_percent = tighter(self.cpu_percent, other.cpu_percent);
        self.spare_memory_kib = tighter(self.spare_memory_kib, other.spare_memory_kib);
        self.spare_descriptors = tighter(self.spare_descriptors, other.spare_descriptors);
    }
}

fn tighter(one: Option<u32>, other: Option<u32>) -> Option<u32> {
    one.into_iter().chain(other).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_two_limits_the_tighter_holds_and_none_is_no_limit() {
        let cpu = |cpu_percent| Limits { cpu_percent, ..Limits::default() };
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
