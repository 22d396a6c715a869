//! Measures latency and availability against the scheduled load, correcting for coordinated
//! omission.
//!
//! A client sends nothing while it waits for a response, so naive averages omit operations exactly
//! when the store is slow. The run's rate gives each client an interval per operation. Each
//! operation is weighted by the number of intervals until the client's next one, and a slow
//! operation also adds latency samples for those that would have queued behind it.
//!
//! In a run without faults, every operation has weight 1: operations that were not sent only mean
//! that the rate was too high, which is reported separately.

use std::collections::{BTreeMap, BTreeSet};

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};
use squall_checker::check::evidence::WorkloadTable;
use squall_checker::history::History;
use squall_checker::history::checkpoints::CheckpointRecord;
use squall_checker::history::mark::RunPhase;
use squall_checker::history::operation::{Operation, Outcome};
use squall_checker::history::timeline::Timeline;
use squall_checker::sorting::LightSort as _;

use super::ns_to_ms;
use crate::plan::recorded::RecordedPlan;
use crate::report::outages::AnswerRule;
use crate::report::refusals::ExpectedRefusals;

/// Number of windows into which the fault phase is split for the availability chart.
const WINDOWS: u64 = 60;

/// Latency quantiles and mean of successful operations, corrected for coordinated omission.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct LatencySummary {
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) p999_ms: f64,
    pub(crate) mean_ms: f64,
}

/// How many operations succeeded (`ok`) out of those that the request rate called for (`due`), in
/// one part of a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct OpSuccessCounts {
    /// Label of the operations counted: the name of a run phase, or the situation of the node that
    /// they went to, such as `on the side of a minority`.
    pub(crate) of: String,
    pub(crate) ok: u64,
    pub(crate) due: f64,
}

/// The operations per second that a run asked for, and that its clients were able to send.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct RequestRate {
    pub(crate) requested: u64,
    pub(crate) sent: f64,
}

/// The success rates of reads and writes during one time slice of the fault phase.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub(crate) struct AvailabilityWindow {
    /// Share of the scheduled reads that succeeded; `None` if none were scheduled.
    pub(crate) reads: Option<f64>,
    pub(crate) writes: Option<f64>,
    /// Whether any fault was active at the midpoint of this time window.
    pub(crate) is_faulty: bool,
}

/// Availability statistics of the nodes while faults were being injected.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct NodeUptime {
    /// Fraction of the time for which a node was running and so could coordinate client requests,
    /// averaged over all nodes.
    pub(crate) coordinator: f64,
    /// Fraction of the time for which a running node could reach a replica, averaged over all
    /// pairs.
    pub(crate) replica: f64,
    /// Mean time between failures: how long a replica stays reachable from another node, on
    /// average.
    pub(crate) mtbf_ms: f64,
    /// Mean time to repair: how long a replica stays unreachable from another node, on average.
    pub(crate) mttr_ms: f64,
}

/// The client operations of a history, each with a weight that corrects for coordinated omission.
///
/// The weight is the number of requests that the client should have sent before its next operation.
/// For example, an operation that blocks a client for 1 s at 10 requests per second has weight 10.
pub(crate) struct WeightedOperations<'a> {
    history: &'a History,
    /// Tells reads from writes if no operation named `write` succeeded, as with sets.
    other_workloads: Option<WorkloadTable<'a>>,
    timeline: &'a Timeline,
    nodes: Vec<String>,
    /// Scheduled interval between one client's operations; `None` if the rate is unlimited.
    interval_ns: Option<u64>,
    /// The requested operations per second of all clients together.
    rate: Option<u64>,
    operations: Vec<(&'a Operation, f64)>,
    fault_phase_ns: (u64, u64),
    checkpoints: Vec<CheckpointRecord>,
}

/// The nodes and links that are faulty at one moment.
#[derive(Default)]
struct FaultsAtInstant {
    /// Nodes whose process is killed.
    killed: BTreeSet<String>,
    paused: BTreeSet<String>,
    /// Directed links, as (from, to), that drop all messages.
    cuts: BTreeSet<(String, String)>,
    is_faulty: bool,
}

