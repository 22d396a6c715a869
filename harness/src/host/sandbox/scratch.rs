//! Per-node state that survives a process kill, as on a real machine: `/tmp`, `/dev/shm` and the
//! PID counter.
//!
//! Each start of a node gets new namespaces, so these directories live on the sandbox's tmpfs and
//! are reattached every time. Only a power failure empties them.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::IntoRawFd;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::{runtime_dir, user};

/// Each directory's mount point in the node, and its name under [`node_dir`].
const PERSISTENT_DIRS: [(&str, &str); 2] = [("/tmp", "tmp"), ("/dev/shm", "shm")];

/// The link that tells a run's helpers the result of [`create_short_path`].
const SHORT_PATH_LINK: &str = "short-scratch";

/// Number of PID ranges that successive starts of a node cycle through.
const PID_RANGES: u32 = 16;

/// Maximum number of PIDs set aside for each start of a node, so that a restarted node does not
/// reuse PIDs.
const PID_RANGE_MAX: u32 = 50_000;

/// Number of PIDs to skip for each restart of a node if `ns_last_pid` cannot be written. It is
/// small, because the only other way to skip a PID is to spawn a thread.
const FALLBACK_PID_RANGE: u32 = 200;

/// Returns the parent of a node's scratch directories.
pub(super) fn node_dir(node: &str) -> PathBuf {
    runtime_dir::path("scratch").join(node)
}

pub(super) fn temp_dir(node: &str) -> PathBuf {
    node_dir(node).join("tmp")
}

/// Gives the scratch directories a second path, through a descriptor that this process keeps. The
/// path of a Unix socket is limited to 108 bytes, which that of a run directory may exceed.
pub(super) fn create_short_path() -> io::Result<()> {
    let dir = runtime_dir::path("scratch");
    fs::create_dir(&dir)?;
    let descriptor = File::open(dir)?.into_raw_fd();
    let short = format!("/proc/{}/fd/{descriptor}", std::process::id());
    symlink(short, runtime_dir::path(SHORT_PATH_LINK))
}

/// Without the sandbox, nothing can be mounted on `/tmp`, so programs are asked to avoid it.
/// Returns the node's `own` variables with that request.
pub(super) fn with_temp_variables(
    node: &str,
    own: &BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let mut variables = own.clone();
    let Ok(scratch) = fs::read_link(runtime_dir::path(SHORT_PATH_LINK)) else { return variables };
    let dir = format!("{}/{node}/tmp", scratch.display());
    // Java ignores `TMPDIR`. Of two options, it takes the later.
    let options = variables.entry("JAVA_TOOL_OPTIONS".into()).or_default();
    *options = format!("-Djava.io.tmpdir={dir} {options}").trim_end().to_owned();
    variables.entry("TMPDIR".into()).or_insert(dir);
    variables
}

/// Creates a node's scratch directories if necessary, and returns each mount point and backing
/// path.
pub(super) fn ensure_dirs(node: &str) -> Result<Vec<(&'static str, PathBuf)>> {
    let make = |(node_path, name): (&'static str, &str)| {
        let path = node_dir(node).join(name);
        fs::create_dir_all(&path)
            .and_then(|()| fs::set_permissions(&path, Permissions::from_mode(0o1777)))
            .with_context(|| format!("cannot create {}", path.display()))?;
        Ok((node_path, path))
    };
    PERSISTENT_DIRS.into_iter().map(make).collect()
}

/// Empties the scratch directories of a stopped node. Returns the non-empty files that were
/// removed, with their paths in the node and their sizes.
///
/// # Errors
/// If a file cannot be removed.
pub(crate) fn clear_node_dirs(node: &str) -> Result<Vec<(PathBuf, u64)>> {
    let mut files = Vec::new();
    for (node_path, path) in ensure_dirs(node)? {
        list_files(&path, Path::new(node_path), &mut files);
        user::clear_dir(&path)?;
    }
    files.sort();
    Ok(files)
}

/// Collects the non-empty files below `dir`. That skips the sandbox's mount points, which are
/// empty.
fn list_files(dir: &Path, node_path: &Path, files: &mut Vec<(PathBuf, u64)>) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        match (entry.metadata(), node_path.join(entry.file_name())) {
            (Ok(metadata), node_path) if metadata.is_dir() => {
                list_files(&entry.path(), &node_path, files)
            }
            (Ok(metadata), node_path) if metadata.is_file() && metadata.len() > 0 => {
                files.push((node_path, metadata.len()))
            }
            _ => {}
        }
    }
}

/// Advances the PID counter so that a restarted node gets new PIDs. Otherwise the PID in a stale
/// lock file would match a live process, usually the new server itself. Called by the node's init.
///
/// # Errors
/// If the start counter cannot be updated.
pub(super) fn skip_pids_of_earlier_starts(node: &str) -> Result<()> {
    let counter = node_dir(node).join("starts");
    let n_earlier: u32 =
        fs::read_to_string(&counter).ok().and_then(|it| it.parse().ok()).unwrap_or(0);
    fs::write(&counter, (n_earlier + 1).to_string())
        .context("cannot update the node's start counter")?;
    if n_earlier == 0 {
        return Ok(());
    }
    // The first range is used only once, so that a lock file of the first start is always stale.
    let range = 1 + (n_earlier - 1) % (PID_RANGES - 1);
    let pid_max = fs::read_to_string("/proc/sys/kernel/pid_max").unwrap_or_default();
    let size = (pid_max.trim().parse().unwrap_or(32_768) / PID_RANGES).min(PID_RANGE_MAX);
    // This file needs a kernel with CONFIG_CHECKPOINT_RESTORE.
    if fs::write("/proc/sys/kernel/ns_last_pid", (range * size).to_string()).is_err() {
        for _ in 0..range * FALLBACK_PID_RANGE {
            let _ = std::thread::Builder::new()
                .spawn(|| ())
                .context("cannot skip a process ID")?
                .join();
        }
    }
    Ok(())
}
