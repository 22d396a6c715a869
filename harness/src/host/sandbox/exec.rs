//! Runs a command inside a running node, as `docker exec` does.
//!
//! `squall __exec` joins the node's namespaces, and starts the command with the node's environment,
//! user and working directory. It must outlive the command: a node cannot end while it contains a
//! process that no parent has reaped. It is therefore never killed, but asked to kill the command.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use nix::sched::CloneFlags;
use nix::sys::signal::{SigSet, Signal, killpg};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use squall_checker::escape::printable;

use super::container::{ContainerSpec, ROOT_DIR, relative_to_root};
use super::launch::{LaunchSpec, NodeCommandLine, describe_exit, shell_exit_code};
use super::mounts::{attach_dir, clone_mount_tree};
use super::user::UserTask;
use super::{runtime_dir, sdk, unconfined};
use crate::host::runner::{ProcessPolicy, RunningCommand, TimeLimit};
use crate::host::supervise::spawn_unblocked;
use crate::support::codec;
use crate::support::command_line::shell_quote;
use crate::support::secrets::hide;

/// Holds the PID of the init process of each running node.
const RUNNING_DIR: &str = "running";

/// The signal that makes `squall __exec` kill its command.
const KILL_REQUEST: Signal = Signal::SIGHUP;

/// The exit code with which shells report a program that they cannot start.
const CANNOT_START: i32 = 127;

/// Length of the command and of its output in a message, in characters.
const SHOWN_CHARS_MAX: usize = 200;

/// A command to run inside a node, passed as a JSON command-line argument.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct ExecSpec {
    pub(crate) node: String,
    /// The program and its arguments.
    pub(crate) words: Vec<String>,
    /// Replaces the user of the node's container.
    pub(crate) user: Option<String>,
    /// The directory of the command's assertion file, instead of that of the node.
    pub(crate) sdk_dir: Option<PathBuf>,
    /// Further environment variables.
    pub(crate) env: Vec<(String, String)>,
    /// Whether the command's background processes may outlive it.
    pub(crate) keeps_background: bool,
}

/// Makes a node available to [`ExecSpec`] until [`unregister_node`].
pub(crate) fn register_node(node: &str, init_pid: u32) -> Result<()> {
    let dir = runtime_dir::path(RUNNING_DIR);
    fs::create_dir_all(&dir)
        .and_then(|()| fs::write(dir.join(node), init_pid.to_string()))
        .context("cannot record that the node is running")
}

/// Returns a node's init process and its argument. No file has that, as it can contain secrets.
fn find_running_node(node: &str) -> Option<(u32, LaunchSpec)> {
    let pid = fs::read_to_string(runtime_dir::path(RUNNING_DIR).join(node)).ok()?.parse().ok()?;
    let arguments = fs::read_to_string(format!("/proc/{pid}/cmdline")).ok()?;
    Some((pid, codec::from_json(arguments.split('\0').nth(2)?).ok()?))
}

pub(crate) fn unregister_node(node: &str) {
    let _ = fs::remove_file(runtime_dir::path(RUNNING_DIR).join(node));
}

/// Returns the path at which the harness sees the root directory of a node's container.
pub(crate) fn container_root(init_pid: u32) -> PathBuf {
    format!("/proc/{init_pid}/root{ROOT_DIR}").into()
}

impl ExecSpec {
    pub(crate) fn new(node: &str, words: Vec<String>) -> ExecSpec {
        ExecSpec { node: node.to_owned(), words, ..ExecSpec::default() }
    }

    /// Returns the `squall __exec` for this command. It forwards SIGTERM and the exit code.
    pub(crate) fn to_command(&self) -> Command {
        let mut command = Command::new(runtime_dir::squall());
        command.env_clear().arg("__exec").arg(codec::to_json(self));
        command
    }

