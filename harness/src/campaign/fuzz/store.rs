//! Stores a fuzzing campaign on disk, so that it can be resumed after any interruption.
//!
//! The directory holds one JSON line per run, synced before the campaign relies on it, one line per
//! batch of a hundred simulated runs, and the directories of failed runs.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use super::batch::{Batch, BatchId};
use super::known::Known;
use super::next::HITS_PER_REPETITION;
use super::read::{Lines, read_lines, read_night};
use super::seldom::Seldom;
use super::shrunk::{Shrink, ShrinkId};
use super::{Record, RunId, keep};
use crate::codec;
use crate::exit::usage;
use crate::results::{self, LATEST};

/// File with one JSON line per run.
pub(super) const RECORDS: &str = "runs.jsonl";
/// File of shrink results. The last line for a run supersedes earlier ones.
pub(super) const SHRINKS: &str = "shrunk.jsonl";
/// File with one JSON line per batch of simulated runs.
pub(super) const BATCHES: &str = "simulated.jsonl";
/// File of the failures known from earlier campaigns.
pub(super) const KNOWN: &str = "known.jsonl";
/// Subdirectory for runs in progress.
const RUNNING: &str = "running";
/// File with the campaign's parameters.
pub(super) const NIGHT: &str = "night.json";

/// Run directories kept per failure group: one to inspect and one to compare it with.
pub(super) const EXAMPLES_MAX: usize = 2;

/// Format version of a campaign directory.
pub(super) const FORMAT: u32 = 1;

/// The parameters of a campaign, which must match in all shards that are evaluated together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Night {
    pub(crate) squall_fuzz: u32,
    pub(crate) version: String,
    pub(crate) seed: u64,
    pub(crate) systems: Vec<String>,
    /// Extra arguments passed to every run.
    #[serde(default)]
    pub(crate) with: Vec<String>,
    /// Whether all runs are simulated.
    #[serde(default)]
    pub(crate) simulated: bool,
    /// Index of the shard that wrote this directory, out of `of` shards.
    pub(crate) shard: u32,
    pub(crate) of: u32,
    /// Start time and tested commit.
    #[serde(flatten)]
    pub(crate) began: Began,
    /// Whether this shard has finished.
    #[serde(default)]
    pub(crate) complete: bool,
}

/// The start time of a campaign and, if CI provides it, the commit of the tested project. Releases
/// before 0.2 recorded neither.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Began {
    /// Unix time in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) began_s: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) commit: Option<String>,
}

/// Always equal, because the shards of one campaign start at different times.
impl PartialEq for Began {
    fn eq(&self, _: &Began) -> bool {
        true
    }
}

impl Eq for Began {}

impl Began {
    /// Captures the current time, and the commit from the CI environment.
    pub(super) fn now() -> Began {
        // These variables are set by GitHub Actions and GitLab CI.
        let commits = ["GITHUB_SHA", "CI_COMMIT_SHA"].map(|name| std::env::var(name).ok());
        Began {
            began_s: u64::try_from(chrono::Utc::now().timestamp()).ok(),
            commit: commits.into_iter().flatten().find(|commit| !commit.is_empty()),
        }
    }
}

/// The on-disk state of one shard of a campaign.
pub(crate) struct Store {
    root: PathBuf,
    pub(crate) night: Night,
    pub(crate) records: BTreeMap<RunId, Record>,
    pub(crate) batches: BTreeMap<BatchId, Batch>,
    pub(crate) shrinks: BTreeMap<ShrinkId, Shrink>,
    seldom: Seldom,
    lines: File,
    /// Limit on the total size of the campaign directory.
    bytes_max: u64,
}

