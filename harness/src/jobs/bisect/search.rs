//! Bayesian binary search with one-sided noise: a bad revision may pass, but a good one never
//! fails.
//!
//! Each revision has a posterior probability of being the first bad one. The failure rate is
//! unknown too, so it is integrated out under a uniform prior rather than guessed. The next
//! revision is the one with the highest expected information gain, with a bonus for the one that is
//! already built.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

/// The bisection stops once one candidate is the first bad revision with this probability.
///
/// The manual promises 0.99. The margin is needed because real bugs reproduce less often than the
/// search's uniform prior assumes.
pub(super) const CERTAINTY: f64 = 0.995;

/// Factor by which the search prefers to rerun the revision that is already built, which saves a
/// build. It multiplies that revision's expected information gain.
const BUILT_REVISION_WEIGHT: f64 = 3.0;

/// A search for the first bad revision, when a bad revision fails only in some runs.
///
/// Revisions are numbered from 0, the one said to be good, which may be bad too. The last is the known
/// bad one.
#[derive(Debug, Clone)]
pub(super) struct BayesianBisection {
    /// For each revision, the number of runs that did not reproduce the violation.
    n_passing_runs: Vec<u32>,
    hits: u32,
    /// Index of the earliest revision known to be bad.
    bad: usize,
    /// Revisions that cannot be tested.
    skipped: BTreeSet<usize>,
}

/// The next action of a bisection.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum BisectAction {
    /// Run the revision with this index.
    Run(usize),
    /// The search is over: the first bad revision is in this range, with this probability. The
    /// range has several revisions only if some could not be tested.
    Found(RangeInclusive<usize>, f64),
}

impl BayesianBisection {
    /// Starts a search over `n_revisions` revisions, of which the last is bad.
    pub(super) fn new(n_revisions: usize) -> BayesianBisection {
        BayesianBisection {
            n_passing_runs: vec![0; n_revisions],
            hits: 0,
            bad: n_revisions - 1,
            skipped: BTreeSet::new(),
        }
    }

    /// Records whether a run of `revision` reproduced the violation.
    pub(super) fn record_run(&mut self, revision: usize, has_reproduced: bool) {
        if has_reproduced {
            self.hits += 1;
            self.bad = self.bad.min(revision);
        } else {
            self.n_passing_runs[revision] += 1;
        }
    }

    /// Returns the oldest revision on which the violation has reproduced.
    pub(super) fn oldest_bad(&self) -> Option<usize> {
        (self.hits > 0).then_some(self.bad)
    }

    /// Excludes a revision that cannot be tested.
    pub(super) fn skip(&mut self, revision: usize) {
        self.skipped.insert(revision);
    }

    /// Returns the next revision to run, or the result. `built_revision` is the revision that is
    /// currently built.
    pub(super) fn next_action(&self, built_revision: Option<usize>) -> BisectAction {
        let first_bad = self.posterior();
        // Skipped revisions cannot be told apart from the next testable one, so group them with it.
        let (mut from, mut groups) = (0, Vec::new());
        for index in (0..=self.bad).filter(|index| !self.skipped.contains(index)) {
            groups.push((from..=index, first_bad[from..=index].iter().sum::<f64>()));
            from = index + 1;
        }
        let likeliest = groups.iter().max_by(|(_, one), (_, other)| one.total_cmp(other));
        if let Some((group, probability)) =
            likeliest.filter(|(_, probability)| *probability >= CERTAINTY)
        {
            return BisectAction::Found(group.clone(), *probability);
        }
        let rate = self.failure_rate();
        let mut p_bad = 0.0;
        let mut best = (0.0, self.bad);
        for (group, probability) in &groups {
            p_bad += probability;
            let index = *group.end();
            let weight = if built_revision == Some(index) { BUILT_REVISION_WEIGHT } else { 1.0 };
            let gain = weight * (binary_entropy(rate * p_bad) - p_bad * binary_entropy(rate));
            if gain > best.0 {
                best = (gain, index);
            }
        }
        BisectAction::Run(best.1)
    }

