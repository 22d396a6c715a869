//! Counts whether each abstract state was reached never, once or more often. Records list only a
//! state's first two occurrences, which keeps a long campaign's output small.
//!
//! Each shard lists its own first two occurrences, so the merged records still show which states
//! were seen exactly once.

use std::collections::{BTreeMap, BTreeSet};

use super::batch::Batch;
use super::record::Record;

/// Number of occurrences after which a state is no longer listed in records.
const OFTEN: u32 = 2;

/// Saturating occurrence counts of the abstract states that a campaign has reached.
#[derive(Debug, Clone, Default)]
pub(crate) struct Seldom {
    /// Occurrences in randomly sampled runs.
    sampled: BTreeMap<String, u32>,
    /// The states reached by any run.
    all: BTreeSet<String>,
}

impl Seldom {
    /// Counts a run's states and removes the frequently seen ones from `record`. Returns the number
    /// of new states.
    pub(super) fn enter(&mut self, record: &mut Record) -> usize {
        let prefix = format!("{} ", record.system());
        let is_sample = record.is_sample();
        record.n_sights = u32::try_from(record.coverage.sights.len()).unwrap_or(u32::MAX);
        let mut n_new = 0;
        record.coverage.sights.retain(|sight| {
            let (is_new, is_named) = self.see(&format!("{prefix}{sight}"), 1, is_sample);
            n_new += usize::from(is_new);
            is_named
        });
        n_new
    }

    /// Counts a batch's states and removes the frequently seen ones from `batch`.
    pub(super) fn enter_batch(&mut self, batch: &mut Batch) {
        let is_sample = !batch.guided;
        for (system, counts) in &mut batch.systems {
            counts.sights.retain(|sight, times| {
                *times = (*times).min(OFTEN);
                let name = format!("simulated {system} {sight}");
                self.see(&name, *times, is_sample).1
            });
        }
    }

    /// Restores the counts from stored records when a campaign resumes.
    pub(super) fn recall<'a>(
        &mut self,
        records: impl Iterator<Item = &'a Record>,
        batches: impl Iterator<Item = &'a Batch>,
    ) {
        for record in records {
            for sight in &record.coverage.sights {
                self.see(&format!("{} {sight}", record.system()), 1, record.is_sample());
            }
        }
        for batch in batches {
            for (system, counts) in &batch.systems {
                for (sight, times) in &counts.sights {
                    self.see(&format!("simulated {system} {sight}"), *times, !batch.guided);
                }
            }
        }
    }

    /// Counts `times` occurrences of a state. Returns whether it is new, and whether to list it in
    /// the record.
    fn see(&mut self, name: &str, times: u32, is_sample: bool) -> (bool, bool) {
        let is_new = !self.all.contains(name);
        if is_new {
            self.all.insert(name.to_owned());
        }
        if !is_sample {
            return (is_new, is_new);
        }
        let seen = self.sampled.entry(name.to_owned()).or_default();
        let is_named = *seen < OFTEN;
        *seen = (*seen + times).min(OFTEN);
        (is_new, is_named)
    }
}

/// Returns the Good-Turing estimate (Good 1953) of the probability of an unseen state: the share of
/// all observations whose state occurred only once.
pub(super) fn unseen(sights: &BTreeMap<&str, u32>, n_sightings: u64) -> Option<f64> {
    let once = sights.values().filter(|times| **times == 1).count();
    (n_sightings > 0).then(|| once as f64 / n_sightings as f64)
}

#[cfg(test)]
mod tests {
    use squall_checker::verdict::Verdict;

    use super::super::store::tests::record;
    use super::*;

    fn reaches(number: u64, sights: &[&str]) -> Record {
        let mut record = record(number, Verdict::Valid);
        record.coverage.sights = sights.iter().map(ToString::to_string).collect();
        record
    }

    #[test]
    fn a_state_is_named_twice_and_what_is_left_says_how_much_was_never_seen() {
        let mut seldom = Seldom::default();
        let mut runs: Vec<Record> = [&["a", "b"][..], &["a"], &["a", "c"], &["a"]]
            .iter()
            .zip(0..)
            .map(|(it, k)| reaches(k, it))
            .collect();
        let new: Vec<usize> = runs.iter_mut().map(|run| seldom.enter(run)).collect();
        assert_eq!(new, [2, 0, 1, 0]);
        assert!(runs[3].coverage.sights.is_empty(), "it was seen twice before");
        let mut counts = BTreeMap::new();
        for sight in runs.iter().flat_map(|run| &run.coverage.sights) {
            *counts.entry(sight.as_str()).or_default() += 1;
        }
        let sightings = runs.iter().map(|run| u64::from(run.n_sights)).sum();
        assert_eq!(unseen(&counts, sightings), Some(2.0 / 6.0), "b and c of six");
        let mut later = Seldom::default();
        later.recall(runs.iter(), std::iter::empty());
        assert_eq!(later.enter(&mut reaches(9, &["a", "b", "d"])), 1, "a restart forgets nothing");
    }
}
