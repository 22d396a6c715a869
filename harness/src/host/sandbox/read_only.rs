//! A sandbox for one short command. It has no network, sees no other process, and can write only to
//! its private `/tmp`, `/run` and `/dev/shm`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use nix::sched::{CloneFlags, unshare};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::{ForkResult, fork, getegid, geteuid};
use rustix::io::Errno;
use rustix::thread::{CapabilitySet, remove_capability_from_bounding_set};

use super::enter::{NAMESPACES, die_with_parent, map_to_root, mark_descriptors_cloexec};
use super::exposed::paths_to_expose;
use super::mounts::{MountTreeSpec, build_mount_tree, protect_sysctls};
use super::user::is_scratch;

/// Returns in a child process, which is PID 1 of a new sandbox that can see `program`. The calling
/// process, which must have one thread, exits together with that child.
///
/// # Errors
/// If any part of the sandbox cannot be made.
pub(crate) fn enter(program: &Path) -> Result<()> {
    mark_descriptors_cloexec()?;
    let current_dir = std::env::current_dir().ok().filter(|dir| !is_scratch(dir));
    let visible = paths_to_expose(current_dir.into_iter().chain([program.to_owned()]));
    create_namespaces()?;
    continue_as_init(&visible)?;
    drop_capabilities()
}

/// Returns in PID 1 of the namespaces that this process has created, once it has its mounts.
#[allow(unsafe_code, reason = "fork(2) has no safe wrapper")]
pub(super) fn continue_as_init(visible: &[PathBuf]) -> Result<()> {
    // SAFETY: this process has one thread.
    if let ForkResult::Parent { child } = unsafe { fork() }? {
        let has_failed = waitpid(child, None)? != WaitStatus::Exited(child, 0);
        std::process::exit(has_failed.into());
    }
    die_with_parent()?;
    build_mount_tree(&MountTreeSpec {
        writable: None,
        squall: None,
        also_writable: &[],
        files: visible,
        make_read_only: None,
        persistent_scratch: &[],
        minimal_dev: true,
    })?;
    protect_sysctls()
}

fn create_namespaces() -> Result<()> {
    // Root does without a user namespace, in which it could not read other users' programs.
    if unshare(NAMESPACES).is_ok() {
        return Ok(());
    }
    let uid = geteuid();
    let gid = getegid();
    unshare(NAMESPACES | CloneFlags::CLONE_NEWUSER).context("cannot create namespaces")?;
    map_to_root(uid, gid).context("cannot map user IDs")
}

/// Leaves the programs that this process starts only the capability to open other users' files.
fn drop_capabilities() -> Result<()> {
    let mut own = rustix::thread::capabilities(None)?;
    own.inheritable = CapabilitySet::empty();
    rustix::thread::set_capabilities(None, own)?;
    let all = (0..u64::BITS).map(|number| CapabilitySet::from_bits_retain(1 << number));
    for capability in all.filter(|it| *it != CapabilitySet::DAC_OVERRIDE) {
        match remove_capability_from_bounding_set(capability) {
            // The kernel has no capability with this number.
            Ok(()) | Err(Errno::INVAL) => {}
            Err(error) => return Err(error).context("cannot drop a capability"),
        }
    }
    Ok(())
}
