//! Tracks the failures found by earlier campaigns until they are confirmed as fixed.
//!
//! The corpus lists them in a file with one JSON object per line. A failure is resolved once its
//! plan has had enough consecutive clean runs, across campaigns, to refute its reproduction rate. A
//! user can also resolve it by commenting out its line with `#`.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use nix::fcntl::{Flock, FlockArg};
use serde::{Deserialize, Serialize};
use squall_checker::verdict::Verdict;

use super::{Record, Why};
use crate::codec;
use crate::exit::usage;
use crate::results::coverage;
use crate::results::group::identity;
use crate::statistics::{runs_to_refute, wilson};

/// Name of the known-failures file in a corpus directory.
const LIST: &str = "known.jsonl";

/// Lower limit on the assumed reproduction rate, because no number of clean runs refutes a rate of
/// 0.
const RATE_MIN: f64 = 0.01;

/// A failure that a campaign found, with its reproduction statistics.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Known {
    /// Name of the failure group.
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) message: String,
    /// Reproductions among the `runs` reruns up to the last occurrence, not counting the original
    /// run.
    pub(crate) hits: u32,
    pub(crate) runs: u32,
    /// Number of clean reruns since the last occurrence.
    pub(crate) clean: u32,
    /// Hashes of the other names that this failure has had. Its plan files may use any of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) aliases: Vec<String>,
}

impl Known {
    fn new(name: &str, message: &str) -> Known {
        Known { name: name.into(), message: message.into(), ..Known::default() }
    }

    /// Returns how many consecutive clean runs refute the failure's reproduction rate.
    pub(crate) fn needed(&self) -> u32 {
        let (least, _) = wilson(self.hits, self.runs);
        runs_to_refute(least.max(RATE_MIN))
    }

    /// Returns how many more clean runs are needed to confirm a fix.
    pub(crate) fn to_go(&self) -> u32 {
        self.needed().saturating_sub(self.clean)
    }

    /// Records a recurrence, which moves the clean runs since the last one into the rate.
    fn came(&mut self, is_repetition: bool) {
        self.runs += self.clean + u32::from(is_repetition);
        self.hits += u32::from(is_repetition);
        self.clean = 0;
    }

    /// Returns whether the failure has exactly this name, or its hash if the list was built from
    /// plan files.
    fn is_named(&self, name: &str) -> bool {
        self.name == name || self.name == coverage::name(name)
    }

    /// Returns whether `name` denotes this failure, even in another release's wording.
    pub(crate) fn is(&self, name: &str) -> bool {
        self.is_named(name) || identity(&self.name) == identity(name)
    }

    /// Returns whether the corpus file `plan` is one of this failure's plans.
    pub(super) fn owns(&self, plan: &Path) -> bool {
        let file = plan.file_name().unwrap_or_default().to_string_lossy();
        let hash = file.strip_prefix("failed-").and_then(|rest| rest.split('-').next());
        hash.is_some_and(|hash| self.has_hash(hash))
    }

    fn has_hash(&self, hash: &str) -> bool {
        hash == coverage::name(&self.name)
            || hash == self.name
            || self.aliases.iter().any(|alias| alias == hash)
    }

    /// Returns whether `record` is a replay of one of this failure's plans.
    fn is_replayed_by(&self, record: &Record) -> bool {
        record.why == Why::Corpus && record.plan_file().is_some_and(|plan| self.owns(plan))
    }

    /// If only the hash of the name is known, takes the name from a replay that reproduced the
    /// failure. A hash alone stops matching once a release rewords the message.
    pub(super) fn identify<'a>(&mut self, records: impl Iterator<Item = &'a Record> + Clone) {
        let is_hash = self.name.bytes().all(|byte| byte.is_ascii_hexdigit());
        let mut groups = records.clone().filter_map(|record| record.group.as_deref());
        if !is_hash || groups.any(|group| self.is_named(group)) {
            return;
        }
        let replays = records.filter(|record| self.is_replayed_by(record));
        if let Some(group) = replays.filter_map(|record| record.group.clone()).next() {
            self.aliases.push(std::mem::replace(&mut self.name, group));
        }
    }

    /// Adds a campaign's clean replays. Also returns the reason if there were none to add.
    pub(super) fn after<'a>(
        mut self,
        records: impl Iterator<Item = &'a Record>,
    ) -> (Known, Option<String>) {
        let runs: Vec<&Record> = records.filter(|record| self.is_replayed_by(record)).collect();
        let n_clean = runs.iter().filter(|run| run.verdict == Some(Verdict::Valid)).count();
        let why = match (runs.last(), n_clean) {
            (None, _) => Some("this campaign did not rerun any plan of the known failure".into()),
            (Some(last), 0) if last.is_undecided() => Some(format!(
                "this campaign reran the plans of the known failure, but the runs were \
                 inconclusive: {}",
                last.message
            )),
            _ => None,
        };
        self.clean += u32::try_from(n_clean).unwrap_or(u32::MAX);
        (self, why)
    }
}

