//! Runs the `hold` command of a fault, which lasts as long as the command receives a heartbeat.
//!
//! The command is never killed because Squall exits: it sees the end of its input, and heals.

use std::io::{self, Write};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use squall_nemeses::deadline::AdaptiveDeadline;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::host::runner::{ProcessPolicy, RunningCommand};
use crate::stores::cluster_file::probe::quote_error_line;

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

const POLL_INTERVAL: Duration = Duration::from_millis(3);

/// A running `hold` command. Dropping it heals the fault, without waiting for that.
pub(crate) struct HeldCommand {
    /// Names the command and its host in messages.
    name: String,
    running: Arc<Mutex<RunningCommand>>,
    /// The task that owns the command's input, and keeps reading its output.
    heartbeat: JoinSet<()>,
    /// The time limit for beginning, and that for healing.
    limit: Duration,
}

fn lock(running: &Mutex<RunningCommand>) -> MutexGuard<'_, RunningCommand> {
    running.lock().expect("no holder of this lock panics")
}

impl HeldCommand {
    pub(in crate::stores::cluster_file) fn spawn(
        name: String,
        mut shell: Command,
        limit: Duration,
    ) -> io::Result<Self> {
        let (reader, mut input) = io::pipe()?;
        rustix::io::ioctl_fionbio(&input, true)?;
        let running =
            RunningCommand::capture(&mut shell, Stdio::from(reader), ProcessPolicy::OutliveSquall)?;
        let (running, mut heartbeat) = (Arc::new(Mutex::new(running)), JoinSet::new());
        let (shared, mut next_beat) = (Arc::clone(&running), Instant::now());
        heartbeat.spawn(async move {
            while lock(&shared).poll().is_ok_and(|status| status.is_none()) {
                if Instant::now() >= next_beat {
                    next_beat = Instant::now() + HEARTBEAT_INTERVAL;
                    // The command need not read its input.
                    let _ = input.write(b"\n");
                }
                let pause = lock(&shared).pause();
                sleep(pause).await;
            }
        });
        Ok(HeldCommand { name, running, heartbeat, limit })
    }

    /// Waits until the command has exited or `is_done`. Returns `false` at the time limit.
    async fn wait_for(&mut self, is_done: fn(&RunningCommand) -> bool) -> bool {
        let pid = lock(&self.running).child.id();
        let deadline = AdaptiveDeadline::for_new_process(self.limit, Some(pid));
        while self.confirm_running().is_ok() && !is_done(&lock(&self.running)) {
            if deadline.is_over() {
                return false;
            }
            sleep(POLL_INTERVAL).await;
        }
        true
    }

    /// Waits for the command's first line, with which it says that the fault has begun.
    pub(crate) async fn wait_until_begun(&mut self) -> Result<(), String> {
        match self.wait_for(|running| running.stdout.tail().contains('\n')).await {
            true => self.confirm_running(),
            false => {
                Err(format!("{} printed no line within {} s", self.name, self.limit.as_secs()))
            }
        }
    }

    /// Fails if the command has exited, although the fault is not over.
    pub(crate) fn confirm_running(&mut self) -> Result<(), String> {
        self.status()?.map_or(Ok(()), |status| Err(self.describe_exit("ended early", status)))
    }

    fn status(&self) -> Result<Option<ExitStatus>, String> {
        lock(&self.running)
            .poll()
            .map_err(|error| format!("cannot wait for {}: {error}", self.name))
    }

    /// Closes the command's input, which tells it to heal. Returns `false` if it had already exited.
    pub(crate) fn release(&mut self) -> bool {
        let is_running = self.confirm_running().is_ok();
        self.heartbeat.abort_all();
        is_running
    }

    /// Waits until a released command has exited with 0.
    pub(crate) async fn wait_until_healed(&mut self) -> Result<(), String> {
        self.wait_for(|_| false).await;
        match self.status()? {
            Some(status) if status.success() => Ok(()),
            Some(status) => Err(self.describe_exit("failed", status)),
            None => {
                lock(&self.running).kill();
                let seconds = self.limit.as_secs();
                Err(format!("{} still ran {seconds} s after the end of its input", self.name))
            }
        }
    }

    fn describe_exit(&self, what: &str, status: ExitStatus) -> String {
        let quote = quote_error_line(&[&lock(&self.running).stderr.tail()]);
        format!("{} {what} with {status}{quote}", self.name)
    }
}
