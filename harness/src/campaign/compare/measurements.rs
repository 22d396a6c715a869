//! Computes the metrics of one run from its verdict, history and node traces.

use std::fs::{self, File};
use std::path::Path;

use serde::{Deserialize, Serialize};
use squall_checker::check::timeline::Timeline;
use squall_checker::history::History;
use squall_checker::staleness::{
    KAtomicity, KeyRegisters, atomicity, client_of, delta_gamma, session_violations, stale_reads,
};
use squall_checker::verdict::Verdict;

use super::load::{AvailabilityWindow, NodeUptime, ScheduledLoad, SuccessCount};
use super::trace_metrics::TraceMetrics;
use crate::campaign::compare::load::CorrectedLatency;
use crate::codec;
use crate::report::debug_build;
use crate::report::outages::{OutageStats, Outages};
use crate::report::stats::{FirstSuccess, RunStats};
use crate::results::saved_verdict::{SavedFinding, read_last_error};
use crate::results::{self, LATEST, RunDirectory};

/// The metrics of one run. Times are in milliseconds, and infinite if the event never happened.
#[derive(Debug, Clone, PartialEq, Default, Serialize)]
pub(crate) struct RunMeasurements {
    /// Whether the run had a violation; `None` if it was inconclusive.
    pub(crate) violated: Option<bool>,
    /// The run directory, if all runs are kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) folder: Option<String>,
    /// The reason why the run was inconclusive, if it was.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<String>,
    /// The last output of a node that failed to become ready before any fault.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) unstarted: Option<String>,
    /// The witness of the violation, if there was one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) witness: Option<MeasuredWitness>,
    pub(crate) operations: u64,
    /// Whether the run used an unoptimised build.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) debug_build: bool,
    #[serde(flatten)]
    pub(crate) staleness: StalenessMetrics,
    /// Latency of successful reads in the fault phase.
    pub(crate) read: Option<CorrectedLatency>,
    pub(crate) write: Option<CorrectedLatency>,
    /// Successful operations per second in the fault phase.
    pub(crate) per_second: Option<f64>,
    /// Share of the operations scheduled in the fault phase that succeeded.
    pub(crate) served: Option<f64>,
    pub(crate) served_reads: Option<f64>,
    pub(crate) served_writes: Option<f64>,
    /// Success counts per phase and per side of a fault.
    pub(crate) shares: Vec<SuccessCount>,
    /// The longest time from a fault's start to the next success of any client. `after_heal_ms`
    /// measures from the heal.
    pub(crate) outage_ms: Option<f64>,
    pub(crate) after_heal_ms: Option<f64>,
    /// The longest time without a response to any read.
    pub(crate) read_outage_ms: Option<f64>,
    pub(crate) write_outage_ms: Option<f64>,
    /// Share of the time without a read outage.
    pub(crate) read_availability: Option<f64>,
    pub(crate) write_availability: Option<f64>,
    /// Number of planned faults that were not injected.
    pub(crate) skipped: u64,
    /// The largest number of nodes that were down at the same time.
    pub(crate) crashed: u64,
    /// Time from the last heal until all replicas held every earlier write.
    pub(crate) converged_ms: Option<f64>,
    pub(crate) messages_per_operation: Option<f64>,
    pub(crate) fsyncs_per_operation: Option<f64>,
    pub(crate) uptime: Option<NodeUptime>,
    /// Availability in equal windows of the fault phase, for the HTML report.
    #[serde(skip)]
    pub(crate) over_time: Vec<AvailabilityWindow>,
    #[serde(skip)]
    pub(crate) inside: TraceMetrics,
}

impl RunMeasurements {
    /// Returns the longer of the read outage and the write outage.
    pub(crate) fn worst_outage_ms(&self) -> Option<f64> {
        self.read_outage_ms.into_iter().chain(self.write_outage_ms).reduce(f64::max)
    }
}

/// The size and description of a violation's smallest witness.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MeasuredWitness {
    #[serde(rename = "n_operations")]
    pub(crate) operations: u64,
    pub(crate) sentence: String,
}

