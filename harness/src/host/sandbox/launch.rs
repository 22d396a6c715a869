//! Launches a node in its own PID, mount, UTS and IPC namespaces, under a minimal init process.
//!
//! An ordinary daemon running as PID 1 would ignore SIGTERM and not reap orphans. Killing the init
//! process also kills the whole namespace, which makes `kill -9` of a multi-process node atomic.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::AsFd;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use anyhow::{Context, Result};
use nix::errno::Errno;
use nix::sched::CloneFlags;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use squall_nemeses::clock::LauncherTracer;

use super::container::ContainerSpec;
use super::disks::{DiskMountSpec, PendingDiskMount};
use super::enter::die_with_parent;
use super::mounts::{self, MountTreeSpec};
use super::programs::NodeProgramsSpec;
use super::sdk::{self, DetachedSdkDir};
use super::{runtime_dir, scratch, time, unconfined, user};
use crate::host::supervise::spawn_unblocked;
use crate::support::codec;

/// If a node's command sets this variable, it is the host name instead of the node's name.
pub(crate) const HOST_NAME_VARIABLE: &str = "SQUALL_HOSTNAME";

/// Everything needed to start one node, passed as a JSON command-line argument.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct LaunchSpec {
    /// The node's name, which is also its host name.
    pub node: String,
    /// Path of the node's network namespace.
    pub namespace: PathBuf,
    /// The run directory, which is read-only for the node except for `folder`.
    pub run_folder: PathBuf,
    /// The node's own, writable directory in the run directory.
    pub folder: PathBuf,
    /// Paths of the cgroup files that the node's init process writes to in order to join its
    /// cgroups.
    pub doors: Vec<PathBuf>,
    /// The node's program.
    pub command: NodeCommandLine,
    /// Host files and directories that the node needs to read. They are mounted at the same paths
    /// inside its mount namespace.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reachable: Vec<PathBuf>,
    /// How to mount the node's FUSE disk, if it has one.
    pub disk: Option<DiskMountSpec>,
    /// The node's clock settings, if the run has clock faults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock: Option<NodeClockSpec>,
}

/// Settings for a node whose clocks can be shifted.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct NodeClockSpec {
    /// Path of the shared-memory file through which clock faults set the node's wall clock.
    pub page: PathBuf,
    /// Offset of the node's monotonic and boot-time clocks from the host's, in seconds.
    pub monotonic_offset_s: u64,
}

/// A node's command line and environment. Nothing is inherited from the harness.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCommandLine {
    /// Absolute path of the program.
    pub program: PathBuf,
    /// Arguments, without the program name.
    pub args: Vec<String>,
    /// Environment variables, added to defaults for `PATH`, `HOME` and `LANG`.
    pub env: BTreeMap<String, String>,
}

impl NodeCommandLine {
    /// Returns a command that runs `program`, or the `squall` binary if it is `None`.
    pub(crate) fn from_program(program: Option<&Path>, args: Vec<String>) -> NodeCommandLine {
        let program = program.map_or_else(runtime_dir::squall, Path::to_path_buf);
        NodeCommandLine { program, args, env: BTreeMap::new() }
    }

    /// Returns the process that runs this command in the node of `launch`.
    pub(super) fn to_process(&self, launch: &LaunchSpec) -> Command {
        let dir = &launch.folder;
        let sdk_dir = sdk::dir_in_node(&launch.node);
        let assertions = sdk_dir.is_dir().then(|| sdk::variables(&sdk_dir));
        let mut process = Command::new(&self.program);
        process
            .args(&self.args)
            .env_clear()
            .env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
            .env("HOME", dir)
            .env("LANG", "C.UTF-8")
            .envs(scratch::with_temp_variables(&launch.node, &self.env))
            // These come last, or a service's own variables could divert its assertions.
            .envs(assertions.into_iter().flatten())
            .current_dir(dir)
            .stdin(Stdio::null());
        process
    }

