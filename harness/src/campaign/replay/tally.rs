//! Counts how often the runs of a replay reproduce the original violation.

use crate::campaign::AttemptOutcome;
use crate::report::formatting::{confidence_interval, plural};
use crate::statistics::wilson_interval;

/// Counts the outcomes of the replayed runs.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ReplayTally {
    pub(crate) hits: u32,
    /// Number of runs that found a violation, but not the one being reproduced.
    pub(crate) n_other_violations: u32,
    /// Number of runs whose verdict was `valid` or `invalid`, rather than `unknown` or missing.
    pub(crate) n_conclusive: u32,
    undecided: u32,
}

impl ReplayTally {
    pub(crate) fn add_run(&mut self, outcome: &AttemptOutcome) {
        let is_decided = *outcome != AttemptOutcome::Inconclusive;
        self.hits += u32::from(*outcome == AttemptOutcome::Hit);
        self.n_other_violations += u32::from(matches!(outcome, AttemptOutcome::Other(_)));
        self.n_conclusive += u32::from(is_decided);
        self.undecided += u32::from(!is_decided);
    }

    pub(crate) fn describe(&self, target_rule: Option<&str>) -> String {
        let interval = confidence_interval(wilson_interval(self.hits, self.n_conclusive));
        let what = match target_rule {
            Some(rule) => format!("the violation ({rule}) recurred"),
            None => "a violation occurred".to_owned(),
        };
        let mut text = format!(
            "{what} in {} of {} ({interval})\n",
            self.hits,
            plural(self.n_conclusive.into(), "run")
        );
        if self.n_other_violations > 0 {
            text.push_str(&format!(
                "{} found a different violation\n",
                plural(self.n_other_violations.into(), "other run")
            ));
        }
        if self.undecided > 0 {
            let verb = if self.undecided == 1 { "was" } else { "were" };
            let runs = plural(self.undecided.into(), "more run");
            text.push_str(&format!("{runs} {verb} inconclusive\n"));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_violation_is_not_the_one_that_is_looked_for() {
        use AttemptOutcome::{Clean, Hit, Inconclusive, Other};
        let mut tally = ReplayTally::default();
        for outcome in [Hit, Other("raft: trace T8".into()), Clean, Inconclusive, Inconclusive] {
            tally.add_run(&outcome);
        }
        assert_eq!(
            tally,
            ReplayTally { hits: 1, n_other_violations: 1, n_conclusive: 3, undecided: 2 }
        );
        let text = tally.describe(Some("linearizability"));
        assert!(
            text.starts_with(
                "the violation (linearizability) recurred in 1 of 3 runs (95 % confidence interval: 6 to 79 %)"
            ),
            "{text}"
        );
    }

    #[test]
    fn a_single_run_is_counted_in_the_singular() {
        let tally = ReplayTally { hits: 0, n_other_violations: 1, n_conclusive: 1, undecided: 1 };
        let text = tally.describe(None);
        assert!(!text.contains("runs") && !text.contains("were"), "{text}");
    }
}
