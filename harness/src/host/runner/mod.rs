//! Runs the user's commands and outside tools (docs/cluster-file.md, "How commands run").
//!
//! - A command has finished when its own process exits, even if others still hold its pipes.
//! - [`TimeLimit`] says how long it may take, and [`ProcessPolicy`] what happens to its processes.
//! - Captured output is bounded.
//!
//! Each command leads a process group, so Ctrl-C reaches only Squall. No thread is started here,
//! because some callers must still enter namespaces.

mod capture;
pub(crate) mod reaper;
#[cfg(test)]
mod tests;

use std::io::{self, ErrorKind, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use nix::sys::signal::SigSet;
use nix::sys::wait::{Id, WaitPidFlag, waitid, waitpid};
use rustix::process::{Pid, Signal, WaitOptions, kill_process, kill_process_group, waitpgid};
use squall_nemeses::deadline::AdaptiveDeadline;
use tokio::process::{ChildStderr, ChildStdout};

use self::capture::BoundedOutput;
use crate::host::supervise::spawn_unblocked;
use crate::support::deadline::await_with_deadline;

/// The time limit of a tool that only answers a question.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(60);

/// The time limit of a tool that copies or downloads files.
pub(crate) const TRANSFER_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Bounds of the pause between two looks at a command, which is a tenth of the command's age.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// A shell that outlives Squall. It reads a process group, and kills that unless a second line
/// follows. Its descriptors 1 and 2 are the read ends of the command's output, which it then
/// discards, so that a surviving process neither blocks nor gets SIGPIPE.
const WATCHDOG: &str = "exec 3<&1 4<&2 >/dev/null 2>&1; read -r group && \
    { read -r done || kill -s KILL -- -$group; }; cat <&3 & cat <&4 &";

/// Process groups that may still have children of this process. As process 1 of a sandbox, Squall
/// also inherits the orphans of its commands.
static UNREAPED_GROUPS: Mutex<Vec<Pid>> = Mutex::new(Vec::new());

/// Decides when the processes of a command are killed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProcessPolicy {
    /// The process group is killed when the command exits or is dropped, or when Squall dies.
    /// [`reaper::with_reaper`] also ends the daemons that have left the group.
    KillGroup,
    /// The same until the command exits. Its background processes then stay, as they may be servers.
    KeepBackground,
    /// Only the time limit kills the command, so that it can heal a fault after Squall is gone.
    OutliveSquall,
    /// The process supervises a command inside a node, and SIGHUP asks it to kill that command.
    AskSupervisor,
}

/// How long a command may take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TimeLimit {
    pub(crate) duration: Duration,
    grows_under_load: bool,
}

impl TimeLimit {
    /// Returns exactly the limit that the user has set, or else `default`, which grows under load.
    pub(crate) fn new(set_by_user: Option<Duration>, default: Duration) -> TimeLimit {
        TimeLimit {
            duration: set_by_user.unwrap_or(default),
            grows_under_load: set_by_user.is_none(),
        }
    }

    /// Awaits `work`, or returns `None` at the limit. `deadline` knows which processes do the work.
    pub(crate) async fn apply<T>(
        self,
        deadline: impl FnOnce(Duration) -> AdaptiveDeadline,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        match self.grows_under_load {
            true => await_with_deadline(&deadline(self.duration), work).await,
            false => tokio::time::timeout(self.duration, work).await.ok(),
        }
    }
}

/// A command that has been started. Dropping it applies its [`ProcessPolicy`].
pub(crate) struct RunningCommand {
    /// For its PID and pipes. Wait with [`RunningCommand::poll`], which applies the policy.
    pub(crate) child: Child,
    pub(crate) stdout: BoundedOutput,
    pub(crate) stderr: BoundedOutput,
    policy: ProcessPolicy,
    watchdog: Option<Child>,
    started: Instant,
    status: Option<ExitStatus>,
}

impl RunningCommand {
    /// Starts a command whose input and output the caller has set up, and reads itself.
    pub(crate) fn spawn(command: &mut Command, policy: ProcessPolicy) -> io::Result<Self> {
        let watchdog = (!reaper::do_descendants_end_with_squall())
            .then(|| spawn_watchdog(Stdio::null(), Stdio::null()));
        RunningCommand::start(command, policy, watchdog.transpose()?, Default::default())
    }

