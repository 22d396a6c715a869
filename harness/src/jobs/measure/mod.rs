//! Computes the metrics of one run from its verdict, history and node traces.

mod anomalies;
pub(crate) mod load;
pub(crate) mod trace_metrics;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs::File;
use std::path::Path;

use serde::{Deserialize, Serialize};
use squall_checker::check::assertions::AssertionOutcome;
use squall_checker::check::damage::{Damage, MissOutcome};
use squall_checker::check::evidence::RunEvidence;
use squall_checker::check::upgrade::UpgradeRecord;
use squall_checker::check::{Rule, STALL_MS};
use squall_checker::history::History;
use squall_checker::history::mark::SystemIdentity;
use squall_checker::history::operation::OpFunction;
use squall_checker::history::parts::skipped_workloads;
use squall_checker::staleness::{
    KAtomicity, RegistersByKey, atomicity, client_of, delta_gamma, session_violations, stale_reads,
};
use squall_checker::transactions::{SqlIsolationSurvey, SqlLevelTally};
use squall_checker::verdict::Verdict;

use self::anomalies::find_allowed_anomaly;
use self::load::{
    AvailabilityWindow, LatencySummary, NodeUptime, OpSuccessCounts, RequestRate,
    WeightedOperations,
};
use self::trace_metrics::TraceMetrics;
use crate::jobs::JobAccount;
use crate::report::debug_build;
use crate::report::outages::{OutageStats, Outages};
use crate::report::stats::{RunStats, TimeToFirstSuccess};
use crate::results::exit_notes::exit_notes;
use crate::results::failure_key::FailureKey;
use crate::results::fault_family::had_concurrent_kills;
use crate::results::inconclusive::InconclusiveCause;
use crate::results::run_outcome::RunEnding;
use crate::results::saved_verdict::{SavedVerdict, read_last_error_line};
use crate::results::unverified::{count_effective_faults, is_unverified};
use crate::results::{self, LATEST, RunDirectory};
use crate::stores::program::TestedProgram;

