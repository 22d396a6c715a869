//! Computes latency percentiles per operation kind and phase, using HDR histograms.

use std::collections::BTreeMap;

use hdrhistogram::Histogram;
use serde::Serialize;
use squall_checker::history::History;
use squall_checker::history::mark::RunPhase;
use squall_checker::history::operation::{Operation, Outcome};

use super::OutcomeCounts;

/// Maximum number of rows in the latency table. A real run needs about ten. The limit bounds
/// memory: a history file can contain many operation names, and each row's histogram can take 350
/// kB.
const ROWS_MAX: usize = 200;

/// Name of the row that collects all remaining operations once there are [`ROWS_MAX`] rows.
const OVERFLOW_ROW_NAME: &str = "other";

/// Statistics for the operations of one kind invoked in one phase. Latencies cover only successful
/// operations and are accurate to 0.1 %.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct LatencyRow {
    /// The operation kind, such as `read`.
    pub f: String,
    /// Name of the phase of the run in which the operations were invoked; `all` if the history has
    /// no phases.
    pub phase: String,
    /// Number of operations with each outcome.
    pub outcomes: OutcomeCounts,
    /// Median latency.
    pub p50_us: u64,
    /// 95th percentile of the latency.
    pub p95_us: u64,
    /// 99th percentile of the latency.
    pub p99_us: u64,
    /// 99.9th percentile of the latency.
    pub p999_us: u64,
    /// Maximum latency.
    pub max_us: u64,
}

/// Builds the latency table. It has a row for each kind of operation in each phase of the run,
/// sorted by kind and then by time. Empty rows are left out.
///
/// `phases` holds the start time of each phase, in chronological order.
pub(super) fn latency_rows(history: &History, phases: &[(u64, RunPhase)]) -> Vec<LatencyRow> {
    let mut cells: BTreeMap<(&str, usize), LatencyAccumulator> = BTreeMap::new();
    for operation in &history.operations {
        // Phase 0 is the time before the first phase.
        let phase = phases.partition_point(|(began_ns, _)| *began_ns <= operation.invoked_ns);
        let key = (history.function(operation), phase);
        let key = if cells.len() < ROWS_MAX || cells.contains_key(&key) {
            key
        } else {
            (OVERFLOW_ROW_NAME, 0)
        };
        cells.entry(key).or_default().add(operation);
    }
    let name = |phase: usize| match phase.checked_sub(1) {
        Some(key) => phases[key].1.name().to_owned(),
        None if phases.is_empty() => "all".into(),
        None => "before".into(),
    };
    cells.into_iter().map(|((f, phase), cell)| cell.into_row(f.to_owned(), name(phase))).collect()
}

#[derive(Default)]
struct LatencyAccumulator {
    outcomes: OutcomeCounts,
    /// Latencies of the successful operations. The histogram is large, so it is allocated only on
    /// the first success.
    latency_us: Option<Histogram<u64>>,
}

impl LatencyAccumulator {
    fn add(&mut self, operation: &Operation) {
        self.outcomes.add(operation.outcome);
        if let (Outcome::Ok, Some(returned_ns)) = (operation.outcome, operation.returned_ns()) {
            let histogram = self.latency_us.get_or_insert_with(|| {
                Histogram::new(3).expect("a histogram allows up to five significant digits")
            });
            let latency_us = returned_ns.saturating_sub(operation.invoked_ns) / 1_000;
            histogram
                .record(latency_us)
                .expect("a histogram without a bound grows to hold any time");
        }
    }

    fn into_row(self, f: String, phase: String) -> LatencyRow {
        let at = |quantile: f64| {
            self.latency_us.as_ref().map_or(0, |histogram| histogram.value_at_quantile(quantile))
        };
        LatencyRow {
            f,
            phase,
            outcomes: self.outcomes,
            p50_us: at(0.5),
            p95_us: at(0.95),
            p99_us: at(0.99),
            p999_us: at(0.999),
            max_us: at(1.0),
        }
    }
}