impl Store {
    /// Opens the campaign directory, and resumes the campaign in it if the manifest matches.
    ///
    /// # Errors
    /// Fails if the directory holds a different campaign or cannot be written.
    pub(crate) fn open(root: &Path, night: Night, bytes_max: u64) -> Result<Store> {
        fs::create_dir_all(root).with_context(|| format!("cannot create {}", root.display()))?;
        let mut night = night;
        if let Some(there) = read_night(root)? {
            night.began.clone_from(&there.began);
            let other = Night { complete: false, ..there };
            if other != night {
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
        let Lines { records, batches, shrinks, spoilt, .. } = read_lines(root)?;
        if let Some(place) = spoilt.first() {
            return Err(usage(
                format!("cannot parse {place}, which may have recorded a violation"),
                "remove the line to resume without it, or choose another directory with `--out \
                 DIR`",
            ));
        }
        let mut seldom = Seldom::default();
        seldom.recall(records.values(), batches.values());
        let lines = rewrite(root, records.values())?;
        // Rewrite the file, since a power failure may have left a partial line.
        let text: String = batches.values().map(line).collect();
        write_whole(&root.join(BATCHES), &text)?;
        let root = root.to_owned();
        let store = Store { root, night, records, batches, shrinks, seldom, lines, bytes_max };
        store.write_night()?;
        Ok(store)
    }

    /// Returns whether the search has already found a failure of this group.
    pub(crate) fn knows(&self, group: &str) -> bool {
        let mut found = self.records.values().filter(|record| record.why.finds());
        found.any(|record| record.group.as_deref() == Some(group))
            || self.batches.values().flat_map(|batch| &batch.hits).any(|hit| hit.group == group)
    }

    /// Returns the failed attempt of run `number`, which reproduction attempts repeat.
    pub(super) fn first(&self, number: u64) -> Option<&Record> {
        let mut all = self.records.values().filter(|record| record.number == number);
        all.find(|record| record.why.finds() && record.group.is_some())
    }

    /// Reads the failures that were already known when this campaign started.
    ///
    /// # Errors
    /// Fails if the files cannot be read.
    pub(super) fn known(&self) -> Result<Vec<Known>> {
        Ok(read_lines(&self.root)?.known)
    }

    /// Saves the failures known from earlier campaigns, unless a list has been saved already.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub(super) fn remember(&self, known: &[Known]) -> Result<()> {
        let path = self.root.join(KNOWN);
        if path.exists() {
            return Ok(());
        }
        write_whole(&path, &known.iter().map(line).collect::<String>())
    }

    /// Returns the temporary directory of a run, used until its result decides whether to keep it.
    pub(crate) fn scratch(&self, id: RunId) -> PathBuf {
        let (why, number, attempt) = id;
        self.root.join(RUNNING).join(format!("{why:?}-{number}-{attempt}").to_lowercase())
    }

    /// Returns the temporary directory of a batch of simulated runs.
    pub(crate) fn scratch_of_batch(&self, (task, number): BatchId) -> PathBuf {
        self.root.join(RUNNING).join(format!("simulated-{task:?}-{number}").to_lowercase())
    }

    /// Returns the temporary directory for shrinking. Only one shrink runs at a time.
    pub(crate) fn scratch_of_shrink(&self) -> PathBuf {
        self.root.join(RUNNING).join("smaller")
    }

    /// Records a finished batch of simulated runs and removes its temporary directory.
    ///
    /// # Errors
    /// Fails if the record cannot be written.
    pub(crate) fn enter_batch(&mut self, mut batch: Batch) -> Result<()> {
        self.seldom.enter_batch(&mut batch);
        let _ = fs::remove_dir_all(self.scratch_of_batch(batch.id()));
        let path = self.root.join(BATCHES);
        append(&path, &line(&batch)).with_context(|| format!("cannot write {}", path.display()))?;
        self.batches.insert(batch.id(), batch);
        Ok(())
    }

    /// Records a finished run, and keeps its directory if it is needed as an example of a failure.
    ///
    /// # Errors
    /// Fails if the record cannot be written.
    pub(crate) fn enter(&mut self, mut record: Record) -> Result<()> {
        self.seldom.enter(&mut record);
        let scratch = self.scratch(record.id());
        let same = |other: &&Record| other.group == record.group && other.folder.is_some();
        // The canary fails like a buggy store, but must not displace the example of a real failure.
        let shows = record.is_of_use() && (record.group.is_some() || record.verdict.is_none());
        // Keep one extra directory for a run that is going to be shrunk.
        let examples_max = EXAMPLES_MAX + usize::from(self.deserves_a_look(&record));
        if shows && self.records.values().filter(same).count() < examples_max {
            keep::pack(&scratch);
            let name = format!("failures/{}", scratch.file_name().unwrap_or_default().display());
            record.folder = self.keep(&scratch, &name).then_some(name);
        }
        // A kept directory has already been moved out of the scratch location.
        let _ = fs::remove_dir_all(&scratch);
        self.lines
            .write_all(line(&record).as_bytes())
            .context("cannot record the result of a run")?;
        self.lines.sync_data().context("cannot record the result of a run")?;
        let is_larger = record.folder.is_some();
        self.records.insert(record.id(), record);
        if is_larger {
            self.make_room()?;
        }
        Ok(())
    }

    /// Returns whether `record` may stem from a different bug than the earlier hits of its group:
    /// true for every tenth hit, and for the first under different faults.
    fn deserves_a_look(&self, record: &Record) -> bool {
        let same = |other: &&Record| other.why.finds() && other.group == record.group;
        let before = || self.records.values().filter(same);
        let is_tenth = (before().count() + 1).is_multiple_of(HITS_PER_REPETITION);
        record.group.is_some() && (is_tenth || record.is_elsewhere(before()))
    }

    /// Records a shrink result. Deletes the directory of a third example once it is fully shrunk.
    ///
    /// # Errors
    /// Fails if the record cannot be written.
    pub(crate) fn enter_shrink(&mut self, shrink: Shrink) -> Result<()> {
        let path = self.root.join(SHRINKS);
        append(&path, &line(&shrink))
            .with_context(|| format!("cannot write {}", path.display()))?;
        let same =
            |it: &&mut Record| it.group.as_ref() == Some(&shrink.group) && it.folder.is_some();
        let third = self.records.values_mut().filter(same).skip(EXAMPLES_MAX);
        let hit = third.filter(|_| !shrink.is_open()).find(|it| it.folder == shrink.run);
        let done = hit.and_then(|hit| hit.folder.take());
        if let Some(name) = done {
            let _ = fs::remove_dir_all(self.root.join(name));
            self.lines = rewrite(&self.root, self.records.values())?;
        }
        self.shrinks.insert(shrink.id(), shrink);
        self.make_room()
    }

    /// Returns the campaign directory.
    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    /// Deletes run directories until the size limit is met: duplicate examples first, then the
    /// largest.
    fn make_room(&mut self) -> Result<()> {
        let kept = self.records.values().filter_map(|record| {
            let name = record.folder.clone()?;
            Some((record.id(), record.group.clone(), keep::size(&self.root.join(&name)), name))
        });
        let mut kept: Vec<_> = kept.collect();
        let mut size = keep::size(&self.root);
        while size > self.bytes_max && !kept.is_empty() {
            let is_second = |place: usize| kept[..place].iter().any(|it| it.1 == kept[place].1);
            let place = (0..kept.len()).max_by_key(|place| (is_second(*place), kept[*place].2));
            let (id, _, bytes, name) = kept.remove(place.unwrap_or_default());
            fs::remove_dir_all(self.root.join(&name))
                .with_context(|| format!("cannot remove {name}"))?;
            size = size.saturating_sub(bytes);
            if let Some(record) = self.records.get_mut(&id) {
                record.folder = None;
            }
            self.lines = rewrite(&self.root, self.records.values())?;
        }
        if size > self.bytes_max {
            self.shrinks.values().for_each(|shrink| shrink.drop_runs(&self.root));
        }
        Ok(())
    }

    fn keep(&self, scratch: &Path, name: &str) -> bool {
        let to = self.root.join(name);
        let run = |out: &Path| results::open(Path::new(LATEST), out).ok()?.folder().cloned();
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
            now.name_place(&before.typed());
        }
        moved.is_ok()
    }

