//! The columns of the tables that have one row per configuration and fault profile.

use std::collections::BTreeSet;

use super::table::{CellColumn, MISSING};
use crate::jobs::compare::declared::had_failover;
use crate::jobs::compare::{ComparisonCell, MetricRange};
use crate::jobs::measure::RunMeasurements;
use crate::support::console::formatting::{format_percent_with_decimals, plural};

const FAILED: CellColumn = ("failed", "conclusive runs with a violation", |cell| {
    share_of_runs(cell, cell.count_violating_and_conclusive_runs().0.into())
});

/// The guarantees and anomalies of a cluster file's settings.
pub(super) const SAFETY_COLUMNS: [CellColumn; 6] = [
    ("promises", "", |cell| {
        let mut seen = BTreeSet::new();
        let words = cell.combination.iter().flat_map(|it| it.promises.values());
        let words: Vec<&str> =
            words.map(String::as_str).filter(|word| seen.insert(*word)).collect();
        if cell.is_claimed() { words.join("/") } else { MISSING.into() }
    }),
    FAILED,
    ("anomalies", "runs with a violation, or with an anomaly that the promise allows", |cell| {
        share_of_runs(cell, n_anomalous_runs(cell))
    }),
    ("lost", "acknowledged writes that the final reads missed, in all runs", |cell| {
        format_count(&[cell], |run| run.staleness.lost_writes)
    }),
    ("stale", "reads that missed an acknowledged write, in all runs", |cell| {
        format_count(&[cell], |run| run.staleness.stale_reads)
    }),
    (
        "failover",
        "runs with a new leader (without leaders: with a node down or a link cut)",
        |cell| share_of_runs(cell, n_failover_runs(cell)),
    ),
];

pub(super) const THEORY_COLUMNS: [CellColumn; 3] = [
    FAILED,
    ("theory", "whether linearizability is expected", |cell| match cell.theory.linearizable {
        Some(true) => "holds".into(),
        Some(false) => "may fail".into(),
        None => MISSING.into(),
    }),
    ("stale", "share of reads that definitely missed a newer write", |cell| {
        format_percent(cell.stale_read_share(), 2)
    }),
];

pub(super) const LATENCY_COLUMNS: [CellColumn; 5] = [
    (
        "read",
        "p50 latency in ms (median over the runs), followed by the p99; `write` likewise",
        |cell| format_median(cell, |run| run.read.map(|it| it.p50_ms)),
    ),
    ("p99", "", |cell| format_median(cell, |run| run.read.map(|it| it.p99_ms))),
    ("write", "", |cell| format_median(cell, |run| run.write.map(|it| it.p50_ms))),
    ("p99", "", |cell| format_median(cell, |run| run.write.map(|it| it.p99_ms))),
    (
        "served",
        "share of the operations that got an answer, without those that a replica refuses by design; \
         under faults, those that blocked clients could not send count as not served",
        |cell| {
            let mark = if cell.unreached_rate().is_some() { "*" } else { "" };
            mark.to_owned() + &format_percent(median(cell, |run| run.answered), 0)
        },
    ),
];

pub(super) const VIOLATION_COLUMNS: [CellColumn; 7] = [
    ("per 10k", "values whose reads fit no order of the writes, per 10 000 operations", |cell| {
        format_number(cell.violations_per_10k_ops())
    }),
    ("k-atomic", "reads return one of the last k values", |cell| match cell.worst_k_atomicity() {
        Some("at least 3") => "3+".into(),
        k => k.unwrap_or(MISSING).into(),
    }),
    ("Δ ms", "staleness in ms", |cell| format_median(cell, |run| Some(run.staleness.delta_ms))),
    ("lost", "acknowledged writes that the final reads still missed", |cell| {
        cell.lost_writes().to_string()
    }),
    ("own write", "read-your-writes violations", |cell| {
        cell.sum_over_runs(|run| run.staleness.read_your_writes).to_string()
    }),
    ("went back", "monotonic-reads violations", |cell| {
        cell.sum_over_runs(|run| run.staleness.monotonic_reads).to_string()
    }),
    ("example", "size of the smallest counterexample", |cell| {
        cell.smallest_witness().map_or_else(|| MISSING.into(), |it| plural(it.operations, "op"))
    }),
];

