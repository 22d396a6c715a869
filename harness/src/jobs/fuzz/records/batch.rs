//! Summarises the simulated runs of a campaign. They are too numerous for a record each, so one
//! process executes a hundred and produces one record.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use squall_checker::check::normalize_message;
use squall_checker::verdict::Verdict;

use crate::jobs::sim::explore::SimRunSummary;
use crate::results::failure_key::{self, FailureKey};

/// Number of simulated runs per process, which takes a few seconds.
pub(in crate::jobs::fuzz) const BATCH_SIZE: u64 = 100;

/// Maximum number of similar failures whose details a batch record keeps. Further ones are only
/// counted.
const LISTED_FAILURES_MAX: usize = 2;

/// The purpose of a batch of simulated runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum BatchPurpose {
    /// Search for new failures.
    Search,
    /// Tries to reproduce in the simulator a failure that was found on real processes. The batch
    /// has the same number as the run that failed.
    Trial,
    /// Runs a store configuration that is known to be broken, to confirm that violations are
    /// detected.
    Canary,
}

/// A batch's purpose and its number among the batches with that purpose.
pub(crate) type BatchId = (BatchPurpose, u64);

/// The results of a batch of simulated runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BatchRecord {
    pub(crate) task: BatchPurpose,
    pub(crate) number: u64,
    /// Whether coverage feedback guided the choice of faults, as in releases before 0.2. Otherwise
    /// they were chosen at random.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) guided: bool,
    pub(crate) took_ms: u64,
    /// The counts for each system, by name.
    pub(crate) systems: BTreeMap<String, BatchCounts>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) hits: Vec<FailedSimulation>,
    /// If the simulator process crashed or hung, the command that repeats the run that it was
    /// executing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) died_in: Option<String>,
}

/// Verdict and coverage counts of one system's runs in a batch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BatchCounts {
    pub(crate) valid: u32,
    pub(crate) invalid: u32,
    /// Number of inconclusive runs, by reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) undecided: BTreeMap<String, u32>,
    /// Number of faults that took effect, by kind.
    #[serde(default)]
    pub(crate) faults: BTreeMap<String, u64>,
    /// Number of runs that reached each noteworthy situation, such as `two leaders at once`.
    #[serde(default)]
    pub(crate) rare: BTreeMap<String, u64>,
    /// Number of runs that reached each coverage point. A coverage point is a hashed cluster state
    /// or a fault situation. Points that earlier runs have often reached are omitted.
    #[serde(default)]
    pub(crate) sights: BTreeMap<String, u32>,
    /// Total number of coverage points reached. A point counts once for every run that reached it.
    #[serde(default)]
    pub(crate) n_sights: u64,
}

/// A simulated run that had a violation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FailedSimulation {
    /// The run's number among all simulated runs with the same purpose.
    pub(crate) number: u64,
    /// The command-line arguments that reproduce this run with `squall sim` or `squall run`.
    pub(crate) words: Vec<String>,
    #[serde(flatten, with = "failure_key::as_group")]
    pub(crate) group: FailureKey,
    /// The run's other violations, which count as failures only if `group` is accepted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) others: Vec<FailureKey>,
    pub(crate) message: String,
    /// The faults that were active when the violation occurred, such as `kill of the leader`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) scene: BTreeSet<String>,
}

impl BatchCounts {
    /// Returns the total number of runs.
    pub(crate) fn n_runs(&self) -> u32 {
        self.valid + self.invalid + self.n_inconclusive()
    }

    /// Returns the number of inconclusive runs.
    pub(crate) fn n_inconclusive(&self) -> u32 {
        self.undecided.values().sum()
    }
}

impl FailedSimulation {
    /// Returns the command that reproduces the run deterministically.
    pub(crate) fn command(&self) -> String {
        simulation_command(&self.words)
    }
}

impl BatchRecord {
    pub(crate) fn id(&self) -> BatchId {
        (self.task, self.number)
    }

