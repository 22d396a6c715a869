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

/// Checks that this CPU architecture supports redirecting a process's clock.
///
/// # Errors
/// Only on architectures other than x86-64.
pub fn supported() -> Result<()> {
    Ok(())
}

/// Spawns `command` with a wall clock that can be skewed through the shared clock file `page`. This
/// applies from its first instruction, and to its forks too. `start` does the actual spawning.
///
/// If the command is a wrapper such as a script or `env`, the calling thread stays attached to it
/// with ptrace. It must then pass every wait status to the returned tracer.
///
/// # Errors
/// If the command cannot be started, or its vDSO cannot be patched. None of its code has run in
/// that case.
pub fn spawn(
    command: &mut Command,
    page: &Path,
    start: impl FnOnce(&mut Command) -> io::Result<Child>,
) -> Result<(Child, LauncherTracer)> {
    let program = command.get_program().to_owned();
    raw::stop_at_exec(command);
    let mut child =
        start(command).map_err(Error::wrap_os_error(format!("start {}", program.display())))?;
    let tracer = LauncherTracer::new(page);
    match patch_vdso_at_exec(&child, &tracer, page) {
        Ok(()) => Ok((child, tracer)),
        Err(error) => {
            // Do not run a node whose clock would differ from what the history records.
            let _ = child.kill();
            let _ = child.wait();
            Err(error)
        }
    }
}

fn patch_vdso_at_exec(child: &Child, tracer: &LauncherTracer, clock_file: &Path) -> Result<()> {
    let pid = Pid::from_raw(child.id().cast_signed());
    let fail = || format!("wait for process {pid} to call exec");
    match waitpid(pid, Some(WaitPidFlag::__WALL)).map_err(Error::wrap_os_error(fail()))? {
        WaitStatus::Stopped(_, Signal::SIGTRAP) => {}
        other => {
            return Err(Error::Unusable(format!(
                "expected process {pid} to stop at exec, but its wait status is {other:?}"
            )));
        }
    }
    install::install(pid, clock_file)?;
    tracer.detach_unless_wrapper(pid)
}
