//! Starts `squall shrink` for a failure of a fuzzing campaign and records the result: the minimised
//! plan, its reproduction rate and its witness.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use super::batch::Hit;
use super::keep::pack_run;
use super::smaller::Limit;
use super::store::{Store, run_in};
use super::{Record, Why};
use crate::campaign::ChildRun;
use crate::campaign::shrink::report::{fault, size};
use crate::campaign::shrink::{self, EXAMPLE, OTHERS, PLAN, Rate};
use crate::judging;
use crate::options::plan::of_words;
use crate::report::words::shown;
use crate::results::RunFolder;
use crate::results::left::{last_words, witness};

/// Identifies the run being shrunk by its purpose and number.
pub(crate) type ShrinkId = (Why, u64);

/// One line of `shrunk.jsonl`. A resumed shrink appends a line that supersedes the earlier one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Shrink {
    pub(crate) why: Why,
    pub(crate) number: u64,
    /// Failure group of the original run.
    pub(crate) group: String,
    /// Whether shrinking uses the simulator, because the failure only occurred there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) simulated: bool,
    /// Command that repeats the original run.
    pub(crate) command: String,
    /// Directory of the original run, needed to resume shrinking by hand.
    pub(crate) run: Option<String>,
    /// Output directory of `squall shrink`.
    pub(crate) folder: String,
    /// Number of times shrinking was started or resumed.
    pub(crate) goes: u32,
    /// Total time spent shrinking, over all sessions.
    pub(crate) took_ms: u64,
    pub(crate) runs: u32,
    pub(crate) end: End,
    pub(crate) small: Option<Small>,
    /// Different violations found while shrinking.
    pub(crate) others: Vec<Other>,
}

/// The reason why shrinking stopped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum End {
    /// The plan cannot be reduced further.
    Finished,
    /// The time or run budget was exhausted.
    Spent,
    /// The user interrupted the campaign.
    Interrupted,
    /// The violation did not reproduce.
    Gone,
    /// Shrinking failed with this error message.
    Failed(String),
}

/// The smallest plan that reproduced the failure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Small {
    /// Command that runs the plan.
    pub(crate) command: String,
    /// Path of the plan file.
    pub(crate) plan: String,
    /// Size of the plan, such as `1 fault, 3 nodes and 5 clients, lasting 3.0 s`.
    pub(crate) size: String,
    /// Description of each fault, such as `kill n2 at 1.5 s for 0.3 s`.
    pub(crate) faults: Vec<String>,
    pub(crate) lasts_ms: u64,
    /// Reproduction rate, from runs made only to measure it.
    pub(crate) rate: Rate,
    /// One-sentence witness of the last failing run.
    pub(crate) witness: Option<String>,
    /// Witnesses of all failing runs, with the numbers masked.
    pub(crate) shapes: BTreeSet<String>,
    /// Directory of the last failing run.
    pub(crate) example: Option<String>,
}

/// A violation found while shrinking a different one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Other {
    pub(crate) group: String,
    pub(crate) seen: u32,
    /// Directory of the first run that had this violation.
    pub(crate) folder: Option<String>,
}

impl Shrink {
    /// Creates the record of a shrink that has not started yet.
    pub(super) fn new(hit: &Record, folder: String) -> Shrink {
        Shrink {
            why: hit.why,
            number: hit.number,
            group: hit.group.clone().unwrap_or_default(),
            simulated: false,
            command: hit.command(),
            run: hit.folder.clone(),
            folder,
            goes: 0,
            took_ms: 0,
            runs: 0,
            end: End::Interrupted,
            small: None,
            others: Vec::new(),
        }
    }

    /// Creates the record of a pending shrink for a failure that only occurred in the simulator.
    pub(super) fn of_simulated(hit: &Hit) -> Shrink {
        let name = format!("simulated-{}", hit.number);
        Shrink {
            why: Why::FromSimulator,
            number: hit.number,
            group: hit.group.clone(),
            simulated: true,
            command: hit.command(),
            run: Some(format!("failures/{name}")),
            folder: format!("smaller/{name}"),
            goes: 0,
            took_ms: 0,
            runs: 0,
            end: End::Interrupted,
            small: None,
            others: Vec::new(),
        }
    }

    /// Recreates the directory of the simulated run, since batches keep no run directories.
    fn fill(&self, store: &Store, run: &Path) -> Result<()> {
        let hits = store.batches.values().flat_map(|batch| &batch.hits);
        let hit = hits.into_iter().find(|hit| hit.number == self.number && hit.group == self.group);
        let hit = hit.context("cannot find the simulated run to shrink")?;
        judging::of_simulated(run, &of_words(&hit.words)?).map(|folder| pack_run(&folder))
    }