    /// Runs the command. The error names it, and says how it ended.
    pub(crate) async fn run(&self, limit: TimeLimit) -> Result<(), String> {
        let shown = printable(&hide(&self.words.join(" ")), SHOWN_CHARS_MAX).to_string();
        let (command, policy) = (&mut self.to_command(), ProcessPolicy::AskSupervisor);
        let mut running = RunningCommand::capture(command, Stdio::null(), policy)
            .map_err(|error| format!("`{shown}` cannot start: {error}"))?;
        let ending = match running.finish(limit).await {
            Ok(status) if status.success() => return Ok(()),
            Ok(status) => format!("ended with {}", describe_exit(shell_exit_code(status))),
            Err(error) => error.to_string(),
        };
        let text = format!("{}\n{}", running.stdout.tail(), running.stderr.tail());
        Err(match text.lines().rfind(|line| !line.trim().is_empty()) {
            Some(last) => {
                format!("`{shown}` {ending}: {}", printable(&hide(last), SHOWN_CHARS_MAX))
            }
            None => format!("`{shown}` {ending}"),
        })
    }

    /// Returns the node's start command, with this command in place of its program.
    fn command_line(&self, node: &LaunchSpec) -> Result<NodeCommandLine> {
        let mut env = node.command.env.clone();
        env.extend(self.env.clone());
        let Some(mut container) = ContainerSpec::from_command(&node.command)? else {
            let run = self.words.iter().map(|word| shell_quote(word)).collect::<Vec<_>>().join(" ");
            let task = UserTask { run, folder: env.get("HOME").map(PathBuf::from), first: None };
            let (program, args) = task.program_and_args();
            return Ok(NodeCommandLine { program, args, env });
        };
        container.user = self.user.clone().unwrap_or(container.user);
        (container.run, container.is_stdin_open) = (self.words.clone(), false);
        Ok(container.to_command(env))
    }

    fn join_node(&self, init_pid: u32) -> Result<()> {
        let sdk_dir = self.sdk_dir.as_deref().map(clone_mount_tree).transpose()?;
        // Open all first, because the node's `/proc` has other PIDs.
        let open = |name| File::open(format!("/proc/{init_pid}/ns/{name}"));
        for namespace in ["ipc", "uts", "net", "pid", "mnt"].map(open) {
            nix::sched::setns(namespace?, CloneFlags::empty())?;
        }
        if let Some(dir) = sdk_dir {
            nix::sched::unshare(CloneFlags::CLONE_NEWNS)?;
            attach_dir(&dir, &Path::new(ROOT_DIR).join(relative_to_root(sdk::OWN_DIR)))?;
        }
        Ok(())
    }

    fn supervise(&self) -> Result<i32> {
        let signals = SigSet::from_iter([Signal::SIGTERM, KILL_REQUEST, Signal::SIGCHLD]);
        signals.thread_block().context("cannot block signals")?;
        let (init_pid, node) = find_running_node(&self.node).context("the node is not running")?;
        if runtime_dir::is_in_unconfined_run() {
            unconfined::node::attach_to_node(&node, None)?;
        } else {
            self.join_node(init_pid).context("cannot enter the node")?;
        }
        let mut command = self.command_line(&node)?.to_process(&node);
        let mut child =
            spawn_unblocked(command.process_group(0)).context("cannot start a process")?;
        let group = Pid::from_raw(i32::try_from(child.id())?);
        loop {
            if let Some(status) = child.try_wait()? {
                let _ = killpg(group, (!self.keeps_background).then_some(Signal::SIGKILL));
                return Ok(shell_exit_code(status));
            }
            match signals.wait()? {
                Signal::SIGTERM => drop(killpg(group, Signal::SIGTERM)),
                KILL_REQUEST => {
                    // The command may have left its group.
                    let _ = (killpg(group, Signal::SIGKILL), child.kill());
                }
                _ => {}
            }
        }
    }
}

/// Runs `squall __exec`, and returns the command's exit code.
pub(crate) fn run_exec(spec: &str) -> i32 {
    let spec = codec::from_json::<ExecSpec>(spec).context("cannot parse the command");
    spec.and_then(|spec| spec.supervise()).unwrap_or_else(report_start_failure)
}

/// Prints why a program cannot start, and returns the exit code for that.
pub(super) fn report_start_failure(error: anyhow::Error) -> i32 {
    let _ = writeln!(std::io::stderr(), "squall: {error:#}");
    CANNOT_START
}
