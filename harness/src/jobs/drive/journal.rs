//! Records the finished runs of a comparison or a gate, so that an unfinished job can resume.
//!
//! The first line of the file identifies the job, and each further line has one run. A finished job
//! deletes the file.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::Path;
use std::rc::Rc;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use super::{FinishedRun, RunRequest};
use crate::jobs::JobIdentity;
use crate::jobs::measure::{RunDetails, RunMeasurements};
use crate::plan::RunPlan;
use crate::results::{LATEST, OutputFolder, RunDirectory};
use crate::support::codec;
use crate::support::console::formatting::plural;
use crate::support::console::stdout;

pub(crate) const JOURNAL_FILE: &str = "unfinished.jsonl";

/// Stands for an infinite time, which JSON lacks.
const NEVER_MS: f64 = -1.0;

/// The folder of a job's runs, and what they have measured.
pub(crate) struct JobJournal {
    folder: Rc<OutputFolder>,
    /// `None` if the job cannot resume.
    file: Option<File>,
    /// The runs of earlier attempts at this job, by the name of their directory, oldest first.
    recorded: Vec<(String, RunMeasurements)>,
}

/// The first line. Only the build that wrote a journal resumes it, so the format may change.
#[derive(Serialize, Deserialize)]
struct JournalHeader {
    seed: u64,
    identity: JobIdentity,
}

impl JobJournal {
    /// Returns the seed of the unfinished job in `out`, if there is one.
    pub(crate) fn unfinished_seed(out: &Path) -> Option<u64> {
        let text = fs::read(out.join(JOURNAL_FILE)).ok()?;
        Some(parse_header(&String::from_utf8_lossy(&text))?.seed)
    }

    /// Returns the journal of a job that cannot resume.
    pub(crate) fn without_file(folder: Rc<OutputFolder>) -> JobJournal {
        JobJournal { folder, file: None, recorded: Vec::new() }
    }

    /// Resumes the unfinished job in `folder` if it has this seed and identity, or else starts afresh.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub(crate) fn open(
        folder: Rc<OutputFolder>,
        seed: u64,
        identity: JobIdentity,
    ) -> Result<JobJournal> {
        let out = folder.root();
        let path = folder.claim_file(JOURNAL_FILE)?;
        let file = OpenOptions::new().append(true).create(true).open(&path);
        let file = file.with_context(|| format!("cannot write {}", path.display()))?;
        let bytes = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        // A full disk or a kill may have cut off the last line.
        let length = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        let text = String::from_utf8_lossy(&bytes[..length]);
        if let Some(earlier) = parse_header(&text) {
            hide_secrets_of_killed_runs(&folder);
            let mut changes = identity.changes_since(&earlier.identity);
            changes.extend((earlier.seed != seed).then_some("the seed"));
            let recorded: Vec<_> = text.lines().skip(1).filter_map(parse_run).collect();
            // Only its runs show which program a script starts.
            let served_by = recorded
                .iter()
                .filter_map(|(_, run)| run.details.program.as_ref()?.starts.as_ref());
            changes.extend(
                BTreeSet::from_iter(served_by).into_iter().filter_map(|it| it.modified_file()),
            );
            if changes.is_empty() {
                let runs = plural(recorded.len() as u64, "run");
                stdout::print_note(&format!("resuming after {runs} in {}", out.display()));
                file.set_len(length as u64).context("cannot resume the job")?;
                return Ok(JobJournal { folder, file: Some(file), recorded });
            }
            stdout::print_note(&format!(
                "not resuming the unfinished job in {}, because of changes in: {}",
                out.display(),
                changes.join(", ")
            ));
        }
        file.set_len(0).context("cannot start the job")?;
        let mut journal = JobJournal { folder, file: Some(file), recorded: Vec::new() };
        journal.append(&(codec::to_json(&JournalHeader { seed, identity }) + "\n"))?;
        Ok(journal)
    }

    /// Returns the place of the run `name` among those of earlier attempts, if they made it.
    pub(crate) fn position_of(&self, name: &str) -> Option<usize> {
        self.recorded.iter().position(|(known, _)| known == name)
    }

    /// Marks the job as finished, so that the same command starts afresh. Call this once its reports
    /// are written.
    pub(crate) fn finish(&self) {
        if self.file.is_some() {
            self.folder.remove(JOURNAL_FILE);
        }
    }

    /// Returns the run that an earlier attempt made for `request`.
    pub(super) fn recall(&self, request: &RunRequest) -> Option<FinishedRun> {
        let (_, measured) = &self.recorded[self.position_of(&self.name_of(&request.out))?];
        let measurements = Some(measured.clone());
        let out = request.out.clone();
        Some(FinishedRun { out, measurements, counts: true, ..FinishedRun::default() })
    }

    /// Creates the directory `out` for a run, without anything that could pass for its result.
    pub(super) fn prepare_dir(&self, out: &Path) -> Result<()> {
        let latest = out.join(LATEST);
        let is_copied_link = latest.symlink_metadata().is_ok_and(|it| it.is_dir());
        if is_copied_link || !self.recorded.is_empty() {
            self.remove_dir(out);
        }
        self.folder.create_dir(&self.name_of(out))?;
        if latest.is_symlink() {
            let _ = fs::remove_file(latest);
        }
        Ok(())
    }

    pub(super) fn remove_dir(&self, out: &Path) {
        self.folder.remove(&self.name_of(out));
    }

    pub(super) fn record(&mut self, run: &FinishedRun) -> Result<()> {
        match &run.measurements {
            Some(measured) => self.append(&format_run(&self.name_of(&run.out), measured)),
            None => Ok(()),
        }
    }

    fn name_of(&self, out: &Path) -> String {
        out.strip_prefix(self.folder.root()).unwrap_or(out).to_string_lossy().into_owned()
    }

    fn append(&mut self, line: &str) -> Result<()> {
        let Some(file) = &mut self.file else { return Ok(()) };
        let path = self.folder.root().join(JOURNAL_FILE);
        file.write_all(line.as_bytes()).with_context(|| format!("cannot write {}", path.display()))
    }
}