    /// Deletes the files of unfinished runs, which are repeated when the campaign resumes.
    pub(crate) fn leave(&self) {
        let _ = fs::remove_dir_all(self.root.join(RUNNING));
    }

    /// Marks this shard as finished.
    ///
    /// # Errors
    /// Fails if the manifest cannot be written.
    pub(crate) fn complete(&mut self) -> Result<()> {
        self.night.complete = true;
        self.write_night()
    }

    fn write_night(&self) -> Result<()> {
        let text = codec::pretty(&self.night);
        write_whole(&self.root.join(NIGHT), &(text + "\n"))
    }
}

/// Returns the path that the user can pass to a command for the run saved in `kept`.
pub(super) fn run_in(kept: &Path) -> String {
    let latest = kept.join(LATEST);
    // A run that never started has no `latest` link, only its output.
    let run = if latest.exists() { latest } else { kept.to_owned() };
    run.display().to_string()
}

fn append(path: &Path, text: &str) -> io::Result<()> {
    OpenOptions::new().append(true).create(true).open(path)?.write_all(text.as_bytes())
}

fn line(line: &impl Serialize) -> String {
    codec::json(line) + "\n"
}

/// Replaces the file of run records and reopens it for appending.
fn rewrite<'a>(root: &Path, records: impl Iterator<Item = &'a Record>) -> Result<File> {
    let path = root.join(RECORDS);
    write_whole(&path, &records.map(line).collect::<String>())?;
    let lines = OpenOptions::new().append(true).open(&path);
    lines.with_context(|| format!("cannot open {}", path.display()))
}