/// Metrics of how far a run's registers were from linearizable.
#[derive(Debug, Clone, PartialEq, Default, Serialize)]
pub(crate) struct StalenessMetrics {
    /// Number of values whose reads fit no order of the writes.
    pub(crate) violations: u64,
    pub(crate) reads: u64,
    pub(crate) stale_reads: u64,
    /// Element k − 1 is the number of reads that missed at least k newer writes.
    pub(crate) missed: Vec<u64>,
    /// Histogram of reads by the time since the newest write was acknowledged.
    pub(crate) visibility: Vec<StaleReadBucket>,
    /// Number of acknowledged writes that were never read, although older values were.
    pub(crate) lost_writes: u64,
    /// Number of reads of a value that had not been written yet.
    pub(crate) impossible_reads: u64,
    /// The k-atomicity level: `1`, `2`, `at least 3` or `none`.
    pub(crate) k: &'static str,
    /// Δ-atomicity: how much earlier reads must start for the history to be linearizable.
    /// `gamma_ms` (Γ) is the same for stretching all operations.
    pub(crate) delta_ms: f64,
    pub(crate) gamma_ms: f64,
    /// Number of reads that violated read-your-writes. The next fields count the other session
    /// guarantees.
    pub(crate) read_your_writes: u64,
    pub(crate) monotonic_reads: u64,
    pub(crate) monotonic_writes: u64,
    pub(crate) writes_follow_reads: u64,
}

/// A histogram bucket of reads that began at least `from_ms` after a write was acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub(crate) struct StaleReadBucket {
    pub(crate) from_ms: f64,
    pub(crate) reads: u64,
    pub(crate) stale: u64,
}

impl StalenessMetrics {
    fn from_history(history: &History) -> StalenessMetrics {
        let registers = KeyRegisters::new(history);
        let (reads, gaps) = (stale_reads(&registers), delta_gamma(&registers));
        let sessions = session_violations(&registers, client_of(history));
        let largest = |gaps: &[u64]| gaps.last().map_or(0.0, |gap_ns| ns_to_ms(*gap_ns));
        let impossible_reads = registers.impossible_reads();
        let buckets = reads.visibility.iter().map(|range| StaleReadBucket {
            from_ms: ns_to_ms(range.from_ns),
            reads: range.reads,
            stale: range.stale,
        });
        StalenessMetrics {
            violations: gaps.gamma_ns.len() as u64 + gaps.lost_writes + impossible_reads,
            reads: reads.all,
            stale_reads: reads.stale,
            missed: reads.missed,
            visibility: buckets.collect(),
            lost_writes: gaps.lost_writes,
            impossible_reads,
            k: match atomicity(&registers) {
                KAtomicity::One => "1",
                KAtomicity::Two => "2",
                KAtomicity::AtLeastThree(_) => "at least 3",
                _ => "none",
            },
            delta_ms: largest(&gaps.delta_ns),
            gamma_ms: largest(&gaps.gamma_ns),
            read_your_writes: sessions.read_your_writes,
            monotonic_reads: sessions.monotonic_reads,
            monotonic_writes: sessions.monotonic_writes,
            writes_follow_reads: sessions.writes_follow_reads,
        }
    }
}

/// The fields of `verdict.json` that a comparison needs.
#[derive(Deserialize)]
struct VerdictExcerpt {
    verdict: Verdict,
    #[serde(default)]
    witness: Option<MeasuredWitness>,
    #[serde(default)]
    findings: Vec<SavedFinding>,
}

/// Measures the latest run in `out`. A run without readable results is inconclusive.
pub(crate) fn measure_latest_run(out: &Path) -> RunMeasurements {
    let run = results::open(Path::new(LATEST), out).ok();
    let measured = run.as_ref().and_then(|run| run.run_dir()).and_then(measure_run_dir);
    measured.unwrap_or_else(|| {
        let output = read_last_error(out);
        let reason = output.strip_prefix("error: ").map(str::to_owned);
        RunMeasurements { reason, ..RunMeasurements::default() }
    })
}

fn measure_run_dir(dir: &RunDirectory) -> Option<RunMeasurements> {
    let text = fs::read_to_string(dir.verdict()).ok()?;
    let file: VerdictExcerpt = codec::from_json(&text).ok()?;
    let history = std::io::BufReader::new(File::open(dir.history()).ok()?);
    let history = History::read(history).ok()?;
    let violated = match file.verdict {
        Verdict::Invalid => Some(true),
        Verdict::Valid => Some(false),
        _ => None,
    };
    let trace_metrics = TraceMetrics::from_run(dir, &history);
    let unstarted = file.findings.iter().find_map(SavedFinding::startup_failure).map(str::to_owned);
    let mut reasons = file.findings.into_iter().filter(|it| it.verdict == file.verdict);
    let reason = reasons.next().map(|it| it.message).filter(|_| violated.is_none());
    let witness = file.witness;
    Some(RunMeasurements {
        violated,
        reason,
        unstarted,
        witness,
        ..measure_history(&history, trace_metrics)
    })
}

