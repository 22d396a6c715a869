//! Keeps a second job from resuming one that is still running.

use std::fs::{self, File};
use std::path::Path;

use anyhow::{Context, Result};
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};

use crate::exit::usage;

/// A job's claim on its output directory. It ends when it is dropped, or with the process.
pub(crate) struct OutputLock {
    /// `None` on a file system without locks.
    _lock: Option<Flock<File>>,
}

impl OutputLock {
    /// Creates and locks the directory `out`, which the user chooses with `flag`.
    ///
    /// # Errors
    /// If the directory cannot be created, or another job is using it.
    pub(crate) fn on_directory(out: &Path, flag: &str) -> Result<OutputLock> {
        fs::create_dir_all(out).with_context(|| format!("cannot create {}", out.display()))?;
        // An empty path stands for the current directory.
        let dir = File::open(out.join("."));
        let dir = dir.with_context(|| format!("cannot open {}", out.display()))?;
        OutputLock::on_file(dir, out, flag)
    }

    /// Locks `file` on behalf of the directory `out`, which the user chooses with `flag`.
    ///
    /// # Errors
    /// If another job is using the file.
    pub(crate) fn on_file(file: File, out: &Path, flag: &str) -> Result<OutputLock> {
        let lock = Flock::lock(file, FlockArg::LockExclusiveNonblock);
        if matches!(lock, Err((_, Errno::EWOULDBLOCK))) {
            let message = format!("another job is writing to {}", out.display());
            return Err(usage(message, format!("choose another directory with `{flag} DIR`")));
        }
        Ok(OutputLock { _lock: lock.ok() })
    }
}