/// A line of the known-failures file.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Line {
    Known(Known),
    /// A comment or an unparsable line, which is preserved verbatim.
    Other(String),
}

impl Line {
    fn of(text: &str) -> Line {
        match codec::from_json(text) {
            Ok(known) => Line::Known(known),
            Err(_) => Line::Other(text.to_owned()),
        }
    }

    fn text(&self) -> String {
        match self {
            Line::Known(known) => codec::json(known),
            Line::Other(text) => text.clone(),
        }
    }
}

/// Finds the failure with exactly this name, or else with another release's wording of it.
fn called<'a>(lines: &'a mut [Line], name: &str) -> Option<&'a mut Known> {
    let find = |is_it: fn(&Known, &str) -> bool| {
        lines.iter().position(|line| matches!(line, Line::Known(known) if is_it(known, name)))
    };
    let place = find(Known::is_named).or_else(|| find(Known::is))?;
    match &mut lines[place] {
        Line::Known(known) => Some(known),
        Line::Other(_) => None,
    }
}

/// The known-failures file of a corpus.
#[derive(Debug, Clone)]
pub(crate) struct List {
    folder: PathBuf,
}

impl List {
    pub(crate) fn in_corpus(folder: &Path) -> List {
        List { folder: folder.to_owned() }
    }

    pub(super) fn path(&self) -> PathBuf {
        self.folder.join(LIST)
    }

