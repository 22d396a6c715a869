//! The user namespace of a container whose image has substitute IDs on disk.
//!
//! Only a process outside a user namespace may map more than one ID into it. The node's init
//! process therefore has a short-lived child create the namespace, writes its maps, and keeps it
//! alive with a bind mount. The container's process joins it before it switches users.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use nix::sched::CloneFlags;

use super::mounts::SQUALL_PATH;
use crate::host::image::id_map::{IdSubstitutes, child_id_map};

/// The `squall` subcommand that runs [`hold_new_namespace`].
const SUBCOMMAND: &str = "__id-namespace";

/// Writes the ID maps of the new user namespace of process `pid`. It gets all IDs of this process's
/// namespace, unchanged except for `substitutes`.
pub(super) fn write_id_maps(pid: u32, substitutes: &IdSubstitutes) -> Result<()> {
    for map in ["uid_map", "gid_map"] {
        let own = fs::read_to_string(format!("/proc/self/{map}"))
            .with_context(|| format!("cannot read this process's {map}"))?;
        fs::write(format!("/proc/{pid}/{map}"), child_id_map(&own, substitutes))
            .with_context(|| format!("cannot write the {map} of a new user namespace"))?;
    }
    Ok(())
}

/// Creates a user namespace with `substitutes`, and mounts it on the new file `path`.
pub(super) fn create_at(path: &Path, substitutes: &IdSubstitutes) -> Result<()> {
    File::create(path).with_context(|| format!("cannot create {}", path.display()))?;
    let mut holder = Command::new(SQUALL_PATH)
        .arg(SUBCOMMAND)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .context("cannot start the process that creates the user namespace")?;
    let mut output = holder.stdout.take().expect("stdout is piped");
    let created = output.read_exact(&mut [0]).context("cannot create a user namespace");
    let mounted = created.and_then(|()| write_id_maps(holder.id(), substitutes)).and_then(|()| {
        rustix::mount::mount_bind(format!("/proc/{}/ns/user", holder.id()), path)
            .context("cannot bind-mount the user namespace")
    });
    // Waiting closes the child's stdin, which ends it.
    holder.wait().context("cannot wait for the process that creates the user namespace")?;
    mounted
}

/// Runs `squall __id-namespace`: enters a new user namespace, reports that with one byte on stdout,
/// and exits when stdin is closed.
///
/// # Errors
/// If the namespace cannot be created or the parent is gone.
pub(crate) fn hold_new_namespace() -> Result<i32> {
    nix::sched::unshare(CloneFlags::CLONE_NEWUSER).context("cannot create a user namespace")?;
    let mut stdout = std::io::stdout();
    stdout
        .write_all(b"\n")
        .and_then(|()| stdout.flush())
        .and_then(|()| std::io::stdin().read_to_end(&mut Vec::new()))
        .context("cannot communicate with the node's init process")?;
    Ok(0)
}
