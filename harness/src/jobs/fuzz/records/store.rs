//! Stores a fuzzing campaign on disk, so that it can be resumed after any interruption.
//!
//! The directory holds one JSON line per run, synced before the campaign relies on it, one line per
//! batch of a hundred simulated runs, and the directories of failed runs.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Instant;

use anyhow::{Context, Result};
use serde::Serialize;

use super::batch::{BatchId, BatchRecord};
use super::manifest::{CampaignManifest, RecordCounts};
use super::read::{CampaignRecords, read_manifest, read_records};
use super::shrink_record::{ShrinkId, ShrinkRecord};
use super::state_counts::StateCounts;
use crate::jobs::fuzz::identify::{name_failures, rename_shrinks};
use crate::jobs::fuzz::known::KnownFailure;
use crate::jobs::fuzz::scheduler::FAILURES_PER_RERUN;
use crate::jobs::fuzz::triage::TriageFile;
use crate::jobs::fuzz::{RunId, RunPurpose, RunRecord, compress};
use crate::results::failure_key::FailureKey;
use crate::results::ownership::RUNNING;
use crate::results::{self, LATEST, OutputFolder, RunDirectory};
use crate::support::codec;
use crate::support::exit::usage;
use crate::support::files;

/// File with one JSON line per run.
pub(in crate::jobs::fuzz) const RECORDS: &str = "runs.jsonl";
/// File of shrink results. The last line for a run supersedes earlier ones.
pub(in crate::jobs::fuzz) const SHRINKS: &str = "shrunk.jsonl";
/// File with one JSON line per batch of simulated runs.
pub(in crate::jobs::fuzz) const BATCHES: &str = "simulated.jsonl";
/// File of the failures known from earlier campaigns.
pub(in crate::jobs::fuzz) const KNOWN: &str = "known.jsonl";
/// Replaces [`KNOWN`] in a directory that is also the corpus, whose own list has that name.
const KNOWN_BEFORE: &str = "known-before.jsonl";
/// Subdirectory for the copies of corpus plans.
pub(in crate::jobs::fuzz) const PLANS: &str = "plans";
/// Subdirectory for the examples of failures.
pub(super) const FAILURES: &str = "failures";

/// Subdirectory for the output folders of `squall shrink`.
pub(super) const SMALLER: &str = "smaller";
/// File with the campaign's parameters.
pub(in crate::jobs::fuzz) const MANIFEST: &str = "night.json";

/// The names that a campaign needs in its folder, apart from [`KNOWN`] and the summaries.
pub(super) const STORED_NAMES: [&str; 7] =
    [MANIFEST, RECORDS, SHRINKS, BATCHES, PLANS, FAILURES, SMALLER];

/// The summaries of a campaign. A shard has none.
pub(crate) const SUMMARY_FILES: [&str; 5] =
    ["summary.txt", "summary.md", "summary.json", "junit.xml", "fuzz.html"];

/// Takes the directory `out` for a campaign or one of its shards.
///
/// # Errors
/// As for [`OutputFolder::for_job`].
pub(crate) fn take_campaign_folder(
    out: &Path,
    corpus: Option<&Path>,
    has_summaries: bool,
) -> Result<OutputFolder> {
    let mut names = STORED_NAMES.to_vec();
    names.push(RUNNING);
    names.push(known_list_name(out, corpus));
    if has_summaries {
        names.extend(SUMMARY_FILES);
    }
    OutputFolder::for_job(out, "--out", &names)
}

fn known_list_name(out: &Path, corpus: Option<&Path>) -> &'static str {
    if corpus.is_some_and(|corpus| files::is_same_file(corpus, out)) { KNOWN_BEFORE } else { KNOWN }
}

/// Returns the file of the failures that were known when the campaign in `dir` began.
pub(super) fn known_list(dir: &Path) -> PathBuf {
    let before = dir.join(KNOWN_BEFORE);
    if before.exists() { before } else { dir.join(KNOWN) }
}

