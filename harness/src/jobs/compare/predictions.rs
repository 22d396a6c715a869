//! Pairs each measured metric with its theoretical prediction and flags significant deviations.

use serde::Serialize;
use squall_checker::sorting::LightSort as _;

use super::cell::ComparisonCell;
use super::theory::{
    k_staleness_bound, predict_availability, predict_median_latency_ms, predict_stale_read_fraction,
};
use crate::jobs::measure::trace_metrics::ReplicationDelays;
use crate::support::seed::generator;
use crate::support::statistics::wilson_interval;

/// A measured latency may be this many times higher or lower than predicted before it is flagged.
/// The prediction is rough: it assumes independent delays, and ignores that clients and nodes share
/// CPUs.
const LATENCY_TOLERANCE_FACTOR: f64 = 3.0;

/// Measured availability may exceed the prediction by this much before it is flagged. Some slack is
/// needed because sampling misses the exact start and end of a fault.
const AVAILABILITY_TOLERANCE: f64 = 0.05;

/// Whether a prediction is an upper bound or an estimate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum PredictionKind {
    /// The prediction is an upper bound.
    AtMost,
    /// The measurement should be close to the prediction, but may be higher or lower.
    About,
}

/// A measured metric and its predicted value.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct MetricComparison {
    pub(crate) what: &'static str,
    pub(crate) relation: PredictionKind,
    pub(crate) predicted: f64,
    pub(crate) measured: f64,
    /// Whether the measured value differs significantly from the predicted one.
    pub(crate) parts: bool,
}

/// The measured and the predicted share of stale reads, among the reads that start a given time
/// after a write.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub(crate) struct VisibilityPoint {
    pub(crate) from_ms: f64,
    pub(crate) measured: f64,
    /// The 95 % confidence interval of `measured`.
    pub(crate) interval: (f64, f64),
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) predicted: Option<f64>,
    #[serde(skip)]
    pub(crate) reads: u64,
}

/// Collects two kinds of samples from all runs in `cell`: the timing of each write, and the delay
/// of each message in milliseconds.
fn write_timings_and_message_delays(cell: &ComparisonCell) -> (Vec<ReplicationDelays>, Vec<f64>) {
    let all_metrics = || cell.timed_runs().map(|run| &run.details.traces);
    let writes = all_metrics().flat_map(|metrics| metrics.writes.iter().cloned()).collect();
    (writes, all_metrics().flat_map(|metrics| &metrics.messages_ms).copied().collect())
}

/// Returns how the fraction of stale reads changes with the time since the last write, both
/// measured and predicted. This is known as *t-visibility*.
pub(crate) fn stale_read_curve(cell: &ComparisonCell) -> Vec<VisibilityPoint> {
    let mut ranges: Vec<(f64, u64, u64)> = Vec::new();
    for range in cell.runs.iter().flat_map(|run| &run.staleness.visibility) {
        match ranges.iter_mut().find(|(from_ms, ..)| *from_ms == range.from_ms) {
            Some((_, reads, stale)) => {
                (*reads, *stale) = (*reads + range.reads, *stale + range.stale)
            }
            None => ranges.push((range.from_ms, range.reads, range.stale)),
        }
    }
    ranges.light_sort_by(|one, other| one.0.total_cmp(&other.0));
    let (writes, messages_ms) = write_timings_and_message_delays(cell);
    let mut rng = generator(1, "wars");
    let point = |(from_ms, reads, stale): (f64, u64, u64)| VisibilityPoint {
        from_ms,
        measured: stale as f64 / reads as f64,
        interval: confidence_interval(stale, reads),
        // Bucket bounds roughly double, so a bucket's midpoint is about 1.5 times its lower bound.
        predicted: predict_stale_read_fraction(
            cell.theory.waits,
            from_ms * 1.5,
            (&writes, &messages_ms),
            &mut rng,
        ),
        reads,
    };
    ranges.into_iter().map(point).collect()
}

fn confidence_interval(hits: u64, total: u64) -> (f64, f64) {
    let number = |count: u64| u32::try_from(count).unwrap_or(u32::MAX);
    let (from, to) = wilson_interval(number(hits), number(total));
    // Rounding can make the lower bound slightly positive even with no hits.
    (if hits == 0 { 0.0 } else { from }, to)
}

