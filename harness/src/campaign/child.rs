//! One `squall run` as a child process.

use std::ffi::OsString;
use std::fs::File;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::supervise::{Ended, Signals, spawn_unblocked};

/// What a child is to run.
#[derive(Debug, Default)]
pub(crate) struct Order {
    /// Words after `squall run --supervised --out DIR`.
    pub(crate) words: Vec<OsString>,
    /// The plan it reads, if it is not drawn from the words.
    pub(crate) plan: Option<String>,
    /// A folder in which programs are looked for first.
    pub(crate) programs: Option<std::path::PathBuf>,
    /// Another build of Squall that makes the run; none: this one.
    pub(crate) squall: Option<std::path::PathBuf>,
    /// How much longer than planned it may take, as the nodes of a violation are held.
    pub(crate) holds: Duration,
    /// Where all goes that it says; none: to our own terminal.
    pub(crate) says: Option<File>,
}

/// A run that is going on. It ends with this process.
pub(crate) struct ChildRun(pub(super) Child);

impl ChildRun {
    /// Starts a run whose folder is made in `out`.
    ///
    /// # Errors
    /// If the process cannot be started, or does not take its plan.
    pub(crate) fn start(out: &Path, order: Order) -> Result<ChildRun> {
        let own = || std::path::PathBuf::from("/proc/self/exe");
        let mut command = Command::new(order.squall.unwrap_or_else(own));
        command
            .args(["run", "--supervised", "--out"])
            .arg(out)
            .args(order.words)
            .args(order.plan.is_some().then_some("--plan=-"))
            .stdin(if order.plan.is_some() { Stdio::piped() } else { Stdio::null() })
            // A group of its own: a terminal's ctrl-C reaches us alone and is passed on once.
            .process_group(0);
        if let Some(programs) = order.programs {
            let others = std::env::var_os("PATH").unwrap_or_default();
            let all = std::iter::once(programs).chain(std::env::split_paths(&others));
            command.env(
                "PATH",
                std::env::join_paths(all)
                    .context("cannot add the directory of the programs to PATH")?,
            );
        }
        if let Some(says) = order.says {
            command.stdout(Stdio::null()).stderr(says);
        }
        let mut child = spawn_unblocked(&mut command).context("cannot start a run")?;
        if let (Some(plan), Some(mut stdin)) = (order.plan, child.stdin.take()) {
            stdin
                .write_all(plan.as_bytes())
                .context("cannot send the plan to the run's process")?;
        }
        Ok(ChildRun(child))
    }

    /// Starts `squall shrink` with these words, which says all into a file.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub(crate) fn shrink(words: Vec<OsString>, says: File) -> Result<ChildRun> {
        let mut command = Command::new("/proc/self/exe");
        command
            .args(["shrink", "--supervised", "--jobs=1"])
            .args(words)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(says)
            .process_group(0);
        Ok(ChildRun(spawn_unblocked(&mut command).context("cannot start `squall shrink`")?))
    }

    /// How it ended, once it has.
    ///
    /// # Errors
    /// If waiting fails.
    pub(crate) fn ended(&mut self) -> Result<Option<ExitStatus>> {
        self.0.try_wait().context("cannot wait for a run to finish")
    }

    /// Asks it to end, and goes on.
    pub(crate) fn ask(&self) {
        ask_to_end(&self.0);
    }

    /// Asks it to end, and awaits that.
    pub(crate) fn end(&mut self) {
        ask_to_end(&self.0);
        let _ = self.0.wait();
    }

    /// Ends it at once, with all that it started.
    pub(crate) fn kill(&mut self) {
        // It may have ended this moment.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }

    /// Awaits its end. The first signal to us is passed on, the second kills it.
    ///
    /// # Errors
    /// If waiting fails.
    pub(crate) fn wait(&mut self, signals: &Signals) -> Result<Ended> {
        signals.wait_for(&mut self.0, |child| ask_to_end(child))
    }
}

fn ask_to_end(child: &Child) {
    // It may have ended this moment; then there is nothing to ask.
    let _ = kill(Pid::from_raw(child.id().cast_signed()), Signal::SIGTERM);
}