/// Maximum number of run directories kept for each distinct failure: one to inspect and one to
/// compare it with.
pub(in crate::jobs::fuzz) const EXAMPLES_MAX: usize = 2;

/// The on-disk state of one shard of a campaign.
pub(crate) struct CampaignStore {
    pub(super) folder: Rc<OutputFolder>,
    pub(crate) manifest: CampaignManifest,
    pub(crate) records: BTreeMap<RunId, RunRecord>,
    pub(crate) batches: BTreeMap<BatchId, BatchRecord>,
    pub(crate) shrinks: BTreeMap<ShrinkId, ShrinkRecord>,
    /// The failures that were already known when this campaign started.
    pub(in crate::jobs::fuzz) known_failures: Vec<KnownFailure>,
    pub(in crate::jobs::fuzz) triage: TriageFile,
    rarity: StateCounts,
    records_file: File,
    /// Limit on the total size of the campaign's files.
    pub(super) bytes_max: u64,
    /// Time after which run directories are kept uncompressed, to meet the campaign's deadline.
    pub(in crate::jobs::fuzz) compress_until: Option<Instant>,
}

impl CampaignStore {
    /// Opens the campaign directory, and resumes the campaign in it if the manifest matches.
    ///
    /// # Errors
    /// Fails if the directory holds a different campaign or cannot be written.
    pub(crate) fn open(
        folder: Rc<OutputFolder>,
        manifest: CampaignManifest,
        bytes_max: u64,
    ) -> Result<CampaignStore> {
        let root = folder.root();
        let mut manifest = manifest;
        let mut written = None;
        if let Some(existing) = read_manifest(root)? {
            written = existing.written;
            let inputs = manifest.began.inputs.as_ref().zip(existing.began.inputs.as_ref());
            let modified = inputs.map(|(now, then)| now.modified_since(then)).unwrap_or_default();
            refuse_if_modified(root, &modified)?;
            manifest.began.clone_from(&existing.began);
            let other = CampaignManifest { complete: false, written: None, ..existing };
            if other != manifest {
                return Err(usage(
                    format!(
                        "{} already contains a different campaign, with seed {}",
                        root.display(),
                        other.seed
                    ),
                    "choose another directory with `--out DIR`, or resume that campaign with its \
                     original flags",
                ));
            }
        }
        // Interrupted runs are repeated and must not find their old files.
        folder.remove(RUNNING);
        // A run whose line was truncated is repeated.
        let mut stored = read_records(root, written)?;
        if let Some(damage) = stored.corruption.first() {
            return Err(usage(
                format!("{damage}, which may hide a violation"),
                format!(
                    "choose another directory with `--out DIR`; to resume anyway, remove the \
                     unreadable lines, and the field `written` from {MANIFEST}"
                ),
            ));
        }
        let served_by =
            BTreeSet::from_iter(stored.records.values().filter_map(|it| it.served_by.as_ref()));
        refuse_if_modified(
            root,
            &Vec::from_iter(served_by.iter().filter_map(|it| it.modified_file())),
        )?;
        stored.manifests = vec![manifest.clone()];
        stored.name_failures();
        let CampaignRecords { records, batches, shrinks, known, .. } = stored;
        let mut rarity = StateCounts::default();
        rarity.restore_from_records(records.values(), batches.values());
        let lines = rewrite_records(&folder, records.values())?;
        // Rewrite the file, since a power failure may have left a partial line.
        let text: String = batches.values().map(json_line).collect();
        folder.write_claimed(BATCHES, &text)?;
        if root.join(SHRINKS).exists() {
            let text: String = shrinks.values().map(json_line).collect();
            folder.write_claimed(SHRINKS, &text)?;
        }
        let store = CampaignStore {
            folder,
            manifest,
            records,
            batches,
            shrinks,
            known_failures: known.unwrap_or_default(),
            triage: TriageFile::default(),
            rarity,
            records_file: lines,
            bytes_max,
            compress_until: None,
        };
        store.write_manifest()?;
        Ok(store)
    }

