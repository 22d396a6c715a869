//! Makes the kernel kill process groups when this process ends, even by SIGKILL.
//!
//! Closing one end of a pipe signals the owner of the other end, if that has `O_ASYNC` (fcntl(2)).
//! A guard holds both ends, each with the group as its owner and SIGKILL as its signal.

use std::collections::BTreeMap;
use std::io::{self, PipeReader, PipeWriter};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};

use nix::errno::Errno;
use nix::sys::signal::killpg;
use nix::unistd::{Pid, getpgid, getpgrp};

/// From `asm-generic/fcntl.h`.
const F_SETSIG: libc::c_int = 10;

/// After this many more guards, those of ended groups are dropped.
const SWEEP_INTERVAL: usize = 32;

/// Kills a process group when it is dropped.
#[derive(Debug)]
pub struct ProcessGroupGuard {
    _ends: (PipeReader, PipeWriter),
}

impl ProcessGroupGuard {
    /// Guards `group`.
    ///
    /// # Errors
    /// If the group has ended, or no descriptor is left.
    pub fn new(group: Pid) -> io::Result<ProcessGroupGuard> {
        let (reader, writer) = io::pipe()?;
        // Until both ends know their owner, closing them signals nobody.
        for end in [reader.as_fd(), writer.as_fd()] {
            set_option(end, libc::F_SETOWN, -group.as_raw())?;
            set_option(end, F_SETSIG, libc::SIGKILL)?;
        }
        for end in [reader.as_fd(), writer.as_fd()] {
            set_option(end, libc::F_SETFL, libc::O_ASYNC)?;
        }
        Ok(ProcessGroupGuard { _ends: (reader, writer) })
    }
}

#[allow(unsafe_code, reason = "no safe wrapper exists for F_SETOWN and F_SETSIG")]
fn set_option(end: BorrowedFd<'_>, command: libc::c_int, value: libc::c_int) -> io::Result<()> {
    // SAFETY: these commands take an integer, and access no memory.
    Errno::result(unsafe { libc::fcntl(end.as_raw_fd(), command, value) })?;
    Ok(())
}

/// The guards of all groups in which a run's programs were seen.
#[derive(Debug, Default)]
pub(crate) struct GuardedGroups {
    guards: BTreeMap<Pid, ProcessGroupGuard>,
    n_after_sweep: usize,
}

impl GuardedGroups {
    /// Guards the group of `thread`, unless this process is in it.
    pub(crate) fn add_group_of(&mut self, thread: Pid) {
        let Ok(group) = getpgid(Some(thread)) else { return };
        if self.guards.contains_key(&group) || group == getpgrp() {
            return;
        }
        if self.guards.len() >= self.n_after_sweep + SWEEP_INTERVAL {
            self.guards.retain(|group, _| killpg(*group, None) != Err(Errno::ESRCH));
            self.n_after_sweep = self.guards.len();
        }
        if let Ok(guard) = ProcessGroupGuard::new(group) {
            self.guards.insert(group, guard);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::{CommandExt, ExitStatusExt};

    use super::*;

    #[test]
    fn closing_the_guard_kills_its_group() {
        let mut child =
            std::process::Command::new("sleep").arg("60").process_group(0).spawn().unwrap();
        let mut groups = GuardedGroups::default();
        groups.add_group_of(Pid::this());
        groups.add_group_of(Pid::from_raw(child.id().cast_signed()));
        assert_eq!(child.try_wait().unwrap(), None);
        drop(groups);
        assert_eq!(child.wait().unwrap().signal(), Some(libc::SIGKILL));
    }
}