fn write_whole(path: &Path, text: &str) -> Result<()> {
    let beside = path.with_extension("new");
    let written = fs::write(&beside, text).and_then(|()| fs::rename(&beside, path));
    written.with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
pub(super) mod tests {
    use squall_checker::verdict::Verdict;

    use super::super::Why;
    use super::*;
    use crate::results::coverage::Coverage;

    const ROOM: u64 = 1 << 30;

    pub(crate) fn night(shard: u32, of: u32) -> Night {
        Night {
            squall_fuzz: 1,
            version: "1".into(),
            seed: 7,
            systems: vec!["raft".into()],
            with: Vec::new(),
            simulated: false,
            shard,
            of,
            began: Began::default(),
            complete: false,
        }
    }

    pub(crate) fn record(number: u64, verdict: Verdict) -> Record {
        Record {
            why: Why::Search,
            number,
            attempt: 0,
            words: vec!["raft".into(), format!("--seed={number}")],
            verdict: Some(verdict),
            group: (verdict == Verdict::Invalid).then(|| "raft: rule".into()),
            message: "it is broken".into(),
            sentence: None,
            took_ms: 8_000,
            system: String::new(),
            release: String::new(),
            guided: false,
            coverage: Coverage::default(),
            n_sights: 0,
            folder: None,
        }
    }

    #[test]
    fn a_night_goes_on_after_half_a_line_and_keeps_two_examples_of_a_group() {
        let root = tempfile::tempdir().unwrap();
        let mut store = Store::open(root.path(), night(0, 1), ROOM).unwrap();
        for number in 0..4 {
            let record = record(number, Verdict::Invalid);
            fs::create_dir_all(store.scratch(record.id()).join("run")).unwrap();
            store.enter(record).unwrap();
        }
        drop(store);
        let lines = root.path().join(RECORDS);
        let whole = fs::read_to_string(&lines).unwrap();
        fs::write(&lines, whole.replacen("\"number\":1", "\"number\":?", 1)).unwrap();
        let refused = Store::open(root.path(), night(0, 1), ROOM).err().expect("line 2 is spoilt");
        assert!(refused.to_string().contains("runs.jsonl, line 2, which may have"), "{refused:#}");
        fs::write(&lines, &whole[..whole.len() - 9]).unwrap();
        let store = Store::open(root.path(), night(0, 1), ROOM).unwrap();
        assert_eq!(store.records.len(), 3, "the fourth is run again");
        let kept = store.records.values().filter(|record| record.folder.is_some()).count();
        assert_eq!(kept, 2);
        assert!(root.path().join("failures/search-0-0/run").is_dir());
        assert!(!root.path().join(RUNNING).exists(), "nothing is left of what was under way");
        let other = Night { seed: 8, ..night(0, 1) };
        assert!(
            Store::open(root.path(), other, ROOM).is_err(),
            "another night's runs are not mixed in"
        );
    }

    #[test]
    fn what_failed_in_its_second_try_is_what_was_repeated() {
        let root = tempfile::tempdir().unwrap();
        let mut store = Store::open(root.path(), night(0, 1), ROOM).unwrap();
        store.enter(record(3, Verdict::Vacuous)).unwrap();
        assert!(store.first(3).is_none());
        store.enter(Record { attempt: 1, ..record(3, Verdict::Invalid) }).unwrap();
        assert_eq!(store.first(3).map(|first| first.attempt), Some(1));
    }

    #[test]
    fn the_canary_takes_no_place_from_a_failure_that_looks_like_it() {
        let root = tempfile::tempdir().unwrap();
        let mut store = Store::open(root.path(), night(0, 1), ROOM).unwrap();
        for number in 0..3 {
            let canary = Record { why: Why::Canary, ..record(number, Verdict::Invalid) };
            fs::create_dir_all(store.scratch(canary.id())).unwrap();
            store.enter(canary).unwrap();
        }
        let failure = record(0, Verdict::Invalid);
        let group = failure.group.clone().unwrap();
        assert!(!store.knows(&group), "only the search finds something");
        fs::create_dir_all(store.scratch(failure.id())).unwrap();
        store.enter(failure).unwrap();
        assert!(store.knows(&group));
        let kept: Vec<_> =
            store.records.values().filter(|it| it.folder.is_some()).map(|it| it.why).collect();
        assert_eq!(kept, [Why::Search]);
    }

    #[test]
    fn a_full_folder_loses_second_examples_first() {
        let root = tempfile::tempdir().unwrap();
        let mut store = Store::open(root.path(), night(0, 1), 500_000).unwrap();
        for (number, group) in [(0, "one"), (1, "one"), (2, "other")] {
            let record = Record { group: Some(group.into()), ..record(number, Verdict::Invalid) };
            fs::create_dir_all(store.scratch(record.id())).unwrap();
            fs::write(store.scratch(record.id()).join("large"), vec![7; 200_000]).unwrap();
            store.enter(record).unwrap();
        }
        let kept = |store: &Store| -> Vec<u64> {
            store.records.values().filter(|it| it.folder.is_some()).map(|it| it.number).collect()
        };
        assert_eq!(kept(&store), [0, 2]);
        drop(store);
        assert_eq!(kept(&Store::open(root.path(), night(0, 1), ROOM).unwrap()), [0, 2]);
    }
}