    /// Returns whether the campaign has already found `failure`.
    pub(crate) fn has_failure(&self, failure: &FailureKey) -> bool {
        let mut runs = self.records.values().filter(|record| record.why != RunPurpose::Canary);
        runs.any(|record| record.violation_of(failure).is_some())
            || self.batches.values().flat_map(|batch| &batch.hits).any(|hit| hit.group == *failure)
    }

    /// Returns the failures whose rate `rerun` measures: those that its plan has had so far.
    pub(in crate::jobs::fuzz) fn failures_repeated_by(&self, rerun: &RunRecord) -> Vec<FailureKey> {
        let failures = |plan| {
            let runs = self.records.values().filter(move |it| {
                it.plan_id() == plan
                    && !matches!(it.why, RunPurpose::Canary | RunPurpose::FromSimulator)
            });
            BTreeSet::from_iter(runs.flat_map(RunRecord::failures))
        };
        // An experiment is not meant to repeat the failures of the whole plan.
        let whole = (rerun.why == RunPurpose::Experiment).then(|| failures((rerun.number, None)));
        failures(rerun.plan_id()).difference(&whole.unwrap_or_default()).copied().cloned().collect()
    }

    /// Names the failures of `record`, a run that is about to be recorded. It may also settle what
    /// earlier runs left open. Returns the failures that it has replaced, with their replacements.
    pub(in crate::jobs::fuzz) fn name_failures_with(
        &mut self,
        record: &mut RunRecord,
    ) -> BTreeMap<FailureKey, FailureKey> {
        record.count_failures(false);
        record.count_failures(self.triage.may_accept_failures_of(record));
        if !record.has_failed() && record.why != RunPurpose::Experiment {
            return BTreeMap::new();
        }
        let before =
            BTreeSet::from_iter(self.records.values().flat_map(RunRecord::failures).cloned());
        let mut renamed =
            name_failures(self.records.values_mut().chain([record]), &self.known_failures);
        renamed.retain(|old, _| before.contains(old));
        rename_shrinks(self.shrinks.values_mut(), &self.records);
        renamed
    }

