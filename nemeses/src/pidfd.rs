//! Refers to processes by pidfd (`man 2 pidfd_open`), so that a signal cannot reach an unrelated
//! process that reused a PID.

use std::os::fd::{AsFd, OwnedFd};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use crate::{Error, Result};

/// A handle that keeps referring to the same process, even after it exits.
#[derive(Debug)]
pub(crate) struct Pidfd {
    fd: OwnedFd,
    pid: u32,
}

impl Pidfd {
    /// Opens the process `pid`, or returns `None` if it does not exist.
    pub(crate) fn open(pid: u32) -> Result<Option<Pidfd>> {
        let Some(raw) = i32::try_from(pid).ok().and_then(Pid::from_raw) else {
            return Ok(None);
        };
        match pidfd_open(raw, PidfdFlags::empty()) {
            Ok(fd) => Ok(Some(Pidfd { fd, pid })),
            // `EINVAL` means that the ID belongs to a thread that is not a thread-group leader.
            Err(rustix::io::Errno::SRCH | rustix::io::Errno::INVAL) => Ok(None),
            Err(error) => Err(Error::wrap_os_error(format!("open process {pid}"))(error)),
        }
    }

    /// Sends a signal; returns `false` if the process has already exited.
    pub(crate) fn signal(&self, signal: Signal) -> Result<bool> {
        match pidfd_send_signal(&self.fd, signal) {
            Ok(()) => Ok(true),
            Err(rustix::io::Errno::SRCH) => Ok(false),
            Err(error) => {
                Err(Error::wrap_os_error(format!("send {signal:?} to process {}", self.pid))(error))
            }
        }
    }

    /// Waits for the process to exit, reaped or not; returns `false` on timeout.
    pub(crate) fn wait_until_dead(&self, timeout: Duration) -> Result<bool> {
        wait_until_readable(&self.fd, Instant::now() + timeout)
            .map_err(Error::wrap_os_error(format!("wait for process {}", self.pid)))
    }
}

/// Waits until `fd` is readable; returns `false` if `deadline` passes first.
pub(crate) fn wait_until_readable(fd: &impl AsFd, deadline: Instant) -> std::io::Result<bool> {
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        let left = Timespec {
            tv_sec: i64::try_from(left.as_secs()).unwrap_or(i64::MAX),
            tv_nsec: left.subsec_nanos().into(),
        };
        match poll(&mut [PollFd::new(fd, PollFlags::IN)], Some(&left)) {
            Ok(ready) => return Ok(ready > 0),
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
}