    /// Returns each revision's probability of being the first bad one.
    fn posterior(&self) -> Vec<f64> {
        // Number of clean runs on bad revisions, assuming that the current candidate is the first
        // bad one.
        let mut clean: u32 = self.n_passing_runs.iter().sum();
        let ln_factorials = ln_factorials(self.hits + clean + 1);
        // The Beta function: the likelihood of the hits and clean runs under a uniform prior on the
        // rate.
        let ln_likelihood = |clean: u32| {
            let ln_factorial = |number: u32| ln_factorials[number as usize];
            ln_factorial(self.hits) + ln_factorial(clean) - ln_factorial(self.hits + clean + 1)
        };
        let mut weights = vec![f64::NEG_INFINITY; self.n_passing_runs.len()];
        for (weight, own) in weights.iter_mut().zip(&self.n_passing_runs).take(self.bad + 1) {
            *weight = ln_likelihood(clean);
            clean -= own;
        }
        let ln_max = weights.iter().copied().fold(f64::NEG_INFINITY, f64::max);
        let weights: Vec<f64> = weights.iter().map(|weight| (weight - ln_max).exp()).collect();
        let sum: f64 = weights.iter().sum();
        weights.into_iter().map(|weight| weight / sum).collect()
    }

    /// Estimates the probability that one run of a bad revision reproduces the violation.
    fn failure_rate(&self) -> f64 {
        let clean: u32 = self.n_passing_runs[self.bad..].iter().sum();
        (f64::from(self.hits) + 0.5) / (f64::from(self.hits + clean) + 1.0)
    }
}

/// Returns ln(n!) for each n from 0 to `max`.
fn ln_factorials(max: u32) -> Vec<f64> {
    let mut sum = 0.0;
    let next = |number: u32| {
        sum += f64::from(number.max(1)).ln();
        sum
    };
    (0..=max).map(next).collect()
}

/// Returns the binary entropy of `probability`, in bits.
fn binary_entropy(probability: f64) -> f64 {
    let part =
        |probability: f64| if probability > 0.0 { -probability * probability.log2() } else { 0.0 };
    part(probability) + part(1.0 - probability)
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    /// Simulates a bisection and returns the number of runs, the number of builds and the result.
    fn simulate_bisection(
        rng: &mut ChaCha8Rng,
        (revisions, first_bad): (usize, usize),
        rate: f64,
        skipped: &[usize],
    ) -> (u32, u32, RangeInclusive<usize>) {
        let (mut search, mut built, mut runs, mut builds) =
            (BayesianBisection::new(revisions), None, 0, 0);
        while search.hits < 2 {
            runs += 1;
            search.record_run(revisions - 1, rng.random_bool(rate));
        }
        loop {
            match search.next_action(built) {
                BisectAction::Found(found, certainty) => {
                    assert!(certainty >= CERTAINTY);
                    return (runs, builds, found);
                }
                BisectAction::Run(index) => {
                    builds += u32::from(built != Some(index));
                    if skipped.contains(&index) {
                        search.skip(index);
                        continue;
                    }
                    built = Some(index);
                    runs += 1;
                    search.record_run(index, index >= first_bad && rng.random_bool(rate));
                }
            }
        }
    }

    #[test]
    fn the_first_bad_revision_is_found_with_the_stated_certainty() {
        let mut rng = ChaCha8Rng::seed_from_u64(5);
        for (rate, runs_max, builds_max) in [(1.0, 30, 15), (0.5, 50, 25), (0.2, 140, 40)] {
            let (mut all, mut builds, mut right) = (Vec::new(), Vec::new(), 0);
            for _ in 0..100 {
                let first_bad = rng.random_range(0..64);
                let found = simulate_bisection(&mut rng, (64, first_bad), rate, &[]);
                right += u32::from(found.2 == (first_bad..=first_bad));
                all.push(found.0);
                builds.push(found.1);
            }
            all.sort_unstable();
            builds.sort_unstable();
            let (runs, builds) = (all[50], builds[50]);
            assert!(right >= 97, "at {rate}, {right} of 100 are right");
            assert!(runs <= runs_max && builds <= builds_max, "at {rate}: {runs} runs, {builds}");
        }
    }

    #[test]
    fn revisions_that_do_not_build_are_named_with_the_next_one() {
        let mut rng = ChaCha8Rng::seed_from_u64(6);
        let (_, _, found) = simulate_bisection(&mut rng, (16, 7), 0.9, &[6, 7, 12]);
        assert_eq!(found, 6..=8);
        let (_, _, alone) = simulate_bisection(&mut rng, (1, 0), 0.9, &[]);
        assert_eq!(alone, 0..=0);
    }
}