    /// Starts a command, and captures its output.
    pub(crate) fn capture(
        command: &mut Command,
        stdin: Stdio,
        policy: ProcessPolicy,
    ) -> io::Result<Self> {
        let ((stdout, out_writer), (stderr, error_writer)) = (io::pipe()?, io::pipe()?);
        let watchdog = spawn_watchdog(stdout.try_clone()?.into(), stderr.try_clone()?.into())?;
        command.stdin(stdin).stdout(out_writer).stderr(error_writer);
        let pipes = [stdout, stderr].map(BoundedOutput::new);
        let running = RunningCommand::start(command, policy, Some(watchdog), pipes);
        // Close this process's write ends.
        command.stdout(Stdio::null()).stderr(Stdio::null());
        running
    }

    fn start(
        command: &mut Command,
        policy: ProcessPolicy,
        watchdog: Option<Child>,
        [stdout, stderr]: [BoundedOutput; 2],
    ) -> io::Result<Self> {
        let child = spawn_group_leader(command).inspect_err(|_| reap_groups(watchdog.as_ref()))?;
        let (started, status) = (Instant::now(), None);
        let running = RunningCommand { child, stdout, stderr, policy, watchdog, started, status };
        if matches!(policy, ProcessPolicy::KillGroup | ProcessPolicy::KeepBackground) {
            running.tell_watchdog(&format!("{}\n", running.child.id()));
        }
        Ok(running)
    }

    /// Takes the standard output and error of a command that was spawned with pipes for them.
    pub(crate) fn take_output(&mut self) -> io::Result<(ChildStdout, ChildStderr)> {
        let pipes = self.child.stdout.take().zip(self.child.stderr.take());
        let (stdout, stderr) = pipes.ok_or(ErrorKind::BrokenPipe)?;
        Ok((ChildStdout::from_std(stdout)?, ChildStderr::from_std(stderr)?))
    }

    fn tell_watchdog(&self, line: &str) {
        if let Some(mut input) = self.watchdog.as_ref().and_then(|it| it.stdin.as_ref()) {
            let _ = input.write_all(line.as_bytes());
        }
    }

    /// Reads pending output, and returns the exit status if the command has finished. Never blocks.
    pub(crate) fn poll(&mut self) -> io::Result<Option<ExitStatus>> {
        if self.status.is_none() {
            self.reap_orphans();
            self.status = self.child.try_wait()?;
            if self.status.is_some() && self.policy == ProcessPolicy::KillGroup {
                self.signal_group(Signal::KILL);
            }
            self.stdout.read_pending()?;
            self.stderr.read_pending()?;
            if self.status.is_some() {
                self.release_watchdog();
            }
        }
        Ok(self.status)
    }

    /// Reaps the dead processes of the group that Squall has inherited, but not the command itself.
    fn reap_orphans(&self) {
        let leader = nix::unistd::Pid::from_raw(self.child.id().cast_signed());
        let peek = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
        let dead = std::iter::from_fn(|| waitid(Id::PGid(leader), peek).ok()?.pid());
        dead.take_while(|pid| *pid != leader).for_each(|pid| _ = waitpid(pid, None));
    }

    fn release_watchdog(&mut self) {
        match self.stdout.is_open() || self.stderr.is_open() {
            // The first line stands for the group if the watchdog has got none.
            true => self.tell_watchdog("\n\n"),
            false => drop(self.watchdog.as_mut().map(Child::kill)),
        }
        reap_groups(self.watchdog.take().as_ref());
    }

    /// Returns how long to wait before the next [`RunningCommand::poll`].
    pub(crate) fn pause(&self) -> Duration {
        let is_flooded = self.stdout.was_full || self.stderr.was_full;
        if is_flooded {
            PAUSE_MIN
        } else {
            (self.started.elapsed() / 10).clamp(PAUSE_MIN, PAUSE_MAX)
        }
    }

    pub(crate) fn signal_group(&self, signal: Signal) {
        // The group may be empty by now.
        let _ = kill_process_group(Pid::from_child(&self.child), signal);
    }

    /// Kills the command and its process group, unless it has finished.
    pub(crate) fn kill(&mut self) {
        match (self.status, self.policy) {
            (Some(_), _) => {}
            (None, ProcessPolicy::AskSupervisor) => {
                let _ = kill_process(Pid::from_child(&self.child), Signal::HUP);
            }
            (None, _) => self.signal_group(Signal::KILL),
        }
    }

    /// Waits until the command has finished. Cancellation-safe.
    pub(crate) async fn wait(&mut self) -> io::Result<ExitStatus> {
        loop {
            match self.poll()? {
                Some(status) => return Ok(status),
                None => tokio::time::sleep(self.pause()).await,
            }
        }
    }

