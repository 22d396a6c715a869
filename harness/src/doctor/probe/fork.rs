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

use super::{ProbeFailure, StepContext};
use crate::codec;

/// A helper's result is one short line; more output means that another writer has the pipe.
const RESULT_BYTES_MAX: u64 = 64 * 1024;

/// A forked helper process, which must be joined.
#[must_use]
pub(super) struct ForkedHelper {
    pid: Pid,
    result_pipe: File,
}

/// Starts `work` in a forked child.
pub(super) fn spawn(
    work: impl FnOnce() -> Result<String, ProbeFailure>,
) -> Result<ForkedHelper, ProbeFailure> {
    let (reader, writer) = nix::unistd::pipe().in_step("pipe")?;
    match fork_single_threaded().in_step("fork")? {
        ForkResult::Parent { child } => {
            Ok(ForkedHelper { pid: child, result_pipe: File::from(reader) })
        }
        ForkResult::Child => {
            drop(reader);
            if is_orphan(&writer) {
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

/// Sets the parent-death signal and returns true if the parent has already exited. Polls the pipe,
/// because `getppid` always returns 0 in a new pid namespace.
fn is_orphan(writer: &OwnedFd) -> bool {
    let pdeathsig_set = nix::sys::prctl::set_pdeathsig(Signal::SIGKILL);
    let mut entry = [PollFd::new(writer, PollFlags::empty())];
    let polled = poll(&mut entry, Some(&Timespec::default()));
    pdeathsig_set.is_err() || polled.is_err() || entry[0].revents().contains(PollFlags::ERR)
}

/// Runs `work` in a forked child and returns its result.
pub(super) fn run_in_child(
    work: impl FnOnce() -> Result<String, ProbeFailure>,
) -> Result<String, ProbeFailure> {
    spawn(work)?.join()
}

impl ForkedHelper {
    /// Returns the helper's pid in the caller's pid namespace.
    pub(super) fn pid(&self) -> Pid {
        self.pid
    }

    /// Waits for the helper to exit and returns its result.
    pub(super) fn join(self) -> Result<String, ProbeFailure> {
        let pid = self.pid;
        let result = self.read_result();
        reap(pid)?;
        result
    }

    /// Reads the helper's result from the pipe without reaping the process.
    pub(super) fn read_result(self) -> Result<String, ProbeFailure> {
        let mut line = Vec::new();
        self.result_pipe
            .take(RESULT_BYTES_MAX)
            .read_to_end(&mut line)
            .in_step("cannot read the helper process's result")?;
        codec::from_bytes(&line).unwrap_or_else(|_| {
            Err(ProbeFailure::from_message("helper", "exited without reporting a result"))
        })
    }

    /// Reaps a helper that was killed and therefore sends no result.
    pub(super) fn wait(self) -> Result<(), ProbeFailure> {
        reap(self.pid)
    }
}

fn reap(pid: Pid) -> Result<(), ProbeFailure> {
    loop {
        match waitpid(pid, None) {
            Err(Errno::EINTR) => {}
            other => return other.map(drop).in_step("waitpid"),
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