    /// Saves the failures known from earlier campaigns, unless a list has been saved already.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub(in crate::jobs::fuzz) fn save_known_failures(
        &mut self,
        known: Vec<KnownFailure>,
        corpus: Option<&Path>,
    ) -> Result<()> {
        let name = known_list_name(self.root(), corpus);
        if self.root().join(name).exists() {
            return Ok(());
        }
        self.folder.write(name, &known.iter().map(json_line).collect::<String>())?;
        self.known_failures = known;
        Ok(())
    }

    /// Returns the temporary directory of a run, used until its result decides whether to keep it.
    pub(crate) fn run_scratch_dir(&self, id: RunId) -> PathBuf {
        let (why, number, attempt) = id;
        self.root().join(RUNNING).join(format!("{why:?}-{number}-{attempt}").to_lowercase())
    }

    /// Returns the temporary directory of a batch of simulated runs.
    pub(crate) fn batch_scratch_dir(&self, (task, number): BatchId) -> PathBuf {
        self.root().join(RUNNING).join(format!("simulated-{task:?}-{number}").to_lowercase())
    }

    /// Returns the temporary directory for shrinking. Only one shrink runs at a time.
    pub(crate) fn shrink_scratch_dir(&self) -> PathBuf {
        self.root().join(RUNNING).join("smaller")
    }

    /// Records a finished batch of simulated runs and removes its temporary directory.
    ///
    /// # Errors
    /// Fails if the record cannot be written.
    pub(crate) fn record_batch(&mut self, mut batch: BatchRecord) -> Result<()> {
        self.rarity.record_batch_states(&mut batch);
        let _ = fs::remove_dir_all(self.batch_scratch_dir(batch.id()));
        let path = self.folder.claim_file(BATCHES)?;
        append(&path, &json_line(&batch))
            .with_context(|| format!("cannot write {}", path.display()))?;
        self.batches.insert(batch.id(), batch);
        Ok(())
    }

    /// Records a finished run, and keeps its directory if it is needed as an example of a failure.
    ///
    /// # Errors
    /// Fails if the record cannot be written.
    pub(crate) fn record_run(&mut self, mut record: RunRecord) -> Result<()> {
        self.rarity.record_run(&mut record);
        record.save_plan_in(&self.folder);
        let scratch = self.run_scratch_dir(record.id());
        let same =
            |it: &&RunRecord| it.example_kind() == record.example_kind() && it.folder.is_some();
        let is_example = match record.why {
            RunPurpose::Search | RunPurpose::Corpus => {
                record.has_failed()
                    || record.verdict.is_none()
                    || record.shows_node_stopped_serving()
                    || record.rests_on_guess
                    || record.is_inconclusive_retry()
            }
            why => why == RunPurpose::FromSimulator && record.has_failed(),
        };
        // Keep one extra directory for a run that is going to be shrunk.
        let examples_max = EXAMPLES_MAX + usize::from(self.may_be_new_bug(&record));
        let kept = self.records.values().filter(|it| it.folder.is_some());
        // The canary fails like a buggy store, but must not displace the example of a real failure.
        let is_first = record.why != RunPurpose::Canary && record.has_first_example(kept);
        if is_first || is_example && self.records.values().filter(same).count() < examples_max {
            compress::compress_latest_run(&scratch, self.compress_until);
            match self.move_to_failures(&scratch) {
                Ok(name) => record.folder = Some(name),
                Err(error) => tracing::warn!(%error, "cannot keep the directory of a run"),
            }
        }
        // A kept directory has already been moved out of the scratch location.
        let _ = fs::remove_dir_all(&scratch);
        self.records_file
            .write_all(json_line(&record).as_bytes())
            .context("cannot record the result of a run")?;
        self.records_file.sync_data().context("cannot record the result of a run")?;
        let has_grown = record.folder.is_some();
        self.records.insert(record.id(), record);
        if has_grown {
            self.enforce_size_limit()?;
        }
        Ok(())
    }

    /// Returns whether a failure that looks like earlier ones should be treated as a possible new
    /// bug. This applies to every tenth similar failure, and to one that shares no active fault
    /// with any of them.
    fn may_be_new_bug(&self, record: &RunRecord) -> bool {
        let same = |other: &&RunRecord| {
            other.why.is_search_or_corpus() && other.failures().next() == record.failures().next()
        };
        let before = || self.records.values().filter(same);
        let is_tenth = (before().count() + 1).is_multiple_of(FAILURES_PER_RERUN);
        record.has_failed() && (is_tenth || record.shares_no_fault_with(before()))
    }

    /// Records the result of shrinking a failure. If the run's directory was kept only for
    /// shrinking, and shrinking has finished, deletes the directory.
    ///
    /// # Errors
    /// Fails if the record cannot be written.
    pub(crate) fn record_shrink(&mut self, shrink: ShrinkRecord) -> Result<()> {
        let path = self.folder.claim_file(SHRINKS)?;
        append(&path, &json_line(&shrink))
            .with_context(|| format!("cannot write {}", path.display()))?;
        let kept = || self.records.values().filter(|it| it.folder.is_some());
        let third = kept().filter(|it| it.violation_of(&shrink.group).is_some()).skip(EXAMPLES_MAX);
        let hit = third.filter(|_| !shrink.is_resumable()).find(|it| it.folder == shrink.run);
        let spare =
            hit.filter(|hit| !hit.has_first_example(kept().filter(|it| it.id() != hit.id())));
        if let Some(id) = spare.map(RunRecord::id) {
            self.remove_example(id)?;
        }
        self.shrinks.insert(shrink.id(), shrink);
        self.enforce_size_limit()
    }

    /// Returns the campaign directory.
    pub(in crate::jobs::fuzz) fn root(&self) -> &Path {
        self.folder.root()
    }

    /// Deletes the directory that was kept for the run `id`.
    pub(super) fn remove_example(&mut self, id: RunId) -> Result<()> {
        if let Some(name) = self.records.get_mut(&id).and_then(|record| record.folder.take()) {
            self.folder.remove(&name);
            self.records_file = rewrite_records(&self.folder, self.records.values())?;
        }
        Ok(())
    }

    /// Keeps the directory `scratch` as an example, and returns its new name.
    fn move_to_failures(&self, scratch: &Path) -> Result<String> {
        let name = format!("{FAILURES}/{}", scratch.file_name().unwrap_or_default().display());
        // An interrupted campaign may have kept this run without recording it.
        self.folder.remove(&name);
        let name = self.folder.free_name(&name, "");
        let to = self.folder.create_dir(&name)?;
        let before = latest_run(scratch);
        fs::rename(scratch, &to)?;
        if let (Some(before), Some(now)) = (before, latest_run(&to)) {
            now.rewrite_report_paths(&before.display_path());
        }
        Ok(name)
    }

    /// Creates the directory for the runs in progress.
    pub(in crate::jobs::fuzz) fn create_scratch_dir(&self) -> Result<()> {
        self.folder.create_dir(RUNNING).map(drop)
    }

    pub(in crate::jobs::fuzz) fn write_manifest(&self) -> Result<()> {
        self.manifest.write(&self.folder)
    }

    /// Deletes the files of unfinished runs, which are repeated when the campaign resumes.
    pub(crate) fn remove_scratch_dirs(&self) {
        self.folder.remove(RUNNING);
    }

    /// Marks this shard as finished.
    ///
    /// # Errors
    /// Fails if the manifest cannot be written.
    pub(crate) fn mark_complete(&mut self) -> Result<()> {
        // Failures may have been renamed since their runs were recorded.
        self.records_file = rewrite_records(&self.folder, self.records.values())?;
        self.manifest.complete = true;
        self.manifest.written = Some(RecordCounts {
            runs: self.records.len(),
            simulated: self.batches.len(),
            shrunk: self.shrinks.len(),
            known: self.known_failures.len(),
        });
        self.write_manifest()
    }
}

