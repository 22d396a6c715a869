//! Tracks the failures found by earlier campaigns until they are confirmed as fixed.
//!
//! The corpus lists them in a file with one JSON object per line. A failure is resolved once its
//! plan has had enough consecutive clean runs, across campaigns, to refute its reproduction rate. A
//! user can also resolve it by commenting out its line with `#`.

use std::collections::{BTreeMap, BTreeSet};

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use serde::{Deserialize, Serialize};

use super::identify::failure_of;
use super::triage::TriageFile;
use crate::jobs::fuzz::{RunPurpose, RunRecord};
use crate::results::coverage;
use crate::results::failure_key::FailureKey;
use crate::stored::campaign_names::EarlierNames;
use crate::stored::campaign_records::parse_known_failure;
use crate::stores::identity::DEFAULT_FILE;
use crate::support::codec;
use crate::support::exit::usage;
use crate::support::files;
use crate::support::statistics::{runs_needed_to_rule_out_rate, wilson_interval};

/// Name of the known-failures file in a corpus directory.
const LIST_FILE: &str = "known.jsonl";

/// The lowest reproduction rate assumed when computing how many passing reruns confirm a fix. With
/// a rate of 0, no number of reruns would be enough.
const REPRODUCTION_RATE_MIN: f64 = 0.01;

/// Returns how many passing runs in a row show that a failure which had `hits` in `runs` is absent.
/// The risk is 5 % at the lower confidence bound of its rate.
pub(in crate::jobs::fuzz) fn clean_runs_to_refute(hits: u32, runs: u32) -> u32 {
    let (rate_min, _) = wilson_interval(hits, runs);
    runs_needed_to_rule_out_rate(rate_min.max(REPRODUCTION_RATE_MIN))
}

/// A failure that a campaign found, with its reproduction statistics.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownFailure {
    /// Rendered from `key`, which earlier releases did not store.
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) key: FailureKey,
    /// The names under which an earlier release knew the failure.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) earlier_names: Vec<String>,
    /// In a campaign's copy of the list, whether the campaign does not test the failure's system.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) untested: bool,
    #[serde(default)]
    pub(crate) message: String,
    /// Number of reruns that reproduced the failure, out of `runs`. The run that first found it is
    /// not counted.
    pub(crate) hits: u32,
    pub(crate) runs: u32,
    /// Number of reruns that have passed since the failure last occurred.
    pub(crate) clean: u32,
    /// Hashes of the other names that this failure has had. Its plan files may use any of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) aliases: Vec<String>,
    /// When the failure last recurred after it had been considered fixed, in Unix seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) came_back_s: Option<u64>,
    /// Whether the place of this crash was found after a triage entry without a place was written
    /// for one like it. That entry may be about another crash.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_newer_than_entry: bool,
}

impl KnownFailure {
    pub(crate) fn new(key: &FailureKey, message: &str) -> KnownFailure {
        let (name, key, message) = (key.to_string(), key.clone(), message.into());
        KnownFailure { name, key, message, ..KnownFailure::default() }
    }

