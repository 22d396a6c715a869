//! Probes cgroup v1 and v2: creates a child cgroup `squall-doctor-<pid>`, moves a process into it,
//! and removes both.
//!
//! Cgroups cannot be made private, so this is the only probe that changes the host. If the probe is
//! killed, its parent removes the cgroup (`remove_probe_cgroups`); if both are killed, the next
//! probe does (`remove_stale_cgroups`).

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use squall_nemeses::limits::location::mounted_hierarchies;

use super::{ProbeFailure, ProbeResultExt, process};

/// How long to retry removing a cgroup, which stays busy briefly after its last process is reaped.
const REMOVE_TIMEOUT: Duration = Duration::from_millis(500);

const GROUP_PREFIX: &str = "squall-doctor-";

pub(super) fn probe_v1() -> Result<String, ProbeFailure> {
    let hierarchies = mounted_hierarchies(false)?;
    if hierarchies.is_empty() {
        return Err(ProbeFailure::missing_file("a mounted cgroup v1 hierarchy"));
    }
    let tried: Vec<_> = hierarchies
        .iter()
        .map(|hierarchy| (hierarchy, probe_hierarchy(&hierarchy.folder)))
        .collect();
    let working: Vec<_> = tried
        .iter()
        .filter(|(_, result)| result.is_ok())
        .map(|(hierarchy, _)| hierarchy.controllers.as_str())
        .collect();
    match tried.iter().find_map(|(_, result)| result.as_ref().err()) {
        Some(failure) if working.is_empty() => Err(failure.clone()),
        _ => Ok(working.join(" ")),
    }
}

pub(super) fn probe_v2() -> Result<String, ProbeFailure> {
    let hierarchies = mounted_hierarchies(true)?;
    let Some(hierarchy) = hierarchies.first() else {
        return Err(ProbeFailure::missing_file("a mounted cgroup v2 hierarchy"));
    };
    probe_hierarchy(&hierarchy.folder)?;
    let controllers = fs::read_to_string(hierarchy.folder.join("cgroup.controllers"))
        .step_context("cannot read cgroup.controllers")?;
    let controllers = controllers.trim();
    Ok(if controllers.is_empty() {
        "no cgroup controllers are available, so cgroups can only freeze and kill processes"
            .to_owned()
    } else {
        controllers.to_owned()
    })
}

/// Removes any cgroups that the probe process `pid` left behind, in every hierarchy.
pub(in crate::host::doctor) fn remove_probe_cgroups(pid: u32) {
    for v2 in [false, true] {
        for hierarchy in mounted_hierarchies(v2).unwrap_or_default() {
            let dir = probe_cgroup_path(&hierarchy.folder, pid);
            if dir.exists() {
                let _ = remove_cgroup(&dir);
            }
        }
    }
}

fn probe_cgroup_path(dir: &Path, pid: u32) -> PathBuf {
    dir.join(format!("{GROUP_PREFIX}{pid}"))
}

fn probe_hierarchy(dir: &Path) -> Result<(), ProbeFailure> {
    let group = probe_cgroup_path(dir, std::process::id());
    remove_stale_cgroups(dir);
    fs::create_dir(&group).step_context(&format!("cannot create a cgroup in {}", dir.display()))?;
    let joined = try_moving_process_into(&group);
    let removed = remove_cgroup(&group)
        .step_context(&format!("cannot remove the cgroup {}", group.display()));
    joined.and(removed)
}

fn remove_stale_cgroups(dir: &Path) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let pid = name
            .to_str()
            .and_then(|name| name.strip_prefix(GROUP_PREFIX))
            .and_then(|pid| pid.parse::<u32>().ok());
        if pid.is_some_and(|pid| !Path::new(&format!("/proc/{pid}")).exists()) {
            // No retry: removal fails if the cgroup is still in use.
            let _ = fs::remove_dir(entry.path());
        }
    }
}

/// Checks that a process can be moved into `cgroup`, using a temporary child. Creating the cgroup's
/// directory is not enough of a test, because only the move requires a delegated subtree.
fn try_moving_process_into(cgroup: &Path) -> Result<(), ProbeFailure> {
    let sleeper = process::spawn_sleeping_child()?;
    let joined = inherit_cpuset(cgroup)
        .and_then(|()| fs::write(cgroup.join("cgroup.procs"), sleeper.pid().to_string()))
        .step_context(&format!("cannot move a process into {}", cgroup.display()));
    let _ = kill(sleeper.pid(), Signal::SIGKILL);
    sleeper.wait()?;
    joined
}

/// Copies the parent's CPUs and memory nodes; a v1 cpuset accepts no process without them.
fn inherit_cpuset(group: &Path) -> std::io::Result<()> {
    for file in ["cpuset.cpus", "cpuset.mems"] {
        let (own, parent) = (group.join(file), group.with_file_name(file));
        if own.exists() && fs::read_to_string(&own)?.trim().is_empty() && parent.exists() {
            fs::write(own, fs::read_to_string(parent)?)?;
        }
    }
    Ok(())
}

fn remove_cgroup(group: &Path) -> std::io::Result<()> {
    let started = Instant::now();
    loop {
        match fs::remove_dir(group) {
            Err(error)
                if error.raw_os_error() == Some(Errno::EBUSY as i32)
                    && started.elapsed() < REMOVE_TIMEOUT =>
            {
                std::thread::yield_now()
            }
            other => return other,
        }
    }
}