/// The metrics of one run. Times are in milliseconds, and infinite if the event never happened.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RunMeasurements {
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) had_concurrent_kills: bool,
    /// Whether the run had a violation; `None` if it was inconclusive.
    pub(crate) violated: Option<bool>,
    /// Whether the checker rejected the run, but under power failures that the store does not claim
    /// to survive. `violated` is then false.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) unclaimed_violation: bool,
    /// Whether the run shared the machine or was cut short, so that reports leave out its times.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) untimed: bool,
    /// Path of the run's directory. It is set only if the user asked to keep all run directories.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) folder: Option<String>,
    /// The reason why the run was inconclusive, if it was.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) inconclusive_cause: Option<InconclusiveCause>,
    /// The last output of a node that failed to start, before any fault was injected. `None` if all
    /// nodes started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) unstarted: Option<String>,
    /// The witness of the violation, if there was one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) witness: Option<SavedWitnessSummary>,
    /// The violation, or an anomaly that the guarantee allows. Only comparisons of a cluster
    /// file's settings and rows with power failures look for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) anomaly: Option<String>,
    /// The levels and anomalies of a conclusive run of the `sql` workload.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) sql: Option<IsolationTallies>,
    /// Number of failovers; `None` if leaders were not watched.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) leader_changes: Option<u64>,
    /// Number of writes that were acknowledged between the first fault and the last heal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) writes_during_faults: Option<u64>,
    /// The stages and outages of an upgrade.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) upgrade: Option<UpgradeRecord>,
    /// The sentences that name the stage of an upgrade's violation.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) violation_stage: Vec<String>,
    /// Whether the harness stalled for so long that a store's silence proves nothing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) stalled: bool,
    /// The guess about a response on which a violation rested, and the lines that settle it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) guess: Option<String>,
    /// Number of lost writes that no fault can have caused.
    pub(crate) lost_without_fault: u64,
    /// Number of faults that took effect, by kind.
    pub(crate) effective_faults: BTreeMap<String, u32>,
    /// The workloads that the store did not serve.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) skipped_workloads: BTreeSet<String>,
    /// The notes on crashes that were no violation, by their keys.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) crash_notes: BTreeMap<String, String>,
    /// The keys of the violations, with the likeliest root cause first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) failures: Vec<FailureKey>,
    /// The keys of the exits that kept the cluster from starting.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) start_failures: BTreeSet<String>,
    /// The assertions of drivers and nodes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) assertions: Vec<AssertionOutcome>,
    pub(crate) operations: u64,
    /// Whether the run used an unoptimised build.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) debug_build: bool,
    /// The custom faults whose effect no `check` has confirmed.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) faults_not_verified: BTreeSet<String>,
    #[serde(flatten)]
    pub(crate) staleness: StalenessMetrics,
    /// Latency of successful reads in the fault phase.
    pub(crate) read: Option<LatencySummary>,
    pub(crate) write: Option<LatencySummary>,
    /// Successful operations per second in the fault phase.
    pub(crate) per_second: Option<f64>,
    /// Success rate during the fault phase: successful operations divided by scheduled operations,
    /// or by sent operations if the run had no faults.
    pub(crate) served: Option<f64>,
    pub(crate) served_reads: Option<f64>,
    pub(crate) served_writes: Option<f64>,
    /// Like `served`, but a conflict counts as an answer, and refusals by design do not count.
    pub(crate) answered: Option<f64>,
    /// The requested and the actual rate of operations while no fault had been injected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rate_without_faults: Option<RequestRate>,
    /// Counts of successful and scheduled operations per category. A category is either a phase of
    /// the run, or the side of a fault that the contacted node was on.
    pub(crate) shares: Vec<OpSuccessCounts>,
    /// The longest time from the injection of a fault to the next successful operation by any
    /// client.
    pub(crate) outage_ms: Option<f64>,
    pub(crate) after_heal_ms: Option<f64>,
    /// The longest time without a response to any read.
    pub(crate) read_outage_ms: Option<f64>,
    pub(crate) write_outage_ms: Option<f64>,
    /// Fraction of the observed time during which the store served reads, from 0 to 1.
    pub(crate) read_availability: Option<f64>,
    pub(crate) write_availability: Option<f64>,
    /// Number of faults that the plan scheduled but the nemesis skipped.
    pub(crate) skipped: u64,
    /// Peak number of nodes that faults held down at the same time.
    pub(crate) crashed: u64,
    /// Time from the last heal until all replicas held every earlier write.
    pub(crate) converged_ms: Option<f64>,
    pub(crate) messages_per_operation: Option<f64>,
    pub(crate) fsyncs_per_operation: Option<f64>,
    pub(crate) uptime: Option<NodeUptime>,
    #[serde(skip)]
    pub(crate) details: RunDetails,
}

/// What a job needs to know about a run, but leaves out of its JSON report.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(crate) struct RunDetails {
    /// Whether a fault killed, paused or cut off a node.
    pub(crate) lost_a_node: bool,
    /// Availability in equal windows of the fault phase, for the HTML report.
    pub(crate) over_time: Vec<AvailabilityWindow>,
    pub(crate) traces: TraceMetrics,
    /// The system under test with its settings, such as `etcd 3.5.1, linearizable reads, 3 nodes`.
    pub(crate) system: Option<String>,
    #[serde(default)]
    pub(crate) identity: Option<SystemIdentity>,
    pub(crate) program: Option<TestedProgram>,
    /// Number of inconclusive attempts whose place the run has taken.
    #[serde(default)]
    pub(crate) n_retries: u32,
}

impl RunDetails {
    /// The journals of earlier releases have only the description.
    pub(crate) fn tested_system(&self) -> Option<SystemIdentity> {
        self.identity
            .clone()
            .or_else(|| self.system.as_deref().map(SystemIdentity::from_description))
    }
}

/// The isolation levels and anomalies of a run of the `sql` workload.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct IsolationTallies {
    pub(crate) levels: Vec<SqlLevelTally>,
    pub(crate) anomalies: BTreeMap<String, usize>,
}

