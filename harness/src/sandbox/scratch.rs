//! What a machine keeps in memory when a process is killed: `/tmp`, `/dev/shm`, and its next process id.
//!
//! Each start of a node has new namespaces. So these folders lie on the sandbox's own temporary file
//! system, and are attached at every start. Only a power failure empties them.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::user;

/// Where the folders of all nodes lie inside the sandbox.
const FOLDER: &str = "/run/squall/scratch";

/// Each folder as the node sees it, and its name in the node's folder below [`FOLDER`].
const KEPT: [(&str, &str); 2] = [("/tmp", "tmp"), ("/dev/shm", "shm")];

/// How many starts of a node get different process ids before they repeat.
const PID_RANGES: u32 = 16;

/// Most process ids in one of these ranges.
const PID_RANGE_MAX: u32 = 50_000;

/// The size of a range where ids can only be skipped by starting threads.
const PID_RANGE_BY_THREADS: u32 = 200;

/// The folders of a node, which are made if they are missing: each as the node sees it, and where it is.
pub(super) fn folders(node: &str) -> Result<Vec<(&'static str, PathBuf)>> {
    let make = |(seen, name): (&'static str, &str)| {
        let path = Path::new(FOLDER).join(node).join(name);
        fs::create_dir_all(&path)
            .and_then(|()| fs::set_permissions(&path, Permissions::from_mode(0o1777)))
            .with_context(|| format!("cannot create {}", path.display()))?;
        Ok((seen, path))
    };
    KEPT.into_iter().map(make).collect()
}

/// Empties the folders of a node that does not run. Returns the files that held data, as the node named
/// them, with their sizes.
///
/// # Errors
/// If something cannot be removed.
pub(crate) fn empty(node: &str) -> Result<Vec<(PathBuf, u64)>> {
    let mut files = Vec::new();
    for (seen, path) in folders(node)? {
        list_files(&path, Path::new(seen), &mut files);
        user::empty(&path)?;
    }
    files.sort();
    Ok(files)
}

/// Mount points of the sandbox lie here too, but they are empty.
fn list_files(folder: &Path, seen: &Path, files: &mut Vec<(PathBuf, u64)>) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        match (entry.metadata(), seen.join(entry.file_name())) {
            (Ok(data), seen) if data.is_dir() => list_files(&entry.path(), &seen, files),
            (Ok(data), seen) if data.is_file() && data.len() > 0 => files.push((seen, data.len())),
            _ => {}
        }
    }
}

/// In a node's init: lets its processes get other ids than at its earlier starts. Otherwise the id in a
/// stale lock file would belong to a live process, mostly to the new server itself.
///
/// # Errors
/// If the starts cannot be counted.
pub(super) fn skip_earlier_pids(node: &str) -> Result<()> {
    let counter = Path::new(FOLDER).join(node).join("starts");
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
        for _ in 0..range * PID_RANGE_BY_THREADS {
            let _ = std::thread::Builder::new()
                .spawn(|| ())
                .context("cannot skip a process ID")?
                .join();
        }
    }
    Ok(())
}
