//! Extracts message delays, message counts and convergence time from the node traces of a run.
//!
//! Only Squall's built-in stores write traces, so these metrics are unknown for other stores.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::fs;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use squall_checker::history::History;
use squall_checker::sorting::LightSort as _;

use super::measurements::ns_to_ms;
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

/// A version in a trace line: counter, node, incarnation, sequence.
type VersionTuple = (u64, String, u64, u64);

#[derive(Deserialize)]
struct RawTraceEventFields<'a> {
    #[serde(borrow)]
    node: Cow<'a, str>,
    mono_ns: u64,
    #[serde(borrow)]
    kind: Cow<'a, str>,
    #[serde(default)]
    op: Option<String>,
    #[serde(default)]
    key: Option<String>,
    #[serde(default)]
    version: Option<VersionTuple>,
    #[serde(default)]
    id: Option<String>,
    #[serde(default)]
    n: Option<u64>,
    #[serde(default)]
    w: Option<usize>,
    #[serde(default)]
    needed: bool,
    #[serde(default)]
    holders: u64,
    #[serde(default)]
    index: Option<u64>,
    #[serde(default)]
    to: Option<Value>,
    #[serde(default)]
    mono_offset_ns: i64,
}

/// A trace line with its time relative to the start of the history.
struct TimedTraceLine<'a> {
    at_ns: u64,
    line: RawTraceEventFields<'a>,
}

impl TraceMetrics {
    /// Computes the metrics from the traces in a run directory; all unknown if there are no traces.
    pub(super) fn from_run(dir: &RunDirectory, history: &History) -> TraceMetrics {
        let Some(header) = history.header.as_ref().filter(|header| header.traces) else {
            return TraceMetrics::default();
        };
        let read = |node: &String| fs::read_to_string(dir.node(node).trace()).ok();
        let files: Vec<String> = header.nodes.iter().filter_map(read).collect();
        let events = parse_events(&files, header.clock.origin_ns);
        let healed = history.timeline().injections.iter().filter_map(|it| it.healed_ns).max();
        let is_quorum = events.iter().any(|event| event.line.kind == "start");
        let system = RecordedPlan::from_header(header).and_then(|plan| plan.system.as_ref());
        let reads_versions = system.is_none_or(|system| super::predict(system).waits.versions > 0);
        let metrics =
            if is_quorum { quorum_metrics(&events, reads_versions) } else { raft_metrics(&events) };
        let converged_ms = healed.and_then(|healed_ns| match is_quorum {
            true => convergence_time_ms(&events, healed_ns, "put", &|line| {
                Some((line.key.clone()?, line.version.clone()?))
            }),
            false => convergence_time_ms(&events, healed_ns, "apply", &|line| {
                Some((String::new(), (line.index?, String::new(), 0, 0)))
            }),
        });
        TraceMetrics { converged_ms, ..metrics }
    }
}

fn parse_events<'a>(files: &'a [String], origin_ns: u64) -> Vec<TimedTraceLine<'a>> {
    let mut events = Vec::new();
    for file in files {
        let mut offset_ns = 0;
        // Skip unparsable lines; the checker reports them.
        for line in file
            .lines()
            .filter_map(|line| serde_json::from_str::<RawTraceEventFields<'a>>(line).ok())
        {
            if line.kind == "start" || line.kind == "raft_start" {
                offset_ns = line.mono_offset_ns;
            }
            let mono_ns = line.mono_ns.saturating_add_signed(offset_ns.saturating_neg());
            events.push(TimedTraceLine { at_ns: mono_ns.saturating_sub(origin_ns), line });
        }
    }
    events.light_sort_by_key(|event| event.at_ns);
    events
}