/// Returns the time between `from_ns` and `to_ns` in which no checkpoint paused the load.
fn time_under_load_ns(checkpoints: &[CheckpointRecord], from_ns: u64, to_ns: u64) -> u64 {
    let overlap_ns =
        |it: &CheckpointRecord| it.ended_ns.min(to_ns).checked_sub(it.paused_ns?.max(from_ns));
    to_ns.saturating_sub(from_ns).saturating_sub(checkpoints.iter().filter_map(overlap_ns).sum())
}

impl<'a> WeightedOperations<'a> {
    pub(crate) fn from_history(history: &'a History) -> WeightedOperations<'a> {
        let timeline = history.timeline();
        let header = history.header.as_ref();
        let nodes = header.map(|header| header.nodes.clone()).unwrap_or_default();
        let clients = header.map_or(u64::MAX, |header| header.clients.into());
        let n_slots = header.and_then(|it| it.process_stride());
        let rate = header.and_then(RecordedPlan::from_header).and_then(|plan| plan.rate);
        let interval_ns = rate.map(|rate| clients.saturating_mul(1_000_000_000) / rate);
        let mut by_client: BTreeMap<u64, Vec<&Operation>> = BTreeMap::new();
        for operation in &history.operations {
            let client = n_slots.map_or(operation.process, |n_slots| operation.process % n_slots);
            // Client indexes beyond the configured clients only perform final reads.
            if n_slots.is_none() || client < clients {
                by_client.entry(client).or_default().push(operation);
            }
        }
        let ends = history.operations.iter().map(|it| it.returned_ns().unwrap_or(it.invoked_ns));
        let end_ns = timeline.phase_began_ns(RunPhase::Final).or(ends.max()).unwrap_or(0);
        let fault_phase_ns = (
            timeline.phase_began_ns(RunPhase::Storm).unwrap_or(0),
            timeline.phase_began_ns(RunPhase::Recovery).unwrap_or(end_ns),
        );
        let has_faults = timeline.injections.iter().any(|fault| fault.applied_ns.is_some());
        let due_every_ns = interval_ns.filter(|_| has_faults);
        let checkpoints = history.checkpoints();
        let mut operations = Vec::new();
        for mut client_ops in by_client.into_values() {
            client_ops.light_sort_by_key(|operation| operation.invoked_ns);
            let next = client_ops.iter().skip(1).map(|it| it.invoked_ns).chain([end_ns]);
            for (operation, next_ns) in client_ops.iter().zip(next) {
                let gap_ns = time_under_load_ns(&checkpoints, operation.invoked_ns, next_ns);
                let due = due_every_ns.map_or(1.0, |every_ns| gap_ns as f64 / every_ns as f64);
                operations.push((*operation, due));
            }
        }
        let has_writes = history.operations.iter().any(|it| {
            history.function(it) == "write"
                && it.outcome == Outcome::Ok
                && (fault_phase_ns.0..fault_phase_ns.1).contains(&it.invoked_ns)
        });
        WeightedOperations {
            history,
            other_workloads: (!has_writes).then(|| WorkloadTable::from_history(history)),
            timeline,
            nodes,
            interval_ns,
            rate,
            operations,
            fault_phase_ns,
            checkpoints,
        }
    }

    fn fault_phase_operations(&self) -> impl Iterator<Item = &(&'a Operation, f64)> {
        let (from_ns, to_ns) = self.fault_phase_ns;
        self.operations.iter().filter(move |(it, _)| (from_ns..to_ns).contains(&it.invoked_ns))
    }

    fn is_op_of_function(&self, function: Option<&str>, operation: &Operation) -> bool {
        function.is_none_or(|function| match &self.other_workloads {
            Some(table) => table.object_access(operation).is_write() == (function == "write"),
            None => self.history.function(operation) == function,
        })
    }

    /// Returns the latencies of the successful `function` operations, such as reads, in the fault
    /// phase.
    pub(crate) fn latency_summary(&self, function: &str) -> Option<LatencySummary> {
        let mut histogram = Histogram::<u64>::new(3).ok()?;
        let interval_us = self.interval_ns.map_or(0, |interval_ns| interval_ns / 1_000);
        for (operation, _) in self.fault_phase_operations() {
            if operation.outcome == Outcome::Ok && self.is_op_of_function(Some(function), operation)
            {
                let latency_ns = operation.returned_ns()?.saturating_sub(operation.invoked_ns);
                // Widen the interval for absurd latencies, or the correction would add millions of
                // samples.
                let interval_us = interval_us.max(latency_ns / 1_000_000);
                histogram.record_correct(latency_ns / 1_000, interval_us).ok()?;
            }
        }
        let at = |quantile| histogram.value_at_quantile(quantile) as f64 / 1e3;
        (!histogram.is_empty()).then(|| LatencySummary {
            p50_ms: at(0.5),
            p99_ms: at(0.99),
            p999_ms: at(0.999),
            mean_ms: histogram.mean() / 1e3,
        })
    }

    /// Returns the successful operations per second in the fault phase.
    pub(crate) fn throughput(&self) -> Option<f64> {
        let ok = self.fault_phase_operations().filter(|(it, _)| it.outcome == Outcome::Ok).count();
        let (from_ns, to_ns) = self.fault_phase_ns;
        let loaded_ns = time_under_load_ns(&self.checkpoints, from_ns, to_ns);
        (loaded_ns > 0).then(|| ok as f64 * 1e3 / ns_to_ms(loaded_ns))
    }

    /// Returns the requested and the actual rate up to the first fault. Returns `None` if the rate
    /// is unlimited, or if that time is too short to tell.
    pub(crate) fn rate_without_faults(&self) -> Option<RequestRate> {
        const WINDOW_NS_MIN: u64 = 300_000_000;
        let from_ns = self.operations.iter().map(|(it, _)| it.invoked_ns).min()?;
        let first_fault_ns = self.timeline.injections.iter().filter_map(|it| it.began_ns()).min();
        let to_ns = first_fault_ns.unwrap_or(self.fault_phase_ns.1);
        let window_ns = Some(time_under_load_ns(&self.checkpoints, from_ns, to_ns))
            .filter(|ns| *ns >= WINDOW_NS_MIN)?;
        let n_sent = self.operations.iter().filter(|(it, _)| it.invoked_ns < to_ns).count();
        Some(RequestRate { requested: self.rate?, sent: n_sent as f64 * 1e3 / ns_to_ms(window_ns) })
    }

    /// Returns the fraction of requests that succeeded in the fault phase, out of all that the
    /// clients should have sent. If `function` is given, such as `read`, only those operations
    /// count.
    pub(crate) fn success_ratio(&self, function: Option<&str>) -> Option<f64> {
        weighted_success_ratio(
            self.fault_phase_operations()
                .filter(|(operation, _)| self.is_op_of_function(function, operation)),
        )
    }

    /// Returns the fraction of requests in the fault phase that got a proper answer, which a failed
    /// compare-and-set is too. Requests that a replica refused by design are left out.
    pub(crate) fn answered_ratio(&self) -> Option<f64> {
        let (answers, refusals) =
            (AnswerRule::new(self.history), ExpectedRefusals::new(self.history, self.timeline));
        let counted = self
            .fault_phase_operations()
            .filter(|(it, _)| answers.is_answered(it) || !refusals.contains(it));
        let (answered, all) = counted.fold((0.0, 0.0), |(answered, all), (operation, due)| {
            (answered + f64::from(u8::from(answers.is_answered(operation))), all + due)
        });
        (all > 0.0).then(|| f64::min(answered / all, 1.0))
    }

    /// Counts the successful operations in two ways: by phase of the run, and by the situation of
    /// the node that received them. That node may be down or paused, or on the majority or minority
    /// side of a partition.
    pub(crate) fn success_counts_by_category(&self) -> Vec<OpSuccessCounts> {
        let mut sums: BTreeMap<(usize, String), (u64, f64)> = BTreeMap::new();
        let states = self.fault_timeline();
        for (operation, due) in &self.operations {
            let phase = self.timeline.phases.partition_point(|it| it.0 <= operation.invoked_ns);
            let mut add = |index: usize, of: &str| {
                let sum = sums.entry((index, of.to_owned())).or_default();
                *sum = (sum.0 + u64::from(operation.outcome == Outcome::Ok), sum.1 + due);
            };
            if let Some(index) = phase.checked_sub(1) {
                add(index, self.timeline.phases[index].1.name());
            }
            let node = self.history.node(operation);
            let state = states.faults_at(operation.invoked_ns);
            if let Some(side) =
                node.and_then(|node| state.describe_node_situation(node, &self.nodes))
            {
                add(usize::MAX, side);
            }
        }
        let share = |((_, of), (ok, due))| OpSuccessCounts { of, ok, due };
        sums.into_iter().map(share).collect()
    }

    /// Returns the availability in equal windows of the fault phase.
    pub(crate) fn availability_over_time(&self) -> Vec<AvailabilityWindow> {
        let (from_ns, to_ns) = self.fault_phase_ns;
        let length_ns = (to_ns.saturating_sub(from_ns) / WINDOWS).max(1);
        let states = self.fault_timeline();
        let window = |index: u64| {
            let begin_ns = from_ns + index * length_ns;
            let share_for = |f: &str| {
                let inside = begin_ns..begin_ns + length_ns;
                weighted_success_ratio(self.fault_phase_operations().filter(|(operation, _)| {
                    inside.contains(&operation.invoked_ns)
                        && self.is_op_of_function(Some(f), operation)
                }))
            };
            let is_faulty = states.faults_at(begin_ns + length_ns / 2).is_faulty;
            AvailabilityWindow { reads: share_for("read"), writes: share_for("write"), is_faulty }
        };
        (0..WINDOWS).map(window).collect()
    }

    /// Returns whether a fault killed, paused or cut off a node.
    pub(crate) fn lost_a_node(&self) -> bool {
        let began = self.timeline.injections.iter().filter_map(|it| it.applied_ns);
        began.map(|at_ns| self.fault_timeline().faults_at(at_ns)).any(|faults| {
            !(faults.killed.is_empty() && faults.paused.is_empty() && faults.cuts.is_empty())
        })
    }

    pub(crate) fn max_simultaneously_killed_nodes(&self) -> u64 {
        let began = self.timeline.injections.iter().filter_map(|it| it.applied_ns);
        began
            .map(|at_ns| self.fault_timeline().faults_at(at_ns).killed.len() as u64)
            .max()
            .unwrap_or(0)
    }

    /// Estimates how much of the fault phase the nodes were running and reachable, by sampling at
    /// regular intervals. Returns `None` if there are fewer than two nodes or the phase is empty.
    pub(crate) fn uptime(&self) -> Option<NodeUptime> {
        let (from_ns, to_ns) = self.fault_phase_ns;
        let count = self.nodes.len() as f64;
        if self.nodes.len() < 2 || to_ns <= from_ns {
            return None;
        }
        let (mut coordinators, mut reached, mut failures, mut before) = (0.0, 0.0, 0.0, None);
        const SAMPLES: u64 = 400;
        let states = self.fault_timeline();
        for sample in 0..SAMPLES {
            let at_ns = from_ns + (to_ns - from_ns) * sample / SAMPLES;
            let state = states.faults_at(at_ns);
            let up: Vec<&String> =
                self.nodes.iter().filter(|it| !state.is_killed_or_paused(it)).collect();
            let pairs = up.iter().flat_map(|one| up.iter().map(move |other| (one, other)));
            let linked =
                pairs.filter(|(one, other)| state.are_connected(one, other)).count() as f64;
            let unreached = up.len() as f64 * count - linked;
            coordinators += up.len() as f64 / count;
            reached += if up.is_empty() { 0.0 } else { linked / (up.len() as f64 * count) };
            failures += (unreached - before.unwrap_or(0.0)).max(0.0) / (count * count);
            before = Some(unreached);
        }
        let (coordinator, replica) = (coordinators / SAMPLES as f64, reached / SAMPLES as f64);
        // Mean up time or down time per failure, for a pair of nodes.
        let per_failure = |share: f64| {
            if failures > 0.0 {
                ns_to_ms(to_ns - from_ns) * share / failures
            } else {
                f64::INFINITY
            }
        };
        let mttr_ms = if replica < 1.0 { per_failure(1.0 - replica) } else { 0.0 };
        Some(NodeUptime { coordinator, replica, mtbf_ms: per_failure(replica), mttr_ms })
    }

    fn fault_timeline(&self) -> FaultTimeline<'_> {
        FaultTimeline(self.timeline)
    }
}

