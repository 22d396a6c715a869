//! Computes the abstract states of a Raft cluster from its nodes' trace events, for coverage.

use std::fmt::Write;

use squall_checker::sorting::LightSort as _;

use super::events::{CoverageEvent, TimedCoverageEvent};
use super::faults::RunFaultJournal;
use super::{RunCoverage, short_hash};

/// The last known Raft state of one node.
#[derive(Debug, Clone, Default)]
struct TracedRaftNode {
    /// The node's role; empty while it is down.
    role: String,
    term: u64,
    /// Term and index of the last log entry, in the order in which Raft compares logs (§5.4.1).
    last_entry: (u64, u64),
}

/// The state of a Raft cluster, reconstructed from its nodes' traces.
struct TracedRaftCluster {
    nodes: Vec<TracedRaftNode>,
    is_joint: bool,
}

/// Adds every state that the cluster reached to `coverage`.
pub(super) fn record_state_coverage(
    events: &[TimedCoverageEvent],
    node_names: &[&str],
    faults: &RunFaultJournal<'_>,
    coverage: &mut RunCoverage,
) {
    let mut cluster = TracedRaftCluster {
        nodes: vec![TracedRaftNode::default(); node_names.len()],
        is_joint: false,
    };
    let mut effective = faults.confirmed_faults().into_iter().peekable();
    for timed in events {
        while let Some(fault) = effective.next_if(|fault| fault.at_ns < timed.at_ns) {
            let description = format!(
                "{} of {}",
                fault.kind,
                cluster.describe_fault_targets(node_names, &fault.targets)
            );
            coverage.sights.insert(format!("{description} {}", cluster.protocol_phase()));
            coverage.scene.extend(fault.is_during_violation.then_some(description));
        }
        let active = faults.describe_active_faults(timed.at_ns);
        cluster.apply_event(timed);
        for rare in cluster.rare_states(&timed.event, !active.is_empty()) {
            coverage.rare.insert(rare.to_owned());
        }
        coverage.sights.insert(short_hash(&format!("{} {active}", cluster.summarise_state())));
    }
}

impl TracedRaftCluster {
    fn apply_event(&mut self, timed: &TimedCoverageEvent) {
        let node = &mut self.nodes[timed.node];
        match &timed.event {
            CoverageEvent::Start => node.role = "follower".into(),
            CoverageEvent::Exit => node.role.clear(),
            CoverageEvent::Role { role, term, last } => {
                *node = TracedRaftNode {
                    role: role.clone(),
                    term: *term,
                    last_entry: (last.1, last.0),
                };
            }
            CoverageEvent::Config { is_joint } => self.is_joint = *is_joint,
            _ => {}
        }
    }

    /// Summarises the cluster's state for coverage: each node's role, and how far its term and log
    /// are behind. Node names are left out, so that equivalent states compare equal.
    fn summarise_state(&self) -> String {
        let newest = self.nodes.iter().map(|node| node.term).max().unwrap_or_default();
        let longest = self.nodes.iter().map(|node| node.last_entry).max().unwrap_or_default();
        let mut parts: Vec<String> = Vec::with_capacity(self.nodes.len());
        for node in &self.nodes {
            let behind = (newest - node.term).min(2);
            let log = match node.last_entry {
                last if last == longest => "whole",
                (term, _) if term == longest.0 => "short",
                _ => "old",
            };
            parts.push(format!("{} {behind} {log}", node.role));
        }
        parts.light_sort();
        let mut state = parts.join(", ");
        if self.is_joint {
            let _ = write!(state, ", joint");
        }
        state
    }

    fn leaders(&self) -> impl Iterator<Item = &TracedRaftNode> {
        self.nodes.iter().filter(|node| node.role == "leader")
    }

    fn protocol_phase(&self) -> &'static str {
        let newest = self.nodes.iter().map(|node| node.term).max().unwrap_or_default();
        match self.leaders().any(|leader| leader.term == newest) {
            _ if self.is_joint => "while members change",
            true => "under a leader",
            false => "during an election",
        }
    }

    /// Describes a fault's targets by role, such as `the leader`, `a follower` or `a majority`.
    fn describe_fault_targets(&self, node_names: &[&str], targets: &[&str]) -> String {
        let indices =
            targets.iter().filter_map(|target| node_names.iter().position(|it| it == target));
        let mut roles: Vec<&str> = indices.map(|index| self.nodes[index].role.as_str()).collect();
        roles.sort_unstable();
        roles.dedup();
        match (targets.len() * 2 > node_names.len(), roles.as_slice()) {
            (true, _) => "a majority".into(),
            (_, ["leader"]) => "the leader".into(),
            (_, ["" | "follower" | "learner"]) => "a follower".into(),
            (_, [one]) => format!("a {one}"),
            (_, []) => "the cluster".into(),
            (_, several) => several.join(" and "),
        }
    }

    /// Returns the names of the hard-to-reach situations, such as `two leaders at once`, that hold
    /// after `event`.
    fn rare_states(&self, event: &CoverageEvent, is_under_fault: bool) -> Vec<&'static str> {
        let n_candidates = self.nodes.iter().filter(|node| node.role == "candidate").count();
        let conditions = [
            (self.leaders().count() > 1, "two leaders at once"),
            (n_candidates > 1, "two candidates at once"),
            (*event == CoverageEvent::Truncate, "entries cut off a log"),
            (*event == CoverageEvent::Install, "a snapshot taken over"),
            (self.is_joint && is_under_fault, "members changed under a fault"),
        ];
        conditions.into_iter().filter(|(holds, _)| *holds).map(|(_, rare)| rare).collect()
    }
}

/// Names of all rare states of a Raft cluster.
pub(super) const RARE_STATES: &[&str] = &[
    "two leaders at once",
    "two candidates at once",
    "entries cut off a log",
    "a snapshot taken over",
    "members changed under a fault",
];
