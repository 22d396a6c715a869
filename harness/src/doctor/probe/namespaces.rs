//! Enters namespaces the way a run does. The user namespace comes first: root maps IDs 0-65535,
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
use super::{ProbeFailure, StepContext};
use crate::image::users::{self, IdMapError};

/// Enters a user namespace (optional for root), a mount namespace and the namespaces in `flags`.
///
/// Failures in the first two, which the `user-namespace` probe also covers, have the kind
/// [`ProbeFailureKind::Enter`](super::ProbeFailureKind::Enter). A failure in `flags` is attributed
/// to the calling probe.
pub(super) fn enter_sandbox(flags: CloneFlags) -> Result<(), ProbeFailure> {
    let was_root = geteuid().is_root();
    match enter_user_namespace() {
        Err(failure) if !was_root => return Err(failure.during_sandbox_setup()),
        // Root continues without a user namespace.
        Ok(_) | Err(_) => {}
    }
    enter_mount_namespace().map_err(ProbeFailure::during_sandbox_setup)?;
    unshare_each(flags)
}

/// Probes user namespaces. AppArmor may allow `unshare` but deny the ID maps or the first mount.
pub(super) fn probe_user_namespace() -> Result<String, ProbeFailure> {
    let ids = enter_user_namespace()?;
    enter_mount_namespace()?;
    Ok(ids.to_owned())
}

/// Probes namespaces without a user namespace, which only root can create.
pub(super) fn probe_plain_namespaces() -> Result<String, ProbeFailure> {
    enter_mount_namespace()?;
    unshare_each(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWPID)?;
    Ok(String::new())
}

fn enter_mount_namespace() -> Result<(), ProbeFailure> {
    unshare(CloneFlags::CLONE_NEWNS).in_step("unshare(NEWNS)")?;
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>)
        .in_step("cannot make mounts private")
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
            unshare(flag).in_step(step)?;
        }
    }
    Ok(())
}

/// Probes whether users other than root can be mapped into the user namespace.
pub(super) fn probe_other_users() -> Result<String, ProbeFailure> {
    if !geteuid().is_root() {
        users::enter_user_namespace().map_err(|refusal| match refusal {
            IdMapError::MissingProgram(program) => ProbeFailure::missing(program),
            IdMapError::NoRange(file, user) => {
                ProbeFailure::from_message(file, format!("no entry for the user {user}"))
            }
            IdMapError::Failed(message) => ProbeFailure::from_message("newuidmap", message),
        })?;
    }
    if users::has_other_users() {
        return Ok(String::new());
    }
    Err(ProbeFailure::from_message("uid_map", "only root is mapped in this user namespace"))
}

/// Enters a user namespace as root and returns a description of the mapped IDs.
fn enter_user_namespace() -> Result<&'static str, ProbeFailure> {
    let (uid, gid) = (geteuid(), getegid());
    if !uid.is_root() {
        unshare(CloneFlags::CLONE_NEWUSER).in_step("unshare(NEWUSER)")?;
        return map_single_id(uid.as_raw(), gid.as_raw());
    }
    let (go_reader, go_writer) = nix::unistd::pipe().in_step("pipe")?;
    let target = getpid();
    let mapper = fork::spawn(move || {
        let mut entered = [0u8; 1];
        fs::File::from(go_reader)
            .read_exact(&mut entered)
            .in_step("cannot wait for the user namespace")?;
        if entered == [1] {
            fs::write(format!("/proc/{target}/uid_map"), "0 0 65536")
                .in_step("cannot write uid_map")?;
            fs::write(format!("/proc/{target}/gid_map"), "0 0 65536")
                .in_step("cannot write gid_map")?;
        }
        Ok(String::new())
    })?;
    let entered = unshare(CloneFlags::CLONE_NEWUSER).in_step("unshare(NEWUSER)");
    // Notify the helper even on failure, because it must exit before this process continues.
    fs::File::from(go_writer)
        .write_all(&[u8::from(entered.is_ok())])
        .in_step("cannot notify the process that writes the ID maps")?;
    let mapped = mapper.join();
    entered?;
    match mapped {
        Ok(_) => Ok("IDs 0-65535 are mapped"),
        // In a container or nested namespace, root may own fewer IDs, but can still map its own.
        Err(_) => map_single_id(uid.as_raw(), gid.as_raw()),
    }
}

fn map_single_id(uid: u32, gid: u32) -> Result<&'static str, ProbeFailure> {
    // Without this the kernel refuses the gid map of an unprivileged writer (user_namespaces(7),
    // since Linux 3.19).
    fs::write("/proc/self/setgroups", "deny").in_step("cannot write setgroups")?;
    fs::write("/proc/self/uid_map", format!("0 {uid} 1")).in_step("cannot write uid_map")?;
    fs::write("/proc/self/gid_map", format!("0 {gid} 1")).in_step("cannot write gid_map")?;
    Ok("only the current user's ID is mapped")
}
