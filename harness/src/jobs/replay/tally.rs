//! Counts how often the runs of a replay reproduce the original violation.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use squall_checker::verdict::Verdict;

use crate::jobs::AttemptOutcome;
use crate::jobs::TargetFailure;
use crate::report::result_summary::{ResultSummary, SummaryLine};
use crate::results::RunDirectory;
use crate::results::run_outcome::RunOutcome;
use crate::support::console::formatting::{confidence_interval, escape_text, plural};
use crate::support::statistics::wilson_interval;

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

    pub(crate) fn verdict(&self) -> Verdict {
        if self.hits + self.n_other_violations > 0 {
            Verdict::Invalid
        } else if self.n_conclusive > 0 {
            Verdict::Valid
        } else {
            Verdict::Unknown
        }
    }

    pub(crate) fn summarize(&self, target_rule: Option<&str>) -> ResultSummary {
        let interval = confidence_interval(wilson_interval(self.hits, self.n_conclusive));
        let what = match target_rule {
            Some(rule) => format!("the violation ({rule}) recurred"),
            None => "a violation occurred".to_owned(),
        };
        let headline = match self.n_conclusive {
            0 => "no run reached a verdict".to_owned(),
            n => format!("{what} in {} of {} ({interval})", self.hits, plural(n.into(), "run")),
        };
        let mut summary = ResultSummary::verbatim(self.verdict(), "", escape_text(&headline));
        let lines = &mut summary.context;
        if target_rule.is_none() {
            lines.push(SummaryLine::verbatim(NO_ORIGINAL_FAILURE));
        }
        if self.n_other_violations > 0 {
            let runs = plural(self.n_other_violations.into(), "other run");
            lines.push(SummaryLine::verbatim(format!("{runs} found a different violation")));
        }
        for (failure, run_dir) in &self.other_failures {
            let page = RunDirectory::from_path(run_dir).report_page();
            let example = escape_text(&format!("{failure}: {}", page.display()));
            lines.push(SummaryLine::verbatim(example).nested());
        }
        if self.undecided > 0 {
            let verb = if self.undecided == 1 { "was" } else { "were" };
            let runs = plural(self.undecided.into(), "more run");
            lines.push(SummaryLine::verbatim(format!("{runs} {verb} inconclusive")));
        }
        summary.next.extend(report_line(self.first_hit.as_deref().or(self.last_run.as_deref())));
        summary
    }
}

/// Says what run `number` showed of the `target`, and why.
pub(crate) fn summarize_hit(
    number: u32,
    run: &RunOutcome,
    target: Option<&TargetFailure>,
) -> Option<ResultSummary> {
    let hit = target.map_or(run.violations.first(), |it| it.find_in(run))?;
    let failure = target.map_or(&hit.key, |it| &it.key).without_needs();
    let mut facts = vec![&hit.message];
    facts.extend(&hit.damage);
    if hit.is_reported {
        facts.extend(&run.causes);
    }
    let headline = escape_text(&format!("in run {number}: {failure}"));
    let mut summary = ResultSummary::new(Verdict::Invalid, "", headline);
    summary.explanation = facts.iter().map(|it| SummaryLine::new(escape_text(it))).collect();
    Some(summary)
}

/// Names the page of a run, if it has one.
pub(crate) fn report_line(run_dir: Option<&Path>) -> Option<SummaryLine> {
    let page = RunDirectory::from_path(run_dir?).report_page();
    if !page.exists() {
        return None;
    }
    Some(SummaryLine::verbatim(format!("report: {}", escape_text(&page.to_string_lossy()))))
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
    use crate::report::result_summary::SummaryLength;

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
        let text = tally.summarize(Some("linearizability")).to_text(SummaryLength::Long);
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
        let text = tally.summarize(None).to_text(SummaryLength::Long);
        assert!(!text.contains("runs") && !text.contains("were"), "{text}");
    }
}
