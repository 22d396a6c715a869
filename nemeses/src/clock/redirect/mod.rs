//! Redirects a process's wall clock on x86-64 by patching its vDSO.
//!
//! - [`routine`]: the injected machine code, next to its assembly source
//! - [`vdso`]: locates the functions to patch
//! - [`remote`]: writes memory and makes system calls in a stopped tracee
//! - [`install`]: applies the patch
//! - [`follow`]: traces scripts and launchers until they exec the real program
//! - [`bypass`]: detects clock reads that bypass the redirect
//! - [`raw`]: the unsafe ptrace calls

mod bypass;
mod follow;
mod install;
mod raw;
mod remote;
mod routine;
mod vdso;

use std::io;
use std::path::Path;
use std::process::{Child, Command};

use nix::sys::signal::Signal;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

pub use self::bypass::count_bypasses;
pub use self::follow::LauncherTracer;
use crate::{Error, Result};

/// Checks whether clocks can be redirected on this architecture.
///
/// # Errors
/// Never on x86-64.
pub fn supported() -> Result<()> {
    Ok(())
}

/// Starts `command` through `start`, with its wall clock and that of its forks controlled by `page`
/// from the first instruction.
///
/// The calling thread is the tracer for as long as the command is a launcher, and must pass every
/// wait status to the returned tracer.
///
/// # Errors
/// If the command cannot be started or redirected; none of its code has run then.
pub fn spawn(
    command: &mut Command,
    page: &Path,
    start: impl FnOnce(&mut Command) -> io::Result<Child>,
) -> Result<(Child, LauncherTracer)> {
    let program = command.get_program().to_owned();
    raw::stop_at_exec(command);
    let mut child =
        start(command).map_err(Error::system(format!("start {}", program.display())))?;
    let tracer = LauncherTracer::new(page);
    match redirect_at_exec(&child, &tracer, page) {
        Ok(()) => Ok((child, tracer)),
        Err(error) => {
            // Do not run a node whose clock would differ from what the history records.
            let _ = child.kill();
            let _ = child.wait();
            Err(error)
        }
    }
}

fn redirect_at_exec(child: &Child, tracer: &LauncherTracer, page: &Path) -> Result<()> {
    let pid = Pid::from_raw(child.id().cast_signed());
    let fail = || format!("wait for process {pid} to call exec");
    match waitpid(pid, Some(WaitPidFlag::__WALL)).map_err(Error::system(fail()))? {
        WaitStatus::Stopped(_, Signal::SIGTRAP) => {}
        other => {
            return Err(Error::Unusable(format!(
                "expected process {pid} to stop at exec, but its wait status is {other:?}"
            )));
        }
    }
    install::install(pid, page)?;
    tracer.detach_or_follow(pid)
}