    /// Returns those of the `known` failures that `key` may be, and that are not considered fixed.
    pub(in crate::jobs::fuzz) fn open_matches<'a>(
        known: &'a [KnownFailure],
        key: &'a FailureKey,
    ) -> impl Iterator<Item = &'a KnownFailure> {
        known.iter().filter(|it| it.clean_runs_remaining() > 0 && it.key.is_same(key))
    }

    /// Returns the hits and the reruns that earlier campaigns have measured for the failure `key`.
    pub(in crate::jobs::fuzz) fn rate_of(known: &[KnownFailure], key: &FailureKey) -> (u32, u32) {
        KnownFailure::open_matches(known, key).next().map_or((0, 0), |it| (it.hits, it.runs))
    }

    /// Returns how many consecutive passing reruns are needed to conclude that the failure is
    /// fixed, given how often it used to reproduce.
    pub(crate) fn clean_runs_needed(&self) -> u32 {
        clean_runs_to_refute(self.hits, self.runs)
    }

    /// Returns how many more reruns must pass before the failure is considered fixed.
    pub(crate) fn clean_runs_remaining(&self) -> u32 {
        self.clean_runs_needed().saturating_sub(self.clean)
    }

    /// Updates the statistics when the failure occurs again. The reruns that passed in the meantime
    /// no longer suggest a fix, so they are moved from `clean` to `runs`, unless it had been fixed.
    fn record_recurrence(&mut self, is_rerun: bool, is_back: bool) {
        if is_back {
            (self.clean, self.came_back_s) =
                (0, u64::try_from(chrono::Utc::now().timestamp()).ok());
        }
        self.runs += self.clean + u32::from(is_rerun);
        self.hits += u32::from(is_rerun);
        self.clean = 0;
    }

    /// Renames the failure. It keeps its plan files, which are named after the old name.
    pub(crate) fn set_key(&mut self, key: FailureKey) {
        let old = std::mem::replace(&mut self.name, key.to_string());
        self.add_alias(if self.key.rule.is_missing() && self.key.system == old {
            old
        } else {
            coverage::short_hash(&old)
        });
        self.key = key;
    }

    fn add_alias(&mut self, hash: String) {
        if !self.has_hash(&hash) {
            self.aliases.push(hash);
        }
    }

    /// Narrows the failure to what it has in common with `key`. A failure that is ambiguous, or from a
    /// release without symptoms, thereby stops hiding different ones.
    fn narrow(&mut self, key: &FailureKey) {
        if let Some(common) = self.key.common(key) {
            self.set_key(common);
        }
        self.add_alias(coverage::short_hash(&key.to_string()));
    }

    /// Adds this failure to those of other shards or checkouts. If they disagree about it, the one that
    /// is further from confirming a fix is right.
    pub(in crate::jobs::fuzz) fn merge_into(self, all: &mut Vec<KnownFailure>) {
        let index = all.partition_point(|other| other.key < self.key);
        let Some(other) = all.get_mut(index).filter(|other| other.key == self.key) else {
            return all.insert(index, self);
        };
        let union = |one: &[String], other: &[String]| {
            Vec::from_iter(BTreeSet::from_iter([one, other].concat()))
        };
        let aliases = union(&self.aliases, &other.aliases);
        let earlier_names = union(&self.earlier_names, &other.earlier_names);
        let came_back_s = self.came_back_s.max(other.came_back_s);
        let is_newer_than_entry = self.is_newer_than_entry || other.is_newer_than_entry;
        let rank = |it: &KnownFailure| (it.clean_runs_remaining(), it.runs, it.hits, it.clean);
        if rank(&self) > rank(other) {
            *other = self;
        }
        (other.aliases, other.earlier_names, other.came_back_s) =
            (aliases, earlier_names, came_back_s);
        other.is_newer_than_entry = is_newer_than_entry;
    }

    /// Returns whether the corpus file `plan` is one of this failure's plans.
    pub(crate) fn has_plan_file(&self, plan: &Path) -> bool {
        let file = plan.file_name().unwrap_or_default().to_string_lossy();
        let hash = file.strip_prefix("failed-").and_then(|rest| rest.split('-').next());
        hash.is_some_and(|hash| self.has_hash(hash))
    }

    fn has_hash(&self, hash: &str) -> bool {
        hash == coverage::short_hash(&self.name)
            || hash == self.name
            || self.aliases.iter().any(|alias| alias == hash)
    }

    /// Returns whether `run` replayed one of this failure's plans.
    pub(in crate::jobs::fuzz) fn is_rerun_in(&self, run: &RunRecord) -> bool {
        run.why == RunPurpose::Corpus
            && run.plan_file().is_some_and(|plan| self.has_plan_file(&plan))
    }

    /// Completes the key of a failure from an old corpus, which may have only a hash of its name or no
    /// symptom, from a run that replayed its plan.
    pub(in crate::jobs::fuzz) fn recover_key_from_runs<'a>(
        &mut self,
        records: impl Iterator<Item = &'a RunRecord>,
    ) {
        let has_hash = |name: &String| self.has_hash(&coverage::short_hash(name));
        let mut hits = records.flat_map(|run| run.violations.iter().map(move |it| (run, it)));
        let found = hits.find_map(|(run, it)| match self.key.rule.is_missing() {
            true if self.is_rerun_in(run) || it.earlier_name.iter().any(has_hash) => {
                it.failure.clone()
            }
            false if self.key.symptom.is_empty() && self.is_rerun_in(run) => {
                self.key.common(it.failure.as_ref()?)
            }
            _ => None,
        });
        found.into_iter().for_each(|key| self.set_key(key));
    }

    /// Adds the passing reruns in `records` to this failure's count, and returns the updated
    /// failure. The second value is a message for the user if the failure was not rerun, or its
    /// reruns were inconclusive.
    pub(in crate::jobs::fuzz) fn add_passing_reruns<'a>(
        mut self,
        records: impl Iterator<Item = &'a RunRecord>,
    ) -> (KnownFailure, Option<String>) {
        let runs: Vec<&RunRecord> = records.filter(|record| self.is_rerun_in(record)).collect();
        let n_clean = runs.iter().filter(|run| run.rules_out(&self.key)).count();
        let reason = match (runs.last(), n_clean) {
            (None, _) => Some("this campaign did not rerun any plan of the known failure".into()),
            (Some(last), 0) if last.is_inconclusive() => Some(format!(
                "this campaign reran the plans of the known failure, but the runs were \
                 inconclusive: {}",
                last.message
            )),
            (Some(last), 0) if last.has_failed() => Some(format!(
                "its reruns do not count, because another failure may have hidden it: {}",
                last.message
            )),
            _ => None,
        };
        self.clean += u32::try_from(n_clean).unwrap_or(u32::MAX);
        (self, reason)
    }
}

