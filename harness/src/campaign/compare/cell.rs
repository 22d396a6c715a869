//! Aggregates the runs of one setting under one fault profile: one cell of the comparison table.

use serde::Serialize;

use super::measured::{Measured, Proof};
use super::theory::Prediction;
use crate::statistics::wilson;

/// The minimum, median and maximum of one metric over several runs.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub(crate) struct Span {
    pub(crate) least: f64,
    pub(crate) median: f64,
    pub(crate) most: f64,
    #[serde(skip)]
    pub(crate) runs: usize,
}

impl Span {
    /// Summarises `values`, or returns `None` if there are none.
    pub(crate) fn of(mut figures: Vec<f64>) -> Option<Span> {
        figures.sort_by(f64::total_cmp);
        let (least, most) = (*figures.first()?, *figures.last()?);
        Some(Span { least, median: figures[figures.len() / 2], most, runs: figures.len() })
    }

    /// Returns whether this metric is significantly lower than `other`: the ranges are disjoint,
    /// and with this many runs that has a probability below 5 % by chance.
    pub(crate) fn is_below(&self, other: &Span) -> bool {
        let (own, all) = (self.runs as u32, (self.runs + other.runs) as u32);
        let orders: f64 = (0..own).map(|i| f64::from(all - i) / f64::from(i + 1)).product();
        self.most < other.least && 2.0 / orders < 0.05
    }
}

/// All runs of one setting under one fault profile.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Cell {
    pub(crate) setting: String,
    pub(crate) faults: String,
    pub(crate) theory: Prediction,
    pub(crate) runs: Vec<Measured>,
    /// The directory of a run with a violation, if there was one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) example: Option<String>,
    /// The reason for the first inconclusive run, if there was one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) trouble: Option<String>,
}

impl Cell {
    /// Returns the number of runs with a violation and the number of conclusive runs.
    pub(crate) fn violations(&self) -> (u32, u32) {
        let count = |wanted: Option<bool>| {
            u32::try_from(self.runs.iter().filter(|run| run.violated == wanted).count())
                .unwrap_or(u32::MAX)
        };
        let (broken, valid) = (count(Some(true)), count(Some(false)));
        (broken, broken + valid)
    }

    /// Returns the 95 % confidence interval of the share of runs with a violation.
    pub(crate) fn rate(&self) -> (f64, f64) {
        let (broken, all) = self.violations();
        wilson(broken, all)
    }

    /// Sums a per-run count over all runs.
    pub(crate) fn sum(&self, count: impl Fn(&Measured) -> u64) -> u64 {
        self.runs.iter().map(count).sum()
    }

    /// Returns the share of reads that were definitely stale, or `None` without reads.
    pub(crate) fn stale(&self) -> Option<f64> {
        let reads = self.sum(|run| run.staleness.reads);
        (reads > 0).then(|| self.sum(|run| run.staleness.stale_reads) as f64 / reads as f64)
    }

    /// Returns the number of values whose reads fit no write order, per 10,000 operations.
    pub(crate) fn per_ten_thousand(&self) -> Option<f64> {
        let operations = self.sum(|run| run.operations);
        let violations = self.sum(|run| run.staleness.violations);
        (operations > 0).then(|| violations as f64 * 1e4 / operations as f64)
    }

    /// Returns the witness with the fewest operations.
    pub(crate) fn witness(&self) -> Option<&Proof> {
        self.runs.iter().filter_map(|run| run.witness.as_ref()).min_by_key(|it| it.operations)
    }

    /// Returns the worst k-atomicity level of any run, or `None` if nothing was measured.
    pub(crate) fn k(&self) -> Option<&'static str> {
        const ORDER: [&str; 4] = ["none", "at least 3", "2", "1"];
        ORDER.into_iter().find(|k| self.runs.iter().any(|run| run.staleness.k == *k))
    }

    pub(crate) fn span(&self, figure: impl Fn(&Measured) -> Option<f64>) -> Option<Span> {
        Span::of(self.runs.iter().filter_map(figure).collect())
    }

    /// Returns whether a run had a violation although theory predicts linearizability.
    pub(crate) fn parts_from_theory(&self) -> bool {
        self.theory.linearizable == Some(true) && self.violations().0 > 0
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::campaign::compare::load::Tail;
    use crate::campaign::compare::measured::Staleness;
    use crate::campaign::compare::theory::tests::quorum;

    pub(crate) fn run(violated: Option<bool>, p50_ms: f64) -> Measured {
        let tail = |p50_ms: f64| {
            let mean_ms = p50_ms * 1.2;
            Some(Tail { p50_ms, p99_ms: p50_ms * 5.0, p999_ms: p50_ms * 9.0, mean_ms })
        };
        let is_broken = violated == Some(true);
        Measured {
            violated,
            witness: is_broken.then(|| Proof { operations: 3, sentence: "2 was lost".into() }),
            operations: 2_000,
            staleness: Staleness {
                reads: 1_000,
                stale_reads: if is_broken { 25 } else { 0 },
                violations: if is_broken { 26 } else { 0 },
                k: if is_broken { "2" } else { "1" },
                ..Staleness::default()
            },
            read: tail(p50_ms),
            write: tail(p50_ms * 2.0),
            served: Some(0.97),
            outage_ms: Some(300.0),
            ..Measured::default()
        }
    }

    /// Builds a cell with N=3, and R=W=2 if `is_linearizable`, otherwise R=W=1.
    pub(crate) fn cell(setting: &str, is_linearizable: bool, runs: Vec<Measured>) -> Cell {
        let quorums = if is_linearizable { 2 } else { 1 };
        Cell {
            setting: setting.into(),
            faults: "storm".into(),
            theory: quorum(3, quorums, quorums, true),
            runs,
            example: None,
            trouble: None,
        }
    }

    #[test]
    fn a_cell_counts_what_proved_something() {
        let runs = vec![run(Some(true), 1.0), run(Some(false), 3.0), run(None, 2.0)];
        let cell = cell("R=2", true, runs);
        assert_eq!(cell.violations(), (1, 2));
        assert!(cell.parts_from_theory());
        assert_eq!(cell.stale(), Some(25.0 / 3_000.0));
        assert_eq!((cell.k(), cell.per_ten_thousand()), (Some("2"), Some(26.0 * 1e4 / 6e3)));
        assert_eq!(cell.witness().map(|proof| proof.operations), Some(3));
        let span = cell.span(|run| run.read.map(|read| read.p50_ms)).unwrap();
        assert_eq!((span.least, span.median, span.most), (1.0, 2.0, 3.0));
    }

    #[test]
    fn few_runs_show_no_difference() {
        let span = |from: u32, count: u32| {
            Span::of((from..from + count).map(f64::from).collect()).expect("it has figures")
        };
        assert!(span(0, 4).is_below(&span(10, 4)), "2 in 70 by chance");
        assert!(!span(0, 3).is_below(&span(10, 3)), "2 in 20 by chance");
        assert!(!span(0, 20).is_below(&span(10, 20)), "they overlap");
    }
}
