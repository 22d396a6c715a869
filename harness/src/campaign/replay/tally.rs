//! Counts how often the runs of a replay reproduce the original violation.

use squall_checker::verdict::Verdict;

use crate::report::formatting::{confidence_interval, plural};
use crate::results::saved_verdict::{SavedFinding, SavedVerdict};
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
    /// Counts one run's verdict. Returns whether the run violated `target_rule`; without a target
    /// rule, any violation counts.
    pub(crate) fn add_verdict(
        &mut self,
        saved: Option<SavedVerdict>,
        target_rule: Option<&str>,
    ) -> bool {
        let rules: Vec<String> = saved
            .iter()
            .flat_map(SavedVerdict::violations)
            .map(|finding: &SavedFinding| finding.rule.clone())
            .collect();
        let is_hit = match target_rule {
            Some(target_rule) => rules.iter().any(|rule| rule == target_rule),
            None => !rules.is_empty(),
        };
        let is_decided =
            saved.is_some_and(|saved| matches!(saved.verdict, Verdict::Valid | Verdict::Invalid));
        self.hits += u32::from(is_hit);
        self.n_other_violations += u32::from(!is_hit && !rules.is_empty());
        self.n_conclusive += u32::from(is_decided);
        self.undecided += u32::from(!is_decided);
        is_hit
    }

    /// Counts a run whose violations all have another symptom than the target.
    pub(crate) fn add_other_symptom(&mut self) {
        self.n_other_violations += 1;
        self.n_conclusive += 1;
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

    fn stored_verdict(verdict: Verdict, rule: &str) -> Option<SavedVerdict> {
        let finding = SavedFinding {
            rule: rule.into(),
            verdict,
            class: None,
            message: "it is so".into(),
            evidence: Vec::new(),
            neighbourhood: None,
        };
        Some(SavedVerdict { verdict, findings: vec![finding], broke_ns: None })
    }

    #[test]
    fn another_violation_is_not_the_one_that_is_looked_for() {
        let mut tally = ReplayTally::default();
        assert!(tally.add_verdict(
            stored_verdict(Verdict::Invalid, "linearizability"),
            Some("linearizability")
        ));
        assert!(
            !tally
                .add_verdict(stored_verdict(Verdict::Invalid, "trace T8"), Some("linearizability"))
        );
        assert!(!tally.add_verdict(
            stored_verdict(Verdict::Valid, "linearizability"),
            Some("linearizability")
        ));
        assert!(
            !tally
                .add_verdict(stored_verdict(Verdict::Vacuous, "vacuity"), Some("linearizability"))
        );
        assert!(!tally.add_verdict(None, Some("linearizability")));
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
        assert!(
            ReplayTally::default().add_verdict(stored_verdict(Verdict::Invalid, "trace T8"), None),
            "any will do"
        );
    }

    #[test]
    fn a_single_run_is_counted_in_the_singular() {
        let tally = ReplayTally { hits: 0, n_other_violations: 1, n_conclusive: 1, undecided: 1 };
        let text = tally.describe(None);
        assert!(!text.contains("runs") && !text.contains("were"), "{text}");
    }
}
