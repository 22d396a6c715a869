//! Sets the limits of one node's cgroups and reads their counters, for cgroups v1 and v2.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use super::groups::{CgroupController, CgroupDirectory, CgroupVersion, RunCgroups};
use crate::{Error, Result};

/// The period over which the CPU quota is enforced: the kernel's default of 100 ms
/// (Documentation/scheduler/sched-bwc.rst).
const PERIOD_US: u32 = 100_000;

/// A node's cgroups, one per controller.
#[derive(Clone, Debug)]
pub struct NodeCgroup {
    directories: BTreeMap<CgroupController, CgroupDirectory>,
}

impl NodeCgroup {
    /// Creates a node's cgroups as children of the run's cgroups. The caller must see the cgroup
    /// file system at the same path as the host does.
    pub fn create(groups: &RunCgroups, node: &str) -> Result<NodeCgroup> {
        let mut directories = BTreeMap::new();
        for (controller, dir) in &groups.folders {
            let path = dir.path.join(node);
            fs::create_dir_all(&path)
                .map_err(Error::wrap_os_error(format!("create the cgroup {}", path.display())))?;
            let version = dir.version;
            directories.insert(*controller, CgroupDirectory { version, path });
        }
        Ok(NodeCgroup { directories })
    }

    /// Returns the `cgroup.procs` files; a process joins the cgroups by writing `0` to each.
    #[must_use]
    pub fn procs_files(&self) -> Vec<PathBuf> {
        self.directories.values().map(|dir| dir.path.join("cgroup.procs")).collect()
    }

    /// Returns the cgroup version of `controller`, or `None` if it is unavailable.
    #[must_use]
    pub fn version(&self, controller: CgroupController) -> Option<CgroupVersion> {
        self.directories.get(&controller).map(|dir| dir.version)
    }

    /// Limits CPU time to `percent` of one CPU; `None` removes the limit.
    ///
    /// # Errors
    /// If the controller is unavailable, or the kernel rejects the value.
    pub fn limit_cpu(&self, percent: Option<u32>) -> Result<()> {
        let dir = self.directory(CgroupController::Cpu)?;
        let quota_us = percent.map(|percent| percent.saturating_mul(PERIOD_US / 100).max(1_000));
        match (dir.version, quota_us) {
            (CgroupVersion::V1, Some(quota_us)) => {
                write_control_file(&dir.path, "cpu.cfs_period_us", PERIOD_US)?;
                write_control_file(&dir.path, "cpu.cfs_quota_us", quota_us)
            }
            (CgroupVersion::V1, None) => write_control_file(&dir.path, "cpu.cfs_quota_us", -1),
            (CgroupVersion::V2, Some(quota_us)) => {
                write_control_file(&dir.path, "cpu.max", format!("{quota_us} {PERIOD_US}"))
            }
            (CgroupVersion::V2, None) => {
                write_control_file(&dir.path, "cpu.max", format!("max {PERIOD_US}"))
            }
        }
    }

    /// Returns the number of scheduler periods in which the cgroup was throttled.
    ///
    /// # Errors
    /// If `cpu.stat` cannot be read or lacks the counter.
    pub fn times_throttled(&self) -> Result<u64> {
        let dir = self.directory(CgroupController::Cpu)?;
        read_counter(&dir.path, "cpu.stat", "nr_throttled")
    }

    /// Returns `nr_periods` from `cpu.stat`, the number of elapsed CPU quota periods. It grows only
    /// while the cgroup has a quota and is active, even if it is never throttled.
    pub(super) fn n_cpu_quota_periods(&self) -> Result<u64> {
        let dir = self.directory(CgroupController::Cpu)?;
        read_counter(&dir.path, "cpu.stat", "nr_periods")
    }