    /// Spawns `squall shrink` to start or resume shrinking.
    pub(super) fn begin(&self, store: &Store, limit: Limit) -> Result<ChildRun> {
        let says = File::create(store.scratch_of_shrink().join("says.txt"));
        let run = store.root().join(self.run.as_deref().unwrap_or_default());
        if self.simulated && !run.is_dir() {
            self.fill(store, &run)?;
        }
        let mut words: Vec<OsString> = vec![run_in(&run).into(), "--to".into()];
        words.push(store.root().join(&self.folder).into());
        words.extend(limit.words().into_iter().map(Into::into));
        words.extend(self.simulated.then(|| "--simulator".into()));
        ChildRun::shrink(words, says.context("cannot create the output file of `squall shrink`")?)
    }

    /// Returns a copy that records `error` as the reason why shrinking could not start.
    pub(super) fn failed(&self, error: &anyhow::Error) -> Shrink {
        Shrink { end: End::Failed(format!("{error:#}")), ..self.clone() }
    }

    /// Updates the record after the shrink process has exited, and packs its run directories.
    pub(super) fn ended(mut self, store: &Store, took: Duration, was_ended: bool) -> Shrink {
        self.goes += 1;
        self.took_ms += u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        self.read(store.root(), &store.scratch_of_shrink(), was_ended);
        let folder = store.root().join(&self.folder);
        // A killed process leaves the directory of its current run behind.
        let _ = fs::remove_dir_all(folder.join("running"));
        let examples = self.small.iter().filter_map(|small| small.example.as_ref());
        let others = self.others.iter().filter_map(|other| other.folder.as_ref());
        for name in examples.chain(others) {
            pack_run(&RunFolder::at(store.root().join(name)));
        }
        self
    }

    /// Deletes the run directories to free disk space, but keeps the plans.
    pub(super) fn drop_runs(&self, root: &Path) {
        for name in [EXAMPLE, OTHERS] {
            let _ = fs::remove_dir_all(root.join(&self.folder).join(name));
        }
        if let Some(run) = self.run.as_ref().filter(|_| self.simulated) {
            let _ = fs::remove_dir_all(root.join(run));
        }
    }

    pub(crate) fn id(&self) -> ShrinkId {
        (self.why, self.number)
    }

    /// Returns whether shrinking stopped early, so that a smaller plan may exist.
    pub(crate) fn is_open(&self) -> bool {
        matches!(self.end, End::Spent | End::Interrupted)
    }

    /// Loads the shrink's result from the campaign directory `root`. If there is none, takes the
    /// error message from the process output in `output_dir`.
    fn read(&mut self, root: &Path, said: &Path, was_ended: bool) {
        let folder = root.join(&self.folder);
        let Some((state, plan)) = shrink::read(&folder) else {
            let why = last_words(said);
            let why = why.trim_start_matches("error: ").to_owned();
            self.end = match (was_ended, why.is_empty()) {
                (true, _) => End::Interrupted,
                (false, true) => End::Failed("`squall shrink` wrote no result".into()),
                (false, false) => End::Failed(why),
            };
            return;
        };
        self.runs = state.runs;
        self.end = match (state.finished, was_ended, state.before.hits) {
            (true, ..) => End::Finished,
            (_, true, _) => End::Interrupted,
            (.., 0) => End::Gone,
            _ => End::Spent,
        };
        let below = |name: &str| format!("{}/{name}", self.folder);
        let others = state.others.into_iter().map(|(group, other)| Other {
            group,
            seen: other.seen,
            folder: other.folder.as_deref().map(below),
        });
        self.others = others.collect();
        if state.before.hits == 0 {
            return;
        }
        let example = Some(folder.join(EXAMPLE)).filter(|path| path.is_dir());
        self.small = Some(Small {
            command: String::new(),
            plan: below(PLAN),
            size: size(&plan),
            faults: plan.schedule.iter().map(fault).collect(),
            lasts_ms: plan.timing.total_ms(),
            rate: if state.after.runs > 0 { state.after } else { state.before },
            witness: example.as_ref().and_then(|path| witness(&RunFolder::at(path))),
            shapes: state.witnesses.into_keys().filter(|shape| !shape.is_empty()).collect(),
            example: example.map(|_| below(EXAMPLE)),
        });
    }

    /// Prefixes all paths with the campaign directory `root`, so that the user can type them.
    pub(super) fn seen_from(mut self, root: &Path) -> Shrink {
        let typed = |name: &String| root.join(name).display().to_string();
        let there = |name: &String| Some(typed(name)).filter(|path| Path::new(path).is_dir());
        self.run = self.run.as_ref().and_then(there).map(|kept| run_in(kept.as_ref()));
        self.folder = typed(&self.folder);
        for other in &mut self.others {
            other.folder = other.folder.as_ref().and_then(there);
        }
        if let Some(small) = &mut self.small {
            small.plan = typed(&small.plan);
            small.example = small.example.as_ref().and_then(there);
            // Plans do not record the campaign's `--program`, so the command must repeat it.
            let program = self.command.split(' ').rfind(|word| word.starts_with("--program="));
            let program = program.map(|word| format!(" {word}")).unwrap_or_default();
            small.command = match self.simulated {
                true => format!("squall sim {} --runs 100", small.plan),
                false => format!("squall run --plan {}{program}", small.plan),
            };
        }
        self
    }