fn refuse_if_modified(root: &Path, modified: &[&str]) -> Result<()> {
    let (root, names) = (root.display(), modified.join(", "));
    let message = format!("{root} contains a campaign that tested another version of {names}");
    let hint = "choose another directory with `--out DIR`, or another `--seed`";
    if modified.is_empty() { Ok(()) } else { Err(usage(message, hint)) }
}

/// Returns the path to show the user for a failed run that was saved in `saved_dir`. The path can
/// be passed to other `squall` commands.
pub(in crate::jobs::fuzz) fn saved_run_path(saved_dir: &Path) -> String {
    let latest = saved_dir.join(LATEST);
    // A run that never started has no `latest` link, only its output.
    let run = if latest.exists() { latest } else { saved_dir.to_owned() };
    run.display().to_string()
}

fn append(path: &Path, text: &str) -> io::Result<()> {
    OpenOptions::new().append(true).create(true).open(path)?.write_all(text.as_bytes())
}

pub(in crate::jobs::fuzz) fn json_line(line: &impl Serialize) -> String {
    codec::to_json(line) + "\n"
}

/// Replaces the file of run records and reopens it for appending.
fn rewrite_records<'a>(
    folder: &OutputFolder,
    records: impl Iterator<Item = &'a RunRecord>,
) -> Result<File> {
    let path = folder.root().join(RECORDS);
    folder.write_claimed(RECORDS, &records.map(json_line).collect::<String>())?;
    let lines = OpenOptions::new().append(true).open(&path);
    lines.with_context(|| format!("cannot open {}", path.display()))
}

