//! Stores a fuzzing campaign on disk, so that it can be resumed after any interruption.
//!
//! The directory holds one JSON line per run, synced before the campaign relies on it, one line per
//! batch of a hundred simulated runs, and the directories of failed runs.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result};
use serde::Serialize;

use super::batch::{BatchId, BatchRecord};
use super::manifest::{CampaignManifest, RecordCounts};
use super::read::{CampaignRecords, read_manifest, read_records};
use super::shrink_record::{ShrinkId, ShrinkRecord};
use super::state_counts::StateCounts;
use crate::campaign::fuzz::identify::{name_failures, rename_shrinks};
use crate::campaign::fuzz::known::KnownFailure;
use crate::campaign::fuzz::scheduler::FAILURES_PER_RERUN;
use crate::campaign::fuzz::triage::TriageFile;
use crate::campaign::fuzz::{RunId, RunPurpose, RunRecord, compress};
use crate::codec;
use crate::exit::usage;
use crate::results::failure_key::FailureKey;
use crate::results::{self, LATEST};

/// File with one JSON line per run.
pub(in crate::campaign::fuzz) const RECORDS: &str = "runs.jsonl";
/// File of shrink results. The last line for a run supersedes earlier ones.
pub(in crate::campaign::fuzz) const SHRINKS: &str = "shrunk.jsonl";
/// File with one JSON line per batch of simulated runs.
pub(in crate::campaign::fuzz) const BATCHES: &str = "simulated.jsonl";
/// File of the failures known from earlier campaigns.
pub(in crate::campaign::fuzz) const KNOWN: &str = "known.jsonl";
/// Subdirectory for the copies of corpus plans.
pub(in crate::campaign::fuzz) const PLANS: &str = "plans";
/// Subdirectory for runs in progress.
const RUNNING: &str = "running";
/// File with the campaign's parameters.
pub(in crate::campaign::fuzz) const MANIFEST: &str = "night.json";

/// Maximum number of run directories kept for each distinct failure: one to inspect and one to
/// compare it with.
pub(in crate::campaign::fuzz) const EXAMPLES_MAX: usize = 2;

/// The on-disk state of one shard of a campaign.
pub(crate) struct CampaignStore {
    root: PathBuf,
    pub(crate) manifest: CampaignManifest,
    pub(crate) records: BTreeMap<RunId, RunRecord>,
    pub(crate) batches: BTreeMap<BatchId, BatchRecord>,
    pub(crate) shrinks: BTreeMap<ShrinkId, ShrinkRecord>,
    /// The failures that were already known when this campaign started.
    pub(in crate::campaign::fuzz) known_failures: Vec<KnownFailure>,
    pub(in crate::campaign::fuzz) triage: TriageFile,
    rarity: StateCounts,
    records_file: File,
    /// Limit on the total size of the campaign directory.
    bytes_max: u64,
    /// Time after which run directories are kept uncompressed, to meet the campaign's deadline.
    pub(in crate::campaign::fuzz) compress_until: Option<Instant>,
}

