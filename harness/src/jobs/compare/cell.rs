//! Aggregates the runs of one setting under one fault profile: one cell of the comparison table.

use serde::Serialize;

use super::combinations::SettingCombination;
use super::theory::PredictedGuarantees;
use crate::jobs::AssertionCounts;
use crate::jobs::measure::load::RequestRate;
use crate::jobs::measure::{RunMeasurements, SavedWitnessSummary};
use crate::plan::options::run_options::RunOptions;
use crate::plan::schedule::episode::EPISODES;
use crate::support::statistics::wilson_interval;

/// The minimum, median and maximum of one metric over several runs.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub(crate) struct MetricRange {
    pub(crate) least: f64,
    pub(crate) median: f64,
    pub(crate) most: f64,
    #[serde(skip)]
    pub(crate) runs: usize,
}

impl MetricRange {
    /// Summarises `values`, or returns `None` if there are none.
    pub(crate) fn from_values(mut values: Vec<f64>) -> Option<MetricRange> {
        values.sort_by(f64::total_cmp);
        let (least, most) = (*values.first()?, *values.last()?);
        Some(MetricRange { least, median: values[values.len() / 2], most, runs: values.len() })
    }

    /// Returns whether this metric is significantly lower than `other`.
    ///
    /// All its values must be below all of `other`'s. There must also be enough runs that such a
    /// separation has less than a 5 % probability by chance.
    pub(crate) fn is_significantly_below(&self, other: &MetricRange) -> bool {
        let (own, all) = (self.runs as u32, (self.runs + other.runs) as u32);
        let orders: f64 = (0..own).map(|i| f64::from(all - i) / f64::from(i + 1)).product();
        self.most < other.least && 2.0 / orders < 0.05
    }
}

/// One cell of the `squall compare` table: the runs of one system configuration under one fault
/// profile.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct ComparisonCell {
    pub(crate) setting: String,
    pub(crate) faults: String,
    /// Set in the row of power failures that a comparison adds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) power: Option<PowerClaim>,
    /// The options of the first run.
    #[serde(skip)]
    pub(super) options: RunOptions,
    pub(crate) theory: PredictedGuarantees,
    /// Set in a comparison of the `[settings]` of cluster files.
    #[serde(flatten)]
    pub(crate) combination: Option<SettingCombination>,
    pub(crate) runs: Vec<RunMeasurements>,
    /// The directory of a run with a violation, if there was one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) example: Option<String>,
    /// The reason why a run gave no verdict. Only the first such reason is kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) trouble: Option<String>,
}

/// Whether a store claims to survive power failures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum PowerClaim {
    Claimed,
    /// What happens in the row is shown, but is no violation.
    Unclaimed,
}

/// Splits the table into the rows of each configuration.
pub(super) fn by_configuration(
    cells: &[ComparisonCell],
) -> impl Iterator<Item = &[ComparisonCell]> + Clone {
    cells.chunk_by(|one, other| one.setting == other.setting)
}

impl ComparisonCell {
    /// Returns the name of the row's faults in reports.
    pub(super) fn faults_label(&self) -> &str {
        if self.power.is_some() { "power" } else { &self.faults }
    }

    /// Returns whether the store must keep its guarantee under the faults of this row.
    pub(super) fn is_claimed(&self) -> bool {
        self.power != Some(PowerClaim::Unclaimed)
    }

    /// Returns the lost writes. The row of power failures counts only those that they may have lost.
    pub(super) fn lost_writes(&self) -> u64 {
        let others =
            self.sum_over_runs(|run| if self.power.is_some() { run.lost_without_fault } else { 0 });
        self.sum_over_runs(|run| run.staleness.lost_writes).saturating_sub(others)
    }

    /// Returns how often each assertion was reached and failed in the runs of this cell.
    pub(super) fn assertion_counts(&self) -> Vec<AssertionCounts> {
        AssertionCounts::from_outcomes(self.runs.iter().flat_map(|run| &run.assertions))
    }

    pub(super) fn n_conclusive_runs(&self) -> u32 {
        self.count_violating_and_conclusive_runs().1
    }