/// Returns how long the replicas took to catch up after faults were healed at `healed_ns`. A
/// replica has caught up on a key once it holds the newest version written before the heal, or a
/// later one.
fn convergence_time_ms(
    events: &[TimedTraceLine<'_>],
    healed_ns: u64,
    put_event_kind: &str,
    key_and_version: &dyn Fn(&RawTraceEventFields<'_>) -> Option<(String, VersionTuple)>,
) -> Option<f64> {
    let mut newest: BTreeMap<String, VersionTuple> = BTreeMap::new();
    // The time at which each holder of a key caught up.
    let mut caught_up: BTreeMap<(String, &str), Option<u64>> = BTreeMap::new();
    let puts = events.iter().filter(|event| event.line.kind == put_event_kind);
    let puts: Vec<_> = puts.filter_map(|it| Some((it, key_and_version(&it.line)?))).collect();
    for (event, (key, version)) in puts.iter().filter(|(event, _)| event.at_ns <= healed_ns) {
        let known = newest.entry(key.clone()).or_insert_with(|| version.clone());
        *known = known.clone().max(version.clone());
        caught_up.entry((key.clone(), &event.line.node)).or_default();
    }
    for (event, (key, version)) in &puts {
        if let Some(at) = caught_up.get_mut(&(key.clone(), &*event.line.node))
            && at.is_none()
            && newest.get(key).is_some_and(|newest| version >= newest)
        {
            *at = Some(event.at_ns);
        }
    }
    let waited =
        |at: &Option<u64>| at.map_or(f64::INFINITY, |at| ns_to_ms(at.saturating_sub(healed_ns)));
    caught_up.values().map(waited).reduce(f64::max)
}

/// `reads_versions_first` says whether a write first asks the replicas for their versions.
fn quorum_metrics(events: &[TimedTraceLine<'_>], reads_versions_first: bool) -> TraceMetrics {
    let start = events.iter().find(|event| event.line.kind == "start").map(|event| &event.line);
    let n = start.and_then(|line| line.n).unwrap_or(0);
    let w = start.and_then(|line| line.w).unwrap_or(1);
    let (mut calls, mut reads, mut write_backs) = (0, 0_u64, 0_u64);
    let mut sent: BTreeMap<&VersionTuple, ReplicatedWriteTimes> = BTreeMap::new();
    let mut version_by_op: HashMap<&str, &VersionTuple> = HashMap::new();
    for TimedTraceLine { at_ns, line } in events {
        match (&*line.kind, &line.version) {
            ("assign", Some(version)) => {
                calls += if reads_versions_first { 2 * n } else { n };
                sent.insert(
                    version,
                    ReplicatedWriteTimes { at_ns: *at_ns, ..ReplicatedWriteTimes::default() },
                );
                version_by_op.extend(line.op.as_deref().map(|op| (op, version)));
            }
            ("put", Some(version)) => {
                sent.entry(version).and_modify(|write| write.held_ns.push(*at_ns));
            }
            ("done", Some(_)) => {
                let version = line.op.as_deref().and_then(|op| version_by_op.get(op));
                if let Some(write) = version.and_then(|version| sent.get_mut(version)) {
                    write.done_ns = Some(*at_ns);
                }
            }
            ("get", _) => (calls, reads) = (calls + n, reads + 1),
            ("write_back", _) if line.needed => {
                calls += n.saturating_sub(line.holders);
                write_backs += 1;
            }
            ("hint_send" | "repair", version) => {
                calls += 1;
                // Later copies of this version come from repair, so exclude the write from the
                // timings.
                version.iter().for_each(|version| {
                    sent.remove(version);
                });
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

fn raft_metrics(events: &[TimedTraceLine<'_>]) -> TraceMetrics {
    let mut sent: HashMap<&str, u64> = HashMap::new();
    let (mut messages, mut messages_ms) = (0, Vec::new());
    for TimedTraceLine { at_ns, line } in events {
        let Some(id) = line.id.as_deref() else { continue };
        if line.kind == "send" && line.to.is_some() {
            messages += 1;
            sent.insert(id, *at_ns);
        } else if line.kind == "receive"
            && let Some(sent_ns) = sent.get(id)
        {
            messages_ms.push(ns_to_ms(at_ns.saturating_sub(*sent_ns)));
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

    fn metrics_from_lines(lines: &str) -> TraceMetrics {
        let files: Vec<String> = lines.split("\n\n").map(str::to_owned).collect();
        let events = parse_events(&files, 0);
        let converged_ms = convergence_time_ms(&events, 10_000_000, "put", &|line| {
            Some((line.key.clone()?, line.version.clone()?))
        });
        TraceMetrics { converged_ms, ..quorum_metrics(&events, true) }
    }

    #[test]
    fn delays_and_messages_follow_from_the_events() {
        let metrics = metrics_from_lines(
            r#"{"node":"n1","mono_ns":0,"kind":"start","n":3,"w":2,"versions":"quorum"}
{"node":"n1","mono_ns":1000000,"kind":"assign","op":"n1/1/1","key":"k","version":[1,"n1",1,1]}
{"node":"n1","mono_ns":2000000,"kind":"put","key":"k","version":[1,"n1",1,1]}
{"node":"n1","mono_ns":5000000,"kind":"done","op":"n1/1/1","key":"k","version":[1,"n1",1,1]}
{"node":"n1","mono_ns":6000000,"kind":"get","op":"n1/1/2","key":"k"}
{"node":"n1","mono_ns":6000000,"kind":"write_back","op":"n1/1/2","needed":true,"holders":1}

{"node":"n2","mono_ns":0,"kind":"start","n":3,"w":2,"versions":"quorum","mono_offset_ns":0}
{"node":"n2","mono_ns":4000000,"kind":"put","key":"k","version":[1,"n1",1,1]}

{"node":"n3","mono_ns":3000000,"kind":"put","key":"k","version":[0,"n1",1,0]}
{"node":"n3","mono_ns":17000000,"kind":"put","key":"k","version":[1,"n1",1,1]}"#,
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
        let lines = r#"{"node":"n1","mono_ns":1000000,"kind":"send","to":"n2","id":"n1/1/9"}
{"node":"n2","mono_ns":1500000,"kind":"receive","from":"n1","id":"n1/1/9"}"#;
        let files = [lines.to_owned()];
        let metrics = raft_metrics(&parse_events(&files, 0));
        assert_eq!((metrics.messages, metrics.messages_ms), (Some(1), vec![0.5]));
    }
}
