//! Failures of earlier nights: a night that does not see them again proves little.
//!
//! They stand in one list in the corpus, a line of JSON each. A failure is settled when as many clean
//! runs of its plan have followed each other, over all nights, as refute the rate at which it came.
//! A person settles it by a `#` before its line.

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

/// The list in a corpus.
const LIST: &str = "known.jsonl";

/// The rate of a failure that never came again. A hundred runs may hide it, and no number of runs
/// refutes a rate of 0.
const RATE_MIN: f64 = 0.01;

/// A failure that some night found.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Known {
    /// Its group.
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) message: String,
    /// How often it came again, until it came last. The run that found it does not count.
    pub(crate) hits: u32,
    pub(crate) runs: u32,
    /// Clean runs of its plan since then.
    pub(crate) clean: u32,
    /// Hashes of the other names that this failure has had. Its plan files may carry any of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) aliases: Vec<String>,
}

impl Known {
    fn new(name: &str, message: &str) -> Known {
        Known { name: name.into(), message: message.into(), ..Known::default() }
    }

    /// Clean runs, one after another, that refute the rate at which it came.
    pub(crate) fn needed(&self) -> u32 {
        let (least, _) = wilson(self.hits, self.runs);
        runs_to_refute(least.max(RATE_MIN))
    }

    /// Those that are missing until it is settled.
    pub(crate) fn to_go(&self) -> u32 {
        self.needed().saturating_sub(self.clean)
    }

    /// It is still there: what was clean since the last time was luck.
    fn came(&mut self, is_repetition: bool) {
        self.runs += self.clean + u32::from(is_repetition);
        self.hits += u32::from(is_repetition);
        self.clean = 0;
    }

    /// Whether it has this very name. A list that was made from plans alone has hashes in their place.
    fn is_named(&self, name: &str) -> bool {
        self.name == name || self.name == coverage::name(name)
    }

    /// Whether it is this group, in whatever words a release names it.
    pub(crate) fn is(&self, name: &str) -> bool {
        self.is_named(name) || identity(&self.name) == identity(name)
    }

    /// Whether this file of the corpus holds a plan of it.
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

    /// Whether this run replayed one of the failure's plans.
    fn is_replayed_by(&self, record: &Record) -> bool {
        record.why == Why::Corpus && record.plan_file().is_some_and(|plan| self.owns(plan))
    }

    /// Names a failure of which only the hash is known after the violation that its plan reproduces.
    /// The hash alone cannot be matched once a release has reworded the message.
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

    /// Adds the clean runs of a night. The text says why none could be added.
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

/// A line of the list.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Line {
    Known(Known),
    /// Struck out, or not to be read. It stays as it is.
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

/// The failure of this name, or else the one that it had in another release.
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

/// The list of a corpus.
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

    /// The failure whose plan this file of a corpus holds, with the list that names it.
    pub(crate) fn of_plan(plan: &Path) -> Option<(List, Known)> {
        let list = List::in_corpus(plan.parent()?);
        let known = list.read().ok()?.into_iter().find(|known| known.owns(plan))?;
        Some((list, known))
    }

    /// Whether a corpus has one; those of earlier versions do not.
    pub(super) fn exists(&self) -> bool {
        self.path().exists()
    }

    /// All failures that are not struck out.
    ///
    /// # Errors
    /// If a line is neither a failure nor struck out: it may have been one.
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

    /// Changes the list while nobody else does: several nights may share a corpus.
    fn change(&self, change: impl FnOnce(&mut Vec<Line>)) -> Result<()> {
        let folder = File::open(&self.folder).context("cannot open the corpus directory")?;
        let _alone = Flock::lock(folder, FlockArg::LockExclusive)
            .map_err(|(_, error)| error)
            .context("cannot lock the corpus directory")?;
        let mut lines = self.lines()?;
        change(&mut lines);
        let text: String = lines.iter().map(|line| line.text() + "\n").collect();
        let beside = self.folder.join(format!("{LIST}.new"));
        // An empty list would say that nothing is known.
        File::create(&beside)
            .and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()))
            .and_then(|()| fs::rename(&beside, self.path()))
            .with_context(|| format!("cannot write {}", self.path().display()))
    }

    /// Begins a list with these groups.
    pub(super) fn begin(&self, failures: &[(String, String)]) -> Result<()> {
        let known = |(name, message): &(String, String)| Line::Known(Known::new(name, message));
        self.change(|lines| lines.extend(failures.iter().map(known)))
    }

    /// Enters what a run says of the failure whose plan it repeated, if it did, and what it found.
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
                    // One with other words keeps its name, by which it owns its plans.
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

    /// Settles a failure that was shown to be mended; whether it was there.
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
        // The search meets it once more: all that was luck.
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