    /// Returns the runs whose latencies and outages count.
    pub(super) fn timed_runs(&self) -> impl Iterator<Item = &RunMeasurements> {
        self.runs.iter().filter(|run| !run.untimed)
    }

    /// Returns the name for charts. If it is long, it has only the values of the settings.
    pub(super) fn short_name(&self) -> String {
        const CHARS_MAX: usize = 28;
        let combination = self.combination.iter().filter(|_| self.setting.len() > CHARS_MAX);
        let names = combination.flat_map(|it| it.settings.keys());
        let shorten = |text: String, name| text.replacen(&format!(" {name}="), " / ", 1);
        let text = names.fold(format!(" {}", self.setting), shorten);
        text.trim_start().trim_start_matches("/ ").to_owned()
    }

    /// Returns whether a run had a violation, or an anomaly that its guarantee allows.
    pub(super) fn has_anomaly(&self) -> bool {
        self.runs.iter().any(|run| run.violated == Some(true) || run.anomaly.is_some())
    }

    /// Returns the number of runs with a violation and the number of conclusive runs.
    pub(crate) fn count_violating_and_conclusive_runs(&self) -> (u32, u32) {
        let count = |violated: Option<bool>| {
            u32::try_from(self.runs.iter().filter(|run| run.violated == violated).count())
                .unwrap_or(u32::MAX)
        };
        let (n_invalid, valid) = (count(Some(true)), count(Some(false)));
        (n_invalid, n_invalid + valid)
    }

    /// Returns the 95 % confidence interval of the share of runs with a violation.
    pub(crate) fn violation_rate_interval(&self) -> (f64, f64) {
        let (n_invalid, all) = self.count_violating_and_conclusive_runs();
        wilson_interval(n_invalid, all)
    }

    /// Sums a per-run count over all runs.
    pub(crate) fn sum_over_runs(&self, count: impl Fn(&RunMeasurements) -> u64) -> u64 {
        self.runs.iter().map(count).sum()
    }

    /// Returns the share of reads that were definitely stale, or `None` without reads.
    pub(crate) fn stale_read_share(&self) -> Option<f64> {
        let reads = self.sum_over_runs(|run| run.staleness.reads);
        (reads > 0)
            .then(|| self.sum_over_runs(|run| run.staleness.stale_reads) as f64 / reads as f64)
    }

    /// Returns the number of consistency violations per 10,000 operations. A written value counts
    /// as one violation if no order of the writes can explain the reads that returned it.
    pub(crate) fn violations_per_10k_ops(&self) -> Option<f64> {
        let operations = self.sum_over_runs(|run| run.operations);
        let violations = self.sum_over_runs(|run| run.staleness.violations);
        (operations > 0).then(|| violations as f64 * 1e4 / operations as f64)
    }

    /// Returns the witness with the fewest operations.
    pub(crate) fn smallest_witness(&self) -> Option<&SavedWitnessSummary> {
        self.runs.iter().filter_map(|run| run.witness.as_ref()).min_by_key(|it| it.operations)
    }