    /// Limits memory to the current usage plus `spare_kib` and returns the limit in bytes; `None`
    /// removes the limit.
    ///
    /// # Errors
    /// If the controller is unavailable, or the kernel rejects the value.
    pub fn limit_memory(&self, spare_kib: Option<u32>) -> Result<Option<u64>> {
        let dir = self.directory(CgroupController::Memory)?;
        let Some(spare_kib) = spare_kib else {
            match dir.version {
                CgroupVersion::V1 => {
                    // Lift the memory+swap limit first, because it may never be below the memory
                    // limit.
                    write_if_exists(&dir.path, "memory.memsw.limit_in_bytes", -1)?;
                    write_control_file(&dir.path, "memory.limit_in_bytes", -1)?;
                }
                CgroupVersion::V2 => {
                    write_if_exists(&dir.path, "memory.swap.max", "max")?;
                    write_control_file(&dir.path, "memory.max", "max")?;
                }
            }
            return Ok(None);
        };
        let used = match dir.version {
            CgroupVersion::V1 => read_number(&dir.path, "memory.usage_in_bytes")?,
            CgroupVersion::V2 => read_number(&dir.path, "memory.current")?,
        };
        let limit = used + u64::from(spare_kib) * 1024;
        match dir.version {
            CgroupVersion::V1 => {
                write_control_file(&dir.path, "memory.limit_in_bytes", limit)?;
                write_if_exists(&dir.path, "memory.memsw.limit_in_bytes", limit)?;
            }
            CgroupVersion::V2 => {
                write_if_exists(&dir.path, "memory.swap.max", 0)?;
                write_control_file(&dir.path, "memory.max", limit)?;
            }
        }
        Ok(Some(limit))
    }

    /// Returns the number of processes in the cgroup that the OOM killer has killed.
    ///
    /// # Errors
    /// If the kernel's counter cannot be read.
    pub fn times_out_of_memory(&self) -> Result<u64> {
        let dir = self.directory(CgroupController::Memory)?;
        let file = match dir.version {
            CgroupVersion::V1 => "memory.oom_control",
            CgroupVersion::V2 => "memory.events",
        };
        read_counter(&dir.path, file, "oom_kill")
    }

    fn directory(&self, controller: CgroupController) -> Result<&CgroupDirectory> {
        let found = self.directories.get(&controller);
        found.ok_or_else(|| {
            Error::Unusable(format!(
                "no cgroup is available to limit {} on this machine",
                controller.name()
            ))
        })
    }
}

fn write_control_file(group: &Path, file: &str, value: impl ToString) -> Result<()> {
    let (path, value) = (group.join(file), value.to_string());
    fs::write(&path, &value)
        .map_err(Error::wrap_os_error(format!("write {value} to {}", path.display())))
}

/// Writes a control file if it exists; the swap files exist only with swap accounting.
fn write_if_exists(group: &Path, file: &str, value: impl ToString) -> Result<()> {
    if group.join(file).exists() { write_control_file(group, file, value) } else { Ok(()) }
}

fn read_control_file(group: &Path, file: &str) -> Result<String> {
    let path = group.join(file);
    fs::read_to_string(&path).map_err(Error::wrap_os_error(format!("read {}", path.display())))
}

fn read_number(group: &Path, file: &str) -> Result<u64> {
    let text = read_control_file(group, file)?;
    let number = text.trim().parse();
    number.map_err(|_| {
        Error::Unusable(format!(
            "{}/{file} contains `{}`, which is not a number",
            group.display(),
            text.trim()
        ))
    })
}

