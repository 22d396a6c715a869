//! Refers to processes by pidfd (`man 2 pidfd_open`), so that a signal cannot reach an unrelated
//! process that reused a PID. Kernels without pidfds, such as gVisor, get the plain PID.

use std::os::fd::{AsFd, OwnedFd};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{
    Pid, PidfdFlags, Signal, kill_process, pidfd_open, pidfd_send_signal, test_kill_process,
};

use crate::process_table::live_thread_states;
use crate::{Error, Result};

/// A handle that keeps referring to the same process, even after it exits.
#[derive(Debug)]
pub(crate) struct Pidfd {
    fd: Option<OwnedFd>,
    pid: Pid,
}

impl Pidfd {
    /// Opens the process `pid`, or returns `None` if it does not exist.
    pub(crate) fn open(pid: u32) -> Result<Option<Pidfd>> {
        let Some(raw) = i32::try_from(pid).ok().and_then(Pid::from_raw) else {
            return Ok(None);
        };
        match pidfd_open(raw, PidfdFlags::empty()) {
            Ok(fd) => Ok(Some(Pidfd { fd: Some(fd), pid: raw })),
            // Old seccomp profiles answer unknown calls with `EPERM`.
            Err(rustix::io::Errno::NOSYS | rustix::io::Errno::PERM) => {
                Ok(test_kill_process(raw).is_ok().then_some(Pidfd { fd: None, pid: raw }))
            }
            // `EINVAL` means that the ID belongs to a thread that is not a thread-group leader.
            Err(rustix::io::Errno::SRCH | rustix::io::Errno::INVAL) => Ok(None),
            Err(error) => Err(Error::wrap_os_error(format!("open process {pid}"))(error)),
        }
    }

    /// Sends a signal; returns `false` if the process has already exited.
    pub(crate) fn signal(&self, signal: Signal) -> Result<bool> {
        let sent = match &self.fd {
            Some(fd) => pidfd_send_signal(fd, signal),
            None => kill_process(self.pid, signal),
        };
        match sent {
            Ok(()) => Ok(true),
            Err(rustix::io::Errno::SRCH) => Ok(false),
            Err(error) => {
                Err(Error::wrap_os_error(format!("send {signal:?} to process {}", self.pid))(error))
            }
        }
    }

    /// Sends a signal to the thread `tid`, unless it has exited or belongs to another process.
    #[allow(unsafe_code, reason = "neither nix nor rustix wraps tgkill(2)")]
    pub(crate) fn signal_thread(&self, tid: u32, signal: Signal) -> Result<()> {
        let (pid, raw_signal) = (self.pid.as_raw_pid(), signal.as_raw());
        // SAFETY: tgkill takes three integers, and accesses no memory of the caller.
        let sent = unsafe { libc::syscall(libc::SYS_tgkill, pid, tid.cast_signed(), raw_signal) };
        match Errno::result(sent) {
            Ok(_) | Err(Errno::ESRCH) => Ok(()),
            Err(error) => {
                Err(Error::wrap_os_error(format!("send {signal:?} to thread {tid}"))(error))
            }
        }
    }

    /// Waits for the process to exit, reaped or not; returns `false` on timeout.
    pub(crate) fn wait_until_dead(&self, timeout: Duration) -> Result<bool> {
        let deadline = Instant::now() + timeout;
        let Some(fd) = &self.fd else {
            let is_dead = || live_thread_states(self.pid.as_raw_pid().cast_unsigned()).is_empty();
            while !is_dead() && Instant::now() < deadline {
                std::thread::sleep(Duration::from_millis(1));
            }
            return Ok(is_dead());
        };
        wait_until_readable(fd, deadline)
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
