//! Counts how often the runs of a replay reproduce the original violation.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::campaign::AttemptOutcome;
use crate::campaign::TargetFailure;
use crate::report::formatting::{confidence_interval, escape_text, plural, wrap_text};
use crate::results::RunDirectory;
use crate::results::run_outcome::RunOutcome;
use crate::statistics::wilson_interval;

pub(super) const NO_ORIGINAL_FAILURE: &str = "the original has no recorded violation to reproduce";

/// Counts the outcomes of the replayed runs.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ReplayTally {
    pub(crate) hits: u32,
    /// Number of runs that found a violation, but not the one being reproduced.
    pub(crate) n_other_violations: u32,
    /// Number of runs whose verdict was `valid` or `invalid`, rather than `unknown` or missing.
    pub(crate) n_conclusive: u32,
    undecided: u32,
    /// The first run that reproduced the violation, and the first with each other violation.
    first_hit: Option<PathBuf>,
    other_failures: BTreeMap<String, PathBuf>,
    last_run: Option<PathBuf>,
}

impl ReplayTally {
    pub(crate) fn add_run(&mut self, outcome: &AttemptOutcome) {
        let is_decided = *outcome != AttemptOutcome::Inconclusive;
        self.hits += u32::from(*outcome == AttemptOutcome::Hit);
        self.n_other_violations += u32::from(matches!(outcome, AttemptOutcome::Other(_)));
        self.n_conclusive += u32::from(is_decided);
        self.undecided += u32::from(!is_decided);
    }

    /// Remembers the directory of a run, if it is the first of its kind.
    pub(crate) fn keep_example(&mut self, outcome: &AttemptOutcome, run_dir: Option<&Path>) {
        let Some(run_dir) = run_dir else { return };
        self.last_run = Some(run_dir.to_owned());
        if let AttemptOutcome::Other(key) = outcome {
            self.other_failures.entry(key.to_string()).or_insert_with(|| run_dir.to_owned());
        } else if *outcome == AttemptOutcome::Hit && self.first_hit.is_none() {
            self.first_hit = Some(run_dir.to_owned());
        }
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
        if self.n_conclusive == 0 {
            text = "no run reached a verdict\n".into();
        }
        if target_rule.is_none() {
            text += &format!("{NO_ORIGINAL_FAILURE}\n");
        }
        if self.n_other_violations > 0 {
            text.push_str(&format!(
                "{} found a different violation\n",
                plural(self.n_other_violations.into(), "other run")
            ));
        }
        for (failure, run_dir) in &self.other_failures {
            text += &format!(
                "  {}\n",
                escape_text(&format!(
                    "{failure}: {}",
                    RunDirectory::from_path(run_dir).report_page().display()
                ))
            );
        }
        if self.undecided > 0 {
            let verb = if self.undecided == 1 { "was" } else { "were" };
            let runs = plural(self.undecided.into(), "more run");
            text.push_str(&format!("{runs} {verb} inconclusive\n"));
        }
        text + &report_line(self.first_hit.as_deref().or(self.last_run.as_deref()))
    }
}

/// Says what run `number` showed of the `target`, and why.
pub(crate) fn describe_hit(
    number: u32,
    run: &RunOutcome,
    target: Option<&TargetFailure>,
) -> String {
    let hit = target.map_or(run.violations.first(), |it| it.find_in(run));
    let Some(hit) = hit else { return String::new() };
    let failure = target.map_or(&hit.key, |it| &it.key).without_needs();
    let mut lines = vec![format!("in run {number}: {failure}"), hit.message.clone()];
    lines.extend(hit.damage.clone());
    if hit.is_reported {
        lines.extend(run.causes.iter().cloned());
    }
    let indents = std::iter::once("").chain(std::iter::repeat("  "));
    lines
        .iter()
        .zip(indents)
        .map(|(it, indent)| wrap_text(&escape_text(it), indent, "    "))
        .collect()
}

/// Names the page of a run, if it has one.
pub(crate) fn report_line(run_dir: Option<&Path>) -> String {
    let page = run_dir.map(|it| RunDirectory::from_path(it).report_page()).filter(|it| it.exists());
    String::from_iter(page.map(|it| format!("report: {}\n", escape_text(&it.to_string_lossy()))))
}

/// Says whether a single replay showed the `target`, which is the failure of the original run.
pub(crate) fn describe_recurrence(
    run: &RunOutcome,
    target: Option<&TargetFailure>,
    was_interrupted: bool,
) -> String {
    let Some(failure) = target.map(|it| it.key.without_needs()) else {
        return NO_ORIGINAL_FAILURE.into();
    };
    match AttemptOutcome::new(run, target) {
        AttemptOutcome::Hit => format!("the same failure recurred: {failure}"),
        AttemptOutcome::Other(other) => {
            format!("the original failure ({failure}) did not recur, but another occurred: {other}")
        }
        AttemptOutcome::Clean if !was_interrupted => format!(
            "the failure ({failure}) did not recur in this run; `--runs 10` tries more often"
        ),
        _ => format!("this run does not show whether the failure ({failure}) recurs"),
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
            (tally.hits, tally.n_other_violations, tally.n_conclusive, tally.undecided),
            (1, 1, 3, 2)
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
        let tally = ReplayTally {
            n_other_violations: 1,
            n_conclusive: 1,
            undecided: 1,
            ..ReplayTally::default()
        };
        let text = tally.describe(None);
        assert!(!text.contains("runs") && !text.contains("were"), "{text}");
    }
}
