//! Offsets a node's monotonic clocks from the host's with a time namespace (time_namespaces(7)).
//!
//! Only children of the process that creates the namespace are in it, and they must be started with
//! [`spawn`].

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};

use nix::sched::CloneFlags;

/// Creates a time namespace for the future children of this process.
///
/// # Errors
/// If `unshare` fails.
pub(crate) fn unshare_namespace() -> nix::Result<()> {
    nix::sched::unshare(CloneFlags::from_bits_retain(libc::CLONE_NEWTIME))
}

/// Sets the monotonic and boot-time offsets of the new time namespace. Must be called before the
/// first child is started.
///
/// # Errors
/// If the kernel rejects the offsets.
pub(crate) fn set_clock_offsets(offset_s: u64) -> io::Result<()> {
    let offsets = format!("monotonic {offset_s} 0\nboottime {offset_s} 0\n");
    std::fs::write("/proc/self/timens_offsets", offsets)
}

/// Spawns a child in the new time namespace, forcing fork and exec.
///
/// Linux before 6.2 refuses to create a child that shares its parent's memory here
/// (`copy_process`), as `posix_spawn` does, which [`Command::spawn`] prefers.
///
/// # Errors
/// The same as for [`Command::spawn`].
#[allow(unsafe_code, reason = "only a step between fork and exec makes the standard library fork")]
pub(crate) fn spawn(command: &mut Command) -> io::Result<Child> {
    // SAFETY: the closure does nothing, so it is safe to run between fork and exec.
    unsafe { command.pre_exec(|| Ok(())) };
    command.spawn()
}