    /// Returns the command line for display, without the environment.
    pub(crate) fn display_line(&self) -> String {
        if let Some(NodeProgramsSpec { programs, .. }) = NodeProgramsSpec::from_command(self) {
            let lines = programs.iter().map(|(name, it)| format!("{name}: {}", it.display_line()));
            return lines.collect::<Vec<_>>().join("\n");
        }
        if let Ok(Some(container)) = ContainerSpec::from_command(self) {
            return container.run.join(" ");
        }
        std::iter::once(self.program.display().to_string())
            .chain(self.args.iter().cloned())
            .collect::<Vec<_>>()
            .join(" ")
    }
}

impl LaunchSpec {
    pub(super) fn host_name(&self) -> &str {
        self.command.env.get(HOST_NAME_VARIABLE).unwrap_or(&self.node)
    }

    /// Returns the command that launches the node from inside the sandbox.
    ///
    /// The process prints `init PID` and then `started` once the node's program runs; exiting
    /// earlier is a harness failure. Its stderr carries the node's stdout and stderr, and its exit
    /// status is the node's.
    pub(crate) fn command(&self) -> Result<Command> {
        let mut command = Command::new(runtime_dir::squall());
        // Clear the environment: a node can read that of its PID 1, and the user's may contain
        // secrets.
        command.env_clear().arg("__launch").arg(codec::to_json(self));
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        Ok(command)
    }
}

/// Runs `squall __launch`: joins the node's network, creates its other namespaces, starts its init
/// process and propagates the exit status.
///
/// # Errors
/// The error names the step that failed, and appears in the node's log.
pub(crate) fn run_node_launcher(spec_json: &str) -> Result<i32> {
    if runtime_dir::is_in_unconfined_run() {
        return unconfined::node::launch(spec_json);
    }
    let launch: LaunchSpec =
        codec::from_json(spec_json).context("cannot parse the node's launch settings")?;
    let network = File::open(&launch.namespace)
        .with_context(|| format!("cannot open {}", launch.namespace.display()))?;
    nix::sched::setns(&network, CloneFlags::CLONE_NEWNET)
        .context("cannot join the node's network namespace")?;
    nix::sched::unshare(
        CloneFlags::CLONE_NEWNS
            | CloneFlags::CLONE_NEWPID
            | CloneFlags::CLONE_NEWUTS
            | CloneFlags::CLONE_NEWIPC,
    )
    .context("cannot create the node's namespaces")?;
    if let Some(clock) = launch.clock.as_ref().filter(|clock| clock.monotonic_offset_s > 0) {
        time::unshare_namespace().context("cannot create the node's time namespace")?;
        time::set_clock_offsets(clock.monotonic_offset_s)
            .context("cannot set the node's monotonic clock")?;
    }
    let mut init = start_init(spec_json, time::spawn)?;
    let ended = init.wait().context("cannot wait for the node's init process")?;
    Ok(shell_exit_code(ended))
}

/// Starts `squall __init` with `spawn`, and reports its PID.
pub(super) fn start_init(
    spec_json: &str,
    spawn: fn(&mut Command) -> std::io::Result<Child>,
) -> Result<Child> {
    let mut init = Command::new(runtime_dir::squall());
    init.arg("__init").arg(spec_json).stdin(Stdio::piped());
    let mut init = spawn(&mut init).context("cannot start the node's init process")?;
    report_status(&format!("init {}", init.id()))?;
    // Closing stdin lets init continue, which ensures that `started` follows `init PID`.
    drop(init.stdin.take());
    Ok(init)
}

/// Tells a node's init that a clean stop begins. Linux and its programs do not use this signal.
const STOP_NOTICE: Signal = Signal::SIGSTKFLT;

/// Makes the node with `init_pid` last until its last process has exited, instead of its first one.
pub(crate) fn announce_clean_stop(init_pid: u32) {
    // The node may have just exited.
    let _ = nix::sys::signal::kill(Pid::from_raw(init_pid.cast_signed()), STOP_NOTICE);
}

