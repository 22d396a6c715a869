//! Tracks the failures found by earlier campaigns until they are confirmed as fixed.
//!
//! The corpus lists them in a file with one JSON object per line. A failure is resolved once its
//! plan has had enough consecutive clean runs, across campaigns, to refute its reproduction rate. A
//! user can also resolve it by commenting out its line with `#`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use nix::fcntl::{Flock, FlockArg};
use serde::{Deserialize, Serialize};

use super::{RunPurpose, RunRecord};
use crate::codec;
use crate::exit::usage;
use crate::results::coverage;
use crate::results::group::stable_group_id;
use crate::results::identity::{common_failure_id, may_be_same_failure};
use crate::results::symptom::Symptom;
use crate::statistics::{runs_needed_to_rule_out_rate, wilson_interval};

/// Name of the known-failures file in a corpus directory.
const LIST_FILE: &str = "known.jsonl";

/// The lowest reproduction rate assumed when computing how many passing reruns confirm a fix. With
/// a rate of 0, no number of reruns would be enough.
const REPRODUCTION_RATE_MIN: f64 = 0.01;

/// Returns how many passing runs in a row show that a failure which had `hits` in `runs` is absent.
/// The risk is 5 % at the lower confidence bound of its rate.
pub(super) fn clean_runs_to_refute(hits: u32, runs: u32) -> u32 {
    let (rate_min, _) = wilson_interval(hits, runs);
    runs_needed_to_rule_out_rate(rate_min.max(REPRODUCTION_RATE_MIN))
}

/// A failure that a campaign found, with its reproduction statistics.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownFailure {
    /// Name of the failure group.
    pub(crate) name: String,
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
}