    /// Builds the record from the results that a simulator process reported. `run_args` has the
    /// arguments of every requested run. If `outcomes` ends early, the process is recorded as
    /// having died in the next run.
    pub(in crate::jobs::fuzz) fn from_outcomes(
        (task, number): BatchId,
        run_args: &[Vec<String>],
        outcomes: impl Iterator<Item = SimRunSummary>,
    ) -> BatchRecord {
        let mut batch = BatchRecord {
            task,
            number,
            guided: false,
            took_ms: 0,
            systems: BTreeMap::new(),
            hits: Vec::new(),
            died_in: None,
        };
        let mut outcomes = outcomes.fuse();
        for (index, run_args) in (0..).zip(run_args) {
            let Some(outcome) = outcomes.next() else {
                batch.died_in = Some(simulation_command(run_args));
                break;
            };
            batch.record_outcome(number * BATCH_SIZE + index, run_args, outcome);
        }
        batch
    }

    fn record_outcome(&mut self, number: u64, args: &[String], outcome: SimRunSummary) {
        let system = args.first().cloned().unwrap_or_default();
        let counts = self.systems.entry(system).or_default();
        counts.n_sights += outcome.coverage.sights.len() as u64;
        for (kind, hits) in outcome.coverage.faults {
            *counts.faults.entry(kind).or_default() += u64::from(hits);
        }
        for state in outcome.coverage.rare {
            *counts.rare.entry(state).or_default() += 1;
        }
        for abstract_state in outcome.coverage.sights {
            *counts.sights.entry(abstract_state).or_default() += 1;
        }
        match (outcome.verdict, outcome.keys.split_first()) {
            (_, Some((group, others))) => {
                counts.invalid += 1;
                let similar = || self.hits.iter().filter(|hit| hit.group == *group);
                let is_new = |key: &FailureKey| similar().all(|hit| !hit.others.contains(key));
                if similar().count() < LISTED_FAILURES_MAX || others.iter().any(is_new) {
                    let (message, scene) = (outcome.message, outcome.coverage.scene);
                    let (words, group, others) = (args.to_vec(), group.clone(), others.to_vec());
                    self.hits.push(FailedSimulation {
                        number,
                        words,
                        group,
                        others,
                        message,
                        scene,
                    });
                }
            }
            (Some(Verdict::Valid), None) => counts.valid += 1,
            (verdict, None) => {
                let verdict = verdict.unwrap_or(Verdict::HarnessError);
                let reason = format!("{verdict}: {}", normalize_message(&outcome.message));
                *counts.undecided.entry(reason).or_default() += 1;
            }
        }
    }
}

/// Returns the command that simulates one run with these arguments.
fn simulation_command(run_args: &[String]) -> String {
    crate::support::command_line::SquallCommand::new("sim")
        .args(run_args)
        .option("--runs", 1)
        .to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::coverage::RunCoverage;

    #[test]
    fn a_process_that_died_names_the_run_that_killed_it() {
        let words: Vec<Vec<String>> =
            (0..4).map(|seed| vec!["raft".to_owned(), format!("--seed={seed}")]).collect();
        let outcome = |verdict: Verdict| SimRunSummary {
            verdict: Some(verdict),
            keys: Vec::from_iter((verdict == Verdict::Invalid).then(|| "raft: rule".into())),
            message: "it is so".into(),
            coverage: RunCoverage { sights: ["a".to_owned()].into(), ..RunCoverage::default() },
        };
        let outcomes = [Verdict::Valid, Verdict::Invalid].map(outcome);
        let batch =
            BatchRecord::from_outcomes((BatchPurpose::Search, 3), &words, outcomes.into_iter());
        let raft = &batch.systems["raft"];
        assert_eq!((raft.valid, raft.invalid, raft.sights["a"], raft.n_sights), (1, 1, 2, 2));
        assert_eq!((batch.hits[0].number, batch.hits[0].words[1].as_str()), (301, "--seed=1"));
        assert_eq!(batch.died_in.as_deref(), Some("squall sim raft --seed=2 --runs 1"));
    }
}
