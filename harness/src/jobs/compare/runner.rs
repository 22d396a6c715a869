//! Executes and measures the runs of a comparison or a gate, and records them in its journal.

use std::fs;
use std::path::PathBuf;

use anyhow::Result;

use super::journal::{JOURNAL_FILE, JobJournal};
use super::measurements::{RunMeasurements, measure_latest_run};
use crate::jobs::{ChildRunSpec, RunPool, ensure_disk_had_room};
use crate::results::{LATEST, OutputFolder};

/// The runs of one job. Each is identified by the name of its directory in `folder`.
pub(crate) struct MeasuringRunner<'a> {
    pool: RunPool<String>,
    folder: &'a OutputFolder,
    /// `None` if the job cannot resume.
    journal: Option<JobJournal>,
}

impl<'a> MeasuringRunner<'a> {
    /// # Errors
    /// If signal handling cannot be set up.
    pub(crate) fn new(folder: &'a OutputFolder, journal: Option<JobJournal>) -> Result<Self> {
        Ok(MeasuringRunner { pool: RunPool::new()?, folder, journal })
    }

    /// Returns the runs that finished before this job resumed, oldest first.
    pub(crate) fn recorded(&self) -> &[(String, RunMeasurements)] {
        self.journal.as_ref().map_or(&[], |journal| &journal.recorded)
    }

    pub(crate) fn dir(&self, name: &str) -> PathBuf {
        self.folder.root().join(name)
    }

    /// Removes the directory `name`, with the runs in it.
    pub(crate) fn remove(&self, name: &str) {
        self.folder.remove(name);
    }

    /// Starts a run and returns `true`, unless the user has interrupted the job.
    ///
    /// # Errors
    /// If the run cannot be started.
    pub(crate) fn start(&mut self, name: &str, spec: ChildRunSpec) -> Result<bool> {
        if self.pool.is_interrupted()? {
            return Ok(false);
        }
        let is_copied_link =
            self.dir(name).join(LATEST).symlink_metadata().is_ok_and(|it| it.is_dir());
        if is_copied_link || !self.recorded().is_empty() {
            self.remove(name);
        }
        let dir = self.folder.create_dir(name)?;
        // A run that fails early must not be mistaken for one of an earlier job.
        if dir.join(LATEST).is_symlink() {
            let _ = fs::remove_file(dir.join(LATEST));
        }
        self.pool.spawn(name.to_owned(), dir, spec).map(|()| true)
    }

    /// Waits for the next run that counts, lets `complete` add to its measurements, and records it.
    /// An interrupted run counts only if it has a violation. Returns `None` once no run is left.
    ///
    /// # Errors
    /// If the disk is full.
    pub(crate) fn wait(
        &mut self,
        complete: impl Fn(&str, &mut RunMeasurements),
    ) -> Result<Option<(String, RunMeasurements)>> {
        while let Some(exited) = self.pool.wait_next()? {
            let mut run = measure_latest_run(&exited.out);
            let room = run.violated.map_or_else(|| ensure_disk_had_room(&exited.out), |_| Ok(()));
            if room.is_err() || (exited.interrupted && run.violated != Some(true)) {
                self.remove(&exited.tag);
                room?;
                continue;
            }
            run.untimed = exited.interrupted;
            complete(&exited.tag, &mut run);
            if let Some(journal) = &mut self.journal {
                journal.record(&exited.tag, &run)?;
            }
            return Ok(Some((exited.tag, run)));
        }
        Ok(None)
    }

    /// Marks the job as finished, so that the same command starts afresh. Call this once its reports
    /// are written.
    pub(crate) fn finish(self) {
        if self.journal.is_some() {
            self.folder.remove(JOURNAL_FILE);
        }
    }
}
