//! Summarises the simulated runs of a campaign. They are too numerous for a record each, so one
//! process executes a hundred and produces one record.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use squall_checker::verdict::Verdict;

use crate::results::group::shape;
use crate::sim::explore::Outcome;

/// Number of simulated runs per process, which takes a few seconds.
pub(super) const RUNS_MAX: u64 = 100;

/// Maximum number of failures per group that a batch lists. All failures are counted.
const NAMED_MAX: usize = 2;

/// The purpose of a batch of simulated runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Task {
    /// Search for new failures.
    Search,
    /// Try to reproduce a real run's failure in the simulator. The batch has that run's number.
    Trial,
    /// Test a deliberately broken setting.
    Canary,
}

/// A batch's purpose and its number among the batches with that purpose.
pub(crate) type BatchId = (Task, u64);

/// The results of a batch of simulated runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Batch {
    pub(crate) task: Task,
    pub(crate) number: u64,
    /// See [`RunRecord::guided`](super::RunRecord::guided).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) guided: bool,
    pub(crate) took_ms: u64,
    /// The counts for each system, by name.
    pub(crate) systems: BTreeMap<String, Counts>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) hits: Vec<Hit>,
    /// The command of the run during which the process died or hung, if it did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) died_in: Option<String>,
}

/// Verdict and coverage counts of one system's runs in a batch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Counts {
    pub(crate) valid: u32,
    pub(crate) invalid: u32,
    /// Number of inconclusive runs, by reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) undecided: BTreeMap<String, u32>,
    /// Number of faults that took effect, by kind.
    #[serde(default)]
    pub(crate) faults: BTreeMap<String, u64>,
    /// Number of runs that reached each rare state.
    #[serde(default)]
    pub(crate) rare: BTreeMap<String, u64>,
    /// Number of runs that reached each abstract state, for states that were rarely seen before.
    #[serde(default)]
    pub(crate) sights: BTreeMap<String, u32>,
    /// Sum over all runs of the number of abstract states reached.
    #[serde(default)]
    pub(crate) n_sights: u64,
}

/// A simulated run that had a violation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hit {
    /// The run's number among all simulated runs with the same purpose.
    pub(crate) number: u64,
    /// The `squall sim` or `squall run` arguments that reproduce the run.
    pub(crate) words: Vec<String>,
    pub(crate) group: String,
    pub(crate) message: String,
    /// The faults that were active at the time of the violation.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) scene: BTreeSet<String>,
}

impl Counts {
    /// Returns the total number of runs.
    pub(crate) fn runs(&self) -> u32 {
        self.valid + self.invalid + self.n_undecided()
    }

    /// Returns the number of inconclusive runs.
    pub(crate) fn n_undecided(&self) -> u32 {
        self.undecided.values().sum()
    }
}

impl Hit {
    /// Returns the command that reproduces the run deterministically.
    pub(crate) fn command(&self) -> String {
        format!("squall sim {} --runs 1", self.words.join(" "))
    }
}

impl Batch {
    pub(crate) fn id(&self) -> BatchId {
        (self.task, self.number)
    }

    /// Summarises a simulator process's outcomes. `run_args` lists all requested runs; if there are
    /// fewer outcomes, the process died in the first run without one.
    pub(super) fn of(
        (task, number): BatchId,
        words: &[Vec<String>],
        answers: impl Iterator<Item = Outcome>,
    ) -> Batch {
        let mut batch = Batch {
            task,
            number,
            guided: false,
            took_ms: 0,
            systems: BTreeMap::new(),
            hits: Vec::new(),
            died_in: None,
        };
        let mut answers = answers.fuse();
        for (place, words) in (0..).zip(words) {
            let Some(outcome) = answers.next() else {
                batch.died_in = Some(format!("squall sim {} --runs 1", words.join(" ")));
                break;
            };
            batch.take(number * RUNS_MAX + place, words, outcome);
        }
        batch
    }

    fn take(&mut self, number: u64, words: &[String], outcome: Outcome) {
        let system = words.first().cloned().unwrap_or_default();
        let counts = self.systems.entry(system).or_default();
        counts.n_sights += outcome.coverage.sights.len() as u64;
        for (kind, hits) in outcome.coverage.faults {
            *counts.faults.entry(kind).or_default() += u64::from(hits);
        }
        for state in outcome.coverage.rare {
            *counts.rare.entry(state).or_default() += 1;
        }
        for sight in outcome.coverage.sights {
            *counts.sights.entry(sight).or_default() += 1;
        }
        match (outcome.verdict, outcome.group) {
            (_, Some(group)) => {
                counts.invalid += 1;
                if self.hits.iter().filter(|hit| hit.group == group).count() < NAMED_MAX {
                    let (message, scene) = (outcome.message, outcome.coverage.scene);
                    self.hits.push(Hit { number, words: words.to_vec(), group, message, scene });
                }
            }
            (Some(Verdict::Valid), None) => counts.valid += 1,
            (verdict, None) => {
                let verdict = verdict.unwrap_or(Verdict::HarnessError);
                let why = format!("{verdict}: {}", shape(&outcome.message));
                *counts.undecided.entry(why).or_default() += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::coverage::Coverage;

    #[test]
    fn a_process_that_died_names_the_run_that_killed_it() {
        let words: Vec<Vec<String>> =
            (0..4).map(|seed| vec!["raft".to_owned(), format!("--seed={seed}")]).collect();
        let outcome = |verdict: Verdict| Outcome {
            verdict: Some(verdict),
            group: (verdict == Verdict::Invalid).then(|| "raft: rule".into()),
            message: "it is so".into(),
            coverage: Coverage { sights: ["a".to_owned()].into(), ..Coverage::default() },
        };
        let answers = [Verdict::Valid, Verdict::Invalid].map(outcome);
        let batch = Batch::of((Task::Search, 3), &words, answers.into_iter());
        let raft = &batch.systems["raft"];
        assert_eq!((raft.valid, raft.invalid, raft.sights["a"], raft.n_sights), (1, 1, 2, 2));
        assert_eq!((batch.hits[0].number, batch.hits[0].words[1].as_str()), (301, "--seed=1"));
        assert_eq!(batch.died_in.as_deref(), Some("squall sim raft --seed=2 --runs 1"));
    }
}