impl KnownFailure {
    fn new(name: &str, message: &str) -> KnownFailure {
        KnownFailure { name: name.into(), message: message.into(), ..KnownFailure::default() }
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

    /// Returns whether the failure is called exactly `name`. A failure that is known only from its
    /// plan files stores a hash of its name, which matches too.
    pub(crate) fn has_name(&self, name: &str) -> bool {
        self.name == name || self.name == coverage::short_hash(name)
    }

    /// Returns whether `name` denotes this failure, even in another release's wording.
    pub(crate) fn matches_group(&self, name: &str) -> bool {
        self.has_name(name) || may_be_same_failure(&self.name, name)
    }

    /// Renames the failure. It keeps its plan files, which are named after the old name.
    fn set_name(&mut self, name: String) {
        let old = std::mem::replace(&mut self.name, name);
        self.add_alias(coverage::short_hash(&old));
    }

    fn add_alias(&mut self, hash: String) {
        if !self.has_hash(&hash) {
            self.aliases.push(hash);
        }
    }

    /// Narrows the failure's symptom to what it has in common with that of `name`. A failure that
    /// is ambiguous, or from a release without symptoms, thereby stops hiding different ones.
    fn narrow_symptom(&mut self, name: &str) {
        let common = common_failure_id(&self.name, name).unwrap_or_default();
        if let (_, Some(symptom)) = Symptom::split_name(&common) {
            self.set_name(symptom.append_to(Symptom::split_name(&self.name).0));
        }
    }

    /// Adds this failure to those of other shards. If their corpora disagree about it, the one that
    /// is further from confirming a fix is right.
    pub(super) fn merge_into(self, all: &mut Vec<KnownFailure>) {
        let index = all.partition_point(|other| other.name < self.name);
        let Some(other) = all.get_mut(index).filter(|other| other.name == self.name) else {
            return all.insert(index, self);
        };
        let mut aliases = [self.aliases.clone(), other.aliases.clone()].concat();
        aliases.sort();
        aliases.dedup();
        let came_back_s = self.came_back_s.max(other.came_back_s);
        let rank = |it: &KnownFailure| (it.clean_runs_remaining(), it.runs, it.hits, it.clean);
        if rank(&self) > rank(other) {
            *other = self;
        }
        (other.aliases, other.came_back_s) = (aliases, came_back_s);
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
    pub(super) fn is_rerun_in(&self, run: &RunRecord) -> bool {
        run.why == RunPurpose::Corpus
            && run.plan_file().is_some_and(|plan| self.has_plan_file(&plan))
    }

    /// Replaces a name that is only a hash with the full name, taken from a run that reproduced the
    /// failure.
    ///
    /// The full name can still be matched after a new Squall version rewords the violation message,
    /// whereas the hash cannot. A name without a symptom gets that of its plan's replay.
    pub(super) fn recover_name_from_runs<'a>(
        &mut self,
        records: impl Iterator<Item = &'a RunRecord> + Clone,
    ) {
        let is_hash = self.name.bytes().all(|byte| byte.is_ascii_hexdigit());
        if let (_, None) = Symptom::split_name(&self.name) {
            let replays = records.clone().filter(|record| self.is_rerun_in(record));
            let mut names = replays.filter_map(|record| record.group.as_deref());
            if let Some(name) = names.find(|name| may_be_same_failure(&self.name, name)) {
                return self.narrow_symptom(name);
            }
        }
        let mut groups = records.clone().filter_map(|record| record.group.as_deref());
        if !is_hash || groups.any(|group| self.has_name(group)) {
            return;
        }
        let replays = records.filter(|record| self.is_rerun_in(record));
        if let Some(group) = replays.filter_map(|record| record.group.clone()).next() {
            self.aliases.push(std::mem::replace(&mut self.name, group));
        }
    }

    /// Adds the passing reruns in `records` to this failure's count, and returns the updated
    /// failure. The second value is a message for the user if the failure was not rerun, or its
    /// reruns were inconclusive.
    pub(super) fn add_passing_reruns<'a>(
        mut self,
        records: impl Iterator<Item = &'a RunRecord>,
    ) -> (KnownFailure, Option<String>) {
        let runs: Vec<&RunRecord> = records.filter(|record| self.is_rerun_in(record)).collect();
        let n_clean = runs.iter().filter(|run| run.rules_out(&self.name)).count();
        let reason = match (runs.last(), n_clean) {
            (None, _) => Some("this campaign did not rerun any plan of the known failure".into()),
            (Some(last), 0) if last.is_inconclusive() => Some(format!(
                "this campaign reran the plans of the known failure, but the runs were \
                 inconclusive: {}",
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
    Known(KnownFailure),
    /// A comment or an unparsable line, which is preserved verbatim.
    Verbatim(String),
}

impl KnownFailureLine {
    fn parse(text: &str) -> KnownFailureLine {
        match codec::from_json(text) {
            Ok(known) => KnownFailureLine::Known(known),
            Err(_) => KnownFailureLine::Verbatim(text.to_owned()),
        }
    }

    fn to_text(&self) -> String {
        match self {
            KnownFailureLine::Known(known) => codec::to_json(known),
            KnownFailureLine::Verbatim(text) => text.clone(),
        }
    }
}

/// Finds the known failure called `name`. If there is no exact match, accepts a name that another
/// version of Squall worded differently.
fn find_by_name<'a>(lines: &'a mut [KnownFailureLine], name: &str) -> Option<&'a mut KnownFailure> {
    let find = |predicate: fn(&KnownFailure, &str) -> bool| {
        lines.iter().position(
            |line| matches!(line, KnownFailureLine::Known(known) if predicate(known, name)),
        )
    };
    let index = find(KnownFailure::has_name)
        .or_else(|| find(|known, name| stable_group_id(&known.name) == stable_group_id(name)))
        .or_else(|| find(KnownFailure::matches_group))?;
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

    pub(super) fn path(&self) -> PathBuf {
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
    pub(super) fn file_exists(&self) -> bool {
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
                KnownFailureLine::Known(known) => all.push(known),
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
        let dir = File::open(&self.dir).context("cannot open the corpus directory")?;
        let _lock = Flock::lock(dir, FlockArg::LockExclusive)
            .map_err(|(_, error)| error)
            .context("cannot lock the corpus directory")?;
        let mut lines = self.read_lines()?;
        change(&mut lines);
        let text: String = lines.iter().map(|line| line.to_text() + "\n").collect();
        let temp_path = self.dir.join(format!("{LIST_FILE}.new"));
        // Sync before the rename, or a crash could leave an empty list and lose all known failures.
        File::create(&temp_path)
            .and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()))
            .and_then(|()| fs::rename(&temp_path, self.path()))
            .with_context(|| format!("cannot write {}", self.path().display()))
    }

    /// Creates the list from pairs of name and message.
    pub(super) fn initialise(&self, names_and_messages: &[(String, String)]) -> Result<()> {
        let known = |(name, message): &(String, String)| {
            KnownFailureLine::Known(KnownFailure::new(name, message))
        };
        self.update(|lines| lines.extend(names_and_messages.iter().map(known)))
    }

    /// Updates the list with the result of a run, which repeated a plan of the `replayed` failures.
    /// Only those that were known `before` the campaign can have been fixed.
    pub(super) fn record_run(
        &self,
        (replayed, before): (&[&str], &[KnownFailure]),
        record: &RunRecord,
    ) -> Result<()> {
        if record.group.is_none() && replayed.is_empty() {
            return Ok(());
        }
        self.update(|lines| {
            for name in replayed {
                let is_named =
                    record.group.as_ref().is_none_or(|it| find_by_name(lines, it).is_some());
                match find_by_name(lines, name) {
                    Some(known) if record.rules_out(&known.name) => known.clean += 1,
                    Some(known) if !is_named => {
                        known.recover_name_from_runs(std::iter::once(record))
                    }
                    _ => {}
                }
            }
            for name in BTreeSet::from_iter(record.failure_names()) {
                let Some(known) = find_by_name(lines, name) else {
                    lines.push(KnownFailureLine::Known(KnownFailure::new(name, &record.message)));
                    continue;
                };
                let is_rerun =
                    replayed.iter().any(|it| known.matches_group(it) || known.has_hash(it));
                let was_fixed =
                    |it: &KnownFailure| it.matches_group(name) && it.clean_runs_remaining() == 0;
                known.record_recurrence(
                    is_rerun,
                    known.clean_runs_remaining() == 0 && before.iter().any(was_fixed),
                );
                known.message.clone_from(&record.message);
                // A reworded failure keeps its old name, because its plan files are named after it.
                if known.has_name(name) {
                    name.clone_into(&mut known.name);
                } else {
                    known.narrow_symptom(name);
                    known.add_alias(coverage::short_hash(name));
                }
            }
        })
    }

    /// Renames failures as a campaign has done, and joins those that turned out to be the same.
    /// Failures that were known `before` the campaign stay as they are.
    pub(super) fn rename(
        &self,
        renamed: &BTreeMap<String, String>,
        before: &[KnownFailure],
    ) -> Result<()> {
        let is_earlier = |name: &str| before.iter().any(|known| known.matches_group(name));
        for (old, new) in renamed {
            self.update(|lines| {
                if is_earlier(old) {
                    let mut added = KnownFailure::new(old, "");
                    added.set_name(new.clone());
                    return match find_by_name(lines, new) {
                        Some(known) => known.narrow_symptom(new),
                        // The experiments have told it apart from the earlier failure.
                        None => lines.push(KnownFailureLine::Known(added)),
                    };
                }
                let is_old =
                    |line: &_| matches!(line, KnownFailureLine::Known(known) if known.name == *old);
                let Some(index) = lines.iter().position(is_old) else { return };
                let KnownFailureLine::Known(mut failure) = lines.remove(index) else { return };
                failure.set_name(new.clone());
                match find_by_name(lines, new) {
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
    pub(crate) fn mark_fixed(&self, name: &str) -> Result<bool> {
        let mut found = false;
        self.update(|lines| {
            if let Some(known) = find_by_name(lines, name) {
                known.clean += known.clean_runs_remaining();
                found = true;
            }
        })?;
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use squall_checker::verdict::Verdict;

    use super::super::store::tests::sample_record;
    use super::*;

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
            list.record_run((&[NAME], &[]), &sample_record(0, verdict)).unwrap();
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
            list.record_run((&[NAME], &[]), &sample_record(0, Verdict::Valid)).unwrap();
        }
        assert_eq!(only_failure(&list).clean_runs_remaining(), 0);
        // The search finds the failure again, so the clean runs were luck.
        list.record_run((&[], &[]), &sample_record(9, Verdict::Invalid)).unwrap();
        let known = only_failure(&list);
        assert_eq!((known.hits, known.runs, known.clean), (2, 3 + needed, 0));
    }

    #[test]
    fn a_reworded_failure_is_still_the_same_failure() {
        let (_folder, list) = empty_list();
        let in_words = |words: &str| RunRecord {
            group: Some(format!("raft: trace T8: {words}")),
            ..sample_record(0, Verdict::Invalid)
        };
        list.record_run((&[], &[]), &in_words("n# committed entry #")).unwrap();
        let before = only_failure(&list);
        let anew = in_words("two leaders committed at #");
        list.record_run((&[&before.name], &[]), &anew).unwrap();
        let known = only_failure(&list);
        assert_eq!((known.hits, known.runs), (1, 1));
        assert_eq!(known.name, before.name, "it still owns its plans");
        assert!(list.mark_fixed(anew.group.as_deref().unwrap()).unwrap());
        assert_eq!(only_failure(&list).clean_runs_remaining(), 0);
    }

    #[test]
    fn a_reworded_failure_owns_the_plans_that_were_stored_under_either_name() {
        let old = "store: crash: node n# ended by itself at # s: signal # (SIGABRT)";
        let new = "store: crash: node n# exited unexpectedly at # s: signal # (SIGABRT)";
        let plan = |name| format!("corpus/failed-{}-0.json", coverage::short_hash(name));
        let replay = RunRecord {
            why: RunPurpose::Corpus,
            words: vec![format!("--plan={}", plan(old))],
            group: Some(new.into()),
            ..sample_record(0, Verdict::Invalid)
        };
        // A corpus of release 0.1 has only the hash of the name.
        for stored in [old.to_owned(), coverage::short_hash(old)] {
            let (_folder, list) = empty_list();
            let line = format!(r#"{{"name":"{stored}","hits":15,"runs":16,"clean":3}}"#);
            fs::write(list.path(), line).unwrap();
            list.record_run((&[&stored], &[]), &replay).unwrap();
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
            let group = Some(format!("{NAME}: broken{symptom}"));
            list.record_run((&[], &[]), &RunRecord { group, ..sample_record(0, Verdict::Invalid) })
        };
        hit("").unwrap();
        let plan = format!("failed-{}-0.json", coverage::short_hash(&only_failure(&list).name));
        hit(" [lost write; needs a crash]").unwrap();
        let earlier = [only_failure(&list)];
        assert!(earlier[0].name.ends_with("a crash]") && earlier[0].has_plan_file(plan.as_ref()));
        hit(" [stale read; needs a pause or no fault]").unwrap();
        hit(" [unwritten value; needs no fault]").unwrap();
        let names = || list.read().unwrap().into_iter().map(|it| it.name).collect::<Vec<_>>();
        let [old, ambiguous, other] = &names()[..] else { panic!("{:?}", names()) };
        let renamed = [old, ambiguous].map(|name| (name.clone(), other.clone()));
        list.rename(&renamed.into(), &earlier).unwrap();
        assert_eq!(names(), [old.clone(), other.clone()]);
    }

    #[test]
    fn a_confirmed_fix_or_a_commented_line_resolves_a_failure() {
        let (dir, list) = empty_list();
        list.record_run((&[], &[]), &sample_record(0, Verdict::Invalid)).unwrap();
        assert!(list.mark_fixed(NAME).unwrap() && !list.mark_fixed("raft: other").unwrap());
        assert_eq!(only_failure(&list).clean_runs_remaining(), 0);
        let path = dir.path().join(LIST_FILE);
        let line = fs::read_to_string(&path).unwrap();
        fs::write(&path, format!("#{line}")).unwrap();
        assert!(list.read().unwrap().is_empty());
        list.record_run((&[NAME], &[]), &sample_record(0, Verdict::Valid)).unwrap();
        assert!(fs::read_to_string(&path).unwrap().starts_with('#'), "the line stays");
        list.record_run((&[], &[]), &sample_record(1, Verdict::Invalid)).unwrap();
        assert_eq!(only_failure(&list).clean, 0, "it came again, and is known again");
        fs::write(&path, &line[..20]).unwrap();
        assert!(format!("{:#}", list.read().unwrap_err()).contains("line 1"));
    }
}
