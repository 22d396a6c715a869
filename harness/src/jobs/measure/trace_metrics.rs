//! Extracts message delays, message counts and convergence time from the node traces of a run.
//!
//! Only Squall's built-in stores write traces, so these metrics are unknown for other stores.

use std::collections::{BTreeMap, HashMap};
use std::fs;

use serde::{Deserialize, Serialize};
use squall_checker::history::History;
use squall_checker::sorting::LightSort as _;
use squall_record::trace::quorum::{QuorumEvent, QuorumStartEvent};
use squall_record::trace::raft::RaftEvent;
use squall_record::trace::{NodeTraceEvent, TraceId, ValueVersion, read_entries};

use super::ns_to_ms;
use crate::plan::recorded::RecordedPlan;
use crate::results::RunDirectory;

/// Maximum number of write timings, and of message delays, kept per run.
const SAMPLES_MAX: usize = 2_000;

/// The metrics of a run that come from the nodes' traces.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(crate) struct TraceMetrics {
    /// Time from the last heal until all replicas held every earlier write; infinite if they never
    /// did.
    pub(crate) converged_ms: Option<f64>,
    /// Number of messages between replicas, including a coordinator's messages to itself.
    pub(crate) messages: Option<u64>,
    pub(crate) writes: Vec<ReplicationDelays>,
    /// Sampled one-way delays of small messages.
    pub(crate) messages_ms: Vec<f64>,
    /// Fraction of reads that had to write their value back to the replicas before returning it.
    pub(crate) write_backs: f64,
}

/// The timings of one write, in milliseconds since its coordinator sent it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ReplicationDelays {
    /// For each replica, how long the write took to become durable there, shortest first.
    pub(crate) durable_ms: Vec<f64>,
    pub(crate) acknowledged_ms: f64,
}

/// The kinds of trace lines that the metrics use, besides start events.
const RELEVANT_KINDS: &[&str] = &[
    "assign",
    "put",
    "done",
    "get",
    "write_back",
    "hint_send",
    "repair",
    "send",
    "receive",
    "apply",
];

/// A trace event with its time relative to the start of the history.
struct TimedTraceEvent {
    at_ns: u64,
    /// Index of the node's trace.
    node: usize,
    event: NodeTraceEvent,
}

/// A replica's report that it holds a version of a key. For Raft, the version is the applied index.
struct HeldVersion<'a, V> {
    at_ns: u64,
    node: usize,
    key: &'a str,
    version: V,
}

impl TraceMetrics {
    /// Computes the metrics from the traces in a run directory; all unknown if there are no traces.
    pub(crate) fn from_run(dir: &RunDirectory, history: &History) -> TraceMetrics {
        let Some(header) = history.header.as_ref().filter(|header| header.traces) else {
            return TraceMetrics::default();
        };
        let read = |node: &String| fs::read_to_string(dir.node(node).trace()).ok();
        let files: Vec<String> = header.nodes.iter().filter_map(read).collect();
        let events = parse_events(&files, header.clock.origin_ns);
        let healed = history.timeline().injections.iter().filter_map(|it| it.healed_ns).max();
        let system = RecordedPlan::from_header(header).and_then(|plan| plan.system.as_ref());
        let reads_versions = system.is_none_or(|system| {
            system.spec().quorums().is_some_and(|it| it.reads_versions_first())
        });
        TraceMetrics::from_events(&events, healed, reads_versions)
    }

    /// `reads_versions_first` says whether a write first asks the replicas for their versions.
    fn from_events(
        events: &[TimedTraceEvent],
        healed_ns: Option<u64>,
        reads_versions_first: bool,
    ) -> TraceMetrics {
        let quorum_settings = events.iter().find_map(|timed| match &timed.event {
            NodeTraceEvent::Quorum(QuorumEvent::Start(settings)) => Some(settings),
            _ => None,
        });
        match quorum_settings {
            Some(settings) => TraceMetrics {
                converged_ms: healed_ns
                    .and_then(|it| convergence_time_ms(&stored_versions(events), it)),
                ..quorum_metrics(events, settings, reads_versions_first)
            },
            None => TraceMetrics {
                converged_ms: healed_ns
                    .and_then(|it| convergence_time_ms(&applied_indexes(events), it)),
                ..raft_metrics(events)
            },
        }
    }
}

fn parse_events(files: &[String], origin_ns: u64) -> Vec<TimedTraceEvent> {
    let mut events = Vec::new();
    for (node, file) in files.iter().enumerate() {
        for entry in read_entries(file.as_bytes(), |kind| RELEVANT_KINDS.contains(&kind)) {
            let at_ns = entry.mono_ns.saturating_sub(origin_ns);
            events.push(TimedTraceEvent { at_ns, node, event: entry.event });
        }
    }
    events.light_sort_by_key(|event| event.at_ns);
    events
}