/// Pairs each metric measured in `cell` (the runs of one store setting and fault profile) with the
/// value that theory predicts. Metrics without a prediction are omitted.
pub(crate) fn compare_with_theory(cell: &ComparisonCell) -> Vec<MetricComparison> {
    let mut comparisons = Vec::new();
    if !cell.theory.has_model() {
        return comparisons;
    }
    let (n_violations, runs) = cell.count_violating_and_conclusive_runs();
    if cell.theory.linearizable == Some(true) && runs > 0 {
        let measured = f64::from(n_violations) / f64::from(runs);
        comparisons.push(MetricComparison {
            what: "runs that broke a promise",
            relation: PredictionKind::AtMost,
            predicted: 0.0,
            measured,
            parts: n_violations > 0,
        });
    }
    comparisons.extend(compare_staleness(cell));
    comparisons.extend(compare_latency(cell));
    comparisons.extend(compare_availability(cell));
    comparisons
}

fn compare_staleness(cell: &ComparisonCell) -> Vec<MetricComparison> {
    let reads = cell.sum_over_runs(|run| run.staleness.reads);
    let missed =
        |k: usize| cell.sum_over_runs(|run| run.staleness.missed.get(k - 1).copied().unwrap_or(0));
    if reads == 0 {
        return Vec::new();
    }
    let mut comparisons = Vec::new();
    if let Some(bound) = cell.theory.stale_at_most.filter(|_| cell.theory.fresh.is_some()) {
        // If the writers' quorums do not intersect, versions can repeat and the bound does not
        // hold.
        let bound = if bound == 0.0 && cell.theory.fresh == Some(false) { 1.0 } else { bound };
        let labels = ["stale reads, bound", "reads that missed two writes, bound"];
        for (k, what) in (1..).zip(labels) {
            let predicted = k_staleness_bound(bound, k);
            comparisons.push(MetricComparison {
                what,
                relation: PredictionKind::AtMost,
                predicted,
                measured: missed(k as usize) as f64 / reads as f64,
                parts: confidence_interval(missed(k as usize), reads).0 > predicted,
            });
        }
    }
    let curve = stale_read_curve(cell);
    let sum = |figure: fn(&VisibilityPoint) -> Option<f64>| -> Option<f64> {
        curve.iter().map(|point| Some(figure(point)? * point.reads as f64)).sum()
    };
    let counted: u64 = curve.iter().map(|point| point.reads).sum();
    let (predicted, measured) = (sum(|it| it.predicted), sum(|it| Some(it.measured)));
    if let Some((predicted, stale)) = predicted.zip(measured).filter(|_| counted > 0) {
        let predicted = predicted / counted as f64;
        comparisons.push(MetricComparison {
            what: "stale reads, by measured delays",
            // An upper bound, because the model ignores later writes and repairs, which also update
            // replicas.
            relation: PredictionKind::AtMost,
            predicted,
            measured: stale / counted as f64,
            parts: had_full_replica_uptime(cell)
                && confidence_interval(stale.round() as u64, counted).0 > predicted + 0.01,
        });
    }
    comparisons
}

/// Returns whether the replicas were reachable practically all the time (over 99.9 %) in every run.
/// Predictions from message delays are valid only then.
fn had_full_replica_uptime(cell: &ComparisonCell) -> bool {
    cell.runs.iter().all(|run| run.uptime.is_none_or(|uptime| uptime.replica > 0.999))
}

