//! Traces launchers (scripts, `env`, an init process) until they exec the real program.
//!
//! An exec discards the redirect with the rest of memory. A launcher and its children therefore
//! stay traced: each program they exec gets the redirect, and is detached unless it is a launcher
//! too. A group-stop is preserved with `PTRACE_LISTEN`, so that pause faults still affect traced
//! processes.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::sys::ptrace::{self, Options};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use procfs::process::Process;

use super::install::install;
use super::raw;
use crate::{Error, Result};

/// Programs whose purpose is to start another program.
const LAUNCHERS: [&str; 21] = [
    "ash",
    "bash",
    "busybox",
    "dash",
    "dumb-init",
    "env",
    "gosu",
    "ionice",
    "ksh",
    "nice",
    "nohup",
    "runuser",
    "setpriv",
    "setsid",
    "sh",
    "squall-start",
    "stdbuf",
    "su-exec",
    "timeout",
    "tini",
    "zsh",
];

/// `PTRACE_EVENT_STOP`, which nix does not name.
pub(super) const EVENT_STOP: i32 = libc::PTRACE_EVENT_STOP;

/// Follows wrapper programs (launchers) such as scripts and `env` with ptrace, so that clock faults
/// also affect the programs that they exec. Pass it every wait status, or the traced processes stay
/// stopped.
#[derive(Debug)]
pub struct LauncherTracer {
    page: PathBuf,
}

impl LauncherTracer {
    pub(super) fn new(clock_file: &Path) -> LauncherTracer {
        LauncherTracer { page: clock_file.to_owned() }
    }

    /// Stops tracing a process that has just called exec and had its vDSO patched. A wrapper such
    /// as a script or `env` stays traced, because it will exec another program.
    pub(super) fn detach_unless_wrapper(&self, pid: Pid) -> Result<()> {
        if !is_script_or_wrapper(pid) {
            return ignore_esrch(ptrace::detach(pid, None))
                .map_err(Error::wrap_os_error(format!("detach from process {pid}")));
        }
        // `PTRACE_LISTEN` needs a seized tracee, not one from `PTRACE_TRACEME` (ptrace(2),
        // group-stop). So detach with SIGSTOP, seize, and continue.
        let seize = || -> nix::Result<()> {
            ptrace::detach(pid, Signal::SIGSTOP)?;
            let options = Options::PTRACE_O_TRACEEXEC
                | Options::PTRACE_O_TRACEFORK
                | Options::PTRACE_O_TRACEVFORK
                | Options::PTRACE_O_TRACECLONE;
            ptrace::seize(pid, options)?;
            kill(pid, Signal::SIGCONT)
        };
        ignore_esrch(seize()).map_err(Error::wrap_os_error(format!("trace process {pid}")))
    }

    /// Handles a ptrace stop of a traced process and ignores any other status. Wait with `__WALL`,
    /// because threads are traced too.
    ///
    /// # Errors
    /// If the vDSO of a newly executed program cannot be patched. That program then runs with the
    /// real time.
    pub fn handle_wait_status(&self, status: &WaitStatus) -> Result<()> {
        let result = match *status {
            WaitStatus::PtraceEvent(pid, _, libc::PTRACE_EVENT_EXEC) => {
                return self.patch_vdso_after_exec(pid);
            }
            WaitStatus::PtraceEvent(pid, signal, EVENT_STOP) if is_stop_signal(signal) => {
                raw::ptrace_listen(pid)
            }
            WaitStatus::PtraceEvent(pid, ..) => ptrace::cont(pid, None),
            WaitStatus::Stopped(pid, signal) => ptrace::cont(pid, signal),
            _ => return Ok(()),
        };
        ignore_esrch(result).map_err(Error::wrap_os_error("resume a traced process"))
    }

    fn patch_vdso_after_exec(&self, pid: Pid) -> Result<()> {
        // Step out of `execve` first; its return value would overwrite that of an injected call.
        let step = || -> nix::Result<WaitStatus> {
            ptrace::step(pid, None)?;
            waitpid(pid, Some(WaitPidFlag::__WALL))
        };
        match step() {
            Ok(WaitStatus::Stopped(..) | WaitStatus::PtraceEvent(..)) => {}
            Ok(_) | Err(Errno::ESRCH) => return Ok(()),
            Err(error) => {
                return Err(Error::wrap_os_error(format!(
                    "single-step process {pid} past its exec"
                ))(error));
            }
        }
        let installed = install(pid, &self.page);
        let result = if installed.is_ok() && is_script_or_wrapper(pid) {
            ptrace::cont(pid, None)
        } else {
            ptrace::detach(pid, None)
        };
        ignore_esrch(result).map_err(Error::wrap_os_error(format!("detach from process {pid}")))?;
        installed
    }
}

/// Treats `ESRCH` as success: the tracee was killed in the meantime.
pub(super) fn ignore_esrch(result: nix::Result<()>) -> nix::Result<()> {
    match result {
        Err(Errno::ESRCH) => Ok(()),
        other => other,
    }
}

pub(super) fn is_stop_signal(signal: Signal) -> bool {
    matches!(signal, Signal::SIGSTOP | Signal::SIGTSTP | Signal::SIGTTIN | Signal::SIGTTOU)
}

fn is_script_or_wrapper(pid: Pid) -> bool {
    is_launcher(pid) || is_script(pid)
}

/// Returns whether a process runs one of the [`LAUNCHERS`], or `squall maelstrom`.
pub(super) fn is_launcher(pid: Pid) -> bool {
    let program = fs::read_link(format!("/proc/{pid}/exe")).unwrap_or_default();
    // Without the sandbox, `squall-start` is a symbolic link.
    let is_adapter = |line: Vec<u8>| {
        let mut words = line.split(|byte| *byte == 0);
        words.next().is_some_and(|it| it.ends_with(b"/squall-start"))
            || words.next() == Some(b"maelstrom")
    };
    program.file_name().and_then(OsStr::to_str).is_some_and(|name| LAUNCHERS.contains(&name))
        || fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(is_adapter)
}

/// Returns whether the executed file starts with `#!`. Its path is read from the process's stack
/// (getauxval(3), `AT_EXECFN`).
fn is_script(pid: Pid) -> bool {
    let read = || -> Option<[u8; 2]> {
        let address = *Process::new(pid.as_raw()).ok()?.auxv().ok()?.get(&libc::AT_EXECFN)?;
        let memory = File::open(format!("/proc/{pid}/mem")).ok()?;
        let path = read_path_at(&memory, address)?;
        let path = fs::read_link(format!("/proc/{pid}/cwd")).ok()?.join(path);
        // The process may have a different root directory.
        let root = PathBuf::from(format!("/proc/{pid}/root"));
        let mut begin = [0; 2];
        File::open(root.join(path.strip_prefix("/").ok()?)).ok()?.read_exact(&mut begin).ok()?;
        Some(begin)
    };
    read() == Some(*b"#!")
}

fn read_path_at(memory: &File, address: u64) -> Option<PathBuf> {
    use std::os::unix::fs::FileExt;
    let mut bytes = vec![0; 4096];
    // A short read is fine: the stack may end before the buffer is full.
    let n = memory.read_at(&mut bytes, address).ok()?;
    let end = bytes[..n].iter().position(|byte| *byte == 0)?;
    Some(PathBuf::from(OsStr::from_bytes(&bytes[..end])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_test_is_no_launcher() {
        assert!(!is_script_or_wrapper(nix::unistd::getpid()));
    }

    #[test]
    fn launchers_are_sorted_so_that_a_person_finds_them() {
        assert!(LAUNCHERS.is_sorted());
    }
}
