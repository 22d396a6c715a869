//! Tallies the verdicts of `squall run --runs N` and builds the final summary.

use std::collections::BTreeMap;
use std::path::PathBuf;

use squall_checker::verdict::Verdict;

use crate::report::result_summary::{ResultSummary, SummaryLine};
use crate::results::RunDirectory;
use crate::support::console::formatting::{confidence_interval, escape_text, plural};
use crate::support::statistics::wilson_interval;

/// Maximum number of runs listed individually in the summary.
const LISTED_MAX: usize = 10;

/// The verdicts of the runs finished so far.
#[derive(Debug, Default)]
pub(in crate::cli) struct VerdictTally {
    counts: BTreeMap<Verdict, usize>,
    /// Verdict, seed and directory of each run that was not valid.
    not_valid: Vec<(Verdict, u64, Option<PathBuf>)>,
}

impl VerdictTally {
    pub(in crate::cli) fn record_run(
        &mut self,
        verdict: Verdict,
        seed: u64,
        dir: Option<&RunDirectory>,
    ) {
        *self.counts.entry(verdict).or_default() += 1;
        if verdict != Verdict::Valid {
            self.not_valid.push((verdict, seed, dir.map(|dir| dir.root().to_owned())));
        }
    }

    /// Returns the combined verdict of all runs.
    fn overall_verdict(&self) -> Verdict {
        Verdict::merge(self.counts.keys().copied())
    }

    fn count(&self, verdict: Verdict) -> u32 {
        self.counts.get(&verdict).map_or(0, |count| u32::try_from(*count).unwrap_or(u32::MAX))
    }

    /// Describes the violation rate among the conclusive runs.
    pub(in crate::cli) fn describe_rate(&self) -> SummaryLine {
        let hits = self.count(Verdict::Invalid);
        let decided = hits + self.count(Verdict::Valid);
        let interval = confidence_interval(wilson_interval(hits, decided));
        let decided = plural(decided.into(), "conclusive run");
        SummaryLine::verbatim(format!("violations in {hits} of {decided} ({interval})"))
    }

    /// Gives the overall verdict, the count of each verdict, and the runs that were not valid.
    pub(in crate::cli) fn summarize(&self) -> ResultSummary {
        let total = plural(self.counts.values().sum::<usize>() as u64, "run");
        let found = match self.count(Verdict::Invalid) {
            0 if self.count(Verdict::Unknown) > 0 => "no proved violation".to_owned(),
            0 => "no violation".to_owned(),
            count => format!("{count} with a violation"),
        };
        let verdict = self.overall_verdict();
        let mut summary =
            ResultSummary::verbatim(verdict, "", format!("{total}, {found}: {verdict}"));
        if self.not_valid.is_empty() {
            return summary;
        }
        let counts: Vec<String> =
            self.counts.iter().map(|(verdict, count)| format!("{count} {verdict}")).collect();
        let mut facts = vec![counts.join(", ")];
        for (verdict, seed, dir) in self.not_valid.iter().take(LISTED_MAX) {
            let dir = dir.as_ref().map_or_else(String::new, |path| path.display().to_string());
            facts.push(format!("{verdict:<13} seed {seed:<17} {}", escape_text(&dir)));
        }
        let more = self.not_valid.len().saturating_sub(LISTED_MAX);
        if more > 0 {
            facts.push(format!("and {more} more"));
        }
        summary.explanation = facts.into_iter().map(SummaryLine::verbatim).collect();
        summary
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::result_summary::SummaryLength;

    #[test]
    fn the_rate_counts_the_runs_that_proved_something() {
        let mut runs = VerdictTally::default();
        for verdict in [Verdict::Invalid; 9].into_iter().chain([Verdict::Valid, Verdict::Vacuous]) {
            runs.record_run(verdict, 1, None);
        }
        assert!(
            runs.summarize()
                .to_text(SummaryLength::Long)
                .starts_with("11 runs, 9 with a violation: invalid\n")
        );
        assert!(
            runs.describe_rate()
                .text
                .contains("9 of 10 conclusive runs (95 % confidence interval: 60 to 98 %)")
        );
    }

    #[test]
    fn runs_that_were_not_valid_are_named() {
        let mut runs = VerdictTally::default();
        runs.record_run(Verdict::Valid, 1, None);
        assert_eq!(runs.summarize().to_text(SummaryLength::Long), "1 run, no violation: valid\n");
        runs.record_run(Verdict::Vacuous, 2, Some(&RunDirectory::from_path("results/a-run")));
        let text = runs.summarize().to_text(SummaryLength::Long);
        assert!(text.starts_with("2 runs, no violation: vacuous\n"), "{text}");
        for expected in ["1 valid", "1 vacuous", "seed 2 ", "/a-run"] {
            assert!(text.contains(expected), "{expected}: {text}");
        }
    }
}