fn compare_latency(cell: &ComparisonCell) -> Vec<MetricComparison> {
    let (writes, messages_ms) = write_timings_and_message_delays(cell);
    let writes_ms: Vec<f64> = writes.into_iter().flat_map(|write| write.durable_ms).collect();
    let write_backs =
        cell.metric_range(|run| Some(run.details.traces.write_backs)).map_or(0.0, |it| it.median);
    let delays = (&writes_ms[..], &messages_ms[..]);
    let mut rng = generator(1, "latency");
    let (read, write) = predict_median_latency_ms(cell.theory.waits, delays, write_backs, &mut rng);
    let read = read.zip(cell.metric_range(|run| run.read.map(|tail| tail.p50_ms)));
    let write = write.zip(cell.metric_range(|run| run.write.map(|tail| tail.p50_ms)));
    let pairs = [("read p50, ms", read), ("write p50, ms", write)];
    let compare = |(what, (predicted, span)): (_, (f64, super::MetricRange))| MetricComparison {
        what,
        relation: PredictionKind::About,
        predicted,
        measured: span.median,
        parts: had_full_replica_uptime(cell)
            && (span.least > predicted * LATENCY_TOLERANCE_FACTOR
                || span.most * LATENCY_TOLERANCE_FACTOR < predicted),
    };
    pairs.into_iter().filter_map(|(what, pair)| Some(compare((what, pair?)))).collect()
}

fn compare_availability(cell: &ComparisonCell) -> Vec<MetricComparison> {
    let mean = |figure: fn(&crate::jobs::measure::RunMeasurements) -> Option<f64>| {
        let all: Vec<f64> = cell.timed_runs().filter_map(figure).collect();
        (!all.is_empty()).then(|| all.iter().sum::<f64>() / all.len() as f64)
    };
    let coordinator = mean(|run| run.uptime.map(|uptime| uptime.coordinator));
    let replica = mean(|run| run.uptime.map(|uptime| uptime.replica));
    let Some((coordinator, replica)) = coordinator.zip(replica) else { return Vec::new() };
    let (reads, writes) = predict_availability(cell.theory.waits, coordinator, replica);
    let pairs = [
        ("reads served", reads, mean(|run| run.served_reads)),
        ("writes served", writes, mean(|run| run.served_writes)),
    ];
    let compare = |(what, predicted, measured): (_, f64, Option<f64>)| {
        let measured = measured?;
        let parts = measured > predicted + AVAILABILITY_TOLERANCE;
        Some(MetricComparison {
            what,
            relation: PredictionKind::AtMost,
            predicted,
            measured,
            parts,
        })
    };
    pairs.into_iter().filter_map(compare).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::compare::cell::tests::{sample_cell, sample_run};
    use crate::jobs::measure::StaleReadBucket;

    fn deviating_metrics(cell: &ComparisonCell) -> Vec<&'static str> {
        compare_with_theory(cell).into_iter().filter(|it| it.parts).map(|it| it.what).collect()
    }

    #[test]
    fn a_violation_where_theory_allows_none_is_marked() {
        let broken = || vec![sample_run(Some(true), 1.0), sample_run(Some(false), 1.0)];
        let mut sound = sample_cell("R=2 W=2", true, broken());
        sound.runs[0].staleness.missed = vec![25];
        assert_eq!(deviating_metrics(&sound), ["runs that broke a promise", "stale reads, bound"]);
        assert_eq!(deviating_metrics(&sample_cell("R=1 W=1", false, broken())), [""; 0]);
    }

    #[test]
    fn estimates_are_marked_when_they_are_far_off() {
        let mut weak = sample_cell("R=1 W=1", false, vec![sample_run(Some(true), 4.0)]);
        let run = &mut weak.runs[0];
        let write = ReplicationDelays { durable_ms: vec![1.0, 9.0, 9.0], acknowledged_ms: 2.0 };
        (run.details.traces.writes, run.details.traces.messages_ms) = (vec![write], vec![1.0, 1.1]);
        run.staleness.visibility = vec![StaleReadBucket { from_ms: 0.0, reads: 1_000, stale: 400 }];
        run.staleness.missed = vec![400];
        assert_eq!(deviating_metrics(&weak), [""; 0], "{:?}", compare_with_theory(&weak));
        first_run(&mut weak).details.traces.messages_ms = vec![100.0];
        // With such slow messages, every replica has the write before a read arrives.
        assert_eq!(
            deviating_metrics(&weak),
            ["stale reads, by measured delays", "read p50, ms", "write p50, ms"]
        );
    }

    fn first_run(cell: &mut ComparisonCell) -> &mut crate::jobs::measure::RunMeasurements {
        &mut cell.runs[0]
    }
}