fn stored_versions(events: &[TimedTraceEvent]) -> Vec<HeldVersion<'_, &ValueVersion>> {
    let mut held = Vec::new();
    for &TimedTraceEvent { at_ns, node, ref event } in events {
        if let NodeTraceEvent::Quorum(QuorumEvent::Put { key, version, .. }) = event {
            held.push(HeldVersion { at_ns, node, key, version });
        }
    }
    held
}

fn applied_indexes(events: &[TimedTraceEvent]) -> Vec<HeldVersion<'_, u64>> {
    let mut held = Vec::new();
    for &TimedTraceEvent { at_ns, node, ref event } in events {
        if let NodeTraceEvent::Raft(RaftEvent::Apply(apply)) = event {
            held.push(HeldVersion { at_ns, node, key: "", version: apply.index });
        }
    }
    held
}

/// Returns how long the replicas took to catch up after faults were healed at `healed_ns`. A
/// replica has caught up on a key once it holds the newest version written before the heal, or a
/// later one.
fn convergence_time_ms<V: Copy + Ord>(held: &[HeldVersion<'_, V>], healed_ns: u64) -> Option<f64> {
    let mut newest: BTreeMap<&str, V> = BTreeMap::new();
    // The time at which each holder of a key caught up.
    let mut caught_up: BTreeMap<(&str, usize), Option<u64>> = BTreeMap::new();
    for report in held.iter().filter(|report| report.at_ns <= healed_ns) {
        let known = newest.entry(report.key).or_insert(report.version);
        *known = report.version.max(*known);
        caught_up.entry((report.key, report.node)).or_default();
    }
    for report in held {
        if let Some(at) = caught_up.get_mut(&(report.key, report.node))
            && at.is_none()
            && report.version >= newest[report.key]
        {
            *at = Some(report.at_ns);
        }
    }
    let waited =
        |at: &Option<u64>| at.map_or(f64::INFINITY, |at| ns_to_ms(at.saturating_sub(healed_ns)));
    caught_up.values().map(waited).reduce(f64::max)
}

fn quorum_metrics(
    events: &[TimedTraceEvent],
    settings: &QuorumStartEvent,
    reads_versions_first: bool,
) -> TraceMetrics {
    let n = settings.n;
    let w = settings.w as usize;
    let mut calls = 0;
    let mut reads = 0_u64;
    let mut write_backs = 0_u64;
    let mut sent: BTreeMap<&ValueVersion, ReplicatedWriteTimes> = BTreeMap::new();
    let mut version_by_op: HashMap<&TraceId, &ValueVersion> = HashMap::new();
    for &TimedTraceEvent { at_ns, ref event, .. } in events {
        let NodeTraceEvent::Quorum(event) = event else { continue };
        match event {
            QuorumEvent::Assign { op, version, .. } => {
                calls += if reads_versions_first { 2 * n } else { n };
                sent.insert(version, ReplicatedWriteTimes { at_ns, ..Default::default() });
                version_by_op.insert(op, version);
            }
            QuorumEvent::Put { version, .. } => {
                if let Some(write) = sent.get_mut(version) {
                    write.held_ns.push(at_ns);
                }
            }
            QuorumEvent::Done(done) if done.version.is_some() => {
                if let Some(write) = version_by_op.get(&done.op).and_then(|it| sent.get_mut(it)) {
                    write.done_ns = Some(at_ns);
                }
            }
            QuorumEvent::Get { .. } => {
                calls += n;
                reads += 1;
            }
            QuorumEvent::WriteBack { needed: true, holders, .. } => {
                calls += n.saturating_sub(*holders);
                write_backs += 1;
            }
            QuorumEvent::HintSend { version, .. } | QuorumEvent::Repair { version, .. } => {
                calls += 1;
                // Later copies of this version come from repair, so exclude the write from the
                // timings.
                sent.remove(version);
            }
            _ => {}
        }
    }
    let writes: Vec<ReplicationDelays> =
        sent.values().filter_map(ReplicatedWriteTimes::to_delays).collect();
    // Estimate a one-way delay as the time from the W-th durable copy to the response.
    let last = |write: &ReplicationDelays| {
        Some(write.acknowledged_ms - write.durable_ms.get(w.max(1) - 1)?)
    };
    TraceMetrics {
        converged_ms: None,
        messages: Some(2 * calls),
        messages_ms: downsample(writes.iter().filter_map(last).filter(|it| *it >= 0.0).collect()),
        writes: downsample(writes),
        write_backs: write_backs as f64 / reads.max(1) as f64,
    }
}

/// The raw timestamps of a write that is being replicated.
#[derive(Default)]
struct ReplicatedWriteTimes {
    at_ns: u64,
    held_ns: Vec<u64>,
    done_ns: Option<u64>,
}

impl ReplicatedWriteTimes {
    fn to_delays(&self) -> Option<ReplicationDelays> {
        let since = |at_ns: u64| ns_to_ms(at_ns.saturating_sub(self.at_ns));
        let held_ms = self.held_ns.iter().map(|at_ns| since(*at_ns)).collect();
        Some(ReplicationDelays { durable_ms: held_ms, acknowledged_ms: since(self.done_ns?) })
    }
}

fn raft_metrics(events: &[TimedTraceEvent]) -> TraceMetrics {
    let mut sent: HashMap<&TraceId, u64> = HashMap::new();
    let mut messages = 0;
    let mut messages_ms = Vec::new();
    for TimedTraceEvent { at_ns, event, .. } in events {
        match event {
            NodeTraceEvent::Raft(RaftEvent::Send { id, .. }) => {
                messages += 1;
                sent.insert(id, *at_ns);
            }
            NodeTraceEvent::Raft(RaftEvent::Receive { id, .. }) => {
                if let Some(sent_ns) = sent.get(id) {
                    messages_ms.push(ns_to_ms(at_ns.saturating_sub(*sent_ns)));
                }
            }
            _ => {}
        }
    }
    let messages = (messages > 0).then_some(messages);
    TraceMetrics { messages, messages_ms: downsample(messages_ms), ..TraceMetrics::default() }
}

/// Keeps at most [`SAMPLES_MAX`] evenly spaced elements.
fn downsample<T>(samples: Vec<T>) -> Vec<T> {
    let step = samples.len().div_ceil(SAMPLES_MAX).max(1);
    samples.into_iter().step_by(step).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Computes the metrics of traces that are separated by blank lines, with a heal at 10 ms.
    fn metrics_from_lines(lines: &str) -> TraceMetrics {
        let lines = lines.replace(r#""kind""#, r#""incarnation":1,"seq":0,"lamport":0,"kind""#);
        let files: Vec<String> = lines.split("\n\n").map(str::to_owned).collect();
        TraceMetrics::from_events(&parse_events(&files, 0), Some(10_000_000), true)
    }

    #[test]
    fn delays_and_messages_follow_from_the_events() {
        let metrics = metrics_from_lines(
            r#"{"node":"n1","mono_ns":0,"kind":"start","n":3,"w":2,"versions":"quorum","r":2,"write_back":true,"members":[]}
{"node":"n1","mono_ns":1000000,"kind":"assign","op":"n1/1/1","key":"k","version":[1,"n1",1,1],"value_id":"7"}
{"node":"n1","mono_ns":2000000,"kind":"put","key":"k","version":[1,"n1",1,1],"value_id":"7","durable":true}
{"node":"n1","mono_ns":5000000,"kind":"done","op":"n1/1/1","key":"k","version":[1,"n1",1,1],"f":"put","outcome":"ok","acks":[]}
{"node":"n1","mono_ns":6000000,"kind":"get","op":"n1/1/2","key":"k","replies":[]}
{"node":"n1","mono_ns":6000000,"kind":"write_back","op":"n1/1/2","needed":true,"holders":1,"key":"k","version":[1,"n1",1,1]}

{"node":"n2","mono_ns":0,"kind":"start","n":3,"w":2,"versions":"quorum","mono_offset_ns":0,"r":2,"write_back":true,"members":[]}
{"node":"n2","mono_ns":4000000,"kind":"put","key":"k","version":[1,"n1",1,1],"value_id":"7","durable":true}

{"node":"n3","mono_ns":3000000,"kind":"put","key":"k","version":[0,"n1",1,0],"value_id":"7","durable":true}
{"node":"n3","mono_ns":17000000,"kind":"put","key":"k","version":[1,"n1",1,1],"value_id":"7","durable":true}"#,
        );
        assert_eq!(
            metrics.writes,
            [ReplicationDelays { durable_ms: vec![1.0, 3.0, 16.0], acknowledged_ms: 4.0 }]
        );
        assert_eq!(metrics.messages_ms, [1.0], "from the second replica to the answer");
        assert_eq!(metrics.messages, Some(2 * (6 + 3 + 2)));
        assert_eq!(metrics.write_backs, 1.0);
        assert_eq!(metrics.converged_ms, Some(7.0), "the third replica was behind at the heal");
    }

    #[test]
    fn one_way_delays_of_raft_are_measured_at_both_ends() {
        let lines = r#"{"node":"n1","mono_ns":1000000,"kind":"send","to":"n2","id":"n1/1/9","m":"append","term":1}
{"node":"n2","mono_ns":1500000,"kind":"receive","from":"n1","id":"n1/1/9","m":"append","term":1}"#;
        let metrics = metrics_from_lines(lines);
        assert_eq!((metrics.messages, metrics.messages_ms), (Some(1), vec![0.5]));
    }
}
