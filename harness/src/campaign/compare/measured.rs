//! Computes the metrics of one run from its verdict, history and node traces.

use std::fs::{self, File};
use std::path::Path;

use serde::{Deserialize, Serialize};
use squall_checker::history::History;
use squall_checker::judge::timeline::Timeline;
use squall_checker::staleness::{
    Atomicity, Registers, atomicity, client_of, gaps, session_breaches, stale_reads,
};
use squall_checker::verdict::Verdict;

use super::inside::Inside;
use super::load::{Load, Share, Uptime, Window};
use crate::campaign::compare::load::Tail;
use crate::codec;
use crate::report::debug_build;
use crate::report::numbers::{FirstSuccess, Numbers};
use crate::report::outages::{Availability, Outages};
use crate::results::left::{Finding, last_words};
use crate::results::{self, LATEST, RunFolder};

/// The metrics of one run. Times are in milliseconds, and infinite if the event never happened.
#[derive(Debug, Clone, PartialEq, Default, Serialize)]
pub(crate) struct Measured {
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
    pub(crate) witness: Option<Proof>,
    pub(crate) operations: u64,
    /// Whether the run used an unoptimised build.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) debug_build: bool,
    #[serde(flatten)]
    pub(crate) staleness: Staleness,
    /// Latency of successful reads in the fault phase.
    pub(crate) read: Option<Tail>,
    pub(crate) write: Option<Tail>,
    /// Successful operations per second in the fault phase.
    pub(crate) per_second: Option<f64>,
    /// Share of the operations scheduled in the fault phase that succeeded.
    pub(crate) served: Option<f64>,
    pub(crate) served_reads: Option<f64>,
    pub(crate) served_writes: Option<f64>,
    /// Success counts per phase and per side of a fault.
    pub(crate) shares: Vec<Share>,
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
    pub(crate) uptime: Option<Uptime>,
    /// Availability in equal windows of the fault phase, for the HTML report.
    #[serde(skip)]
    pub(crate) over_time: Vec<Window>,
    #[serde(skip)]
    pub(crate) inside: Inside,
}

impl Measured {
    /// Returns the longer of the read outage and the write outage.
    pub(crate) fn worst_outage_ms(&self) -> Option<f64> {
        self.read_outage_ms.into_iter().chain(self.write_outage_ms).reduce(f64::max)
    }
}

/// The size and description of a violation's smallest witness.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Proof {
    #[serde(rename = "n_operations")]
    pub(crate) operations: u64,
    pub(crate) sentence: String,
}