impl IsolationTallies {
    pub(crate) fn from_history(history: &History) -> IsolationTallies {
        let SqlIsolationSurvey { levels, anomalies, .. } =
            SqlIsolationSurvey::from_history(history);
        let anomalies = anomalies.into_iter().map(|(name, count)| (name.to_owned(), count));
        IsolationTallies { levels, anomalies: anomalies.collect() }
    }
}

impl RunMeasurements {
    /// Adds this run and its faults to `account`.
    pub(crate) fn add_to(&self, account: &mut JobAccount) {
        account.add_runs(1, self.violated.is_some().into(), self.effective_faults.keys());
        if self.guess.is_some() {
            account.guess.clone_from(&self.guess);
        }
        account.crash_notes.extend(self.crash_notes.clone());
        account.skipped_workloads.extend(self.skipped_workloads.iter().cloned());
    }

    /// Returns the longer of the read outage and the write outage.
    pub(crate) fn worst_outage_ms(&self) -> Option<f64> {
        self.read_outage_ms.into_iter().chain(self.write_outage_ms).reduce(f64::max)
    }
}

/// Summary of the minimal set of operations that proves a violation: their number, and a sentence
/// that explains it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedWitnessSummary {
    #[serde(rename = "n_operations")]
    pub(crate) operations: u64,
    pub(crate) sentence: String,
}

/// Metrics of how far a run's registers were from linearizable.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(crate) struct StalenessMetrics {
    /// Number of linearizability anomalies: ordering conflicts between values, unseen writes, and
    /// reads of values that had not been written yet.
    pub(crate) violations: u64,
    pub(crate) reads: u64,
    pub(crate) stale_reads: u64,
    /// Element k − 1 is the number of reads that missed at least k newer writes.
    pub(crate) missed: Vec<u64>,
    /// Numbers of reads and of stale reads, grouped by how long after the latest acknowledged write
    /// the read began.
    pub(crate) visibility: Vec<StaleReadBucket>,
    /// Number of acknowledged writes that every final read of their key still missed.
    pub(crate) lost_writes: u64,
    /// Number of acknowledged writes that no read returned, although a later read returned an older
    /// value. Stale reads cause this too.
    pub(crate) unseen_writes: u64,
    /// Number of reads of a value that had not been written yet.
    pub(crate) impossible_reads: u64,
    /// The smallest k for which every read returned one of the k latest writes (k-atomicity). One
    /// of `1` (linearizable), `2`, `at least 3` or `none`.
    pub(crate) k: String,
    /// Δ-atomicity: how much earlier all reads would have to start for the history to be
    /// linearizable.
    pub(crate) delta_ms: f64,
    /// The Γ (gamma) staleness metric. Widening the time interval of every operation by this much
    /// would make the history linearizable.
    pub(crate) gamma_ms: f64,
    /// Number of reads that violated read-your-writes.
    pub(crate) read_your_writes: u64,
    pub(crate) monotonic_reads: u64,
    pub(crate) monotonic_writes: u64,
    pub(crate) writes_follow_reads: u64,
}

/// One bucket of a staleness histogram: how many reads it has, and how many were stale. Reads are
/// bucketed by their delay after the latest acknowledged write; `from_ms` is the bucket's lower
/// bound.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct StaleReadBucket {
    pub(crate) from_ms: f64,
    pub(crate) reads: u64,
    pub(crate) stale: u64,
}

