//! Decides with a sequential test when a failure that no corpus lists counts as gone.
//!
//! A bug that occurs in one run of a hundred can be absent for whole campaigns. Repeating a test at
//! the 5 % level after every campaign would eventually declare almost every live bug gone. A single
//! error probability is therefore divided among all failures and all campaigns, past and future.
//!
//! The test needs no estimate of the failure rate. At a constant rate, the gaps between hits are
//! geometrically distributed. Whatever the rate, the probability that the next gap is x times as
//! long as the previous k gaps together is at most (1 + x)^-k. The bound is exact for exponential
//! gaps.

/// Upper bound on the probability of wrongly declaring a failure gone, summed over all failures and
/// all campaigns.
const ERROR_PROBABILITY: f64 = 0.05;

/// Number of campaigns without the failure that are needed to declare it gone. One is not enough,
/// because all its runs share a machine and a build.
pub(super) const CLEAN_CAMPAIGNS_MIN: u32 = 2;

/// Extra evidence required when the plan that exposed a failure stops reproducing it. If the
/// failure was observed over n random runs, another n times this factor must pass without it.
const CLEAN_RUNS_FACTOR: u32 = 3;

/// How often a failure occurred in one kind of run: random runs, simulated runs or reproduction
/// attempts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct FailureFrequency {
    /// Whether the failure has ever occurred in this kind of run.
    pub(super) has_hit: bool,
    /// Number of times the failure occurred, not counting the first. The first only starts the
    /// observation, so it says nothing about the rate.
    pub(super) hits: u32,
    /// Number of runs over which the failure was observed. Counts every campaign from the first
    /// that showed the failure to the last.
    pub(super) runs: u32,
    /// Number of runs without the failure since the last campaign that showed it.
    pub(super) clean: u32,
}

impl FailureFrequency {
    /// Records a campaign that showed the failure. Both counts cover only the kind of run that
    /// `self` tracks. For example, if only simulated runs showed the failure, `n_failures` is 0 for
    /// random runs.
    pub(super) fn record_campaign_with_failure(&mut self, n_failures: u32, n_runs: u32) {
        let is_first = !self.has_hit && n_failures > 0;
        self.hits += n_failures - u32::from(is_first);
        self.has_hit |= n_failures > 0;
        if self.has_hit {
            self.runs += self.clean + n_runs;
        }
        self.clean = 0;
    }

    /// Returns how many runs without the failure are needed to conclude that it is gone, with error
    /// probability `alpha`. Returns `None` if it occurred too rarely for any number to suffice.
    fn passing_runs_needed(&self, alpha: f64) -> Option<u32> {
        let hits = f64::from(self.hits);
        // Each hit starts a new test, so the error probability is divided among those tests.
        let alpha = alpha / (hits * (hits + 1.0));
        let factor = alpha.powf(-1.0 / hits) - 1.0;
        (self.hits > 0).then(|| (factor * f64::from(self.runs)).ceil().min(1e9) as u32)
    }
}

/// Observations of a failure since it first appeared or last came back.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct FailureEpisode {
    /// Sequence number of this episode, from 1. One sequence is shared by all failures; later
    /// episodes get a smaller share of the allowed error probability.
    pub(super) number: u32,
    /// Number of times that the statistical test was restarted. That happens when a campaign shows
    /// the failure, but not in any of its random or simulated runs.
    pub(super) restarts: u32,
    pub(super) random: FailureFrequency,
    pub(super) simulated: FailureFrequency,
    pub(super) repeated: FailureFrequency,
    /// Number of campaigns since the failure last occurred. Only those that tested the same system
    /// with the same options count.
    pub(super) clean_campaigns: u32,
    /// The count of the latest campaign whose corpus lists the failure. It overrides this test, so that
    /// the two never disagree.
    pub(super) corpus_to_go: Option<u32>,
}

impl FailureEpisode {
    /// Returns how many more random or simulated runs without the failure are needed to declare it
    /// gone, or `None` if no number suffices.
    pub(super) fn clean_runs_remaining(&self) -> Option<u32> {
        if self.corpus_to_go.is_some() {
            return self.corpus_to_go;
        }
        let (number, restarts) = (f64::from(self.number), f64::from(self.restarts));
        // The terms 1/(n(n+1)) sum to 1. Half of the error probability goes to reproduction
        // attempts.
        let alpha = ERROR_PROBABILITY
            / (number * (number + 1.0))
            / ((restarts + 1.0) * (restarts + 2.0))
            / 2.0;
        let left = |series: &FailureFrequency| {
            Some(series.passing_runs_needed(alpha)?.saturating_sub(series.clean))
        };
        let [random, simulated] = [&self.random, &self.simulated];
        let by_search = match (random.has_hit, simulated.has_hit) {
            (true, true) => left(random).zip(left(simulated)).map(|(one, other)| one.max(other)),
            (false, true) => left(simulated),
            _ => left(random),
        };
        let longer = |series: &FailureFrequency| {
            let runs = if series.has_hit { series.runs } else { 0 };
            runs.saturating_mul(CLEAN_RUNS_FACTOR).saturating_sub(series.clean)
        };
        let is_refuted = left(&self.repeated) == Some(0);
        let by_plan = is_refuted.then(|| longer(random).max(longer(simulated)));
        let least = by_search.into_iter().chain(by_plan).min()?;
        Some(if self.clean_campaigns < CLEAN_CAMPAIGNS_MIN { least.max(1) } else { least })
    }

    /// Returns whether enough runs have passed without the failure to conclude that it is gone.
    pub(super) fn is_presumed_fixed(&self) -> bool {
        self.clean_runs_remaining() == Some(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn episode(number: u32, hits: u32, runs: u32, clean: u32) -> FailureEpisode {
        let random = FailureFrequency { has_hit: true, hits, runs, clean };
        FailureEpisode {
            number,
            random,
            clean_campaigns: CLEAN_CAMPAIGNS_MIN,
            ..FailureEpisode::default()
        }
    }

    #[test]
    fn the_more_often_a_failure_came_the_sooner_it_is_gone() {
        let needed = |hits, runs| episode(1, hits, runs, 0).clean_runs_remaining();
        assert_eq!(needed(0, 300), None, "nothing is known of its rate");
        assert_eq!(needed(3, 300), Some(3_429));
        assert_eq!(needed(29, 3_000), Some(1_514));
        assert_eq!(needed(300, 1_000), Some(57));
        assert!(
            episode(10, 300, 1_000, 0).clean_runs_remaining() > needed(300, 1_000),
            "ten failures may err, too"
        );
        assert!(episode(1, 300, 1_000, 57).is_presumed_fixed());
        let tonight = FailureEpisode { clean_campaigns: 1, ..episode(1, 300, 1_000, 99) };
        assert!(!tonight.is_presumed_fixed(), "one night may have had a bad machine");
    }

    #[test]
    fn a_failure_that_came_once_is_gone_when_its_own_plan_and_the_search_miss_it() {
        let repeated = |clean| FailureFrequency { has_hit: true, hits: 4, runs: 5, clean };
        let with = |clean, of_plan| FailureEpisode {
            repeated: repeated(of_plan),
            ..episode(1, 0, 300, clean)
        };
        assert_eq!(with(0, 0).clean_runs_remaining(), None);
        assert_eq!(with(100, 99).clean_runs_remaining(), Some(800));
        assert!(with(900, 99).is_presumed_fixed());
    }
}
