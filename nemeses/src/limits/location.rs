//! Finds where new cgroups can be created: below this process's cgroup in each mounted hierarchy,
//! and at the root of a v2 hierarchy.

use std::fs;
use std::path::PathBuf;

use procfs::process::MountInfo;
use procfs::{FromRead as _, ProcessCGroup, ProcessCGroups};

use crate::{Error, Result};

/// A mounted cgroup hierarchy and this process's cgroup in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CgroupHierarchy {
    /// The hierarchy's controllers, separated by commas (v1), or empty (v2).
    pub controllers: String,
    /// Directory of this process's cgroup.
    pub folder: PathBuf,
    /// Mount point of the hierarchy.
    pub root: PathBuf,
}

/// Returns the mounted cgroup hierarchies of version 2 if `v2`, otherwise of version 1.
///
/// # Errors
/// If `/proc/self/mountinfo` or `/proc/self/cgroup` cannot be read.
pub fn mounted_hierarchies(v2: bool) -> Result<Vec<CgroupHierarchy>> {
    let read =
        |path: &str| fs::read_to_string(path).map_err(Error::wrap_os_error(format!("read {path}")));
    Ok(parse_hierarchies(&read("/proc/self/mountinfo")?, &read("/proc/self/cgroup")?, v2))
}

/// Matches the cgroup mounts in `mountinfo` (`id parent dev root point options … - type source
/// superoptions`, proc(5)) with this process's entries in `own_cgroups` (`id:controllers:path`,
/// cgroups(7)).
fn parse_hierarchies(mountinfo: &str, own_cgroups: &str, v2: bool) -> Vec<CgroupHierarchy> {
    let fs_type = if v2 { "cgroup2" } else { "cgroup" };
    let own_cgroups =
        ProcessCGroups::from_read(own_cgroups.as_bytes()).map(|it| it.0).unwrap_or_default();
    let mounts = mountinfo.lines().filter_map(|line| MountInfo::from_line(line).ok());
    mounts
        .filter(|mount| mount.fs_type == fs_type)
        .filter_map(|mount| {
            let own = own_cgroups.iter().find(|group| is_in_hierarchy(group, &mount, v2))?;
            // In a container, the root of the mount is the container's subtree.
            let below = own
                .pathname
                .strip_prefix(mount.root.trim_end_matches('/'))
                .unwrap_or("")
                .trim_start_matches('/');
            Some(CgroupHierarchy {
                controllers: own.controllers.join(","),
                folder: mount.mount_point.join(below),
                root: mount.mount_point,
            })
        })
        .collect()
}

/// Returns whether `group` belongs to the hierarchy at `mount`. A named v1 hierarchy, such as
/// systemd's, has no controller and is skipped.
fn is_in_hierarchy(group: &ProcessCGroup, mount: &MountInfo, v2: bool) -> bool {
    match group.controllers.first() {
        None => v2,
        Some(first) => {
            !v2 && !first.starts_with("name=") && mount.super_options.contains_key(first)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(mountinfo: &str, own: &str, v2: bool, expected: &[(&str, &str)]) {
        let found = parse_hierarchies(mountinfo, own, v2);
        let found: Vec<_> = found
            .iter()
            .map(|hierarchy| (hierarchy.controllers.as_str(), hierarchy.folder.to_str().unwrap()))
            .collect();
        assert_eq!(found, expected);
    }

    #[test]
    fn finds_our_own_group_in_a_v2_hierarchy() {
        let mounts =
            "30 24 0:26 / /sys/fs/cgroup rw,nosuid shared:9 - cgroup2 cgroup2 rw,nsdelegate";
        check(
            mounts,
            "0::/user.slice/user-1000.slice",
            true,
            &[("", "/sys/fs/cgroup/user.slice/user-1000.slice")],
        );
        check(mounts, "0::/user.slice", false, &[]);
    }

    #[test]
    fn joins_v1_hierarchies_by_controller_and_leaves_out_named_ones() {
        let mounts = "\
            31 30 0:27 / /sys/fs/cgroup/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct\n\
            32 30 0:28 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n\
            33 30 0:29 / /sys/fs/cgroup/systemd rw - cgroup cgroup rw,name=systemd";
        let own = "9:name=systemd:/\n4:memory:/a/b\n2:cpu,cpuacct:/";
        check(
            mounts,
            own,
            false,
            &[
                ("cpu,cpuacct", "/sys/fs/cgroup/cpu,cpuacct/"),
                ("memory", "/sys/fs/cgroup/memory/a/b"),
            ],
        );
    }

    #[test]
    fn a_container_sees_its_part_of_the_tree_as_the_root() {
        let mounts = "32 30 0:28 /docker/7f /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory";
        check(mounts, "4:memory:/docker/7f/x", false, &[("memory", "/sys/fs/cgroup/memory/x")]);
    }

    #[test]
    fn damaged_lines_are_passed_over() {
        check("nonsense\n1 2 - \n1 2 3 4 5 6 - cgroup", "::\nx\n4:memory", false, &[]);
    }
}