    fn lines(&self) -> Result<Vec<Line>> {
        let path = self.path();
        match codec::read_file(&path) {
            Ok(text) => Ok(text.lines().map(Line::of).collect()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }

    /// Returns the known failure that the corpus file `plan` belongs to, and the list that has it.
    pub(crate) fn of_plan(plan: &Path) -> Option<(List, Known)> {
        let list = List::in_corpus(plan.parent()?);
        let known = list.read().ok()?.into_iter().find(|known| known.owns(plan))?;
        Some((list, known))
    }

    /// Returns whether the file exists. Corpora from older versions have none.
    pub(super) fn exists(&self) -> bool {
        self.path().exists()
    }

    /// Reads all failures that are not commented out.
    ///
    /// # Errors
    /// If a line cannot be parsed, because it may have been a failure.
    pub(crate) fn read(&self) -> Result<Vec<Known>> {
        let mut all = Vec::new();
        for (number, line) in (1..).zip(self.lines()?) {
            match line {
                Line::Known(known) => all.push(known),
                Line::Other(text) if text.trim().is_empty() || text.starts_with('#') => {}
                Line::Other(_) => {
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
    fn change(&self, change: impl FnOnce(&mut Vec<Line>)) -> Result<()> {
        let folder = File::open(&self.folder).context("cannot open the corpus directory")?;
        let _alone = Flock::lock(folder, FlockArg::LockExclusive)
            .map_err(|(_, error)| error)
            .context("cannot lock the corpus directory")?;
        let mut lines = self.lines()?;
        change(&mut lines);
        let text: String = lines.iter().map(|line| line.text() + "\n").collect();
        let beside = self.folder.join(format!("{LIST}.new"));
        // Sync before the rename, or a crash could leave an empty list and lose all known failures.
        File::create(&beside)
            .and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()))
            .and_then(|()| fs::rename(&beside, self.path()))
            .with_context(|| format!("cannot write {}", self.path().display()))
    }

    /// Creates the list from pairs of name and message.
    pub(super) fn begin(&self, failures: &[(String, String)]) -> Result<()> {
        let known = |(name, message): &(String, String)| Line::Known(Known::new(name, message));
        self.change(|lines| lines.extend(failures.iter().map(known)))
    }

    /// Updates the list with a run's result. `repeated` names the failure whose plan the run
    /// replayed, if any.
    pub(super) fn learn(&self, repeated: Option<&str>, record: &Record) -> Result<()> {
        let is_hit = record.group.is_some();
        let is_clean = repeated.is_some() && record.verdict == Some(Verdict::Valid);
        let Some(name) = record.group.as_deref().or(repeated).filter(|_| is_hit || is_clean) else {
            return Ok(());
        };
        self.change(|lines| {
            if called(lines, name).is_none()
                && let Some(known) = repeated.and_then(|repeated| called(lines, repeated))
            {
                known.identify(std::iter::once(record));
            }
            match called(lines, name) {
                Some(known) if is_hit => {
                    known.came(repeated.is_some_and(|it| known.is(it) || known.has_hash(it)));
                    known.message.clone_from(&record.message);
                    // A reworded failure keeps its old name, because its plan files are named after
                    // it.
                    if known.is_named(name) {
                        name.clone_into(&mut known.name);
                    } else if !known.has_hash(&coverage::name(name)) {
                        known.aliases.push(coverage::name(name));
                    }
                }
                Some(known) => known.clean += 1,
                None if is_hit => lines.push(Line::Known(Known::new(name, &record.message))),
                None => {}
            }
        })
    }

    /// Marks a failure as fixed, and returns whether it was in the list.
    ///
    /// # Errors
    /// If the list cannot be written.
    pub(crate) fn settle(&self, name: &str) -> Result<bool> {
        let mut is_there = false;
        self.change(|lines| {
            if let Some(known) = called(lines, name) {
                known.clean += known.to_go();
                is_there = true;
            }
        })?;
        Ok(is_there)
    }
}

#[cfg(test)]
mod tests {
    use super::super::store::tests::record;
    use super::*;

    const NAME: &str = "raft: rule";

    fn list() -> (tempfile::TempDir, List) {
        let folder = tempfile::tempdir().unwrap();
        let list = List::in_corpus(folder.path());
        (folder, list)
    }

    fn only(list: &List) -> Known {
        let [known] = &list.read().unwrap()[..] else { panic!("one failure") };
        known.clone()
    }

    #[test]
    fn clean_runs_add_up_until_they_refute_the_rate_at_which_it_came() {
        let (_folder, list) = list();
        list.learn(None, &record(0, Verdict::Invalid)).unwrap();
        assert_eq!(only(&list).to_go(), 299, "nothing is known of its rate");
        for verdict in [Verdict::Invalid, Verdict::Valid, Verdict::Invalid, Verdict::Vacuous] {
            list.learn(Some(NAME), &record(0, verdict)).unwrap();
        }
        let known = only(&list);
        assert_eq!(
            (known.hits, known.runs, known.clean),
            (2, 3, 0),
            "the first one does not count"
        );
        let needed = known.to_go();
        for _ in 0..needed {
            assert!(only(&list).to_go() > 0);
            list.learn(Some(NAME), &record(0, Verdict::Valid)).unwrap();
        }
        assert_eq!(only(&list).to_go(), 0);
        // The search finds the failure again, so the clean runs were luck.
        list.learn(None, &record(9, Verdict::Invalid)).unwrap();
        let known = only(&list);
        assert_eq!((known.hits, known.runs, known.clean), (2, 3 + needed, 0));
    }

    #[test]
    fn a_failure_that_a_release_words_anew_is_not_another_one() {
        let (_folder, list) = list();
        let in_words = |words: &str| Record {
            group: Some(format!("raft: trace T8: {words}")),
            ..record(0, Verdict::Invalid)
        };
        list.learn(None, &in_words("n# committed entry #")).unwrap();
        let before = only(&list);
        let anew = in_words("two leaders committed at #");
        list.learn(Some(&before.name), &anew).unwrap();
        let known = only(&list);
        assert_eq!((known.hits, known.runs), (1, 1));
        assert_eq!(known.name, before.name, "it still owns its plans");
        assert!(list.settle(anew.group.as_deref().unwrap()).unwrap());
        assert_eq!(only(&list).to_go(), 0);
    }

    #[test]
    fn a_reworded_failure_owns_the_plans_that_were_stored_under_either_name() {
        let old = "store: crash: node n# ended by itself at # s: signal # (SIGABRT)";
        let new = "store: crash: node n# exited unexpectedly at # s: signal # (SIGABRT)";
        let plan = |name| format!("corpus/failed-{}-0.json", coverage::name(name));
        let replay = Record {
            why: Why::Corpus,
            words: vec![format!("--plan={}", plan(old))],
            group: Some(new.into()),
            ..record(0, Verdict::Invalid)
        };
        // A corpus of release 0.1 has only the hash of the name.
        for stored in [old.to_owned(), coverage::name(old)] {
            let (_folder, list) = list();
            let line = format!(r#"{{"name":"{stored}","hits":15,"runs":16,"clean":3}}"#);
            fs::write(list.path(), line).unwrap();
            list.learn(Some(&stored), &replay).unwrap();
            let known = only(&list);
            assert_eq!((known.hits, known.runs, known.clean), (16, 20, 0), "{stored}");
            assert!([old, new].iter().all(|name| known.owns(Path::new(&plan(name)))), "{known:?}");
            assert!(!known.owns(Path::new(&plan("store: crash: SIGSEGV"))));
        }
    }

    #[test]
    fn a_person_and_a_mended_bug_settle_a_failure() {
        let (folder, list) = list();
        list.learn(None, &record(0, Verdict::Invalid)).unwrap();
        assert!(list.settle(NAME).unwrap() && !list.settle("raft: other").unwrap());
        assert_eq!(only(&list).to_go(), 0);
        let path = folder.path().join(LIST);
        let line = fs::read_to_string(&path).unwrap();
        fs::write(&path, format!("#{line}")).unwrap();
        assert!(list.read().unwrap().is_empty());
        list.learn(Some(NAME), &record(0, Verdict::Valid)).unwrap();
        assert!(fs::read_to_string(&path).unwrap().starts_with('#'), "the line stays");
        list.learn(None, &record(1, Verdict::Invalid)).unwrap();
        assert_eq!(only(&list).clean, 0, "it came again, and is known again");
        fs::write(&path, &line[..20]).unwrap();
        assert!(format!("{:#}", list.read().unwrap_err()).contains("line 1"));
    }
}
