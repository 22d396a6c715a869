//! Counts whether each abstract state was reached never, once or more often. Records list only a
//! state's first two occurrences, which keeps a long campaign's output small.
//!
//! Each shard lists its own first two occurrences, so the merged records still show which states
//! were seen exactly once.

use std::collections::{BTreeMap, BTreeSet};

use super::batch::BatchRecord;
use super::record::RunRecord;

/// Only this many occurrences of each cluster state are written to the run records. Omitting the
/// rest keeps the output small.
const LISTED_OCCURRENCES_MAX: u32 = 2;

/// Counts how often a campaign has reached each abstract cluster state, to measure coverage. Counts
/// stop at two.
#[derive(Debug, Clone, Default)]
pub(crate) struct StateCounts {
    /// Number of times each state occurred in runs whose faults were chosen at random.
    sampled: BTreeMap<String, u32>,
    /// The states reached by any run.
    all: BTreeSet<String>,
}

impl StateCounts {
    /// Counts the cluster states that a run reached, and returns how many are new. To keep the
    /// output small, it removes the states already seen often from `record`.
    pub(in crate::jobs::fuzz) fn record_run(&mut self, record: &mut RunRecord) -> usize {
        let prefix = format!("{} ", record.system());
        let is_sample = record.counts_towards_rates();
        record.n_sights = u32::try_from(record.coverage.sights.len()).unwrap_or(u32::MAX);
        let mut n_new = 0;
        record.coverage.sights.retain(|state| {
            let (is_new, is_listed) =
                self.add_occurrences(&format!("{prefix}{state}"), 1, is_sample);
            n_new += usize::from(is_new);
            is_listed
        });
        n_new
    }

    /// Counts the cluster states that a batch of simulated runs reached. To keep the output small,
    /// it removes the states already seen often from `batch`.
    pub(in crate::jobs::fuzz) fn record_batch_states(&mut self, batch: &mut BatchRecord) {
        let is_sample = !batch.guided;
        for (system, counts) in &mut batch.systems {
            counts.sights.retain(|state, times| {
                *times = (*times).min(LISTED_OCCURRENCES_MAX);
                let name = format!("simulated {system} {state}");
                self.add_occurrences(&name, *times, is_sample).1
            });
        }
    }

    /// Rebuilds the counts from the saved run and batch records, so that a campaign can resume.
    pub(in crate::jobs::fuzz) fn restore_from_records<'a>(
        &mut self,
        records: impl Iterator<Item = &'a RunRecord>,
        batches: impl Iterator<Item = &'a BatchRecord>,
    ) {
        for record in records {
            for state in &record.coverage.sights {
                self.add_occurrences(
                    &format!("{} {state}", record.system()),
                    1,
                    record.counts_towards_rates(),
                );
            }
        }
        for batch in batches {
            for (system, counts) in &batch.systems {
                for (state, times) in &counts.sights {
                    self.add_occurrences(
                        &format!("simulated {system} {state}"),
                        *times,
                        !batch.guided,
                    );
                }
            }
        }
    }

    /// Adds `times` occurrences of a cluster state, and returns `(is_new, is_listed)`. `is_listed`
    /// is true if the state is still rare enough to be written to the run's record.
    fn add_occurrences(&mut self, state: &str, times: u32, is_random_sample: bool) -> (bool, bool) {
        let is_new = !self.all.contains(state);
        if is_new {
            self.all.insert(state.to_owned());
        }
        if !is_random_sample {
            return (is_new, is_new);
        }
        let seen = self.sampled.entry(state.to_owned()).or_default();
        let is_listed = *seen < LISTED_OCCURRENCES_MAX;
        *seen = (*seen + times).min(LISTED_OCCURRENCES_MAX);
        (is_new, is_listed)
    }
}

/// Returns the Good-Turing estimate (Good 1953) of the probability of an unseen state: the share of
/// all observations whose state occurred only once.
pub(in crate::jobs::fuzz) fn unseen_state_probability(
    state_counts: &BTreeMap<&str, u32>,
    n_observations: u64,
) -> Option<f64> {
    let once = state_counts.values().filter(|times| **times == 1).count();
    (n_observations > 0).then(|| once as f64 / n_observations as f64)
}

#[cfg(test)]
mod tests {
    use squall_checker::verdict::Verdict;

    use super::super::store::tests::sample_record;
    use super::*;

    fn record_with_states(number: u64, states: &[&str]) -> RunRecord {
        let mut record = sample_record(number, Verdict::Valid);
        record.coverage.sights = states.iter().map(ToString::to_string).collect();
        record
    }

    #[test]
    fn a_state_is_listed_twice_which_suffices_for_the_unseen_estimate() {
        let mut state_counts = StateCounts::default();
        let mut runs: Vec<RunRecord> = [&["a", "b"][..], &["a"], &["a", "c"], &["a"]]
            .iter()
            .zip(0..)
            .map(|(it, k)| record_with_states(k, it))
            .collect();
        let new: Vec<usize> = runs.iter_mut().map(|run| state_counts.record_run(run)).collect();
        assert_eq!(new, [2, 0, 1, 0]);
        assert!(runs[3].coverage.sights.is_empty(), "it was seen twice before");
        let mut counts = BTreeMap::new();
        for state in runs.iter().flat_map(|run| &run.coverage.sights) {
            *counts.entry(state.as_str()).or_default() += 1;
        }
        let sightings = runs.iter().map(|run| u64::from(run.n_sights)).sum();
        assert_eq!(unseen_state_probability(&counts, sightings), Some(2.0 / 6.0), "b and c of six");
        let mut later = StateCounts::default();
        later.restore_from_records(runs.iter(), std::iter::empty());
        assert_eq!(
            later.record_run(&mut record_with_states(9, &["a", "b", "d"])),
            1,
            "a restart forgets nothing"
        );
    }
}