/// Runs `squall __init`, the node's PID 1: builds the mount tree, starts the node, reaps children
/// and forwards SIGTERM.
///
/// # Errors
/// The error names the step that failed.
pub(crate) fn run_node_init(spec_json: &str) -> Result<i32> {
    die_with_parent()?;
    let launch: LaunchSpec =
        codec::from_json(spec_json).context("cannot parse the node's launch settings")?;
    let signals = SigSet::from_iter([Signal::SIGTERM, Signal::SIGCHLD]);
    signals.thread_block().context("cannot block signals")?;
    let signals =
        SignalFd::with_flags(&signals, SfdFlags::SFD_CLOEXEC).context("cannot open a signalfd")?;
    let notice = SigSet::from(STOP_NOTICE);
    notice.thread_block().context("cannot block signals")?;
    let notice = SignalFd::with_flags(&notice, SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK)
        .context("cannot open a signalfd")?;
    if runtime_dir::is_in_unconfined_run() {
        unconfined::node::prepare_init(&launch)?;
    } else {
        isolate_node(&launch)?;
    }
    // Blocks until the launcher has reported this process's PID.
    std::io::stdin()
        .read_to_end(&mut Vec::new())
        .context("cannot wait for the node's launcher process")?;

    let log = std::io::stderr()
        .as_fd()
        .try_clone_to_owned()
        .context("cannot duplicate the log's file descriptor")?;
    let mut node = launch.command.to_process(&launch);
    node.stdout(log);
    let (node, tracer) = spawn_node(&mut node, launch.clock.as_ref())?;
    report_status("started")?;
    let node = Pid::from_raw(
        i32::try_from(node.id()).context("the process ID does not fit into 31 bits")?,
    );
    loop {
        if let Some(code) = reap_children(node, tracer.as_ref())? {
            if notice.read_signal().context("cannot read a signal")?.is_some() {
                // The end of init would kill the processes that are still shutting down.
                while squall_nemeses::with_descendants(&[std::process::id()]).len() > 1 {
                    std::thread::sleep(std::time::Duration::from_millis(5));
                    reap_children(node, tracer.as_ref())?;
                }
            }
            warn_if_daemonised(code);
            return Ok(code);
        }
        let signal = signals.read_signal().context("cannot read a signal")?;
        if signal.is_some_and(|signal| signal.ssi_signo == Signal::SIGTERM as u32) {
            // The node may have just died; the next iteration reaps it.
            let _ = nix::sys::signal::kill(node, Signal::SIGTERM);
        }
    }
}

/// Gives the node its cgroups, its host name, its mounts and its disk.
fn isolate_node(launch: &LaunchSpec) -> Result<()> {
    for procs_file in &launch.doors {
        // Writing 0 moves the calling process into the cgroup.
        std::fs::write(procs_file, "0")
            .with_context(|| format!("cannot join the cgroup at {}", procs_file.display()))?;
    }
    let host_name = launch.host_name();
    let container = ContainerSpec::from_command(&launch.command)?;
    nix::unistd::sethostname(host_name).context("cannot set the host name")?;
    let scratch_dirs = scratch::ensure_dirs(&launch.node)?;
    scratch::skip_pids_of_earlier_starts(&launch.node)?;
    let disk = launch
        .disk
        .as_ref()
        .map(PendingDiskMount::prepare)
        .transpose()
        .context("cannot prepare the node's FUSE disk")?;
    let files = [launch.command.program.clone()]
        .into_iter()
        .filter(|program| !program.starts_with("/run/squall"))
        .chain(launch.clock.iter().map(|clock| clock.page.clone()))
        .chain(launch.reachable.iter().cloned())
        // Remove duplicates: the system may list the program as reachable too.
        .collect::<BTreeSet<_>>();
    let files: Vec<PathBuf> = files.into_iter().collect();
    let sdk_dir = DetachedSdkDir::from_node(&launch.node)?;
    mounts::build_mount_tree(&MountTreeSpec {
        writable: Some(&launch.folder),
        squall: None,
        also_writable: container.as_ref().map_or(&[], |it| it.volumes_dir.as_slice()),
        files: &files,
        make_read_only: Some(&launch.run_folder),
        persistent_scratch: &scratch_dirs,
        minimal_dev: true,
    })?;
    sdk_dir.iter().try_for_each(DetachedSdkDir::attach)?;
    if let Some(home) = launch.command.env.get("HOME") {
        user::set_home(home)?;
    }
    let clock = launch.clock.as_ref().map(|clock| &*clock.page);
    match disk {
        Some(disk) => disk.mount(clock).context("cannot mount the node's FUSE disk")?,
        // The store also runs without interception; its log then has a warning.
        None => drop(squall_nemeses::syscalls::start_intercepting_syscalls(clock, false)),
    }
    // Let every user listen on ports below 1024, as Docker does. The setting belongs to the node's
    // network namespace. If it cannot be changed, a server that needs it reports the refusal.
    let _ = std::fs::write("/proc/sys/net/ipv4/ip_unprivileged_port_start", "0");
    mounts::protect_sysctls()?;
    if let Some(container) = container {
        container
            .mount_rootfs(host_name, clock)
            .context("cannot build the container's file system from the image")?;
    }
    Ok(())
}

