//! Waits for a child process while turning termination signals into an orderly stop.

use std::io;
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout};
use nix::sys::signal::{SigHandler, SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};

/// Time a child gets to stop before it is killed. It exceeds the timeouts of a run's shutdown (5 s
/// for a probe, 1 s for an operation, 2 s for the nodes).
const STOP_GRACE: Duration = Duration::from_secs(15);

/// Receives this process's signals through a `signalfd`. Must be created before any thread starts.
pub(crate) struct SignalReceiver(SignalFd);

/// How a child process exited.
pub(crate) struct ChildExit {
    /// The child's exit status.
    pub status: ExitStatus,
    /// Whether the child was asked to stop because of a signal.
    pub interrupted: bool,
}

impl SignalReceiver {
    /// Blocks SIGINT, SIGTERM, SIGHUP and SIGCHLD so that they can be read instead. An ignored
    /// SIGHUP (`nohup`) stays ignored. Also blocks SIGXFSZ, so that exceeding a file size limit is
    /// an error rather than fatal. Start children with [`spawn_unblocked`].
    ///
    /// # Errors
    /// If the signal mask cannot be set or the `signalfd` cannot be opened.
    pub(crate) fn install() -> Result<SignalReceiver> {
        let mut watched = SigSet::from_iter([Signal::SIGINT, Signal::SIGTERM, Signal::SIGCHLD]);
        if !is_ignored(Signal::SIGHUP) {
            watched.add(Signal::SIGHUP);
        }
        let mut blocked = watched;
        blocked.add(Signal::SIGXFSZ);
        blocked.thread_block().context("cannot block signals")?;
        Ok(SignalReceiver(
            SignalFd::with_flags(&watched, SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK)
                .context("cannot open a signalfd")?,
        ))
    }

    /// Waits for `child` to exit. The first termination signal calls `request_stop`. A second
    /// signal, or the end of a grace period, kills the child.
    ///
    /// # Errors
    /// If waiting for or killing the child fails.
    pub(crate) fn wait_for(
        &self,
        child: &mut Child,
        mut request_stop: impl FnMut(&mut Child),
    ) -> Result<ChildExit> {
        let mut requested_at: Option<Instant> = None;
        loop {
            if let Some(status) = child.try_wait().context("cannot wait for the child process")? {
                return Ok(ChildExit { status, interrupted: requested_at.is_some() });
            }
            if requested_at.is_some_and(|at| at.elapsed() > STOP_GRACE) {
                child.kill().context("cannot kill the child process")?;
            }
            for _ in 0..self.wait()? {
                match requested_at {
                    None => {
                        requested_at = Some(Instant::now());
                        request_stop(child);
                    }
                    Some(_) => child.kill().context("cannot kill the child process")?,
                }
            }
        }
    }

    /// Waits up to 500 ms for a signal, and returns the number of termination signals received.
    ///
    /// # Errors
    /// If polling or reading the signals fails.
    pub(crate) fn wait(&self) -> Result<usize> {
        let mut polled = [PollFd::new(self.0.as_fd(), PollFlags::POLLIN)];
        match nix::poll::poll(&mut polled, PollTimeout::from(500u16)) {
            Ok(_) | Err(Errno::EINTR) => {}
            Err(error) => return Err(error).context("cannot wait for a signal"),
        }
        self.drain_termination_signals()
    }

    /// Returns the number of termination signals received since the last call, without blocking.
    ///
    /// # Errors
    /// If the signals cannot be read.
    pub(crate) fn drain_termination_signals(&self) -> Result<usize> {
        let mut n_requests = 0;
        while let Some(signal) = self.0.read_signal().context("cannot read a signal")? {
            n_requests += usize::from(signal.ssi_signo != Signal::SIGCHLD as u32);
        }
        Ok(n_requests)
    }
}

/// Spawns a child with an empty signal mask. The mask is inherited, and a program with SIGTERM
/// blocked could not shut down cleanly.
///
/// Only the child's mask changes, so a signal that the caller has not read yet stays pending.
///
/// # Errors
/// The same as for [`Command::spawn`].
#[allow(unsafe_code, reason = "the standard library has no other way to set a child's signal mask")]
pub(crate) fn spawn_unblocked(command: &mut Command) -> io::Result<Child> {
    // SAFETY: `sigemptyset` and `pthread_sigmask` are async-signal-safe, and nothing is allocated.
    unsafe { command.pre_exec(|| Ok(SigSet::empty().thread_set_mask()?)) };
    command.spawn()
}

/// Undoes an ignored SIGCHLD that this process has inherited. The kernel would discard the exit
/// status of every child.
#[allow(unsafe_code, reason = "signal(2) has no safe wrapper")]
pub(crate) fn keep_exit_statuses() {
    // SAFETY: this installs no handler.
    let _ = unsafe { nix::sys::signal::signal(Signal::SIGCHLD, SigHandler::SigDfl) };
}

/// Returns whether this process ignores `signal` (`SigIgn` in proc(5)).
fn is_ignored(signal: Signal) -> bool {
    let status = procfs::process::Process::myself().and_then(|it| it.status());
    status.is_ok_and(|status| status.sigign >> (signal as u32 - 1) & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pending_signal_survives_the_start_of_a_child() {
        let signals = SignalReceiver::install().unwrap();
        nix::sys::signal::raise(Signal::SIGTERM).unwrap();
        let mut command = Command::new("grep");
        command.args(["-q", "^SigBlk:.0*$", "/proc/self/status"]);
        assert!(spawn_unblocked(&mut command).unwrap().wait().unwrap().success());
        assert_eq!(signals.drain_termination_signals().unwrap(), 1);
    }
}
