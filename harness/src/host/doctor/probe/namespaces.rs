//! Enters namespaces the way a run does. The user namespace comes first: root maps many IDs,
//! other users map a single ID. If that is refused, root continues without a user namespace
//! (architecture.md section 3).
//!
//! Root's ID range is written by a forked helper outside the namespace, because after `unshare` a
//! process may map only its own ID.

use std::fs;
use std::io::{Read, Write};

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::unistd::{getegid, geteuid, getpid};

use super::fork;
use super::{ProbeFailure, ProbeResultExt};
use crate::host::image::users::{self, IdMapError};

/// Enters new user and mount namespaces, then the namespaces in `flags`. Root may continue without
/// a user namespace.
///
/// Only the namespaces in `flags` are under test. If the user or mount namespace fails, the error
/// is marked as a setup failure ([`ProbeFailureKind::Enter`](super::ProbeFailureKind::Enter)),
/// which the `user-namespace` probe reports too.
pub(super) fn enter_sandbox(flags: CloneFlags) -> Result<(), ProbeFailure> {
    let was_root = geteuid().is_root();
    match enter_user_namespace() {
        Err(failure) if !was_root => return Err(failure.mark_as_setup_failure()),
        // Root continues without a user namespace.
        Ok(_) | Err(_) => {}
    }
    enter_mount_namespace().map_err(ProbeFailure::mark_as_setup_failure)?;
    unshare_each(flags)
}

/// Probes user namespaces. AppArmor may allow `unshare` but deny the ID maps or the first mount.
pub(super) fn probe_user_namespace() -> Result<String, ProbeFailure> {
    let ids = enter_user_namespace()?;
    enter_mount_namespace()?;
    Ok(ids.to_owned())
}

/// Tests creating mount, network and pid namespaces outside a user namespace, which requires root.
pub(super) fn probe_namespaces_as_root() -> Result<String, ProbeFailure> {
    enter_mount_namespace()?;
    unshare_each(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWPID)?;
    Ok(String::new())
}

fn enter_mount_namespace() -> Result<(), ProbeFailure> {
    unshare(CloneFlags::CLONE_NEWNS).step_context("unshare(NEWNS)")?;
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>)
        .step_context("cannot make mounts private")
}

/// Unshares the namespaces in `flags` one at a time, so that a failure names the namespace type.
fn unshare_each(flags: CloneFlags) -> Result<(), ProbeFailure> {
    for (flag, step) in [
        (CloneFlags::CLONE_NEWNET, "unshare(NEWNET)"),
        (CloneFlags::CLONE_NEWPID, "unshare(NEWPID)"),
        (CloneFlags::CLONE_NEWUTS, "unshare(NEWUTS)"),
        (CloneFlags::CLONE_NEWIPC, "unshare(NEWIPC)"),
    ] {
        if flags.contains(flag) {
            unshare(flag).step_context(step)?;
        }
    }
    Ok(())
}

/// Probes whether users other than root can be mapped into the user namespace.
pub(super) fn probe_multiple_uid_mapping() -> Result<String, ProbeFailure> {
    if !geteuid().is_root() {
        users::enter_user_namespace().map_err(|refusal| match refusal {
            IdMapError::MissingProgram(program) => ProbeFailure::missing_file(program),
            IdMapError::NoRange(file, user) => {
                ProbeFailure::from_message(file, format!("no entry for the user {user}"))
            }
            IdMapError::Failed(message) => ProbeFailure::from_message("newuidmap", message),
        })?;
    }
    if users::is_root_with_multiple_uids() {
        return Ok(String::new());
    }
    Err(ProbeFailure::from_message("uid_map", "only root is mapped in this user namespace"))
}

/// Enters a new user namespace in which this process is root, and returns a description of the ID
/// mapping.
fn enter_user_namespace() -> Result<&'static str, ProbeFailure> {
    let (uid, gid) = (geteuid(), getegid());
    if !uid.is_root() {
        unshare(CloneFlags::CLONE_NEWUSER).step_context("unshare(NEWUSER)")?;
        return map_user_to_root(uid.as_raw(), gid.as_raw());
    }
    let (go_reader, go_writer) = nix::unistd::pipe().step_context("pipe")?;
    let target = getpid();
    let mapper = fork::spawn_child(move || {
        let mut entered = [0u8; 1];
        fs::File::from(go_reader)
            .read_exact(&mut entered)
            .step_context("cannot wait for the user namespace")?;
        if entered == [1] {
            fs::write(format!("/proc/{target}/uid_map"), "0 0 65536")
                .step_context("cannot write uid_map")?;
            fs::write(format!("/proc/{target}/gid_map"), "0 0 65536")
                .step_context("cannot write gid_map")?;
        }
        Ok(String::new())
    })?;
    let entered = unshare(CloneFlags::CLONE_NEWUSER).step_context("unshare(NEWUSER)");
    // Notify the helper even on failure, because it must exit before this process continues.
    fs::File::from(go_writer)
        .write_all(&[u8::from(entered.is_ok())])
        .step_context("cannot notify the process that writes the ID maps")?;
    let mapped = mapper.join();
    entered?;
    match mapped {
        Ok(_) => Ok("multiple IDs are mapped"),
        // In a container or nested namespace, root may own fewer IDs, but can still map its own.
        Err(_) => map_user_to_root(uid.as_raw(), gid.as_raw()),
    }
}

fn map_user_to_root(uid: u32, gid: u32) -> Result<&'static str, ProbeFailure> {
    // Without this the kernel refuses the gid map of an unprivileged writer (user_namespaces(7),
    // since Linux 3.19).
    fs::write("/proc/self/setgroups", "deny").step_context("cannot write setgroups")?;
    fs::write("/proc/self/uid_map", format!("0 {uid} 1")).step_context("cannot write uid_map")?;
    fs::write("/proc/self/gid_map", format!("0 {gid} 1")).step_context("cannot write gid_map")?;
    Ok("only the current user's ID is mapped")
}