    /// Writes `smaller.txt`, which describes the minimised plan, to the original run's directory.
    pub(super) fn note_in_run(&self, small: &Small) {
        let Some(run) = &self.run else { return };
        let lines = [&small.size].into_iter().chain(&small.faults).chain([&small.command]);
        let text: String = lines.map(|line| format!("{}\n", shown(line))).collect();
        if let Err(error) = fs::write(Path::new(run).join("smaller.txt"), text) {
            tracing::warn!(%error, run, "cannot write smaller.txt to the run directory");
        }
    }

    /// Explains why shrinking stopped early, or returns `None` if it finished.
    pub(super) fn how_far(&self) -> Option<String> {
        let flag = if self.simulated { " --simulator" } else { "" };
        let by_hand = self.run.as_ref().map(|run| {
            format!("; to continue, run `squall shrink {run}{flag} --to {}`", self.folder)
        });
        let by_hand = by_hand.unwrap_or_default();
        Some(match (&self.end, &self.small) {
            (End::Finished, _) => return None,
            (End::Spent, _) => {
                format!("shrinking ran out of budget, so a smaller plan may exist{by_hand}")
            }
            (End::Interrupted, Some(_)) => {
                format!("the campaign ended before the plan was fully minimized{by_hand}")
            }
            (End::Interrupted, None) => {
                format!("the campaign ended before a smaller plan was found{by_hand}")
            }
            (End::Gone, _) => {
                format!("the failure did not reproduce in {} runs, so it was not shrunk", self.runs)
            }
            (End::Failed(why), _) => format!("shrinking failed: {why}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use squall_checker::verdict::Verdict;

    use super::super::store::tests::{night, record};
    use super::*;

    /// Writes the files that an exited `squall shrink` leaves in `root`.
    fn leave(root: &Path, finished: bool, hits: u32) {
        let words = ["quorum", "--nodes=3", "--time=2s", "--faults=none", "--seed=1"];
        let plan = of_words(&words.map(str::to_owned)).unwrap();
        let rate = |hits: u32, runs: u32| json!({"hits": hits, "runs": runs});
        let state = json!({
            "squall_shrink": 1, "run": "run", "wanted": "raft: rule", "runs": 9, "steps": [],
            "before": rate(hits, 3), "after": rate(hits, 4), "finished": finished,
            "clue": {"proved_ms": null, "key": null},
            "others": {"raft: other": {"seen": 1, "folder": "others/1"}},
            "witnesses": {"read # after write #": 2, "": 1},
        });
        fs::create_dir_all(root).unwrap();
        fs::write(root.join("plan.toml"), plan.to_toml()).unwrap();
        fs::write(root.join("shrink.json"), state.to_string()).unwrap();
    }

    #[test]
    fn what_a_process_left_is_told_with_the_command_that_runs_it() {
        let root = tempfile::tempdir().unwrap();
        let store = Store::open(root.path(), night(0, 1), 1 << 30).unwrap();
        let mut hit = record(3, Verdict::Invalid);
        hit.words.push("--program=./mine".into());
        let new = Shrink::new(&hit, "smaller/search-3".into());
        let ended = |was_ended| new.clone().ended(&store, Duration::from_secs(9), was_ended);
        leave(&root.path().join("smaller/search-3"), true, 2);
        let done = ended(true);
        assert_eq!((&done.end, done.runs, done.goes, done.took_ms), (&End::Finished, 9, 1, 9_000));
        assert_eq!(done.others[0].folder.as_deref(), Some("smaller/search-3/others/1"));
        let seen = done.seen_from(Path::new("night"));
        let small = seen.small.unwrap();
        assert_eq!(
            small.command,
            "squall run --plan night/smaller/search-3/plan.toml --program=./mine"
        );
        assert_eq!((small.rate.hits, small.shapes.len()), (2, 1));
        assert!(small.size.starts_with("0 faults, 3 nodes and"), "{}", small.size);
        leave(&root.path().join("smaller/search-3"), false, 0);
        assert_eq!((ended(false).end, ended(true).end), (End::Gone, End::Interrupted));
    }

    #[test]
    fn a_process_that_left_nothing_is_told_by_its_last_words() {
        let root = tempfile::tempdir().unwrap();
        let store = Store::open(root.path(), night(0, 1), 1 << 30).unwrap();
        let new = Shrink::new(&record(3, Verdict::Invalid), "smaller/search-3".into());
        fs::create_dir_all(store.scratch_of_shrink()).unwrap();
        fs::write(store.scratch_of_shrink().join("says.txt"), "error: no space\n").unwrap();
        let ended = |was_ended| new.clone().ended(&store, Duration::ZERO, was_ended);
        let failed = ended(false);
        assert_eq!(failed.end, End::Failed("no space".into()));
        assert!(!failed.is_open(), "it is not tried again");
        assert!(ended(true).is_open());
    }
}