/// Spawns the node's program, under the clock tracer if `clock` is set.
fn spawn_node(
    node: &mut Command,
    clock: Option<&NodeClockSpec>,
) -> Result<(Child, Option<LauncherTracer>)> {
    match clock {
        Some(clock) => {
            let (child, tracer) = squall_nemeses::clock::spawn(node, &clock.page, spawn_unblocked)?;
            Ok((child, Some(tracer)))
        }
        None => {
            let child = spawn_unblocked(node)
                .with_context(|| format!("cannot start {}", node.get_program().display()))?;
            Ok((child, None))
        }
    }
}

/// Warns in the node's log if its main process exited successfully but left other processes behind.
/// The server has daemonised, and will be killed when init exits.
fn warn_if_daemonised(code: i32) {
    let others =
        squall_nemeses::with_descendants(&[std::process::id()]).into_iter().filter_map(|pid| {
            let name = std::fs::read_to_string(format!("/proc/{pid}/comm")).ok()?;
            // Skip zombies, which have no `exe` link.
            std::fs::read_link(format!("/proc/{pid}/exe")).ok()?;
            (pid != std::process::id()).then(|| name.trim().to_owned())
        });
    let others: std::collections::BTreeSet<String> = others.collect();
    if code == 0 && !others.is_empty() {
        let _ = writeln!(
            std::io::stderr(),
            "squall: the node's main process exited with status 0 and left `{}` running in the \
             background; run the server in the foreground",
            Vec::from_iter(others).join("`, `")
        );
    }
}

/// Writes a status line to the harness on stdout.
fn report_status(line: &str) -> Result<()> {
    let mut status = std::io::stdout().lock();
    writeln!(status, "{line}")
        .and_then(|()| status.flush())
        .with_context(|| format!("cannot report `{line}` to the harness"))
}

/// Reaps dead children and resumes traced ones. Returns the node's exit code once it has exited.
fn reap_children(node: Pid, tracer: Option<&LauncherTracer>) -> Result<Option<i32>> {
    // `__WALL` is needed because the threads of a traced program are traced too.
    let flags = WaitPidFlag::WNOHANG | WaitPidFlag::__WALL;
    loop {
        match waitpid(None, Some(flags)) {
            Ok(WaitStatus::Exited(pid, code)) if pid == node => return Ok(Some(code)),
            Ok(WaitStatus::Signaled(pid, signal, _)) if pid == node => {
                return Ok(Some(128 + signal as i32));
            }
            Ok(WaitStatus::StillAlive) | Err(Errno::ECHILD) => return Ok(None),
            Ok(status) => {
                if let Some(Err(error)) = tracer.map(|tracer| tracer.handle_wait_status(&status)) {
                    // The process then runs on the real clock, which the clock check before the
                    // workload detects. The node need not be killed for that.
                    let _ = writeln!(std::io::stderr(), "squall: {error}");
                }
            }
            Err(Errno::EINTR) => {}
            Err(error) => return Err(error).context("reap"),
        }
    }
}

/// Returns a child's exit code, or 128 plus the signal number as shells do.
pub(crate) fn shell_exit_code(status: ExitStatus) -> i32 {
    status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0))
}

/// Describes a shell-style exit code (128 plus the number for a signal) for a report.
pub(crate) fn describe_exit(code: i32) -> String {
    match Signal::try_from(code - 128) {
        Ok(signal) => format!("signal {} ({})", code - 128, signal.as_str()),
        Err(_) => format!("exit status {code}"),
    }
}
