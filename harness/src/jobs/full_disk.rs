//! Notices that a full disk has spoiled a run.

use std::path::Path;

use anyhow::{Result, bail};

use crate::results::run_outcome::{RunEnding, RunOutcome};
use crate::run::cluster::is_disk_full;

/// Checks whether a full disk is why the run in `out` is inconclusive. A job must then stop and
/// leave the run unrecorded, so that it is repeated when the job resumes.
///
/// # Errors
/// If the disk is or was full.
pub(crate) fn ensure_disk_had_room(out: &Path) -> Result<()> {
    if is_disk_full(out) || RunOutcome::from_latest_run(out).ending == RunEnding::DiskFull {
        bail!("the disk that holds {} is full", out.display());
    }
    Ok(())
}
