//! Searches for the parts of an input that a flaky failure needs. The search is pure: it proposes
//! parts to remove, and the caller reports the result.
//!
//! A reproduction proves that the removed parts are unnecessary, whereas a miss is only evidence.
//! Each part therefore has a probability of being needed. A hit removes parts for good, and a miss
//! raises the probabilities of the removed parts by Bayes' rule. The next candidate maximises the
//! number of parts removed times the probability that none of them is needed.
//!
//! The ddmin algorithm would have to repeat every test until a miss is certain, which takes five to
//! ten times as many runs.

use std::collections::BTreeMap;

use squall_checker::sorting::LightSort as _;

/// Probability above which a part counts as needed.
const NEEDED_THRESHOLD: f64 = 0.97;

/// Weight of the earlier results, in runs, after the input has shrunk. Shrinking changes the
/// reproduction rate (usually upwards), so older results must count for less.
///
/// For a rare failure the weight is higher: the number of runs that `PRIOR_HITS` reproductions
/// take.
const PRIOR_RUNS: f64 = 10.0;
const PRIOR_HITS: f64 = 3.0;

/// The state of a Bayesian search for the parts of an input (such as a plan's faults) that are
/// needed to reproduce a flaky failure.
#[derive(Debug, Clone)]
pub(crate) struct BayesianShrinker<Part> {
    /// For each remaining part of the input, the probability that it is needed to reproduce the
    /// failure.
    needed: BTreeMap<Part, f64>,
    /// For each run since the last reproduction, the parts that it left out. None of these runs
    /// reproduced the failure.
    misses: Vec<Vec<Part>>,
    /// Estimated number of reproductions among the runs whose input had every part that the failure
    /// needs.
    hits: f64,
    /// Estimated number of runs that had every needed part but, by chance, did not reproduce the
    /// failure.
    chance_misses: f64,
}

impl<Part: Ord + Clone> BayesianShrinker<Part> {
    /// Starts a search for a failure that the complete input reproduced `hits` times in `runs`
    /// runs.
    pub(crate) fn new(hits: u32, runs: u32) -> BayesianShrinker<Part> {
        let (hits, runs) = (f64::from(hits), f64::from(runs));
        BayesianShrinker {
            needed: BTreeMap::new(),
            misses: Vec::new(),
            hits: hits + 0.5,
            chance_misses: runs - hits + 1.0,
        }
    }

    /// Sets the parts of the input, such as single faults, that the search may try to remove. Parts
    /// that were candidates before keep their estimated probability of being needed.
    pub(crate) fn set_removal_candidates(&mut self, parts: impl IntoIterator<Item = Part>) {
        let parts: Vec<Part> = parts.into_iter().collect();
        // On average, a failure needs three parts.
        let prior = (3.0 / parts.len() as f64).min(0.5);
        let known = std::mem::take(&mut self.needed);
        let needed = |part: Part| {
            let before = known.get(&part).copied();
            (part, before.unwrap_or(prior))
        };
        self.needed = parts.into_iter().map(needed).collect();
    }

    /// Chooses which parts of the input to leave out of the next run. Returns `None` if the failure
    /// almost certainly needs all that remain.
    pub(crate) fn next_removal(&self) -> Option<Vec<Part>> {
        let undecided = self.needed.iter().filter(|(_, needed)| **needed < NEEDED_THRESHOLD);
        let mut undecided: Vec<(&Part, f64)> =
            undecided.map(|(part, needed)| (part, *needed)).collect();
        // The sort is stable, so that parts of the same kind are removed together.
        undecided.light_sort_by(|(_, one), (_, other)| one.total_cmp(other));
        let (mut best, mut best_gain, mut chance) = (0, 0.0, 1.0);
        for (index, (_, needed)) in undecided.iter().enumerate() {
            chance *= 1.0 - needed;
            let gain = (index + 1) as f64 * chance;
            if gain > best_gain {
                (best, best_gain) = (index + 1, gain);
            }
        }
        (best > 0).then(|| undecided[..best].iter().map(|(part, _)| (*part).clone()).collect())
    }

    /// Updates the probabilities with the result of a run that lacked the `removed` parts.
    pub(crate) fn record_removal_result(&mut self, removed: &[Part], did_reproduce: bool) {
        let (rate, chance_misses) = self.estimate_reproduction_rate();
        if did_reproduce {
            self.chance_misses = chance_misses;
            self.hits += 1.0;
            let weight = self.hits + self.chance_misses;
            // Ten runs are too few to estimate the rate of a rare failure.
            let memory = PRIOR_RUNS.max(weight * PRIOR_HITS / self.hits);
            if weight > memory {
                self.hits *= memory / weight;
                self.chance_misses *= memory / weight;
            }
            self.misses.clear();
            self.needed.retain(|part, _| !removed.contains(part));
            return;
        }
        let missed_although_possible = 1.0 - rate * self.probability_that_none_is_needed(removed);
        for part in removed {
            if let Some(needed) = self.needed.get_mut(part) {
                *needed = (*needed / missed_although_possible).min(1.0);
            }
        }
        self.misses.push(removed.to_vec());
    }