impl CampaignStore {
    /// Opens the campaign directory, and resumes the campaign in it if the manifest matches.
    ///
    /// # Errors
    /// Fails if the directory holds a different campaign or cannot be written.
    pub(crate) fn open(
        root: &Path,
        manifest: CampaignManifest,
        bytes_max: u64,
    ) -> Result<CampaignStore> {
        fs::create_dir_all(root).with_context(|| format!("cannot create {}", root.display()))?;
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
        let _ = fs::remove_dir_all(root.join(RUNNING));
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
        let lines = rewrite_records(root, records.values())?;
        // Rewrite the file, since a power failure may have left a partial line.
        let text: String = batches.values().map(json_line).collect();
        write_atomically(&root.join(BATCHES), &text)?;
        if root.join(SHRINKS).exists() {
            let text: String = shrinks.values().map(json_line).collect();
            write_atomically(&root.join(SHRINKS), &text)?;
        }
        let root = root.to_owned();
        let store = CampaignStore {
            root,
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
        store.manifest.write(&store.root)?;
        Ok(store)
    }

    /// Returns whether the campaign has already found `failure`.
    pub(crate) fn has_failure(&self, failure: &FailureKey) -> bool {
        let mut runs = self.records.values().filter(|record| record.why != RunPurpose::Canary);
        runs.any(|record| record.violation_of(failure).is_some())
            || self.batches.values().flat_map(|batch| &batch.hits).any(|hit| hit.group == *failure)
    }

    /// Returns the failures whose rate `rerun` measures: those that its plan has had so far.
    pub(in crate::campaign::fuzz) fn failures_repeated_by(
        &self,
        rerun: &RunRecord,
    ) -> Vec<FailureKey> {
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
    pub(in crate::campaign::fuzz) fn name_failures_with(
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
    pub(in crate::campaign::fuzz) fn save_known_failures(
        &mut self,
        known: Vec<KnownFailure>,
    ) -> Result<()> {
        let path = self.root.join(KNOWN);
        if path.exists() {
            return Ok(());
        }
        write_atomically(&path, &known.iter().map(json_line).collect::<String>())?;
        self.known_failures = known;
        Ok(())
    }

    /// Returns the temporary directory of a run, used until its result decides whether to keep it.
    pub(crate) fn run_scratch_dir(&self, id: RunId) -> PathBuf {
        let (why, number, attempt) = id;
        self.root.join(RUNNING).join(format!("{why:?}-{number}-{attempt}").to_lowercase())
    }

    /// Returns the temporary directory of a batch of simulated runs.
    pub(crate) fn batch_scratch_dir(&self, (task, number): BatchId) -> PathBuf {
        self.root.join(RUNNING).join(format!("simulated-{task:?}-{number}").to_lowercase())
    }

    /// Returns the temporary directory for shrinking. Only one shrink runs at a time.
    pub(crate) fn shrink_scratch_dir(&self) -> PathBuf {
        self.root.join(RUNNING).join("smaller")
    }

    /// Records a finished batch of simulated runs and removes its temporary directory.
    ///
    /// # Errors
    /// Fails if the record cannot be written.
    pub(crate) fn record_batch(&mut self, mut batch: BatchRecord) -> Result<()> {
        self.rarity.record_batch_states(&mut batch);
        let _ = fs::remove_dir_all(self.batch_scratch_dir(batch.id()));
        let path = self.root.join(BATCHES);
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
        record.save_plan_in(&self.root);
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
            let name = format!("failures/{}", scratch.file_name().unwrap_or_default().display());
            record.folder = self.move_to_failures(&scratch, &name).then_some(name);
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
        let path = self.root.join(SHRINKS);
        append(&path, &json_line(&shrink))
            .with_context(|| format!("cannot write {}", path.display()))?;
        let kept = || self.records.values().filter(|it| it.folder.is_some());
        let third = kept().filter(|it| it.violation_of(&shrink.group).is_some()).skip(EXAMPLES_MAX);
        let hit = third.filter(|_| !shrink.is_resumable()).find(|it| it.folder == shrink.run);
        let spare =
            hit.filter(|hit| !hit.has_first_example(kept().filter(|it| it.id() != hit.id())));
        let done = spare.map(RunRecord::id).and_then(|id| self.records.get_mut(&id)?.folder.take());
        if let Some(name) = done {
            let _ = fs::remove_dir_all(self.root.join(name));
            self.records_file = rewrite_records(&self.root, self.records.values())?;
        }
        self.shrinks.insert(shrink.id(), shrink);
        self.enforce_size_limit()
    }

    /// Returns the campaign directory.
    pub(in crate::campaign::fuzz) fn root(&self) -> &Path {
        &self.root
    }

    /// Deletes run directories until the size limit is met: duplicate examples first, then the
    /// largest.
    fn enforce_size_limit(&mut self) -> Result<()> {
        let kept = self.records.values().filter_map(|record| {
            let name = record.folder.clone()?;
            Some((
                record.id(),
                (BTreeSet::from_iter(record.failures().cloned()), record.stopped_serving),
                compress::disk_usage(&self.root.join(&name)),
                name,
            ))
        });
        let mut kept: Vec<_> = kept.collect();
        let mut size = compress::disk_usage(&self.root);
        while size > self.bytes_max && !kept.is_empty() {
            let is_second = |index: usize| kept[..index].iter().any(|it| it.1 == kept[index].1);
            let index = (0..kept.len()).max_by_key(|index| (is_second(*index), kept[*index].2));
            let (id, _, bytes, name) = kept.remove(index.unwrap_or_default());
            fs::remove_dir_all(self.root.join(&name))
                .with_context(|| format!("cannot remove {name}"))?;
            size = size.saturating_sub(bytes);
            if let Some(record) = self.records.get_mut(&id) {
                record.folder = None;
            }
            self.records_file = rewrite_records(&self.root, self.records.values())?;
        }
        if size > self.bytes_max {
            self.shrinks.values().for_each(|shrink| shrink.remove_run_dirs(&self.root));
        }
        Ok(())
    }

    fn move_to_failures(&self, scratch: &Path, name: &str) -> bool {
        let to = self.root.join(name);
        let run = |out: &Path| results::open(Path::new(LATEST), out).ok()?.run_dir().cloned();
        let before = run(scratch);
        let moved =
            fs::create_dir_all(self.root.join("failures")).and_then(|()| match fs::remove_dir_all(
                &to,
            ) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                _ => fs::rename(scratch, &to),
            });
        if let Err(error) = &moved {
            tracing::warn!(%error, name, "cannot keep the directory of a run");
        } else if let (Some(before), Some(now)) = (before, run(&to)) {
            now.rewrite_report_paths(&before.display_path());
        }
        moved.is_ok()
    }

    /// Deletes the files of unfinished runs, which are repeated when the campaign resumes.
    pub(crate) fn remove_scratch_dirs(&self) {
        let _ = fs::remove_dir_all(self.root.join(RUNNING));
    }

    /// Marks this shard as finished.
    ///
    /// # Errors
    /// Fails if the manifest cannot be written.
    pub(crate) fn mark_complete(&mut self) -> Result<()> {
        // Failures may have been renamed since their runs were recorded.
        self.records_file = rewrite_records(&self.root, self.records.values())?;
        self.manifest.complete = true;
        self.manifest.written = Some(RecordCounts {
            runs: self.records.len(),
            simulated: self.batches.len(),
            shrunk: self.shrinks.len(),
            known: self.known_failures.len(),
        });
        self.manifest.write(&self.root)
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
pub(in crate::campaign::fuzz) fn saved_run_path(saved_dir: &Path) -> String {
    let latest = saved_dir.join(LATEST);
    // A run that never started has no `latest` link, only its output.
    let run = if latest.exists() { latest } else { saved_dir.to_owned() };
    run.display().to_string()
}

fn append(path: &Path, text: &str) -> io::Result<()> {
    OpenOptions::new().append(true).create(true).open(path)?.write_all(text.as_bytes())
}

pub(in crate::campaign::fuzz) fn json_line(line: &impl Serialize) -> String {
    codec::to_json(line) + "\n"
}

/// Replaces the file of run records and reopens it for appending.
fn rewrite_records<'a>(root: &Path, records: impl Iterator<Item = &'a RunRecord>) -> Result<File> {
    let path = root.join(RECORDS);
    write_atomically(&path, &records.map(json_line).collect::<String>())?;
    let lines = OpenOptions::new().append(true).open(&path);
    lines.with_context(|| format!("cannot open {}", path.display()))
}

pub(in crate::campaign::fuzz) fn write_atomically(path: &Path, text: &str) -> Result<()> {
    let temp_path = path.with_extension("new");
    // Sync before the rename, or a power failure could leave an empty file.
    let written = File::create(&temp_path)
        .and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_data()))
        .and_then(|()| fs::rename(&temp_path, path));
    written.with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
pub(in crate::campaign::fuzz) mod tests {
    use squall_checker::verdict::Verdict;

    use super::*;
    use crate::campaign::fuzz::CampaignStartInfo;
    use crate::results::coverage::RunCoverage;
    use crate::results::run_outcome::RunViolation;

    const SIZE_LIMIT: u64 = 1 << 30;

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
            symptoms: Vec::new(),
            other_violations: Vec::new(),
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
        let mut store =
            CampaignStore::open(root.path(), sample_manifest(0, 1), SIZE_LIMIT).unwrap();
        for number in 0..4 {
            let record = sample_record(number, Verdict::Invalid);
            fs::create_dir_all(store.run_scratch_dir(record.id()).join("run")).unwrap();
            store.record_run(record).unwrap();
        }
        drop(store);
        let lines = root.path().join(RECORDS);
        let whole = fs::read_to_string(&lines).unwrap();
        fs::write(&lines, whole.replacen("\"number\":1", "\"number\":?", 1)).unwrap();
        let refused = CampaignStore::open(root.path(), sample_manifest(0, 1), SIZE_LIMIT)
            .err()
            .expect("line 2 is spoilt");
        assert!(refused.to_string().contains("runs.jsonl, line 2, which may hide"), "{refused:#}");
        fs::write(&lines, &whole[..whole.len() - 9]).unwrap();
        let store = CampaignStore::open(root.path(), sample_manifest(0, 1), SIZE_LIMIT).unwrap();
        assert_eq!(store.records.len(), 3, "the fourth is run again");
        let kept = store.records.values().filter(|record| record.folder.is_some()).count();
        assert_eq!(kept, 2);
        assert!(root.path().join("failures/search-0-0/run").is_dir());
        assert!(!root.path().join(RUNNING).exists(), "nothing is left of what was under way");
        let other = CampaignManifest { seed: 8, ..sample_manifest(0, 1) };
        assert!(
            CampaignStore::open(root.path(), other, SIZE_LIMIT).is_err(),
            "another night's runs are not mixed in"
        );
    }

    #[test]
    fn the_original_failure_can_be_a_second_attempt() {
        let root = tempfile::tempdir().unwrap();
        let mut store =
            CampaignStore::open(root.path(), sample_manifest(0, 1), SIZE_LIMIT).unwrap();
        store.record_run(sample_record(3, Verdict::Vacuous)).unwrap();
        let rerun = RunRecord { why: RunPurpose::Again, ..sample_record(3, Verdict::Valid) };
        assert!(store.failures_repeated_by(&rerun).is_empty());
        store.record_run(RunRecord { attempt: 1, ..sample_record(3, Verdict::Invalid) }).unwrap();
        assert_eq!(store.failures_repeated_by(&rerun), ["raft: rule".into()]);
    }

    #[test]
    fn the_canary_does_not_displace_a_similar_failure() {
        let root = tempfile::tempdir().unwrap();
        let mut store =
            CampaignStore::open(root.path(), sample_manifest(0, 1), SIZE_LIMIT).unwrap();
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
        let mut store =
            CampaignStore::open(root.path(), sample_manifest(0, 1), SIZE_LIMIT).unwrap();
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

    #[test]
    fn a_full_directory_loses_second_examples_first() {
        let root = tempfile::tempdir().unwrap();
        let mut store = CampaignStore::open(root.path(), sample_manifest(0, 1), 500_000).unwrap();
        for (number, group) in [(0, "one"), (1, "one"), (2, "other")] {
            let record = sample_record(number, Verdict::Invalid).with_violations(&[group]);
            fs::create_dir_all(store.run_scratch_dir(record.id())).unwrap();
            fs::write(store.run_scratch_dir(record.id()).join("large"), vec![7; 200_000]).unwrap();
            store.record_run(record).unwrap();
        }
        let kept = |store: &CampaignStore| -> Vec<u64> {
            store.records.values().filter(|it| it.folder.is_some()).map(|it| it.number).collect()
        };
        assert_eq!(kept(&store), [0, 2]);
        drop(store);
        assert_eq!(
            kept(&CampaignStore::open(root.path(), sample_manifest(0, 1), SIZE_LIMIT).unwrap()),
            [0, 2]
        );
    }
}