fn measure_history(history: &History, trace_metrics: TraceMetrics) -> RunMeasurements {
    let numbers = RunStats::from_history(history, false);
    let load = ScheduledLoad::from_history(history);
    let Outages { reads, writes } =
        Outages::from_history(history, &Timeline::from_history(history));
    let operations = numbers.outcomes.total();
    let impacts = || numbers.faults.iter().filter_map(|fault| fault.felt.as_ref());
    let per_operation = |count: Option<f64>| count.map(|count| count / operations.max(1) as f64);
    RunMeasurements {
        violated: None,
        folder: None,
        reason: None,
        unstarted: None,
        witness: None,
        operations,
        debug_build: debug_build::is_from_debug_build(history.header.as_ref()),
        staleness: StalenessMetrics::from_history(history),
        read: load.latency("read"),
        write: load.latency("write"),
        per_second: load.throughput(),
        served: load.success_share(None),
        served_reads: load.success_share(Some("read")),
        served_writes: load.success_share(Some("write")),
        shares: load.success_counts(),
        outage_ms: longest_wait_ms(impacts().map(|impacts| impacts.first_success)),
        after_heal_ms: longest_wait_ms(impacts().map(|impacts| impacts.first_success_healed)),
        read_outage_ms: reads.map(|reads| reads.longest_ms as f64),
        write_outage_ms: writes.map(|writes| writes.longest_ms as f64),
        read_availability: reads.and_then(OutageStats::available_fraction),
        write_availability: writes.and_then(OutageStats::available_fraction),
        skipped: numbers.faults.iter().filter(|fault| fault.skipped.is_some()).count() as u64,
        crashed: load.max_killed_nodes(),
        converged_ms: trace_metrics.converged_ms,
        messages_per_operation: per_operation(
            trace_metrics.messages.map(|messages| messages as f64),
        ),
        fsyncs_per_operation: per_operation(estimate_fsyncs(&numbers)),
        uptime: load.uptime(),
        over_time: load.availability_windows(),
        inside: trace_metrics,
    }
}

/// Returns the longest time to a first success; infinite if a success never came.
fn longest_wait_ms(firsts: impl Iterator<Item = FirstSuccess>) -> Option<f64> {
    let times = firsts.filter_map(|first| match first {
        FirstSuccess::NothingTried => None,
        FirstSuccess::AfterMs(time_ms) => Some(time_ms as f64),
        FirstSuccess::Never => Some(f64::INFINITY),
    });
    times.reduce(f64::max)
}

/// Estimates the total fsyncs of all nodes. A restart resets a node's counter, so restarted nodes
/// are assigned the average of the others.
fn estimate_fsyncs(numbers: &RunStats) -> Option<f64> {
    let counts: Vec<u64> = numbers
        .nodes
        .values()
        .filter(|counters| counters.get("incarnation").is_none_or(|incarnation| *incarnation == 1))
        .filter_map(|counters| counters.get("fsyncs").copied())
        .collect();
    let average = counts.iter().sum::<u64>() as f64 / counts.len() as f64;
    (!counts.is_empty()).then_some(average * numbers.nodes.len() as f64)
}

pub(super) fn ns_to_ms(time_ns: u64) -> f64 {
    time_ns as f64 / 1e6
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_gives_its_figures() {
        let lines = r#"{"time":1000000,"type":"invoke","process":0,"f":"write","key":"x","value":1}
{"time":2000000,"type":"ok","process":0,"f":"write","key":"x","value":1}
{"time":5000000,"type":"invoke","process":1,"f":"read","key":"x","value":null}
{"time":6000000,"type":"ok","process":1,"f":"read","key":"x","value":null}
{"time":7000000,"type":"invoke","process":1,"f":"read","key":"x","value":null}
{"time":8000000,"type":"ok","process":1,"f":"read","key":"x","value":1}"#;
        let history = History::read(lines.as_bytes()).unwrap();
        let measured = measure_history(&history, TraceMetrics::default());
        let staleness = &measured.staleness;
        assert_eq!((measured.operations, staleness.reads, staleness.stale_reads), (3, 2, 1));
        assert_eq!((staleness.k, staleness.delta_ms, staleness.violations), ("2", 3.0, 1));
        assert_eq!(staleness.missed, [1]);
        assert_eq!(
            longest_wait_ms([FirstSuccess::AfterMs(7), FirstSuccess::Never].into_iter()),
            Some(f64::INFINITY)
        );
    }
}