    /// Updates the estimated reproduction rate with runs of the current input, from which nothing
    /// was removed.
    pub(crate) fn record_runs_without_removal(&mut self, n_reproduced: u32, n_not_reproduced: u32) {
        self.hits += f64::from(n_reproduced);
        self.chance_misses += f64::from(n_not_reproduced);
    }

    /// Estimates how often the failure reproduces if nothing that it needs has been removed.
    /// Returns that rate, and the estimated number of runs that missed the failure only by chance.
    ///
    /// Each estimate depends on the other, so this iterates to a fixed point.
    fn estimate_reproduction_rate(&self) -> (f64, f64) {
        let chances: Vec<f64> =
            self.misses.iter().map(|missed| self.probability_that_none_is_needed(missed)).collect();
        let (mut rate, mut chance_misses) =
            (self.hits / (self.hits + self.chance_misses), self.chance_misses);
        for _ in 0..20 {
            let by_chance = |chance: &f64| chance * (1.0 - rate) / (1.0 - rate * chance);
            chance_misses = self.chance_misses + chances.iter().map(by_chance).sum::<f64>();
            rate = self.hits / (self.hits + chance_misses);
        }
        (rate, chance_misses)
    }

    /// Returns the probability that the failure can be reproduced without any of `parts`.
    fn probability_that_none_is_needed(&self, parts: &[Part]) -> f64 {
        parts.iter().filter_map(|part| self.needed.get(part)).map(|needed| 1.0 - needed).product()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::seq::SliceRandom;
    use rand::{Rng, RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    /// Simulates a search among `n_parts` parts, `essential` of which a failure with this `rate`
    /// needs. Returns the number of runs and the number of unnecessary parts that remain.
    fn simulate_search(
        rng: &mut impl Rng,
        n_parts: u32,
        essential: usize,
        rate: f64,
    ) -> (u32, usize) {
        let mut parts: Vec<u32> = (0..n_parts).collect();
        parts.shuffle(rng);
        let essential: BTreeSet<u32> = parts[..essential].iter().copied().collect();
        let (mut runs, mut hits) = (0, 0);
        while hits < 2 {
            runs += 1;
            hits += u32::from(rng.random_bool(rate));
        }
        let mut search = BayesianShrinker::new(hits, runs);
        let mut left: BTreeSet<u32> = (0..n_parts).collect();
        search.set_removal_candidates(left.iter().copied());
        while let Some(removed) = search.next_removal() {
            runs += 1;
            let can_fail = removed.iter().all(|part| !essential.contains(part));
            let is_hit = can_fail && rng.random_bool(rate);
            search.record_removal_result(&removed, is_hit);
            if is_hit {
                left.retain(|part| !removed.contains(part));
                runs += 1;
                let again = u32::from(rng.random_bool(rate));
                search.record_runs_without_removal(again, 1 - again);
            }
        }
        assert!(essential.is_subset(&left), "it lost what the failure needs");
        (runs, left.len() - essential.len())
    }

    #[test]
    #[ignore = "a long sweep"]
    fn what_is_needed_stays_and_little_else_within_250_runs() {
        let mut rng = ChaCha8Rng::seed_from_u64(17);
        for (all, essential, rate, runs_max) in [
            (20, 2, 1.0, 25),
            (20, 2, 0.2, 130),
            (20, 4, 0.2, 200),
            (60, 4, 0.2, 250),
            (20, 2, 0.02, 1_500),
        ] {
            let found: Vec<(u32, usize)> =
                (0..60).map(|_| simulate_search(&mut rng, all, essential, rate)).collect();
            let mut runs: Vec<u32> = found.iter().map(|(runs, _)| *runs).collect();
            runs.sort_unstable();
            let minimal = found.iter().filter(|(_, surplus)| *surplus == 0).count();
            let case = format!("{essential} of {all} at {rate}: {} runs, {minimal}", runs[30]);
            assert!(runs[30] <= runs_max && minimal > 33, "{case} of 60 are minimal");
        }
    }

    #[test]
    fn parts_that_come_later_do_not_change_what_is_known() {
        let mut search = BayesianShrinker::new(1, 1);
        search.set_removal_candidates(["kill", "pause"]);
        for _ in 0..9 {
            search.record_removal_result(&["kill"], false);
        }
        search.record_removal_result(&["pause"], true);
        search.set_removal_candidates(["kill", "clients"]);
        assert_eq!(search.next_removal(), Some(vec!["clients"]));
        search.record_removal_result(&["clients"], true);
        assert_eq!(search.next_removal(), None, "only what is needed is left");
    }
}
