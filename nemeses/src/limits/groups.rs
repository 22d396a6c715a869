//! Creates and removes the cgroups of a run. This happens on the host, before and after the
//! sandbox, because `/sys` is read-only inside it.
//!
//! A cgroup is named `squall-RUN.PID` after the process that owns it. Each run first removes the
//! cgroups whose owner has died, so the leftovers of a crash last only until the next run.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::location::{CgroupHierarchy, mounted_hierarchies};
use crate::process_table::read_stat;
use crate::{Error, Result};

/// Name prefix of all cgroups that Squall creates.
const PREFIX: &str = "squall-";

/// Initial backoff before retrying the removal of a busy cgroup; it doubles on each retry.
const RETRY_MIN: Duration = Duration::from_millis(1);
const RETRY_MAX: Duration = Duration::from_millis(50);

/// Time allowed for removing the cgroups of one dead owner. The kernel releases a cgroup within
/// milliseconds of its last process exiting.
const LEFTOVER_TIMEOUT: Duration = Duration::from_millis(100);

/// A cgroup controller that Squall uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CgroupController {
    /// The `cpu` controller, which limits CPU time.
    Cpu,
    /// The `memory` controller.
    Memory,
}

/// The version of a cgroup hierarchy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CgroupVersion {
    /// Version 1, with a separate hierarchy per controller.
    V1,
    /// Version 2, with a unified hierarchy.
    V2,
}

/// The directory of a cgroup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CgroupDirectory {
    /// Version of the hierarchy that contains the cgroup.
    pub version: CgroupVersion,
    /// Absolute path of the directory.
    pub path: PathBuf,
}

/// The cgroups of a run, by controller.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RunCgroups {
    /// The cgroup of each available controller.
    pub folders: BTreeMap<CgroupController, CgroupDirectory>,
    /// The controllers for which no cgroup could be created, each with the reason.
    pub refused: BTreeMap<CgroupController, String>,
}

impl CgroupController {
    /// All supported controllers.
    pub const ALL: [CgroupController; 2] = [CgroupController::Cpu, CgroupController::Memory];

    /// Returns the controller's name in the cgroup file system.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            CgroupController::Cpu => "cpu",
            CgroupController::Memory => "memory",
        }
    }
}

impl RunCgroups {
    /// Creates the run's cgroups, owned by this process, for every available controller. Cgroups of
    /// dead owners are removed first.
    ///
    /// # Errors
    /// Only if the cgroup hierarchies cannot be read from `/proc`.
    pub fn create(run: &str) -> Result<RunCgroups> {
        let (v1, v2) = (mounted_hierarchies(false)?, mounted_hierarchies(true)?);
        remove_leftovers(&v1, &v2);
        let name = format!("{PREFIX}{run}.{}", std::process::id());
        let mut groups = RunCgroups::default();
        for controller in CgroupController::ALL {
            match create_cgroup(controller, &name, &v1, &v2) {
                Ok(dir) => drop(groups.folders.insert(controller, dir)),
                Err(why) => drop(groups.refused.insert(controller, why)),
            }
        }
        Ok(groups)
    }

    /// Removes the cgroups left behind by Squall processes that have exited, and returns their
    /// paths.
    ///
    /// # Errors
    /// Only if the cgroup hierarchies cannot be read from `/proc`.
    pub fn remove_leftovers() -> Result<Vec<PathBuf>> {
        Ok(remove_leftovers(&mounted_hierarchies(false)?, &mounted_hierarchies(true)?))
    }

    /// Removes the run's cgroups and the nodes' cgroups below them, retrying busy ones until
    /// `timeout`.
    ///
    /// # Errors
    /// If a cgroup cannot be removed; the error names it.
    pub fn remove(&self, timeout: Duration) -> Result<()> {
        let deadline = Instant::now() + timeout;
        let paths = self.folders.values().map(|dir| &dir.path);
        paths.map(|path| remove_tree(path, deadline)).fold(Ok(()), Result::and)
    }
}

fn create_cgroup(
    controller: CgroupController,
    name: &str,
    v1: &[CgroupHierarchy],
    v2: &[CgroupHierarchy],
) -> Result<CgroupDirectory, String> {
    let has = |hierarchy: &&CgroupHierarchy| {
        hierarchy.controllers.split(',').any(|other| other == controller.name())
    };
    if let Some(hierarchy) = v1.iter().find(has) {
        let path = hierarchy.folder.join(name);
        ensure_directory(&path)?;
        return Ok(CgroupDirectory { version: CgroupVersion::V1, path });
    }
    let mut why = format!("no cgroup hierarchy has the `{}` controller", controller.name());
    // In v2, only the root cgroup may contain both processes and child cgroups with controllers.
    for parent in v2.iter().flat_map(|hierarchy| [&hierarchy.folder, &hierarchy.root]) {
        match create_v2(controller, parent, name) {
            Ok(path) => {
                return Ok(CgroupDirectory { version: CgroupVersion::V2, path });
            }
            Err(refused) => why = refused,
        }
    }
    Err(why)
}

fn create_v2(controller: CgroupController, parent: &Path, name: &str) -> Result<PathBuf, String> {
    let known = fs::read_to_string(parent.join("cgroup.controllers")).unwrap_or_default();
    if !known.split_whitespace().any(|known| known == controller.name()) {
        return Err(format!("no cgroup hierarchy has the `{}` controller", controller.name()));
    }
    enable_controller(controller, parent)?;
    let path = parent.join(name);
    ensure_directory(&path)?;
    // Enable the controller for the nodes' child cgroups.
    enable_controller(controller, &path).inspect_err(|_| drop(fs::remove_dir(&path)))?;
    Ok(path)
}