/// A line of the known-failures file.
#[derive(Debug, Clone, PartialEq, Eq)]
enum KnownFailureLine {
    Known(Box<KnownFailure>),
    /// A comment or an unparsable line, which is preserved verbatim.
    Verbatim(String),
}

impl KnownFailureLine {
    fn parse(text: &str) -> KnownFailureLine {
        match parse_known_failure(text.as_bytes()) {
            Some(known) => KnownFailureLine::Known(Box::new(known)),
            None => KnownFailureLine::Verbatim(text.to_owned()),
        }
    }

    fn to_text(&self) -> String {
        match self {
            KnownFailureLine::Known(known) => codec::to_json(known),
            KnownFailureLine::Verbatim(text) => text.clone(),
        }
    }
}

/// Finds the known failure that has this key, or else one that may be the same.
fn find_by_key<'a>(
    lines: &'a mut [KnownFailureLine],
    key: &FailureKey,
) -> Option<&'a mut KnownFailure> {
    let find = |predicate: fn(&FailureKey, &FailureKey) -> bool| {
        lines
            .iter()
            .position(|line| matches!(line, KnownFailureLine::Known(it) if predicate(&it.key, key)))
    };
    let index = find(FailureKey::eq).or_else(|| find(FailureKey::is_same))?;
    match &mut lines[index] {
        KnownFailureLine::Known(known) => Some(known),
        KnownFailureLine::Verbatim(_) => None,
    }
}

/// The known-failures file of a corpus.
#[derive(Debug, Clone)]
pub(crate) struct KnownFailureList {
    dir: PathBuf,
}

impl KnownFailureList {
    pub(crate) fn from_corpus_dir(dir: &Path) -> KnownFailureList {
        KnownFailureList { dir: dir.to_owned() }
    }

    pub(in crate::jobs::fuzz) fn path(&self) -> PathBuf {
        self.dir.join(LIST_FILE)
    }