/// Reads the counter `name` from a control file with lines of the form `name value`.
fn read_counter(group: &Path, file: &str, name: &str) -> Result<u64> {
    let text = read_control_file(group, file)?;
    let found = text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
    found
        .ok_or_else(|| Error::Unusable(format!("{}/{file} has no `{name}` entry", group.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a node cgroup faked in a temporary directory with the given files.
    fn fake_cgroup(
        version: CgroupVersion,
        files: &[(&str, &str)],
    ) -> (tempfile::TempDir, NodeCgroup) {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().to_owned();
        let directories = CgroupController::ALL
            .map(|controller| (controller, CgroupDirectory { version, path: path.clone() }));
        let groups = RunCgroups { folders: directories.into(), refused: BTreeMap::new() };
        let node = NodeCgroup::create(&groups, "n1").unwrap();
        for (file, text) in files {
            fs::write(path.join("n1").join(file), text).unwrap();
        }
        (root, node)
    }

    fn read_file(root: &tempfile::TempDir, file: &str) -> String {
        fs::read_to_string(root.path().join("n1").join(file)).unwrap()
    }

    #[test]
    fn cpu_limit_is_a_quota_per_period_in_both_versions() {
        let (root, v1) = fake_cgroup(CgroupVersion::V1, &[]);
        v1.limit_cpu(Some(5)).unwrap();
        assert_eq!(
            (read_file(&root, "cpu.cfs_quota_us"), read_file(&root, "cpu.cfs_period_us")),
            ("5000".into(), "100000".into())
        );
        v1.limit_cpu(None).unwrap();
        assert_eq!(read_file(&root, "cpu.cfs_quota_us"), "-1");
        let (root, v2) = fake_cgroup(CgroupVersion::V2, &[]);
        v2.limit_cpu(Some(150)).unwrap();
        assert_eq!(read_file(&root, "cpu.max"), "150000 100000");
        v2.limit_cpu(None).unwrap();
        assert_eq!(read_file(&root, "cpu.max"), "max 100000");
    }

    #[test]
    fn memory_limit_is_above_usage_and_covers_swap() {
        let (root, v1) = fake_cgroup(
            CgroupVersion::V1,
            &[("memory.usage_in_bytes", "4096\n"), ("memory.memsw.limit_in_bytes", "")],
        );
        assert_eq!(v1.limit_memory(Some(8)).unwrap(), Some(12_288));
        assert_eq!(
            (
                read_file(&root, "memory.limit_in_bytes"),
                read_file(&root, "memory.memsw.limit_in_bytes")
            ),
            ("12288".into(), "12288".into())
        );
        assert_eq!(v1.limit_memory(None).unwrap(), None);
        assert_eq!(read_file(&root, "memory.limit_in_bytes"), "-1");
        let (root, v2) = fake_cgroup(
            CgroupVersion::V2,
            &[("memory.current", "4096\n"), ("memory.swap.max", "max\n")],
        );
        v2.limit_memory(Some(8)).unwrap();
        assert_eq!(
            (read_file(&root, "memory.max"), read_file(&root, "memory.swap.max")),
            ("12288".into(), "0".into())
        );
    }

    #[test]
    fn reads_counters_and_reports_missing_ones() {
        let (_root, v1) = fake_cgroup(
            CgroupVersion::V1,
            &[
                ("cpu.stat", "nr_periods 9\nnr_throttled 4\n"),
                ("memory.oom_control", "under_oom 0\noom_kill 2\n"),
            ],
        );
        assert_eq!((v1.times_throttled().unwrap(), v1.times_out_of_memory().unwrap()), (4, 2));
        let (_root, v2) = fake_cgroup(
            CgroupVersion::V2,
            &[("memory.events", "oom 3\noom_kill 1\n"), ("cpu.stat", "usage_usec 1\n")],
        );
        assert_eq!(v2.times_out_of_memory().unwrap(), 1);
        let why = v2.times_throttled().unwrap_err().to_string();
        assert!(why.ends_with("cpu.stat has no `nr_throttled` entry"), "{why}");
    }

    #[test]
    fn a_controller_that_was_refused_limits_nothing() {
        let node = NodeCgroup::create(&RunCgroups::default(), "n1").unwrap();
        assert_eq!(
            node.limit_cpu(Some(5)).unwrap_err().to_string(),
            "no cgroup is available to limit cpu on this machine"
        );
        assert!(node.procs_files().is_empty());
    }
}
