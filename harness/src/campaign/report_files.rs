//! Replaces the report files of a job, so that they describe the same moment of it.

use std::fs;
use std::io;
use std::path::Path;

use anyhow::{Context, Result, bail};

use crate::results::run_outcome::{RunEnding, RunOutcome};
use crate::run::cluster::is_disk_full;

/// Writes `files`, given by name and contents, to `out`. A job also calls this while it runs, as if
/// it had been interrupted, so that its reports are true even if it is killed.
///
/// # Errors
/// If the files cannot be written. The earlier ones are then gone, as they may be another job's.
pub(crate) fn write_reports(out: &Path, files: &[(&str, String)]) -> Result<()> {
    let draft = |name: &str| out.join(format!(".{name}.new"));
    let attempt = || {
        let written = fs::create_dir_all(out).and_then(|()| -> io::Result<()> {
            files.iter().try_for_each(|(name, text)| fs::write(draft(name), text))?;
            files.iter().try_for_each(|(name, _)| fs::rename(draft(name), out.join(name)))
        });
        for (name, _) in files.iter().filter(|_| written.is_err()) {
            let _ = (fs::remove_file(draft(name)), fs::remove_file(out.join(name)));
        }
        written
    };
    // On a full disk, the earlier files may have made room.
    let written = attempt().or_else(|_| attempt());
    written.with_context(|| format!("cannot write the reports in {}", out.display()))
}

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