    fn read_lines(&self) -> Result<Vec<KnownFailureLine>> {
        let path = self.path();
        match codec::read_file(&path) {
            Ok(text) => Ok(text.lines().map(KnownFailureLine::parse).collect()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }

    /// Returns the known failure that the corpus file `plan` belongs to, and the list that has it.
    pub(crate) fn find_for_plan(plan: &Path) -> Option<(KnownFailureList, KnownFailure)> {
        let list = KnownFailureList::from_corpus_dir(plan.parent()?);
        let known = list.read().ok()?.into_iter().find(|known| known.has_plan_file(plan))?;
        Some((list, known))
    }

    /// Returns whether the file exists. Corpora from older versions have none.
    pub(in crate::jobs::fuzz) fn file_exists(&self) -> bool {
        self.path().exists()
    }

    /// Reads all failures that are not commented out.
    ///
    /// # Errors
    /// If a line cannot be parsed. Skipping it could silently drop a known failure.
    pub(crate) fn read(&self) -> Result<Vec<KnownFailure>> {
        let mut all = Vec::new();
        for (number, line) in (1..).zip(self.read_lines()?) {
            match line {
                KnownFailureLine::Known(known) => all.push(*known),
                KnownFailureLine::Verbatim(text)
                    if text.trim().is_empty() || text.starts_with('#') => {}
                KnownFailureLine::Verbatim(_) => {
                    let path = self.path();
                    return Err(usage(
                        format!("cannot parse {}, line {number}", path.display()),
                        "fix the line, or comment it out with a leading #",
                    ));
                }
            }
        }
        Ok(all)
    }

    /// Rewrites the file atomically under an exclusive lock, because campaigns may share a corpus.
    fn update(&self, change: impl FnOnce(&mut Vec<KnownFailureLine>)) -> Result<()> {
        let _lock = files::lock_for_update(&self.path());
        let mut lines = self.read_lines()?;
        change(&mut lines);
        let text: String = lines.iter().map(|line| line.to_text() + "\n").collect();
        files::replace_chosen(&self.path(), &mut |file| file.write_all(text.as_bytes()))
            .with_context(|| format!("cannot write {}", self.path().display()))
    }

    /// Creates the list.
    pub(in crate::jobs::fuzz) fn initialise(&self, known: Vec<KnownFailure>) -> Result<()> {
        self.update(|lines| {
            lines.extend(known.into_iter().map(Box::new).map(KnownFailureLine::Known))
        })
    }

    /// Gives the failures of earlier checkouts to the default cluster file, and joins those that are
    /// then equal.
    pub(in crate::jobs::fuzz) fn adopt(&self, earlier: &EarlierNames) -> Result<()> {
        self.update(|lines| {
            let mut adopted = Vec::new();
            lines.retain(|line| match line {
                KnownFailureLine::Known(it) if earlier.adopt(&it.key).system == DEFAULT_FILE => {
                    let mut known = (**it).clone();
                    known.set_key(earlier.adopt(&it.key));
                    known.merge_into(&mut adopted);
                    false
                }
                _ => true,
            });
            lines.extend(adopted.into_iter().map(Box::new).map(KnownFailureLine::Known));
        })
    }

    /// Updates the list with the result of a run, which repeated a plan of the `replayed` failures.
    /// Only those that were known `before` the campaign can have been fixed.
    pub(in crate::jobs::fuzz) fn record_run(
        &self,
        (replayed, before): (&[FailureKey], &[KnownFailure]),
        record: &RunRecord,
    ) -> Result<()> {
        if !record.has_failed() && replayed.is_empty() {
            return Ok(());
        }
        self.update(|lines| {
            let mut replayed = replayed.to_vec();
            for key in &mut replayed {
                let is_named =
                    record.failures().next().is_none_or(|it| find_by_key(lines, it).is_some());
                let Some(known) = find_by_key(lines, key) else { continue };
                if record.rules_out(&known.key) {
                    known.clean += 1;
                } else if !is_named {
                    known.recover_key_from_runs(std::iter::once(record));
                }
                key.clone_from(&known.key);
            }
            let mut seen = BTreeSet::new();
            for violation in &record.violations {
                let key = violation.failure.clone().unwrap_or_else(|| failure_of(&violation.key));
                let Some(known) = find_by_key(lines, &key) else {
                    let new = violation
                        .failure
                        .as_ref()
                        .map(|it| KnownFailure::new(it, &violation.message));
                    lines.extend(new.map(Box::new).map(KnownFailureLine::Known));
                    seen.insert(key);
                    continue;
                };
                let is_rerun = replayed.contains(&known.key);
                known.narrow(&key);
                if seen.insert(known.key.clone()) {
                    let was_fixed =
                        |it: &KnownFailure| it.key.is_same(&key) && it.clean_runs_remaining() == 0;
                    known.record_recurrence(
                        is_rerun,
                        known.clean_runs_remaining() == 0 && before.iter().any(was_fixed),
                    );
                    known.message.clone_from(&violation.message);
                }
            }
        })
    }

    /// Keeps the entries of `triage` that have no place from covering, in later campaigns, the
    /// crashes that they do not cover now.
    pub(in crate::jobs::fuzz) fn mark_new_places(&self, triage: &TriageFile) -> Result<()> {
        self.update(|lines| {
            for line in lines {
                if let KnownFailureLine::Known(known) = line {
                    known.is_newer_than_entry |= triage.lacks_place_of(&known.key);
                }
            }
        })
    }

    /// Renames failures as a campaign has done, and joins those that turned out to be the same.
    /// Failures that were known `before` the campaign stay as they are.
    pub(in crate::jobs::fuzz) fn rename(
        &self,
        renamed: &BTreeMap<FailureKey, FailureKey>,
        before: &[KnownFailure],
    ) -> Result<()> {
        for (old, new) in renamed {
            self.update(|lines| {
                if before.iter().any(|known| known.key.is_same(old)) {
                    let mut added = KnownFailure::new(old, "");
                    added.set_key(new.clone());
                    return match find_by_key(lines, new) {
                        Some(known) => known.narrow(new),
                        // The experiments have told it apart from the earlier failure.
                        None => lines.push(KnownFailureLine::Known(Box::new(added))),
                    };
                }
                let is_old =
                    |line: &_| matches!(line, KnownFailureLine::Known(known) if known.key == *old);
                let Some(index) = lines.iter().position(is_old) else { return };
                let KnownFailureLine::Known(mut failure) = lines.remove(index) else { return };
                failure.set_key(new.clone());
                match find_by_key(lines, new) {
                    Some(same) => {
                        (same.hits, same.runs) =
                            (same.hits + failure.hits, same.runs + failure.runs);
                        failure.aliases.into_iter().for_each(|alias| same.add_alias(alias));
                    }
                    None => lines.insert(index, KnownFailureLine::Known(failure)),
                }
            })?;
        }
        Ok(())
    }

    /// Marks a failure as fixed, and returns whether it was in the list.
    ///
    /// # Errors
    /// If the list cannot be written.
    pub(crate) fn mark_fixed(&self, key: &FailureKey) -> Result<bool> {
        let mut found = false;
        self.update(|lines| {
            if let Some(known) = find_by_key(lines, key) {
                known.clean += known.clean_runs_remaining();
                found = true;
            }
        })?;
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use squall_checker::verdict::Verdict;

    use super::*;
    use crate::jobs::fuzz::store::tests::sample_record;

    const NAME: &str = "raft: rule";

    fn empty_list() -> (tempfile::TempDir, KnownFailureList) {
        let dir = tempfile::tempdir().unwrap();
        let list = KnownFailureList::from_corpus_dir(dir.path());
        (dir, list)
    }

    fn only_failure(list: &KnownFailureList) -> KnownFailure {
        let [known] = &list.read().unwrap()[..] else { panic!("one failure") };
        known.clone()
    }

    #[test]
    fn clean_runs_add_up_until_they_refute_the_reproduction_rate() {
        let (_folder, list) = empty_list();
        list.record_run((&[], &[]), &sample_record(0, Verdict::Invalid)).unwrap();
        assert_eq!(only_failure(&list).clean_runs_remaining(), 299, "nothing is known of its rate");
        for verdict in [Verdict::Invalid, Verdict::Valid, Verdict::Invalid, Verdict::Vacuous] {
            list.record_run((&[NAME.into()], &[]), &sample_record(0, verdict)).unwrap();
        }
        let known = only_failure(&list);
        assert_eq!(
            (known.hits, known.runs, known.clean),
            (2, 3, 0),
            "the first one does not count"
        );
        let needed = known.clean_runs_remaining();
        for _ in 0..needed {
            assert!(only_failure(&list).clean_runs_remaining() > 0);
            list.record_run((&[NAME.into()], &[]), &sample_record(0, Verdict::Valid)).unwrap();
        }
        assert_eq!(only_failure(&list).clean_runs_remaining(), 0);
        // The search finds the failure again, so the clean runs were luck.
        list.record_run((&[], &[]), &sample_record(9, Verdict::Invalid)).unwrap();
        let known = only_failure(&list);
        assert_eq!((known.hits, known.runs, known.clean), (2, 3 + needed, 0));
    }

    #[test]
    fn a_rerun_with_another_failure_passes_only_if_it_decided_every_rule() {
        use crate::results::run_outcome::RunEnding::{Complete, Incomplete};
        for (ending, n_clean) in [(Complete, 1), (Incomplete, 0)] {
            let rerun = RunRecord {
                why: RunPurpose::Corpus,
                words: vec![format!("--plan=failed-{}-0.json", coverage::short_hash(NAME))],
                ending,
                ..sample_record(0, Verdict::Invalid).with_violations(&["raft: crash: SIGABRT"])
            };
            let known = KnownFailure::new(&NAME.into(), "");
            let (known, why) = known.add_passing_reruns([&rerun].into_iter());
            assert_eq!(known.clean, n_clean);
            assert_eq!(why.is_some_and(|it| it.contains("may have hidden it")), n_clean == 0);
        }
    }

    #[test]
    fn a_reworded_failure_owns_the_plans_that_were_stored_under_either_name() {
        let old = "store: crash: node n# ended by itself at # s: signal # (SIGABRT)";
        let new = "store: crash: SIGABRT";
        let plan = |name| format!("corpus/failed-{}-0.json", coverage::short_hash(name));
        let replay = RunRecord {
            why: RunPurpose::Corpus,
            words: vec![format!("--plan={}", plan(old))],
            ..sample_record(0, Verdict::Invalid).with_violations(&[new])
        };
        // A corpus of release 0.1 has only the hash of the name.
        for stored in [old.to_owned(), coverage::short_hash(old)] {
            let (_folder, list) = empty_list();
            let line = format!(r#"{{"name":"{stored}","hits":15,"runs":16,"clean":3}}"#);
            fs::write(list.path(), line).unwrap();
            list.record_run((&[only_failure(&list).key], &[]), &replay).unwrap();
            let known = only_failure(&list);
            assert_eq!((known.hits, known.runs, known.clean), (16, 20, 0), "{stored}");
            assert!(
                [old, new].iter().all(|name| known.has_plan_file(Path::new(&plan(name)))),
                "{known:?}"
            );
            assert!(!known.has_plan_file(Path::new(&plan("store: crash: SIGSEGV"))));
        }
    }

    #[test]
    fn a_failure_without_a_symptom_takes_the_first_and_hides_no_other() {
        let (_folder, list) = empty_list();
        let hit = |symptom: &str| {
            let run =
                sample_record(0, Verdict::Invalid).with_violations(&[format!("{NAME}{symptom}")]);
            list.record_run((&[], &[]), &run)
        };
        hit("").unwrap();
        let plan = format!("failed-{}-0.json", coverage::short_hash(&only_failure(&list).name));
        hit(" [lost write; needs a crash]").unwrap();
        let earlier = [only_failure(&list)];
        assert!(earlier[0].name.ends_with("a crash]") && earlier[0].has_plan_file(plan.as_ref()));
        hit(" [stale read; needs a pause or no fault]").unwrap();
        hit(" [unwritten value; needs no fault]").unwrap();
        let names = || list.read().unwrap().into_iter().map(|it| it.key).collect::<Vec<_>>();
        let [old, ambiguous, other] = &names()[..] else { panic!("{:?}", names()) };
        let renamed = [old, ambiguous].map(|name| (name.clone(), other.clone()));
        list.rename(&renamed.into(), &earlier).unwrap();
        assert_eq!(names(), [old.clone(), other.clone()]);
    }

    #[test]
    fn a_confirmed_fix_or_a_commented_line_resolves_a_failure() {
        let (dir, list) = empty_list();
        list.record_run((&[], &[]), &sample_record(0, Verdict::Invalid)).unwrap();
        assert!(
            list.mark_fixed(&NAME.into()).unwrap()
                && !list.mark_fixed(&"raft: other".into()).unwrap()
        );
        assert_eq!(only_failure(&list).clean_runs_remaining(), 0);
        let path = dir.path().join(LIST_FILE);
        let line = fs::read_to_string(&path).unwrap();
        fs::write(&path, format!("#{line}")).unwrap();
        assert!(list.read().unwrap().is_empty());
        list.record_run((&[NAME.into()], &[]), &sample_record(0, Verdict::Valid)).unwrap();
        assert!(fs::read_to_string(&path).unwrap().starts_with('#'), "the line stays");
        list.record_run((&[], &[]), &sample_record(1, Verdict::Invalid)).unwrap();
        assert_eq!(only_failure(&list).clean, 0, "it came again, and is known again");
        fs::write(&path, &line[..20]).unwrap();
        assert!(format!("{:#}", list.read().unwrap_err()).contains("line 1"));
    }
}