/// Masks what the nodes of an unfinished job's last runs have left, as those runs could not.
fn hide_secrets_of_killed_runs(folder: &OutputFolder) {
    let dirs = folder.owned_names_in("").into_iter().map(|name| folder.root().join(name));
    for run in
        dirs.flat_map(|dir| RunDirectory::find_all(&dir)).filter(|run| !run.verdict().exists())
    {
        let plan = RunPlan::from_json(&codec::read_file(run.plan()).unwrap_or_default());
        run.hide_secrets(plan.ok().and_then(|plan| plan.system.read_secrets().ok()?));
    }
}

fn parse_header(text: &str) -> Option<JournalHeader> {
    codec::from_json(text.lines().next()?).ok()
}

/// Returns the line of the run in the directory `name`.
pub(crate) fn format_run(name: &str, run: &RunMeasurements) -> String {
    let mut run = run.clone();
    replace_times(&mut run, f64::INFINITY, NEVER_MS);
    codec::to_json(&(name, &run, &run.details)) + "\n"
}

/// Parses the line of a run. The run of a damaged line is repeated.
fn parse_run(line: &str) -> Option<(String, RunMeasurements)> {
    let (name, run, details): (String, RunMeasurements, RunDetails) =
        codec::from_json(line).ok()?;
    let mut run = RunMeasurements { details, ..run };
    replace_times(&mut run, NEVER_MS, f64::INFINITY);
    Some((name, run))
}

/// Replaces `from` in each time that can be infinite.
fn replace_times(run: &mut RunMeasurements, from: f64, to: f64) {
    let RunMeasurements { outage_ms, after_heal_ms, converged_ms, uptime, details, .. } = run;
    let times = [outage_ms, after_heal_ms, converged_ms, &mut details.traces.converged_ms];
    let means = uptime.iter_mut().flat_map(|it| [&mut it.mtbf_ms, &mut it.mttr_ms]);
    times
        .into_iter()
        .flatten()
        .chain(means)
        .filter(|time| **time == from)
        .for_each(|time| *time = to);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::compare::samples::sample_run;
    use crate::jobs::measure::load::NodeUptime;

    fn open(out: &Path, seed: u64, script: &Path) -> Result<JobJournal> {
        let folder = OutputFolder::for_job(out, "--out", &[JOURNAL_FILE])?;
        let identity = JobIdentity::new("options", &[], vec![script.to_owned()]);
        JobJournal::open(Rc::new(folder), seed, identity)
    }

    #[test]
    fn only_an_unfinished_job_with_the_same_inputs_resumes() {
        let dir = tempfile::tempdir().unwrap();
        let (out, script) = (dir.path().join("out"), dir.path().join("store.sh"));
        fs::write(&script, "one").unwrap();
        let uptime =
            NodeUptime { coordinator: 1.0, replica: 1.0, mtbf_ms: f64::INFINITY, mttr_ms: 0.0 };
        let mut run = sample_run(Some(true), 0.25);
        (run.outage_ms, run.uptime, run.details.lost_a_node) =
            (Some(f64::INFINITY), Some(uptime), true);
        let mut journal = open(&out, 7, &script).unwrap();
        journal.append(&format_run("run-1", &run)).unwrap();
        journal.append("[\"run-2\",{").unwrap();
        drop(journal);
        assert_eq!(JobJournal::unfinished_seed(&out), Some(7));
        open(&out, 7, &script).unwrap().append(&format_run("run-2", &run)).unwrap();
        let both = ["run-1", "run-2"].map(|name| (name.to_owned(), run.clone()));
        assert_eq!(open(&out, 7, &script).unwrap().recorded, both);
        fs::write(&script, "two").unwrap();
        let mut journal = open(&out, 7, &script).unwrap();
        assert_eq!(journal.recorded, []);
        journal.append(&format_run("run-1", &run)).unwrap();
        drop(journal);
        OutputFolder::open(&out, None).unwrap().remove(JOURNAL_FILE);
        assert_eq!(open(&out, 7, &script).unwrap().recorded, []);
    }
}