/// Metrics of how far a run's registers were from linearizable.
#[derive(Debug, Clone, PartialEq, Default, Serialize)]
pub(crate) struct Staleness {
    /// Number of values whose reads fit no order of the writes.
    pub(crate) violations: u64,
    pub(crate) reads: u64,
    pub(crate) stale_reads: u64,
    /// Element k − 1 is the number of reads that missed at least k newer writes.
    pub(crate) missed: Vec<u64>,
    /// Histogram of reads by the time since the newest write was acknowledged.
    pub(crate) visibility: Vec<Visible>,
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
pub(crate) struct Visible {
    pub(crate) from_ms: f64,
    pub(crate) reads: u64,
    pub(crate) stale: u64,
}

impl Staleness {
    fn of(history: &History) -> Staleness {
        let registers = Registers::of(history);
        let (reads, gaps) = (stale_reads(&registers), gaps(&registers));
        let sessions = session_breaches(&registers, client_of(history));
        let largest = |gaps: &[u64]| gaps.last().map_or(0.0, |gap_ns| ms(*gap_ns));
        let impossible_reads = registers.impossible_reads();
        let visible = reads.visibility.iter().map(|range| Visible {
            from_ms: ms(range.from_ns),
            reads: range.reads,
            stale: range.stale,
        });
        Staleness {
            violations: gaps.gamma_ns.len() as u64 + gaps.lost_writes + impossible_reads,
            reads: reads.all,
            stale_reads: reads.stale,
            missed: reads.missed,
            visibility: visible.collect(),
            lost_writes: gaps.lost_writes,
            impossible_reads,
            k: match atomicity(&registers) {
                Atomicity::One => "1",
                Atomicity::Two => "2",
                Atomicity::AtLeastThree(_) => "at least 3",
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
struct VerdictFile {
    verdict: Verdict,
    #[serde(default)]
    witness: Option<Proof>,
    #[serde(default)]
    findings: Vec<Finding>,
}

/// Measures the latest run in `out`. A run without readable results is inconclusive.
pub(crate) fn measure(out: &Path) -> Measured {
    let run = results::open(Path::new(LATEST), out).ok();
    let measured = run.as_ref().and_then(|run| run.folder()).and_then(of_folder);
    measured.unwrap_or_else(|| {
        let said = last_words(out);
        let reason = said.strip_prefix("error: ").map(str::to_owned);
        Measured { reason, ..Measured::default() }
    })
}

fn of_folder(folder: &RunFolder) -> Option<Measured> {
    let text = fs::read_to_string(folder.verdict()).ok()?;
    let file: VerdictFile = codec::from_json(&text).ok()?;
    let history = std::io::BufReader::new(File::open(folder.history()).ok()?);
    let history = History::read(history).ok()?;
    let violated = match file.verdict {
        Verdict::Invalid => Some(true),
        Verdict::Valid => Some(false),
        _ => None,
    };
    let inside = Inside::of(folder, &history);
    let unstarted = file.findings.iter().find_map(Finding::unstarted).map(str::to_owned);
    let mut reasons = file.findings.into_iter().filter(|it| it.verdict == file.verdict);
    let reason = reasons.next().map(|it| it.message).filter(|_| violated.is_none());
    let witness = file.witness;
    Some(Measured { violated, reason, unstarted, witness, ..of_history(&history, inside) })
}

fn of_history(history: &History, inside: Inside) -> Measured {
    let numbers = Numbers::of(history, false);
    let load = Load::of(history);
    let Outages { reads, writes } = Outages::of(history, &Timeline::of(history));
    let operations = numbers.outcomes.all();
    let felt = || numbers.faults.iter().filter_map(|fault| fault.felt.as_ref());
    let each = |count: Option<f64>| count.map(|count| count / operations.max(1) as f64);
    Measured {
        violated: None,
        folder: None,
        reason: None,
        unstarted: None,
        witness: None,
        operations,
        debug_build: debug_build::recorded(history.header.as_ref()),
        staleness: Staleness::of(history),
        read: load.tail("read"),
        write: load.tail("write"),
        per_second: load.per_second(),
        served: load.served(None),
        served_reads: load.served(Some("read")),
        served_writes: load.served(Some("write")),
        shares: load.shares(),
        outage_ms: longest(felt().map(|felt| felt.first_success)),
        after_heal_ms: longest(felt().map(|felt| felt.first_success_healed)),
        read_outage_ms: reads.map(|reads| reads.longest_ms as f64),
        write_outage_ms: writes.map(|writes| writes.longest_ms as f64),
        read_availability: reads.and_then(Availability::share),
        write_availability: writes.and_then(Availability::share),
        skipped: numbers.faults.iter().filter(|fault| fault.skipped.is_some()).count() as u64,
        crashed: load.crashed(),
        converged_ms: inside.converged_ms,
        messages_per_operation: each(inside.messages.map(|messages| messages as f64)),
        fsyncs_per_operation: each(fsyncs(&numbers)),
        uptime: load.uptime(),
        over_time: load.over_time(),
        inside,
    }
}

/// Returns the longest time to a first success; infinite if a success never came.
fn longest(firsts: impl Iterator<Item = FirstSuccess>) -> Option<f64> {
    let times = firsts.filter_map(|first| match first {
        FirstSuccess::NothingTried => None,
        FirstSuccess::AfterMs(time_ms) => Some(time_ms as f64),
        FirstSuccess::Never => Some(f64::INFINITY),
    });
    times.reduce(f64::max)
}

/// Estimates the total fsyncs of all nodes. A restart resets a node's counter, so restarted nodes
/// are assigned the average of the others.
fn fsyncs(numbers: &Numbers) -> Option<f64> {
    let whole: Vec<u64> = numbers
        .nodes
        .values()
        .filter(|counters| counters.get("incarnation").is_none_or(|life| *life == 1))
        .filter_map(|counters| counters.get("fsyncs").copied())
        .collect();
    let average = whole.iter().sum::<u64>() as f64 / whole.len() as f64;
    (!whole.is_empty()).then_some(average * numbers.nodes.len() as f64)
}

pub(super) fn ms(time_ns: u64) -> f64 {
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
        let measured = of_history(&history, Inside::default());
        let staleness = &measured.staleness;
        assert_eq!((measured.operations, staleness.reads, staleness.stale_reads), (3, 2, 1));
        assert_eq!((staleness.k, staleness.delta_ms, staleness.violations), ("2", 3.0, 1));
        assert_eq!(staleness.missed, [1]);
        assert_eq!(
            longest([FirstSuccess::AfterMs(7), FirstSuccess::Never].into_iter()),
            Some(f64::INFINITY)
        );
    }
}
