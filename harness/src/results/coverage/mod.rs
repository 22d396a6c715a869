//! Measures the coverage of a run: which faults took effect, on which nodes and in which protocol
//! phase, and which abstract states the cluster reached, including rare ones.
//!
//! An abstract state omits what differs between runs: names, times and exact terms. For Raft it is
//! the sorted list of each node's role, its term relative to the newest and its log relative to the
//! longest. For quorum nodes it is how replicas disagreed and how that was repaired. Both include
//! the active faults.
//!
//! Source: evidence-fuzzing §7, 6 (ModelFuzz): the number of such states in a run doubled when a
//! gap in the client was fixed, so the count shows what a run did not try.

mod events;
mod faults;
mod quorum;
mod raft;
mod steps;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io::BufReader;

use serde::{Deserialize, Serialize};
use squall_checker::check::assertions::AssertionOutcome;
use squall_checker::history::History;
use squall_checker::history::parts::skipped_workloads;
use squall_node::sim::SimTraceLog;

use self::events::{CoverageEvent, TimedCoverageEvent};
use self::faults::RunFaultJournal;
pub(crate) use self::steps::steps_not_taken;
use crate::results::RunDirectory;
use crate::results::exit_notes::exit_notes;
use crate::results::unverified::count_effective_faults;

/// What one or more runs exercised: the faults that took effect, and the cluster states that were
/// reached.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RunCoverage {
    /// Number of faults that took effect, by kind.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) faults: BTreeMap<String, u32>,
    /// The pairs of fault kinds that took effect and were active at the same time, such as
    /// `clock+kill`. Only real runs record them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) pairs: BTreeSet<String>,
    /// Names of the hard-to-reach situations that occurred, such as `two leaders at once`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) rare: BTreeSet<String>,
    /// The distinct situations that the run covered. An entry is either the hash of a cluster
    /// state, a description of a fault such as `kill of the leader during an election`, or a
    /// satisfied `sometimes` or `reachable` assertion.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) sights: BTreeSet<String>,
    /// Descriptions of the faults that were active when the run's violation occurred, such as
    /// `kill of the leader`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) scene: BTreeSet<String>,
    /// The steps that show what a store hides, such as `all-down`. Only real runs record them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) steps: Option<BTreeSet<String>>,
    /// The workloads that the store did not serve.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) skipped_workloads: BTreeSet<String>,
    /// The notes on crashes that were no violation, by their keys.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) crash_notes: BTreeMap<String, String>,
    /// The assertions of drivers and nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) assertions: Vec<AssertionOutcome>,
}

impl RunCoverage {
    /// Computes the coverage of a simulated run. `violation_ns` is the interval of its violation,
    /// if any.
    pub(crate) fn from_simulation(
        history: &History,
        logs: &[SimTraceLog],
        violation_ns: Option<(u64, u64)>,
    ) -> RunCoverage {
        let mut events = Vec::new();
        for (node, log) in logs.iter().enumerate() {
            events.extend(
                log.entries().iter().filter_map(|entry| events::from_trace_entry(node, entry)),
            );
        }
        let names: Vec<&str> = logs.iter().map(|log| log.node().as_ref()).collect();
        compute_coverage(history, &names, events, violation_ns)
    }

    /// Computes the coverage of a real (not simulated) run. If the nodes wrote no traces, it covers
    /// only the injected faults, not cluster states.
    pub(crate) fn from_run(
        run_dir: &RunDirectory,
        history: &History,
        violation_ns: Option<(u64, u64)>,
    ) -> RunCoverage {
        let header = history.header.as_ref();
        let origin_ns = header.map_or(0, |header| header.clock.origin_ns);
        let nodes = header.iter().flat_map(|header| header.nodes.iter().chain(&header.spares));
        let nodes: Vec<&str> = nodes.map(String::as_str).collect();
        let mut events = Vec::new();
        for (number, name) in nodes.iter().enumerate() {
            // Third-party stores write no trace, and neither does a spare node that never joined.
            if let Ok(file) = run_dir.node(name).open_trace() {
                events.extend(events::parse_trace(number, BufReader::new(file), origin_ns));
            }
        }
        let pairs = RunFaultJournal::new(history.timeline(), None).overlapping_pairs();
        let mut coverage = compute_coverage(history, &nodes, events, violation_ns);
        let assertions = AssertionOutcome::from_history(history);
        let reached = assertions.iter().filter(|it| it.is_coverage_goal() && it.satisfied);
        coverage.sights.extend(reached.map(|it| format!("{} {}", it.kind, it.message)));
        let skipped_workloads =
            skipped_workloads(history).into_iter().map(|it| it.workload).collect();
        let crash_notes = exit_notes(history, history.timeline());
        let steps = Some(steps::steps_taken(history));
        RunCoverage { pairs, steps, crash_notes, skipped_workloads, assertions, ..coverage }
    }
}

fn compute_coverage(
    history: &History,
    nodes: &[&str],
    mut events: Vec<TimedCoverageEvent>,
    violation_ns: Option<(u64, u64)>,
) -> RunCoverage {
    let timeline = history.timeline();
    let faults = RunFaultJournal::new(timeline, violation_ns);
    for exit in &timeline.exits {
        if let Some(node) = nodes.iter().position(|name| **name == *exit.node) {
            events.push(TimedCoverageEvent {
                at_ns: exit.time_ns,
                node,
                event: CoverageEvent::Exit,
            });
        }
    }
    // The sort is stable, so events with equal times stay in node order.
    events.sort_by_key(|timed| timed.at_ns);
    let mut coverage =
        RunCoverage { faults: count_effective_faults(timeline), ..RunCoverage::default() };
    if events.iter().any(|timed| matches!(timed.event, CoverageEvent::Role { .. })) {
        raft::record_state_coverage(&events, nodes, &faults, &mut coverage);
    } else {
        quorum::record_state_coverage(&events, nodes, &faults, &mut coverage);
    }
    coverage
}

/// Returns the name of a pair of fault kinds, which does not depend on their order.
pub(crate) fn fault_pair_name(one: &str, other: &str) -> String {
    format!("{}+{}", one.min(other), one.max(other))
}

/// Returns the FNV-1a hash of `state` as eight hex digits. It is used as an ID, and is the same in
/// every Squall version.
pub(crate) fn short_hash(state: &str) -> String {
    let hash = state
        .bytes()
        .fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    format!("{hash:08x}")
}

/// Translates the stored name of a coverage target into the name shown to users. The stored names
/// cannot change, because fuzzing campaigns save them to disk.
pub(crate) fn rare_state_display_name(state: &str) -> &str {
    match state {
        "a hint handed over" => "hinted handoff",
        "two leaders at once" => "an old leader beside a new one (which Raft allows)",
        "a replica mended by anti-entropy" => "anti-entropy repair",
        "a tombstone let go" => "tombstone garbage collection",
        "entries cut off a log" => "log truncation",
        "a snapshot taken over" => "snapshot installation",
        "members changed under a fault" => "membership change during a fault",
        state => state,
    }
}

/// Returns the names of the hard-to-reach situations that coverage tracks for `system`, such as
/// `two leaders at once`.
pub(crate) fn rare_state_names(system: &str) -> &'static [&'static str] {
    match system {
        "raft" => raft::RARE_STATES,
        "quorum" => quorum::RARE_STATES,
        _ => &[],
    }
}