    /// Waits until the command has finished, or kills it at `limit` with [`ErrorKind::TimedOut`].
    pub(crate) async fn finish(&mut self, limit: TimeLimit) -> io::Result<ExitStatus> {
        let pid = Some(self.child.id());
        let deadline = |timeout| AdaptiveDeadline::for_new_process(timeout, pid);
        limit.apply(deadline, self.wait()).await.unwrap_or_else(|| self.time_out(limit.duration))
    }

    /// After the command has finished, waits until no background job holds its output.
    pub(crate) async fn wait_for_background_jobs(&self) {
        while self.stdout.is_open() || self.stderr.is_open() {
            tokio::time::sleep(self.pause()).await;
        }
    }

    /// Like [`RunningCommand::finish`], but blocks the thread. `timeout` grows under load.
    pub(crate) fn finish_blocking(&mut self, timeout: Duration) -> io::Result<ExitStatus> {
        self.finish_while(timeout, || Ok(()))
    }

    /// Like [`RunningCommand::finish_blocking`], but also ends with the first error of `check`.
    pub(crate) fn finish_while<E: From<io::Error>>(
        &mut self,
        timeout: Duration,
        mut check: impl FnMut() -> Result<(), E>,
    ) -> Result<ExitStatus, E> {
        let deadline = AdaptiveDeadline::for_new_process(timeout, Some(self.child.id()));
        loop {
            match self.poll()? {
                Some(status) => return Ok(status),
                None if deadline.is_over() => return Ok(self.time_out(timeout)?),
                None => check()?,
            }
            std::thread::sleep(self.pause());
        }
    }

    fn time_out(&mut self, limit: Duration) -> io::Result<ExitStatus> {
        self.poll()?.ok_or_else(|| {
            self.kill();
            let message = format!("did not finish within {} s", limit.as_secs_f32());
            io::Error::new(ErrorKind::TimedOut, message)
        })
    }
}

impl Drop for RunningCommand {
    fn drop(&mut self) {
        if self.policy != ProcessPolicy::OutliveSquall {
            // A command that has finished unnoticed may keep its background processes.
            let _ = self.poll();
            self.kill();
        }
        self.release_watchdog();
        reap_groups(Some(&self.child));
    }
}

/// Runs an outside tool without input, and returns all of its output.
///
/// # Errors
/// If the tool cannot start, prints too much, or exceeds `timeout`, which grows under load.
pub(crate) fn run_tool(command: &mut Command, timeout: Duration) -> io::Result<Output> {
    let mut running = RunningCommand::capture(command, Stdio::null(), ProcessPolicy::KillGroup)?;
    let name = command.get_program().display();
    let named = |error: io::Error| io::Error::new(error.kind(), format!("`{name}` {error}"));
    let status = running.finish_blocking(timeout).map_err(named)?;
    let stdout = running.stdout.complete_bytes().map_err(named)?.to_vec();
    Ok(Output { status, stdout, stderr: running.stderr.tail().into_bytes() })
}

/// Returns what `command` prints until it exits, or until it has had `timeout` to run.
pub(crate) fn output_within(mut command: Command, timeout: Duration) -> Option<String> {
    let mut running =
        RunningCommand::capture(&mut command, Stdio::null(), ProcessPolicy::KillGroup).ok()?;
    let _ = running.finish_blocking(timeout);
    Some(running.stdout.head())
}

fn spawn_group_leader(command: &mut Command) -> io::Result<Child> {
    command.process_group(0);
    // `spawn_unblocked` has to fork, which stalls a large process.
    let has_blocked_signals = SigSet::thread_get_mask()?.iter().next().is_some();
    if has_blocked_signals { spawn_unblocked(command) } else { command.spawn() }
}

fn spawn_watchdog(stdout: Stdio, stderr: Stdio) -> io::Result<Child> {
    let mut shell = Command::new("/bin/sh");
    // Without `PATH`, the shell looks for `cat` in the standard directories.
    shell.args(["-c", WATCHDOG]).env_clear().current_dir("/");
    spawn_group_leader(shell.stdin(Stdio::piped()).stdout(stdout).stderr(stderr))
}

/// Reaps the dead processes in the group of `leader`, and in the groups of earlier calls.
fn reap_groups(leader: Option<&Child>) {
    let mut groups = UNREAPED_GROUPS.lock().expect("no holder of this lock panics");
    groups.extend(leader.map(Pid::from_child));
    groups.retain(|group| {
        let mut results = std::iter::repeat_with(|| waitpgid(*group, WaitOptions::NOHANG));
        matches!(results.find(|it| !matches!(it, Ok(Some(_)))), Some(Ok(None)))
    });
}