pub(super) const OUTAGE_COLUMNS: [CellColumn; 4] = [
    ("read outage", "longest time without a response, in ms", |cell| {
        format_median(cell, |run| run.read_outage_ms)
    }),
    ("available", "share of the time without an outage", |cell| {
        format_percent(median(cell, |run| run.read_availability), 1)
    }),
    ("write outage", "", |cell| format_median(cell, |run| run.write_outage_ms)),
    ("available", "", |cell| format_percent(median(cell, |run| run.write_availability), 1)),
];

pub(super) const OVERHEAD_COLUMNS: [CellColumn; 6] = [
    ("first ok", "ms from the start of a fault to the next successful operation", |cell| {
        format_median(cell, |run| run.outage_ms)
    }),
    ("healed", "ms from the end of a fault to the next successful operation", |cell| {
        format_median(cell, |run| run.after_heal_ms)
    }),
    ("in sync", "ms from the end of the last fault until all replicas converged", |cell| {
        format_median(cell, |run| run.converged_ms)
    }),
    ("killed", "most nodes that the injected faults held down at the same time", |cell| {
        let most = cell.timed_runs().map(|run| run.crashed).max().filter(|most| *most > 0);
        most.map_or_else(|| MISSING.into(), |most| most.to_string())
    }),
    ("messages/op", "", |cell| format_median(cell, |run| run.messages_per_operation)),
    ("fsyncs/op", "", |cell| format_median(cell, |run| run.fsyncs_per_operation)),
];

pub(super) fn n_anomalous_runs(cell: &ComparisonCell) -> u64 {
    cell.sum_over_runs(|run| (run.violated.is_some() && run.anomaly.is_some()).into())
}

pub(super) fn n_failover_runs(cell: &ComparisonCell) -> u64 {
    cell.sum_over_runs(|run| (run.violated.is_some() && had_failover(cell, run)).into())
}

/// Formats a number of runs out of the conclusive ones.
fn share_of_runs(cell: &ComparisonCell, count: u64) -> String {
    match cell.n_conclusive_runs() {
        0 => MISSING.into(),
        all => format!("{count} of {all}"),
    }
}

/// Formats the sum of a count that exists only for registers and sets. Without a conclusive run, a
/// count of 0 means nothing.
pub(super) fn format_count(
    cells: &[&ComparisonCell],
    count: fn(&RunMeasurements) -> u64,
) -> String {
    let is_counted = |cell: &&&ComparisonCell| {
        let has_workload = cell
            .combination
            .as_ref()
            .is_none_or(|it| it.promises.keys().any(|it| it == "register" || it == "set"));
        has_workload
            && cell.stale_read_share().is_some()
            && (cell.n_conclusive_runs() > 0 || cell.sum_over_runs(count) > 0)
    };
    let sums = cells.iter().filter(is_counted).map(|cell| cell.sum_over_runs(count));
    sums.reduce(|one, other| one + other).map_or_else(|| MISSING.into(), |sum| sum.to_string())
}

fn median(cell: &ComparisonCell, metric: fn(&RunMeasurements) -> Option<f64>) -> Option<f64> {
    cell.metric_range(metric).map(|range: MetricRange| range.median)
}

fn format_median(cell: &ComparisonCell, metric: fn(&RunMeasurements) -> Option<f64>) -> String {
    format_number(median(cell, metric))
}

pub(super) fn format_percent(share: Option<f64>, digits: usize) -> String {
    share.map_or_else(|| MISSING.into(), |share| format_percent_with_decimals(share, digits))
}

pub(super) fn format_number(value: Option<f64>) -> String {
    match value {
        Some(value) if value.is_infinite() => "never".into(),
        Some(value) if value >= 1_000.0 => format!("{value:.0}"),
        Some(value) => format!("{value:.1}"),
        None => MISSING.into(),
    }
}