/// Returns the run in `dir`, one of the directories in which a campaign starts its runs.
pub(super) fn latest_run(dir: &Path) -> Option<RunDirectory> {
    results::open(&dir.join(LATEST), dir).ok()?.run_dir().cloned()
}

#[cfg(test)]
pub(in crate::jobs::fuzz) mod tests {
    use squall_checker::verdict::Verdict;

    use super::*;
    use crate::jobs::fuzz::CampaignStartInfo;
    use crate::results::coverage::RunCoverage;
    use crate::results::run_outcome::RunViolation;

    const SIZE_LIMIT: u64 = 1 << 30;

    pub(crate) fn open_store(
        dir: &Path,
        manifest: CampaignManifest,
        bytes_max: u64,
    ) -> Result<CampaignStore> {
        let store = CampaignStore::open(
            take_campaign_folder(dir, None, false)?.into(),
            manifest,
            bytes_max,
        )?;
        store.create_scratch_dir()?;
        Ok(store)
    }

    pub(crate) fn sample_manifest(shard: u32, n_shards: u32) -> CampaignManifest {
        CampaignManifest {
            squall_fuzz: 1,
            version: "1".into(),
            seed: 7,
            systems: vec!["raft".into()],
            with: Vec::new(),
            simulated: false,
            shard,
            of: n_shards,
            began: CampaignStartInfo::default(),
            complete: false,
            written: None,
            merged: None,
        }
    }

    pub(crate) fn sample_record(number: u64, verdict: Verdict) -> RunRecord {
        RunRecord {
            why: RunPurpose::Search,
            number,
            attempt: 0,
            words: vec!["raft".into(), format!("--seed={number}")],
            verdict: Some(verdict),
            ending: Default::default(),
            violations: Vec::new(),
            served_by: None,
            group: None,

            message: "it is broken".into(),
            settings: String::new(),
            stopped_serving: false,
            rests_on_guess: false,
            overloaded: false,
            sentence: None,
            took_ms: 8_000,
            system: String::new(),
            release: String::new(),
            guided: false,
            coverage: RunCoverage::default(),
            paired_kinds: Default::default(),
            n_sights: 0,
            folder: None,
            plan_copy: None,
            live: false,
        }
        .with_violations(if verdict == Verdict::Invalid {
            &["raft: rule"][..]
        } else {
            &[]
        })
    }

    impl RunRecord {
        /// Replaces the violations with those that have these `names`.
        pub(crate) fn with_violations(mut self, names: &[impl AsRef<str>]) -> RunRecord {
            let violations = names.iter().enumerate().map(|(index, name)| RunViolation {
                key: name.as_ref().into(),
                message: self.message.clone(),
                is_reported: index == 0,
                ..RunViolation::default()
            });
            self.violations = violations.collect();
            self.count_failures(false);
            self
        }
    }

    pub(crate) fn sample_failure(number: u64, name: &str) -> RunRecord {
        sample_record(number, Verdict::Invalid).with_violations(&[name])
    }