impl StalenessMetrics {
    fn from_history(history: &History) -> StalenessMetrics {
        let written = without_ambiguous_keys(history);
        let registers = RegistersByKey::new(written.as_ref().unwrap_or(history));
        let (reads, gaps) = (stale_reads(&registers), delta_gamma(&registers));
        let sessions = session_violations(&registers, client_of(history));
        let largest = |gaps: &[u64]| gaps.last().map_or(0.0, |gap_ns| ns_to_ms(*gap_ns));
        let impossible_reads = registers.impossible_reads();
        let buckets = reads.visibility.iter().map(|range| StaleReadBucket {
            from_ms: ns_to_ms(range.from_ns),
            reads: range.reads,
            stale: range.stale,
        });
        let missed = Damage::count(history);
        // As in a run's report, such reads add nothing to the proven losses.
        let may_all_be_losses = missed.lost().next().is_some()
            && missed.stale.iter().all(|it| it.outcome != MissOutcome::Kept);
        StalenessMetrics {
            violations: gaps.gamma_ns.len() as u64 + gaps.lost_writes + impossible_reads,
            reads: missed.n_reads,
            stale_reads: if may_all_be_losses { 0 } else { missed.stale.len() as u64 },
            missed: reads.missed,
            visibility: buckets.collect(),
            lost_writes: missed.lost().count() as u64,
            unseen_writes: gaps.lost_writes,
            impossible_reads,
            k: match atomicity(&registers) {
                KAtomicity::One => "1",
                KAtomicity::Two => "2",
                KAtomicity::AtLeastThree(_) => "at least 3",
                _ => "none",
            }
            .into(),
            delta_ms: largest(&gaps.delta_ns),
            gamma_ms: largest(&gaps.gamma_ns),
            read_your_writes: sessions.read_your_writes,
            monotonic_reads: sessions.monotonic_reads,
            monotonic_writes: sessions.monotonic_writes,
            writes_follow_reads: sessions.writes_follow_reads,
        }
    }
}

/// Removes the keys without a `write` or `cas` from a history with other objects than registers.
/// An empty set would otherwise pass for a register with an impossible value.
fn without_ambiguous_keys(history: &History) -> Option<History> {
    let all = || history.operations.iter();
    all().find(|it| matches!(it.f, OpFunction::Other(_)))?;
    let writes = all().filter(|it| matches!(it.f, OpFunction::Write | OpFunction::Cas));
    let written: HashSet<_> = writes.map(|it| it.key).collect();
    let operations = all().filter(|it| written.contains(&it.key)).copied().collect();
    Some(History { operations, doubts: Vec::new(), ..history.clone() })
}

/// Computes the metrics of the latest run in the output directory `out`. A run without readable
/// results counts as inconclusive.
pub(crate) fn measure_latest_run(out: &Path) -> RunMeasurements {
    let run = results::open(Path::new(LATEST), out).ok();
    let measured = run.as_ref().and_then(|run| run.run_dir()).and_then(measure_run_dir);
    measured.unwrap_or_else(|| {
        let output = read_last_error_line(out);
        let reason = Some(output).filter(|it| !it.is_empty());
        let inconclusive_cause = Some(InconclusiveCause::Machine);
        RunMeasurements { reason, inconclusive_cause, ..RunMeasurements::default() }
    })
}

/// Describes the violation of the latest run in `out`, or else an anomaly that its guarantee allows.
pub(crate) fn anomaly_of_latest_run(out: &Path) -> Option<String> {
    let (file, history) = read_run(&RunDirectory::from_path(out.join(LATEST)))?;
    let violation = file.findings.into_iter().find(|it| it.verdict == Verdict::Invalid);
    violation.map(|finding| finding.message).or_else(|| find_allowed_anomaly(history))
}

impl RunMeasurements {
    /// Names the faults of `runs` that are not verified, if there are any.
    pub(crate) fn describe_unverified_faults<'a>(
        runs: impl Iterator<Item = &'a RunMeasurements>,
    ) -> Option<String> {
        let kinds: BTreeSet<&str> =
            runs.flat_map(|it| &it.faults_not_verified).map(String::as_str).collect();
        let kinds = Vec::from_iter(kinds).join(", ");
        (!kinds.is_empty()).then(|| format!("faults not verified (no `check`): {kinds}"))
    }
}

fn read_run(dir: &RunDirectory) -> Option<(SavedVerdict, History)> {
    let file = SavedVerdict::from_run_dir(dir)?;
    let history = std::io::BufReader::new(File::open(dir.history()).ok()?);
    Some((file, History::read(history).ok()?))
}