fn enable_controller(controller: CgroupController, group: &Path) -> Result<(), String> {
    let file = group.join("cgroup.subtree_control");
    let enabled = fs::read_to_string(&file).unwrap_or_default();
    if enabled.split_whitespace().any(|name| name == controller.name()) {
        return Ok(());
    }
    fs::write(&file, format!("+{}", controller.name()))
        .map_err(|error| format!("cannot write {}: {error}", file.display()))
}

fn ensure_directory(path: &Path) -> Result<(), String> {
    match fs::create_dir(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            Err(format!("cannot create {}: {error}", path.display()))
        }
        _ => Ok(()),
    }
}

fn remove_leftovers(v1: &[CgroupHierarchy], v2: &[CgroupHierarchy]) -> Vec<PathBuf> {
    let parents = v1.iter().map(|hierarchy| &hierarchy.folder);
    let parents =
        parents.chain(v2.iter().flat_map(|hierarchy| [&hierarchy.folder, &hierarchy.root]));
    parents.flat_map(|parent| remove_orphaned_cgroups(parent)).collect()
}

fn remove_orphaned_cgroups(parent: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(parent).into_iter().flatten().flatten();
    let dead =
        entries.filter(|entry| entry.file_name().to_str().and_then(owner_pid).is_some_and(is_dead));
    // Removal fails harmlessly if the cgroup is still in use.
    dead.map(|entry| entry.path())
        .filter(|path| remove_tree(path, Instant::now() + LEFTOVER_TIMEOUT).is_ok())
        .collect()
}

/// Parses the owner's PID from the name of a run's cgroup; `None` for other names.
fn owner_pid(name: &str) -> Option<u32> {
    name.strip_prefix(PREFIX)?.rsplit_once('.')?.1.parse().ok()
}

/// Returns whether the process has exited; a zombie counts as dead.
fn is_dead(pid: u32) -> bool {
    read_stat(pid).is_none_or(|stat| matches!(stat.state, 'Z' | 'X'))
}

/// Removes a cgroup and its descendants, children first, as the kernel requires.
fn remove_tree(path: &Path, deadline: Instant) -> Result<()> {
    for entry in fs::read_dir(path).into_iter().flatten().flatten() {
        if entry.path().is_dir() {
            remove_tree(&entry.path(), deadline)?;
        }
    }
    let mut pause = RETRY_MIN;
    loop {
        match fs::remove_dir(path) {
            // A cgroup stays busy for a moment after its last process is reaped.
            Err(error)
                if error.kind() == io::ErrorKind::ResourceBusy && Instant::now() < deadline =>
            {
                std::thread::sleep(pause);
                pause = (pause * 2).min(RETRY_MAX);
            }
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(Error::wrap_os_error(format!("remove the cgroup {}", path.display()))(
                    error,
                ));
            }
            _ => return Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_run_cgroup_names_have_an_owner_pid() {
        assert_eq!(owner_pid("squall-20260214T093012Z-quorum-seed7.4711"), Some(4711));
        for other in ["squall-doctor-77", "squall-", "user.slice", "squall-x.y", "other-run.5"] {
            assert_eq!(owner_pid(other), None, "{other}");
        }
    }

    #[test]
    fn removes_only_the_cgroups_of_dead_owners() {
        let parent = tempfile::tempdir().unwrap();
        let dead = parent.path().join("squall-run.4194999"); // above the kernel's largest pid, 2^22
        let live = parent.path().join(format!("squall-run.{}", std::process::id()));
        for path in [&dead.join("n1"), &live.join("n1"), &parent.path().join("other")] {
            fs::create_dir_all(path).unwrap();
        }
        assert_eq!(remove_orphaned_cgroups(parent.path()), [dead.as_path()]);
        assert!(!dead.exists() && live.join("n1").exists() && parent.path().join("other").exists());
    }

    #[test]
    fn a_controller_that_no_hierarchy_has_is_refused_by_name() {
        let why = create_cgroup(CgroupController::Memory, "squall-x.1", &[], &[]).unwrap_err();
        assert_eq!(why, "no cgroup hierarchy has the `memory` controller");
    }

    #[test]
    fn a_version_2_hierarchy_without_controllers_is_as_good_as_none() {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("cgroup.controllers"), "hugetlb\n").unwrap();
        let hierarchy = CgroupHierarchy {
            controllers: String::new(),
            folder: root.path().into(),
            root: root.path().into(),
        };
        let why =
            create_cgroup(CgroupController::Cpu, "squall-x.1", &[], &[hierarchy]).unwrap_err();
        assert_eq!(why, "no cgroup hierarchy has the `cpu` controller");
    }

    #[test]
    fn in_a_version_2_hierarchy_the_controller_is_enabled_for_the_nodes_groups() {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("cgroup.controllers"), "cpu memory\n").unwrap();
        fs::write(root.path().join("cgroup.subtree_control"), "cpu\n").unwrap();
        let path = create_v2(CgroupController::Cpu, root.path(), "squall-x.1").unwrap();
        assert_eq!(path, root.path().join("squall-x.1"));
        assert_eq!(fs::read_to_string(path.join("cgroup.subtree_control")).unwrap(), "+cpu");
        assert_eq!(
            fs::read_to_string(root.path().join("cgroup.subtree_control")).unwrap(),
            "cpu\n"
        );
    }
}