    #[test]
    fn a_campaign_resumes_after_a_partial_line_and_keeps_two_examples_per_group() {
        let root = tempfile::tempdir().unwrap();
        let mut store = open_store(root.path(), sample_manifest(0, 1), SIZE_LIMIT).unwrap();
        for number in 0..4 {
            let record = sample_record(number, Verdict::Invalid);
            fs::create_dir_all(store.run_scratch_dir(record.id()).join("run")).unwrap();
            store.record_run(record).unwrap();
        }
        drop(store);
        let lines = root.path().join(RECORDS);
        let whole = fs::read_to_string(&lines).unwrap();
        fs::write(&lines, whole.replacen("\"number\":1", "\"number\":?", 1)).unwrap();
        let refused = open_store(root.path(), sample_manifest(0, 1), SIZE_LIMIT)
            .err()
            .expect("line 2 is spoilt");
        assert!(refused.to_string().contains("runs.jsonl, line 2, which may hide"), "{refused:#}");
        fs::write(&lines, &whole[..whole.len() - 9]).unwrap();
        let store = open_store(root.path(), sample_manifest(0, 1), SIZE_LIMIT).unwrap();
        assert_eq!(store.records.len(), 3, "the fourth is run again");
        let kept = store.records.values().filter(|record| record.folder.is_some()).count();
        assert_eq!(kept, 2);
        assert!(root.path().join("failures/search-0-0/run").is_dir());
        assert!(
            files::names_in(&root.path().join(RUNNING)).is_empty(),
            "nothing is left of what was under way"
        );
        drop(store);
        let other = CampaignManifest { seed: 8, ..sample_manifest(0, 1) };
        assert!(
            open_store(root.path(), other, SIZE_LIMIT).is_err(),
            "another night's runs are not mixed in"
        );
    }

    #[test]
    fn the_original_failure_can_be_a_second_attempt() {
        let root = tempfile::tempdir().unwrap();
        let mut store = open_store(root.path(), sample_manifest(0, 1), SIZE_LIMIT).unwrap();
        store.record_run(sample_record(3, Verdict::Vacuous)).unwrap();
        let rerun = RunRecord { why: RunPurpose::Again, ..sample_record(3, Verdict::Valid) };
        assert!(store.failures_repeated_by(&rerun).is_empty());
        store.record_run(RunRecord { attempt: 1, ..sample_record(3, Verdict::Invalid) }).unwrap();
        assert_eq!(store.failures_repeated_by(&rerun), ["raft: rule".into()]);
    }

    #[test]
    fn the_canary_does_not_displace_a_similar_failure() {
        let root = tempfile::tempdir().unwrap();
        let mut store = open_store(root.path(), sample_manifest(0, 1), SIZE_LIMIT).unwrap();
        for number in 0..3 {
            let canary =
                RunRecord { why: RunPurpose::Canary, ..sample_record(number, Verdict::Invalid) };
            fs::create_dir_all(store.run_scratch_dir(canary.id())).unwrap();
            store.record_run(canary).unwrap();
        }
        let failure = sample_record(0, Verdict::Invalid);
        let group = "raft: rule".into();
        assert!(!store.has_failure(&group), "only the search finds something");
        fs::create_dir_all(store.run_scratch_dir(failure.id())).unwrap();
        store.record_run(failure).unwrap();
        assert!(store.has_failure(&group));
        let kept: Vec<_> =
            store.records.values().filter(|it| it.folder.is_some()).map(|it| it.why).collect();
        assert_eq!(kept, [RunPurpose::Search]);
    }

    #[test]
    fn the_first_run_of_every_failure_is_kept_whatever_found_it() {
        let root = tempfile::tempdir().unwrap();
        let mut store = open_store(root.path(), sample_manifest(0, 1), SIZE_LIMIT).unwrap();
        let runs: [(_, &[&str]); 6] = [
            (RunPurpose::Search, &["raft: one"]),
            (RunPurpose::Again, &["raft: one"]),
            (RunPurpose::Again, &["raft: other"]),
            (RunPurpose::Again, &["raft: other"]),
            (RunPurpose::Experiment, &["raft: third"]),
            (RunPurpose::Again, &["raft: one", "raft: hidden"]),
        ];
        let kept = (0..).zip(runs).map(|(attempt, (why, names))| {
            let run = RunRecord { why, attempt, ..sample_failure(0, "").with_violations(names) };
            fs::create_dir_all(store.run_scratch_dir(run.id())).unwrap();
            store.record_run(run).unwrap();
            store.records[&(why, 0, attempt)].folder.is_some()
        });
        assert_eq!(Vec::from_iter(kept), [true, false, true, false, true, true]);
    }
}