/// Returns the last response of the first node that kept running without becoming ready.
fn last_readiness_response(history: &History) -> Option<String> {
    let failed = history.timeline().readiness.iter().find(|it| !it.ok)?;
    if failed.has_exited() { None } else { failed.reason.clone() }
}

fn measure_run_dir(dir: &RunDirectory) -> Option<RunMeasurements> {
    let (file, history) = read_run(dir)?;
    let is_sql = history.header.as_ref().is_some_and(|it| it.workload == "sql");
    let violated = match file.verdict {
        Verdict::Invalid => Some(true),
        Verdict::Valid => Some(false),
        _ => None,
    };
    let trace_metrics = TraceMetrics::from_run(dir, &history);
    let startup = file
        .findings
        .iter()
        .find(|it| it.rule == Rule::Readiness && it.verdict == Verdict::HarnessError);
    let outcome = file.clone().into_outcome();
    let unstarted = outcome.last_output.clone();
    let guess = match outcome.ending {
        RunEnding::RestsOnGuess => Some(outcome.message.clone()),
        _ => None,
    };
    let decisive = file.findings.iter().find(|it| it.verdict == file.verdict);
    let reason = startup.or(decisive).filter(|_| violated.is_none()).map(|finding| {
        // A node that never listens often logs nothing, so the last probe is all there is to say.
        match last_readiness_response(&history) {
            Some(response) if finding.rule == Rule::Readiness => {
                format!("{} ({response})", finding.message)
            }
            _ if outcome.ending == RunEnding::StoppedServing => outcome.message.clone(),
            _ => finding.message.clone(),
        }
    });
    let lost_without_fault = file.lost_without_fault();
    let witness = file
        .witness
        .clone()
        .map(|it| SavedWitnessSummary { operations: it.n_operations, sentence: it.sentence });
    let mut measured = measure_history(&history, trace_metrics);
    measured.failures = outcome.violations.into_iter().map(|it| it.key.without_needs()).collect();
    if unstarted.is_some() {
        let exits = history.crash_reports().into_iter().filter(|it| it.1.is_of_exit());
        measured.start_failures = exits.map(|(_, event)| event.crash.key).collect();
    }
    measured.details.program = TestedProgram::from_run_directory(dir);
    Some(RunMeasurements {
        sql: (is_sql && violated.is_some()).then(|| IsolationTallies::from_history(&history)),
        guess,
        violated,
        reason,
        inconclusive_cause: InconclusiveCause::from_run(&file, &history),
        unstarted,
        violation_stage: file.violation_stage(),
        lost_without_fault,
        witness,
        ..measured
    })
}

