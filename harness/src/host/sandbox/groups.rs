//! Manages a run's cgroups, which have to be created on the host because they cannot be private to
//! a namespace.
//!
//! `/sys` is read-only in the sandbox, and cgroups must be removed explicitly. A separate keeper
//! process therefore creates them before the sandbox starts, reports their paths, and removes them
//! when the main process exits or is killed. The keeper has no parent death signal. If it is killed
//! too, the next run that uses cgroups cleans up.
//!
//! No cgroups are created unless a fault needs them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use serde::{Deserialize, Serialize};
use squall_checker::sorting;
use squall_nemeses::limits::{CgroupController, NodeCgroup, RunCgroups, load};

use super::mounts::SQUALL_PATH;
use crate::host::supervise::spawn_unblocked;
use crate::support::codec;
use crate::support::parse::fault::fault_info;

/// Timeout for a dead sandbox's cgroups to become empty, which takes about 100 ms under load.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(20);

/// Host resources that the parent process provides to the sandbox, passed as a JSON argument.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct HostResources {
    /// The run's cgroups.
    pub groups: RunCgroups,
    /// Fault kinds that this machine cannot inject, with reasons. The schedule runs without them.
    pub left_out: BTreeMap<String, String>,
    /// The reason why FUSE disks are unavailable; `None` if they work or the plan does not need
    /// them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_disks: Option<String>,
}

impl HostResources {
    /// Returns the cgroup directories, which must be writable in the sandbox.
    pub(crate) fn cgroup_dirs(&self) -> Vec<PathBuf> {
        self.groups.folders.values().map(|dir| dir.path.clone()).collect()
    }
}

/// Handle to the process that creates and removes a run's cgroups.
pub(crate) struct CgroupManagerProcess {
    child: Child,
    /// The process's stdin. Closing it makes the process remove the cgroups.
    lifeline: ChildStdin,
    resources: HostResources,
}

impl CgroupManagerProcess {
    /// Starts the process, or returns `None` if none of `fault_kinds` needs a cgroup.
    ///
    /// # Errors
    /// If the process cannot be started or does not respond. Unavailable cgroups are not an error;
    /// see [`CgroupManagerProcess::host_resources`].
    pub(crate) fn start(
        fault_kinds: &BTreeSet<&str>,
        run_name: &str,
    ) -> Result<Option<CgroupManagerProcess>> {
        let needed: BTreeMap<&str, CgroupController> = sorting::collect_map(
            fault_kinds.iter().filter_map(|&kind| Some((kind, required_controller(kind)?))),
        );
        if needed.is_empty() {
            return Ok(None);
        }
        let mut command = Command::new("/proc/self/exe");
        command
            .args(["__groups", run_name])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            // Use a separate process group, so that Ctrl-C does not end the keeper before the
            // sandbox.
            .process_group(0);
        let mut child = spawn_unblocked(&mut command)
            .context("cannot start the process that manages the run's cgroups")?;
        let lifeline = child.stdin.take().expect("stdin is piped");
        let mut json = String::new();
        BufReader::new(child.stdout.take().expect("stdout is piped"))
            .read_line(&mut json)
            .context("cannot read the response of the process that manages the run's cgroups")?;
        let groups: RunCgroups = codec::from_json(&json).map_err(|_| {
            anyhow!("the process that manages the run's cgroups exited unexpectedly")
        })?;
        let refused = |(kind, controller): (&str, CgroupController)| {
            let why = groups.refused.get(&controller)?;
            Some((
                kind.to_owned(),
                format!(
                    "cannot limit {} with a cgroup: {why}; run `squall doctor` for details",
                    controller.name()
                ),
            ))
        };
        let left_out = needed.into_iter().filter_map(refused).collect();
        Ok(Some(CgroupManagerProcess {
            child,
            lifeline,
            resources: HostResources { groups, left_out, no_disks: None },
        }))
    }

    /// Returns the cgroups that were created, and the fault kinds that must be skipped for lack of
    /// a cgroup.
    pub(crate) fn host_resources(&self) -> &HostResources {
        &self.resources
    }

    /// Removes the cgroups, which must be empty by now, and waits for the keeper to exit.
    ///
    /// # Errors
    /// If a cgroup could not be removed.
    pub(crate) fn end(mut self) -> Result<()> {
        drop(self.lifeline);
        let status = self
            .child
            .wait()
            .context("cannot wait for the process that manages the run's cgroups")?;
        if !status.success() {
            bail!(
                "cannot remove this run's cgroups; the next run that uses cgroups will remove them"
            );
        }
        Ok(())
    }
}

/// Returns the cgroup controller that a fault kind needs, if any.
fn required_controller(kind: &str) -> Option<CgroupController> {
    fault_info(kind).ok()?.controller()
}

/// Runs `squall __groups RUN`, the helper process that creates a run's cgroups and removes them
/// when its parent exits or closes the pipe.
///
/// # Errors
/// If the cgroup hierarchy cannot be found or the cgroups cannot be removed.
pub(crate) fn run_keeper(run_name: &str) -> Result<i32> {
    let groups = RunCgroups::create(run_name).context("cannot locate the cgroup hierarchy")?;
    let json = codec::to_json(&groups);
    let mut stdout = std::io::stdout().lock();
    // If the parent is already gone, the read below returns at once.
    let _ = writeln!(stdout, "{json}").and_then(|()| stdout.flush());
    // Blocks until the parent closes the pipe or dies.
    let _ = std::io::stdin().read_to_end(&mut Vec::new());
    groups.remove(REMOVE_TIMEOUT)?;
    Ok(0)
}

/// Returns a command that spins in a node's cgroup and prints the CPU time it got, in microseconds.
pub(crate) fn cpu_burner_command(group: &NodeCgroup) -> Command {
    let mut command = Command::new(SQUALL_PATH);
    command.env_clear().arg("__burn").args(group.procs_files());
    command
}

/// Returns a command that allocates memory in a node's cgroup until it is killed.
pub(crate) fn memory_hog_command(group: &NodeCgroup, bytes: u64) -> Command {
    let mut command = Command::new(SQUALL_PATH);
    command.env_clear().arg("__hog").arg(bytes.to_string()).args(group.procs_files());
    command
}

/// Runs the CPU burner (`squall __burn`) and returns the CPU time it got, in microseconds.
///
/// # Errors
/// If the process cannot join the cgroup.
pub(crate) fn run_cpu_burner(procs_files: &[PathBuf]) -> Result<u64> {
    let got = load::burn_cpu(procs_files, load::BURN_DURATION)?;
    Ok(u64::try_from(got.as_micros()).unwrap_or(u64::MAX))
}