    /// Returns the worst k-atomicity of any run, where k means that reads return one of the k
    /// latest writes.
    ///
    /// The result is `"1"` (linearizable), `"2"`, `"at least 3"` or `"none"` (no k suffices), or
    /// `None` if nothing was measured.
    pub(crate) fn worst_k_atomicity(&self) -> Option<&'static str> {
        const ORDER: [&str; 4] = ["none", "at least 3", "2", "1"];
        ORDER.into_iter().find(|k| self.runs.iter().any(|run| run.staleness.k == *k))
    }

    /// Returns the range of a metric over the runs that had the machine to themselves.
    pub(crate) fn metric_range(
        &self,
        metric: impl Fn(&RunMeasurements) -> Option<f64>,
    ) -> Option<MetricRange> {
        MetricRange::from_values(self.timed_runs().filter_map(metric).collect())
    }

    /// Returns the requested and the median actual rate, if the clients fell well short of the
    /// requested one even without faults.
    pub(crate) fn unreached_rate(&self) -> Option<RequestRate> {
        const SHARE_MIN: f64 = 0.8;
        // Episodes begin too early to tell: the clients are still connecting.
        if self.faults == EPISODES {
            return None;
        }
        let requested = self.runs.iter().find_map(|run| run.rate_without_faults)?.requested;
        let sent = self.metric_range(|run| Some(run.rate_without_faults?.sent))?.median;
        (sent < SHARE_MIN * requested as f64).then_some(RequestRate { requested, sent })
    }

    /// Returns whether a run found a violation in a configuration that should be linearizable.
    pub(crate) fn violates_predicted_linearizability(&self) -> bool {
        self.theory.linearizable == Some(true) && self.count_violating_and_conclusive_runs().0 > 0
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::jobs::compare::theory::tests::quorum_prediction;
    use crate::jobs::measure::StalenessMetrics;
    use crate::jobs::measure::load::LatencySummary;

    pub(crate) fn sample_run(violated: Option<bool>, p50_ms: f64) -> RunMeasurements {
        let tail = |p50_ms: f64| {
            let mean_ms = p50_ms * 1.2;
            Some(LatencySummary { p50_ms, p99_ms: p50_ms * 5.0, p999_ms: p50_ms * 9.0, mean_ms })
        };
        let is_broken = violated == Some(true);
        RunMeasurements {
            violated,
            witness: is_broken
                .then(|| SavedWitnessSummary { operations: 3, sentence: "2 was lost".into() }),
            operations: 2_000,
            staleness: StalenessMetrics {
                reads: 1_000,
                stale_reads: if is_broken { 25 } else { 0 },
                violations: if is_broken { 26 } else { 0 },
                k: if is_broken { "2" } else { "1" }.into(),
                ..StalenessMetrics::default()
            },
            read: tail(p50_ms),
            write: tail(p50_ms * 2.0),
            served: Some(0.97),
            answered: Some(0.97),
            effective_faults: [("kill".into(), 1)].into(),
            outage_ms: Some(300.0),
            ..RunMeasurements::default()
        }
    }

    /// Builds a cell with N=3, and R=W=2 if `is_linearizable`, otherwise R=W=1.
    pub(crate) fn sample_cell(
        setting: &str,
        is_linearizable: bool,
        runs: Vec<RunMeasurements>,
    ) -> ComparisonCell {
        let quorums = if is_linearizable { 2 } else { 1 };
        ComparisonCell {
            setting: setting.into(),
            faults: "storm".into(),
            power: None,
            options: RunOptions::default(),
            theory: quorum_prediction(3, quorums, quorums, true),
            runs,
            combination: None,
            example: None,
            trouble: None,
        }
    }

    #[test]
    fn a_cell_counts_only_conclusive_runs() {
        let runs =
            vec![sample_run(Some(true), 1.0), sample_run(Some(false), 3.0), sample_run(None, 2.0)];
        let cell = sample_cell("R=2", true, runs);
        assert_eq!(cell.count_violating_and_conclusive_runs(), (1, 2));
        assert!(cell.violates_predicted_linearizability());
        assert_eq!(cell.stale_read_share(), Some(25.0 / 3_000.0));
        assert_eq!(
            (cell.worst_k_atomicity(), cell.violations_per_10k_ops()),
            (Some("2"), Some(26.0 * 1e4 / 6e3))
        );
        assert_eq!(cell.smallest_witness().map(|proof| proof.operations), Some(3));
        let span = cell.metric_range(|run| run.read.map(|read| read.p50_ms)).unwrap();
        assert_eq!((span.least, span.median, span.most), (1.0, 2.0, 3.0));
    }

    #[test]
    fn few_runs_show_no_difference() {
        let span = |from: u32, count: u32| {
            MetricRange::from_values((from..from + count).map(f64::from).collect())
                .expect("it has figures")
        };
        assert!(span(0, 4).is_significantly_below(&span(10, 4)), "2 in 70 by chance");
        assert!(!span(0, 3).is_significantly_below(&span(10, 3)), "2 in 20 by chance");
        assert!(!span(0, 20).is_significantly_below(&span(10, 20)), "they overlap");
    }
}
