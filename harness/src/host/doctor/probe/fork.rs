//! Forks helper processes for probes that need one, such as pid 1 of a pid namespace or a writer of
//! ID maps. A helper returns its result through a pipe.

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::panic::{AssertUnwindSafe, catch_unwind};

use nix::errno::Errno;
use nix::sys::signal::Signal;
use nix::sys::wait::waitpid;
use nix::unistd::{ForkResult, Pid};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::{ProbeFailure, ProbeResultExt};
use crate::support::codec;

/// Maximum size of the result that a forked child sends through its pipe. A result is one short
/// line, so more output means that another process is writing to the pipe.
const RESULT_BYTES_MAX: u64 = 64 * 1024;

/// A forked child process that does part of a probe. The caller must wait for it.
#[must_use]
pub(super) struct ForkedChild {
    pid: Pid,
    result_pipe: File,
}

/// Starts `work` in a forked child.
pub(super) fn spawn_child(
    work: impl FnOnce() -> Result<String, ProbeFailure>,
) -> Result<ForkedChild, ProbeFailure> {
    let (reader, writer) = nix::unistd::pipe().step_context("pipe")?;
    match fork_single_threaded().step_context("fork")? {
        ForkResult::Parent { child } => {
            Ok(ForkedChild { pid: child, result_pipe: File::from(reader) })
        }
        ForkResult::Child => {
            drop(reader);
            if set_pdeathsig_and_check_orphaned(&writer) {
                std::process::exit(1);
            }
            let result = catch_unwind(AssertUnwindSafe(work))
                .unwrap_or_else(|_| Err(ProbeFailure::from_message("helper", "panicked")));
            let line = codec::to_json(&result);
            let written = File::from(writer).write_all(line.as_bytes());
            // Exit here: the child must not return into the parent's stack frames.
            std::process::exit(if written.is_ok() { 0 } else { 1 })
        }
    }
}

/// Asks the kernel to kill this process when its parent dies. Returns `true` if the parent is
/// already dead or the request failed.
///
/// A dead parent is detected by its closed end of `result_pipe`, because `getppid` always returns 0
/// in a new pid namespace.
fn set_pdeathsig_and_check_orphaned(result_pipe: &OwnedFd) -> bool {
    let pdeathsig_set = nix::sys::prctl::set_pdeathsig(Signal::SIGKILL);
    let mut entry = [PollFd::new(result_pipe, PollFlags::empty())];
    let polled = poll(&mut entry, Some(&Timespec::default()));
    pdeathsig_set.is_err() || polled.is_err() || entry[0].revents().contains(PollFlags::ERR)
}

/// Runs `work` in a forked child and returns its result.
pub(super) fn run_in_child(
    work: impl FnOnce() -> Result<String, ProbeFailure>,
) -> Result<String, ProbeFailure> {
    spawn_child(work)?.join()
}

impl ForkedChild {
    /// Returns the child's pid in the caller's pid namespace.
    pub(super) fn pid(&self) -> Pid {
        self.pid
    }

    /// Waits for the child to exit and returns its result.
    pub(super) fn join(self) -> Result<String, ProbeFailure> {
        let pid = self.pid;
        let result = self.read_result();
        reap(pid)?;
        result
    }

    /// Reads the child's result from the pipe without reaping the process.
    pub(super) fn read_result(self) -> Result<String, ProbeFailure> {
        let mut line = Vec::new();
        self.result_pipe
            .take(RESULT_BYTES_MAX)
            .read_to_end(&mut line)
            .step_context("cannot read the helper process's result")?;
        codec::from_bytes(&line).unwrap_or_else(|_| {
            Err(ProbeFailure::from_message("helper", "exited without reporting a result"))
        })
    }

    /// Reaps a child that was killed and therefore sends no result.
    pub(super) fn wait(self) -> Result<(), ProbeFailure> {
        reap(self.pid)
    }
}

fn reap(pid: Pid) -> Result<(), ProbeFailure> {
    loop {
        match waitpid(pid, None) {
            Err(Errno::EINTR) => {}
            other => return other.map(drop).step_context("waitpid"),
        }
    }
}

/// Forks, or fails with `EDEADLK` if this process has several threads: a lock held by another
/// thread would stay locked in the child.
#[allow(unsafe_code, reason = "fork has no safe form; a pid namespace and a map writer need one")]
fn fork_single_threaded() -> nix::Result<ForkResult> {
    let n_threads = std::fs::read_dir("/proc/self/task").map_err(|_| Errno::ENOENT)?.count();
    if n_threads != 1 {
        return Err(Errno::EDEADLK);
    }
    // SAFETY: the calling thread is the only one (counted above, and no other thread exists to
    // start one), so no lock or allocator state can be held by a thread that the child lacks; the
    // child may run ordinary code.
    unsafe { nix::unistd::fork() }
}
