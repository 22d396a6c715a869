//! Spawns and controls `squall run` and `squall shrink` as child processes.

use std::ffi::OsString;
use std::fs::File;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::host::supervise::{ChildExit, SignalReceiver, spawn_unblocked};
use crate::plan::options::plan::peer_trial::pass_results_to_child;
use crate::support::server_url::credentials::pass_to_child;

/// The arguments and environment of a child `squall run`.
#[derive(Debug, Clone, Default)]
pub(crate) struct ChildRunSpec {
    /// Arguments to append to the child's command line, `squall run --supervised --out DIR`.
    pub(crate) args: Vec<OsString>,
    /// The test plan as JSON, sent to the child's stdin. If `None`, the child generates a plan from
    /// `args`.
    pub(crate) plan: Option<String>,
    /// A directory to prepend to `PATH`.
    pub(crate) programs_dir: Option<std::path::PathBuf>,
    /// Another Squall binary to run; `None` for the current executable.
    pub(crate) squall: Option<std::path::PathBuf>,
    /// How long the child may keep its nodes frozen for inspection after a violation. This is added
    /// to its time limit.
    pub(crate) freeze_time: Duration,
    /// File for the child's stderr, with stdout discarded; `None` to inherit both.
    pub(crate) log_file: Option<Arc<File>>,
}

/// A running child process of Squall, which exits when this process does.
pub(crate) struct ChildRun(pub(super) Child);

impl ChildRun {
    /// Spawns a run that creates its run directory in `out`.
    ///
    /// # Errors
    /// If the process cannot be spawned or the plan cannot be written to it.
    pub(crate) fn spawn(out: &Path, spec: ChildRunSpec) -> Result<ChildRun> {
        let own = || std::path::PathBuf::from("/proc/self/exe");
        let mut command = Command::new(spec.squall.unwrap_or_else(own));
        command
            .args(["run", "--supervised", "--out"])
            .arg(out)
            .args(spec.args)
            .args(spec.plan.is_some().then_some("--plan=-"))
            .stdin(if spec.plan.is_some() { Stdio::piped() } else { Stdio::null() })
            // A separate process group, so that ctrl-C reaches only the parent, which forwards it
            // once.
            .process_group(0);
        pass_to_child(&mut command);
        pass_results_to_child(&mut command);
        if let Some(programs) = spec.programs_dir {
            let others = std::env::var_os("PATH").unwrap_or_default();
            let all = std::iter::once(programs).chain(std::env::split_paths(&others));
            command.env(
                "PATH",
                std::env::join_paths(all)
                    .context("cannot add the directory of the programs to PATH")?,
            );
        }
        if let Some(log_file) = spec.log_file {
            command.stdout(Stdio::null()).stderr(log_file.try_clone()?);
        }
        let mut child = spawn_unblocked(&mut command).context("cannot start a run")?;
        if let (Some(plan), Some(mut stdin)) = (spec.plan, child.stdin.take()) {
            stdin
                .write_all(plan.as_bytes())
                .context("cannot send the plan to the run's process")?;
        }
        Ok(ChildRun(child))
    }

    /// Spawns `squall shrink` with `args`, writing its stderr to `log_file`.
    ///
    /// # Errors
    /// If the process cannot be spawned.
    pub(crate) fn spawn_shrink(args: Vec<OsString>, log_file: File) -> Result<ChildRun> {
        let mut command = Command::new("/proc/self/exe");
        command
            .args(["shrink", "--supervised", "--jobs=1"])
            .args(args)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log_file)
            .process_group(0);
        pass_to_child(&mut command);
        Ok(ChildRun(spawn_unblocked(&mut command).context("cannot start `squall shrink`")?))
    }

    /// Returns the child's exit status, or `None` if it is still running.
    ///
    /// # Errors
    /// If waiting fails.
    pub(crate) fn try_wait(&mut self) -> Result<Option<ExitStatus>> {
        self.0.try_wait().context("cannot wait for a run to finish")
    }

    /// Sends SIGTERM to the child without waiting for it.
    pub(crate) fn request_stop(&self) {
        send_sigterm(&self.0);
    }

    /// Kills the child with SIGKILL, which also ends the processes that it started, and reaps it.
    pub(crate) fn kill(&mut self) {
        // The child may have just exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }

    /// Waits for the child to exit. A first signal to this process is forwarded as SIGTERM, and a
    /// second one kills the child.
    ///
    /// # Errors
    /// If waiting fails.
    pub(crate) fn wait(&mut self, signals: &SignalReceiver) -> Result<ChildExit> {
        signals.wait_for(&mut self.0, |child| send_sigterm(child))
    }
}

fn send_sigterm(child: &Child) {
    // Ignore the error: the child may have just exited.
    let _ = kill(Pid::from_raw(child.id().cast_signed()), Signal::SIGTERM);
}
