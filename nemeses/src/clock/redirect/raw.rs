//! The two ptrace operations that need unsafe code: `PTRACE_TRACEME` between fork and exec, and
//! `PTRACE_LISTEN`.

use std::os::unix::process::CommandExt;
use std::process::Command;

use nix::errno::Errno;
use nix::unistd::Pid;

/// Makes the child stop under ptrace before the first instruction of its program.
#[allow(unsafe_code, reason = "pre_exec: only the child itself can ask to be traced")]
pub(super) fn stop_at_exec(command: &mut Command) {
    let trace_me = || nix::sys::ptrace::traceme().map_err(Into::into);
    // SAFETY: the closure runs in the forked child before exec; it makes one system call, allocates
    // nothing and takes no lock.
    unsafe {
        command.pre_exec(trace_me);
    }
}

/// Keeps a tracee in its group-stop, from which `SIGCONT` can resume it (`PTRACE_LISTEN`,
/// ptrace(2)).
#[allow(unsafe_code, reason = "nix has no PTRACE_LISTEN")]
pub(super) fn ptrace_listen(pid: Pid) -> nix::Result<()> {
    // SAFETY: this request reads and writes no memory of ours; address and data are not used.
    let result = unsafe { libc::ptrace(libc::PTRACE_LISTEN, pid.as_raw(), 0, 0) };
    Errno::result(result).map(drop)
}
