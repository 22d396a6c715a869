//! Decides with a sequential test when a failure counts as gone.
//!
//! A bug that occurs in one run of a hundred can be absent for whole campaigns. Repeating a test at
//! the 5 % level after every campaign would eventually declare almost every live bug gone. A single
//! error probability is therefore divided among all failures and all campaigns, past and future.
//!
//! The test needs no estimate of the failure rate. At a constant rate, the gaps between hits are
//! geometrically distributed. Whatever the rate, the probability that the next gap is x times as
//! long as the previous k gaps together is at most (1 + x)^-k. The bound is exact for exponential
//! gaps.

/// Upper bound on the probability that any live failure is ever declared gone.
const ERROR_PROBABILITY: f64 = 0.05;

/// Clean campaigns required for a failure to be gone, since a campaign's runs share a machine and a
/// build.
pub(super) const CLEAN_CAMPAIGNS_MIN: u32 = 2;

/// Once a failure's own plan stops reproducing it, the search must also stay clean for this
/// multiple of the runs over which the failure was observed.
const CLEAN_RUNS_FACTOR: u32 = 3;

/// Observations of a failure from one source: random runs, simulated runs or reproduction attempts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct HitSeries {
    /// Whether this source has ever hit the failure.
    pub(super) has_hit: bool,
    /// Hits after the first, which only starts the observation and so is no evidence of the rate.
    pub(super) hits: u32,
    /// Number of runs from the campaign of the first hit to that of the last.
    pub(super) runs: u32,
    /// Number of clean runs in all campaigns since the failure was last seen.
    pub(super) clean: u32,
}

impl HitSeries {
    /// Records a campaign in which the failure occurred, whether in this source or another.
    pub(super) fn record_occurrence(&mut self, hits: u32, runs: u32) {
        let is_first = !self.has_hit && hits > 0;
        self.hits += hits - u32::from(is_first);
        self.has_hit |= hits > 0;
        if self.has_hit {
            self.runs += self.clean + runs;
        }
        self.clean = 0;
    }

    /// Returns the clean runs needed to conclude, with error probability `alpha`, that the failure
    /// is gone. Returns `None` if no number suffices.
    fn clean_runs_needed(&self, alpha: f64) -> Option<u32> {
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
    /// One-based index of this episode among the episodes of all failures.
    pub(super) number: u32,
    /// Campaigns in which only targeted runs hit the failure. Each starts a new test too.
    pub(super) restarts: u32,
    pub(super) random: HitSeries,
    pub(super) simulated: HitSeries,
    pub(super) repeated: HitSeries,
    /// Campaigns since the last hit that tested the same system with the same options.
    pub(super) clean_campaigns: u32,
}

impl FailureEpisode {
    /// Returns the clean search runs still needed for the failure to be gone, or `None` if no
    /// number suffices.
    pub(super) fn clean_runs_remaining(&self) -> Option<u32> {
        let (number, restarts) = (f64::from(self.number), f64::from(self.restarts));
        // The terms 1/(n(n+1)) sum to 1. Half of the error probability goes to reproduction
        // attempts.
        let alpha = ERROR_PROBABILITY
            / (number * (number + 1.0))
            / ((restarts + 1.0) * (restarts + 2.0))
            / 2.0;
        let left = |series: &HitSeries| {
            Some(series.clean_runs_needed(alpha)?.saturating_sub(series.clean))
        };
        let [random, simulated] = [&self.random, &self.simulated];
        let by_search = match (random.has_hit, simulated.has_hit) {
            (true, true) => left(random).zip(left(simulated)).map(|(one, other)| one.max(other)),
            (false, true) => left(simulated),
            _ => left(random),
        };
        let longer = |series: &HitSeries| {
            let runs = if series.has_hit { series.runs } else { 0 };
            runs.saturating_mul(CLEAN_RUNS_FACTOR).saturating_sub(series.clean)
        };
        let is_refuted = left(&self.repeated) == Some(0);
        let by_plan = is_refuted.then(|| longer(random).max(longer(simulated)));
        let least = by_search.into_iter().chain(by_plan).min()?;
        Some(if self.clean_campaigns < CLEAN_CAMPAIGNS_MIN { least.max(1) } else { least })
    }

    /// Returns whether enough clean runs have followed to declare the failure gone.
    pub(super) fn is_gone(&self) -> bool {
        self.clean_runs_remaining() == Some(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn episode(number: u32, hits: u32, runs: u32, clean: u32) -> FailureEpisode {
        let random = HitSeries { has_hit: true, hits, runs, clean };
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
        assert!(episode(1, 300, 1_000, 57).is_gone());
        let tonight = FailureEpisode { clean_campaigns: 1, ..episode(1, 300, 1_000, 99) };
        assert!(!tonight.is_gone(), "one night may have had a bad machine");
    }

    #[test]
    fn a_failure_that_came_once_is_gone_when_its_own_plan_and_the_search_miss_it() {
        let repeated = |clean| HitSeries { has_hit: true, hits: 4, runs: 5, clean };
        let with = |clean, of_plan| FailureEpisode {
            repeated: repeated(of_plan),
            ..episode(1, 0, 300, clean)
        };
        assert_eq!(with(0, 0).clean_runs_remaining(), None);
        assert_eq!(with(100, 99).clean_runs_remaining(), Some(800));
        assert!(with(900, 99).is_gone());
    }
}