fn measure_history(history: &History, trace_metrics: TraceMetrics) -> RunMeasurements {
    let numbers = RunStats::from_history(history, false);
    let load = WeightedOperations::from_history(history);
    let timeline = history.timeline();
    let Outages { reads, writes } = Outages::from_history(history, timeline);
    let operations = numbers.outcomes.total();
    let impacts = || numbers.faults.iter().filter_map(|fault| fault.felt.as_ref());
    let per_operation = |count: Option<f64>| count.map(|count| count / operations.max(1) as f64);
    let evidence = RunEvidence::from_history(history, timeline).unwrap_or_default();
    RunMeasurements {
        had_concurrent_kills: had_concurrent_kills(
            timeline,
            history.header.as_ref().map_or(0, |it| it.nodes.len()),
        ),
        leader_changes: evidence.leader_changes,
        writes_during_faults: evidence.writes_during_faults,
        upgrade: UpgradeRecord::from_history(history),
        stalled: timeline.worst_stall_ms >= STALL_MS,
        effective_faults: count_effective_faults(timeline),
        crash_notes: exit_notes(history, timeline),
        skipped_workloads: skipped_workloads(history).into_iter().map(|it| it.workload).collect(),
        assertions: AssertionOutcome::from_history(history),
        operations,
        debug_build: debug_build::is_from_debug_build(history.header.as_ref()),
        faults_not_verified: timeline
            .injected()
            .filter(|it| is_unverified(it))
            .map(|it| it.kind.clone())
            .collect(),
        staleness: StalenessMetrics::from_history(history),
        read: load.latency_summary("read"),
        write: load.latency_summary("write"),
        per_second: load.throughput(),
        served: load.success_ratio(None),
        served_reads: load.success_ratio(Some("read")),
        served_writes: load.success_ratio(Some("write")),
        answered: load.answered_ratio(),
        rate_without_faults: load.rate_without_faults(),
        shares: load.success_counts_by_category(),
        outage_ms: max_time_to_success_ms(impacts().map(|impacts| impacts.first_success)),
        after_heal_ms: max_time_to_success_ms(
            impacts().map(|impacts| impacts.first_success_healed),
        ),
        read_outage_ms: reads.map(|reads| reads.longest_ms as f64),
        write_outage_ms: writes.map(|writes| writes.longest_ms as f64),
        read_availability: reads.and_then(OutageStats::available_fraction),
        write_availability: writes.and_then(OutageStats::available_fraction),
        skipped: numbers.faults.iter().filter(|fault| fault.skipped.is_some()).count() as u64,
        crashed: load.max_simultaneously_killed_nodes(),
        converged_ms: trace_metrics.converged_ms,
        messages_per_operation: per_operation(
            trace_metrics.messages.map(|messages| messages as f64),
        ),
        fsyncs_per_operation: per_operation(estimate_fsyncs(&numbers)),
        uptime: load.uptime(),
        details: RunDetails {
            lost_a_node: load.lost_a_node() && numbers.faults.iter().any(|fault| fault.bit),
            over_time: load.availability_over_time(),
            traces: trace_metrics,
            system: history.header.as_ref().map(|header| header.system.clone()),
            identity: history.header.as_ref().map(SystemIdentity::from_header),
            ..RunDetails::default()
        },
        ..RunMeasurements::default()
    }
}

/// Returns the longest time to a first success; infinite if a success never came.
fn max_time_to_success_ms(delays: impl Iterator<Item = TimeToFirstSuccess>) -> Option<f64> {
    let times = delays.filter_map(|first| match first {
        TimeToFirstSuccess::NothingTried => None,
        TimeToFirstSuccess::AfterMs(time_ms) => Some(time_ms as f64),
        TimeToFirstSuccess::Never => Some(f64::INFINITY),
    });
    times.reduce(f64::max)
}

/// Estimates the total number of fsyncs on all nodes. A restart resets a node's counter, so each
/// restarted node is assumed to have made the average number of the others.
fn estimate_fsyncs(stats: &RunStats) -> Option<f64> {
    let counts: Vec<u64> = stats
        .nodes
        .values()
        .filter(|counters| counters.get("incarnation").is_none_or(|incarnation| *incarnation == 1))
        .filter_map(|counters| counters.get("fsyncs").copied())
        .collect();
    let average = counts.iter().sum::<u64>() as f64 / counts.len() as f64;
    (!counts.is_empty()).then_some(average * stats.nodes.len() as f64)
}

pub(crate) fn ns_to_ms(time_ns: u64) -> f64 {
    time_ns as f64 / 1e6
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_set_is_not_a_register() {
        let lines = r#"{"time":1,"type":"invoke","process":0,"f":"add","key":"x","value":1}
{"time":2,"type":"ok","process":0,"f":"add","key":"x","value":1}
{"time":3,"type":"invoke","process":0,"f":"read","key":"y","value":null}
{"time":4,"type":"ok","process":0,"f":"read","key":"y","value":[]}"#;
        let history = History::read(lines.as_bytes()).unwrap();
        assert_eq!(measure_history(&history, TraceMetrics::default()).staleness.violations, 0);
    }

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
        assert_eq!((&*staleness.k, staleness.delta_ms, staleness.violations), ("2", 3.0, 1));
        assert_eq!(staleness.missed, [1]);
        assert_eq!(
            max_time_to_success_ms(
                [TimeToFirstSuccess::AfterMs(7), TimeToFirstSuccess::Never].into_iter()
            ),
            Some(f64::INFINITY)
        );
    }
}
