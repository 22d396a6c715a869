//! Leaves the nodes' files in a state in which the user can read, copy and delete them.
//!
//! Nodes create files with any mode, and containers also with any owner. The kernel adds an
//! inaccessible work directory and device files to a container's writable layer.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use nix::sys::signal::{SigSet, Signal};
use nix::unistd::{getegid, geteuid};

use crate::host::image::is_root_with_multiple_uids;

/// The `squall` subcommand that runs [`release_after_parent_exits`].
const SUBCOMMAND: &str = "__release-files";

/// Pauses before each pass over the files of a killed run. Its nodes die shortly after Squall, and
/// nothing tells an unrelated process when the last one is gone.
const PAUSES_AFTER_KILL_MS: [u64; 3] = [0, 200, 1_000];

/// Releases the nodes' files to the user when a run ends.
pub(crate) struct NodeFilesGuard {
    nodes_dir: PathBuf,
    /// For a run of an image, the process that releases the files if this process does not.
    watchdog: Option<Child>,
}

impl NodeFilesGuard {
    /// Guards `nodes_dir`, which need not exist yet. Call this before the nodes start.
    ///
    /// # Errors
    /// If the watchdog process cannot be started.
    pub(crate) fn new(nodes_dir: PathBuf, has_containers: bool) -> Result<NodeFilesGuard> {
        let spawn = || {
            let mut command = Command::new("/proc/self/exe");
            command.arg(SUBCOMMAND).arg(&nodes_dir).process_group(0);
            command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()
        };
        let watchdog = has_containers.then(spawn).transpose();
        let watchdog = watchdog.context("cannot start the process that cleans up after the run")?;
        Ok(NodeFilesGuard { nodes_dir, watchdog })
    }

    /// Releases the files. Call this after the sandbox has exited.
    ///
    /// # Errors
    /// The first file that could not be changed. All others are still released.
    pub(crate) fn release(self) -> Result<()> {
        let released = release_files(&self.nodes_dir, self.watchdog.is_some());
        if let Some(mut watchdog) = self.watchdog {
            // Errors mean that the process has already exited.
            let _ = watchdog.kill().and_then(|()| watchdog.wait());
        }
        released.with_context(|| {
            format!("cannot make all files in {} accessible", self.nodes_dir.display())
        })
    }
}

/// Runs `squall __release-files`: waits until stdin is closed, which means that the parent died,
/// and then releases the files of its containers.
///
/// # Errors
/// If a file could not be changed in the last pass.
pub(crate) fn release_after_parent_exits(nodes_dir: &Path) -> Result<i32> {
    let signals = SigSet::from_iter([Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP]);
    signals.thread_block().context("cannot block signals")?;
    io::stdin().read_to_end(&mut Vec::new()).context("cannot wait for the run to end")?;
    let mut released = Ok(());
    for pause_ms in PAUSES_AFTER_KILL_MS {
        std::thread::sleep(Duration::from_millis(pause_ms));
        released = release_files(nodes_dir, true);
    }
    released.map(|()| 0).context("cannot release the nodes' files")
}

fn release_files(nodes_dir: &Path, has_containers: bool) -> io::Result<()> {
    let Some(metadata) = unless_absent(nodes_dir.metadata())? else { return Ok(()) };
    let policy = ReleasePolicy {
        changes_owner: has_containers && is_root_with_multiple_uids(),
        shared_bits: if has_containers { metadata.mode() & 0o055 } else { 0 },
    };
    policy.apply(nodes_dir)
}

/// How the nodes' files are changed.
struct ReleasePolicy {
    changes_owner: bool,
    /// Read and search permissions for the group and for others. They let a CI job upload the
    /// results of a run that it started with `sudo`.
    shared_bits: u32,
}

impl ReleasePolicy {
    /// Releases `path` and everything below it. Never follows a symlink, even if a dying node
    /// replaces a file meanwhile: each file is changed through its descriptor.
    fn apply(&self, path: &Path) -> io::Result<()> {
        let flags = libc::O_PATH | libc::O_NOFOLLOW;
        let opened = File::options().read(true).custom_flags(flags).open(path);
        let Some(file) = unless_absent(opened)? else { return Ok(()) };
        let metadata = file.metadata()?;
        if !(metadata.is_dir() || metadata.is_file() || metadata.is_symlink()) {
            // Sockets, pipes and overlay whiteouts hold no data, and archivers fail on them.
            return unless_absent(fs::remove_file(path)).map(drop);
        }
        let (uid, gid) = (geteuid(), getegid());
        if self.changes_owner && (metadata.uid(), metadata.gid()) != (uid.as_raw(), gid.as_raw()) {
            let flags = nix::fcntl::AtFlags::AT_EMPTY_PATH;
            nix::unistd::fchownat(&file, "", Some(uid), Some(gid), flags)?;
        }
        if metadata.is_symlink() {
            return Ok(());
        }
        let by_descriptor = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
        let mode = self.released_mode(&metadata);
        if mode != metadata.mode() & 0o7777 {
            fs::set_permissions(&by_descriptor, Permissions::from_mode(mode))?;
        }
        let mut outcome = Ok(());
        if metadata.is_dir() {
            for entry in fs::read_dir(&by_descriptor)? {
                outcome = outcome.and(entry.and_then(|entry| self.apply(&entry.path())));
            }
        }
        outcome
    }

    fn released_mode(&self, metadata: &Metadata) -> u32 {
        if metadata.is_dir() {
            metadata.mode() & 0o7777 | 0o700 | self.shared_bits
        } else {
            // Drop the set-ID bits, with which a node's program would run as the user.
            metadata.mode() & 0o777 | 0o400 | self.shared_bits & 0o044
        }
    }
}

/// Turns the error for a file that does not exist into `None`.
fn unless_absent<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        outcome => outcome.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn locked_files_become_accessible_and_links_are_not_followed() {
        for (has_containers, expected) in
            [(false, [0o700, 0o400, 0o711]), (true, [0o750, 0o440, 0o751])]
        {
            let dir = tempfile::tempdir().unwrap();
            let path = |name: &str| dir.path().join(name);
            fs::create_dir_all(path("nodes/locked")).unwrap();
            for name in ["nodes/locked/file", "nodes/program", "outside"] {
                fs::write(path(name), "x").unwrap();
            }
            symlink(path("outside"), path("nodes/link")).unwrap();
            UnixListener::bind(path("nodes/locked/socket")).unwrap();
            for (name, mode) in [
                ("nodes", 0o750),
                ("nodes/locked/file", 0),
                ("nodes/locked", 0),
                ("nodes/program", 0o4711),
                ("outside", 0),
            ] {
                fs::set_permissions(path(name), Permissions::from_mode(mode)).unwrap();
            }
            release_files(&path("nodes"), has_containers).unwrap();
            let mode = |name: &str| path(name).metadata().unwrap().mode() & 0o7777;
            assert_eq!(["nodes/locked", "nodes/locked/file", "nodes/program"].map(mode), expected);
            assert_eq!(mode("outside"), 0);
            assert!(!path("nodes/locked/socket").exists() && path("nodes/link").is_symlink());
        }
    }
}