/// Looks up the active faults at any time of a run.
struct FaultTimeline<'a>(&'a Timeline);

impl FaultTimeline<'_> {
    fn faults_at(&self, at_ns: u64) -> FaultsAtInstant {
        let mut state = FaultsAtInstant::default();
        for injection in &self.0.injections {
            let until_ns = injection.healed_ns.or(injection.heal_asked_ns).unwrap_or(u64::MAX);
            if injection.applied_ns.is_none_or(|from_ns| !(from_ns..until_ns).contains(&at_ns)) {
                continue;
            }
            state.is_faulty = true;
            let effect = injection.effect();
            state.killed.extend(effect.down.into_iter().map(str::to_owned));
            state.paused.extend(effect.paused.into_iter().map(str::to_owned));
            state
                .cuts
                .extend(effect.cuts.into_iter().map(|(from, to)| (from.to_owned(), to.to_owned())));
        }
        state
    }
}

impl FaultsAtInstant {
    fn is_killed_or_paused(&self, node: &str) -> bool {
        self.killed.contains(node) || self.paused.contains(node)
    }

    /// Returns whether messages pass in both directions between two nodes.
    fn are_connected(&self, one: &str, other: &str) -> bool {
        let cut = |from: &str, to: &str| self.cuts.contains(&(from.to_owned(), to.to_owned()));
        one == other || self.cuts.is_empty() || !cut(one, other) && !cut(other, one)
    }

