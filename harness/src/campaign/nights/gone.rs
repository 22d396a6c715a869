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
const WRONG_MAX: f64 = 0.05;

/// Clean campaigns required for a failure to be gone, since a campaign's runs share a machine and a
/// build.
pub(super) const NIGHTS_MIN: u32 = 2;

/// Once a failure's own plan stops reproducing it, the search must also stay clean for this
/// multiple of the runs over which the failure was observed.
const TIMES_AS_LONG: u32 = 3;

/// Observations of a failure from one source: random runs, simulated runs or reproduction attempts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Stream {
    /// Whether this source has ever hit the failure.
    pub(super) has_hit: bool,
    /// Hits after the first, which only starts the observation and so is no evidence of the rate.
    pub(super) hits: u32,
    /// Number of runs from the campaign of the first hit to that of the last.
    pub(super) runs: u32,
    /// Number of clean runs in all campaigns since the failure was last seen.
    pub(super) clean: u32,
}

impl Stream {
    /// Records a campaign in which the failure occurred, whether in this source or another.
    pub(super) fn seen(&mut self, hits: u32, runs: u32) {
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
    fn needed(&self, chance: f64) -> Option<u32> {
        let hits = f64::from(self.hits);
        // Each hit starts a new test, so the error probability is divided among those tests.
        let chance = chance / (hits * (hits + 1.0));
        let times = chance.powf(-1.0 / hits) - 1.0;
        (self.hits > 0).then(|| (times * f64::from(self.runs)).ceil().min(1e9) as u32)
    }
}

/// Observations of a failure since it first appeared or last came back.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Life {
    /// One-based index of this episode among the episodes of all failures.
    pub(super) number: u32,
    /// Campaigns in which only targeted runs hit the failure. Each starts a new test too.
    pub(super) restarts: u32,
    pub(super) drawn: Stream,
    pub(super) simulated: Stream,
    pub(super) repeated: Stream,
    /// Campaigns since the last hit that tested the same system with the same options.
    pub(super) clean_nights: u32,
}

impl Life {
    /// Returns the clean search runs still needed for the failure to be gone, or `None` if no
    /// number suffices.
    pub(super) fn to_go(&self) -> Option<u32> {
        let (number, restarts) = (f64::from(self.number), f64::from(self.restarts));
        // The terms 1/(n(n+1)) sum to 1. Half of the error probability goes to reproduction
        // attempts.
        let chance =
            WRONG_MAX / (number * (number + 1.0)) / ((restarts + 1.0) * (restarts + 2.0)) / 2.0;
        let left = |stream: &Stream| Some(stream.needed(chance)?.saturating_sub(stream.clean));
        let [drawn, simulated] = [&self.drawn, &self.simulated];
        let by_search = match (drawn.has_hit, simulated.has_hit) {
            (true, true) => left(drawn).zip(left(simulated)).map(|(one, other)| one.max(other)),
            (false, true) => left(simulated),
            _ => left(drawn),
        };
        let longer = |stream: &Stream| {
            let runs = if stream.has_hit { stream.runs } else { 0 };
            runs.saturating_mul(TIMES_AS_LONG).saturating_sub(stream.clean)
        };
        let is_refuted = left(&self.repeated) == Some(0);
        let by_plan = is_refuted.then(|| longer(drawn).max(longer(simulated)));
        let least = by_search.into_iter().chain(by_plan).min()?;
        Some(if self.clean_nights < NIGHTS_MIN { least.max(1) } else { least })
    }

    /// Returns whether enough clean runs have followed to declare the failure gone.
    pub(super) fn is_over(&self) -> bool {
        self.to_go() == Some(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn life(number: u32, hits: u32, runs: u32, clean: u32) -> Life {
        let drawn = Stream { has_hit: true, hits, runs, clean };
        Life { number, drawn, clean_nights: NIGHTS_MIN, ..Life::default() }
    }

    #[test]
    fn the_more_often_a_failure_came_the_sooner_it_is_gone() {
        let needed = |hits, runs| life(1, hits, runs, 0).to_go();
        assert_eq!(needed(0, 300), None, "nothing is known of its rate");
        assert_eq!(needed(3, 300), Some(3_429));
        assert_eq!(needed(29, 3_000), Some(1_514));
        assert_eq!(needed(300, 1_000), Some(57));
        assert!(life(10, 300, 1_000, 0).to_go() > needed(300, 1_000), "ten failures may err, too");
        assert!(life(1, 300, 1_000, 57).is_over());
        let tonight = Life { clean_nights: 1, ..life(1, 300, 1_000, 99) };
        assert!(!tonight.is_over(), "one night may have had a bad machine");
    }

    #[test]
    fn a_failure_that_came_once_is_gone_when_its_own_plan_and_the_search_miss_it() {
        let repeated = |clean| Stream { has_hit: true, hits: 4, runs: 5, clean };
        let with = |clean, of_plan| Life { repeated: repeated(of_plan), ..life(1, 0, 300, clean) };
        assert_eq!(with(0, 0).to_go(), None);
        assert_eq!(with(100, 99).to_go(), Some(800));
        assert!(with(900, 99).is_over());
    }
}