    /// Returns a report label that says whether `node` is down or paused, on the majority side of a
    /// partition, or on the minority side. Returns `None` if the node is running and there is no
    /// partition.
    fn describe_node_situation(&self, node: &str, all_nodes: &[String]) -> Option<&'static str> {
        if self.is_killed_or_paused(node) {
            return Some("at a node that is away");
        }
        if self.cuts.is_empty() {
            return None;
        }
        let reached =
            |other: &&String| !self.is_killed_or_paused(other) && self.are_connected(node, other);
        let is_majority = all_nodes.iter().filter(reached).count() > all_nodes.len() / 2;
        Some(if is_majority { "on the side of a majority" } else { "on the side of a minority" })
    }
}

/// Returns the number of successful operations divided by the total weight, capped at 1. An
/// operation's weight is the number of requests that its client should have sent in its place.
fn weighted_success_ratio<'a>(
    weighted_ops: impl Iterator<Item = &'a (&'a Operation, f64)>,
) -> Option<f64> {
    let (mut ok, mut all) = (0.0, 0.0);
    for (operation, due) in weighted_ops {
        ok += f64::from(u8::from(operation.outcome == Outcome::Ok));
        all += due;
    }
    (all > 0.0).then(|| f64::min(ok / all, 1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One client at ten operations per second. Its third operation takes half a second, because
    /// the node is paused.
    const HISTORY: &str = r#"{"squall_history":1,"clients":1,"seats":2,"nodes":["n1","n2","n3"],"plan":{"workload":{"register":{"rate":10}}}}
{"time":0,"type":"info","process":"harness","f":"phase","value":{"name":"storm"}}
{"time":0,"type":"invoke","process":0,"f":"read","key":"x","value":null,"node":"n1"}
{"time":1000000,"type":"ok","process":0,"f":"read","key":"x","value":null,"node":"n1"}
{"time":100000000,"type":"invoke","process":0,"f":"read","key":"x","value":null,"node":"n1"}
{"time":101000000,"type":"ok","process":0,"f":"read","key":"x","value":null,"node":"n1"}
{"time":150000000,"type":"info","process":"nemesis","f":"pause","value":{"id":0,"stage":"applied","resolved":{"resolved":{"state":{"paused":["n1"]}}}}}
{"time":200000000,"type":"invoke","process":0,"f":"read","key":"x","value":null,"node":"n1"}
{"time":700000000,"type":"ok","process":0,"f":"read","key":"x","value":null,"node":"n1"}
{"time":700000000,"type":"info","process":"nemesis","f":"pause","value":{"id":0,"stage":"healed"}}
{"time":700000000,"type":"invoke","process":0,"f":"read","key":"x","value":null,"node":"n1"}
{"time":701000000,"type":"ok","process":0,"f":"read","key":"x","value":null,"node":"n1"}
{"time":800000000,"type":"info","process":"harness","f":"phase","value":{"name":"recovery"}}
{"time":800000000,"type":"info","process":"harness","f":"phase","value":{"name":"final"}}"#;

    #[test]
    fn scheduled_operations_that_were_never_sent_are_counted() {
        let history = History::read(HISTORY.as_bytes()).unwrap();
        let load = WeightedOperations::from_history(&history);
        assert_eq!(load.success_ratio(None), Some(0.5), "four of eight");
        let tail = load.latency_summary("read").unwrap();
        assert!((99.0..102.0).contains(&tail.p50_ms), "{tail:?}: 1, 1, 1, 100, 200 to 500 ms");
        let shares = load.success_counts_by_category();
        let away = shares.iter().find(|share| share.of == "at a node that is away").unwrap();
        assert_eq!((away.ok, away.due), (1, 5.0));
        let uptime = load.uptime().unwrap();
        assert!((uptime.coordinator - (1.0 - 0.55 / 0.8 / 3.0)).abs() < 0.01, "{uptime:?}");
        assert!((uptime.mtbf_ms / (uptime.mtbf_ms + uptime.mttr_ms) - uptime.replica).abs() < 1e-9);
    }

    #[test]
    fn a_rate_that_is_too_high_is_not_an_outage() {
        let calm: Vec<&str> = HISTORY.lines().filter(|line| !line.contains("nemesis")).collect();
        let history = History::read(calm.join("\n").as_bytes()).unwrap();
        let load = WeightedOperations::from_history(&history);
        assert_eq!(load.success_ratio(None), Some(1.0));
        assert_eq!(load.rate_without_faults(), Some(RequestRate { requested: 10, sent: 5.0 }));
    }

    #[test]
    fn a_node_is_on_the_majority_or_minority_side_of_a_partition() {
        let names = ["n1", "n2", "n3"].map(str::to_owned);
        let cut = |from: &str, to: &str| (from.to_owned(), to.to_owned());
        let state = FaultsAtInstant {
            cuts: [cut("n1", "n2"), cut("n3", "n1")].into(),
            ..FaultsAtInstant::default()
        };
        assert_eq!(state.describe_node_situation("n1", &names), Some("on the side of a minority"));
        assert_eq!(state.describe_node_situation("n2", &names), Some("on the side of a majority"));
    }

    /// Returns the shares served and answered if the clients 0 and 1 write to n1, and client 2, which
    /// stays on its node, gets `error` from `node`.
    fn shares(field: &str, node: &str, error: &str) -> [Option<f64>; 2] {
        let mut lines = vec![serde_json::json!({"squall_history": 1, "clients": 3, "seats": 3,
            "plan": {"bind": "follow"}, field: true})];
        for (process, kind, node) in [(0, "ok", "n1"), (1, "ok", "n1"), (2, "fail", node)] {
            let event = |time: u64, kind: &str| {
                serde_json::json!({"time": time, "type": kind, "process": process, "f": "write", "key": "x",
                    "value": process, "node": node})
            };
            lines.extend([event(2 * process, "invoke"), event(2 * process + 1, kind)]);
        }
        lines[6]["error"] = serde_json::json!({"kind": error});
        let text: String = lines.iter().map(|line| format!("{line}\n")).collect();
        let history = History::read(text.as_bytes()).unwrap();
        let load = WeightedOperations::from_history(&history);
        [load.success_ratio(None), load.answered_ratio()]
    }

    #[test]
    fn only_a_replica_may_refuse_and_never_by_a_timeout() {
        let (most, leader) = (Some(2.0 / 3.0), "replicas_refuse");
        assert_eq!(shares(leader, "n2", "refused"), [most, Some(1.0)]);
        assert_eq!(shares(leader, "n2", "timeout"), [most, most]);
        assert_eq!(shares(leader, "n1", "refused"), [most, most], "n1 serves writes");
        assert_eq!(shares("", "n2", "refused"), [most, most], "this store has no replicas");
        assert_eq!(shares("", "n1", "mismatch"), [most, Some(1.0)]);
    }
}
