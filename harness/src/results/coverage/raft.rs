//! Computes the abstract states of a Raft cluster from its nodes' trace events, for coverage.

use std::fmt::Write;

use squall_checker::sorting::LightSort as _;

use super::faults::Faults;
use super::told::{Event, Told};
use super::{Coverage, name};

/// The last known Raft state of one node.
#[derive(Debug, Clone, Default)]
struct Node {
    /// The node's role; empty while it is down.
    role: String,
    term: u64,
    /// Term and index of the last log entry, in the order in which Raft compares logs (§5.4.1).
    last: (u64, u64),
}

/// The state of a Raft cluster, reconstructed from its nodes' traces.
struct Cluster {
    nodes: Vec<Node>,
    is_joint: bool,
}

/// Adds every state that the cluster reached to `coverage`.
pub(super) fn walk(all: &[Told], names: &[&str], faults: &Faults<'_>, to: &mut Coverage) {
    let mut cluster = Cluster { nodes: vec![Node::default(); names.len()], is_joint: false };
    let mut hits = faults.hits().into_iter().peekable();
    for told in all {
        while let Some(hit) = hits.next_if(|hit| hit.at_ns < told.at_ns) {
            let of = format!("{} of {}", hit.kind, cluster.roles(names, &hit.victims));
            to.sights.insert(format!("{of} {}", cluster.phase()));
            to.scene.extend(hit.is_of_scene.then_some(of));
        }
        let in_force = faults.in_force(told.at_ns);
        cluster.take(told);
        for rare in cluster.rare(&told.event, !in_force.is_empty()) {
            to.rare.insert(rare.to_owned());
        }
        to.sights.insert(name(&format!("{} {in_force}", cluster.state())));
    }
}

impl Cluster {
    fn take(&mut self, told: &Told) {
        let node = &mut self.nodes[told.node];
        match &told.event {
            Event::Start => node.role = "follower".into(),
            Event::Exit => node.role.clear(),
            Event::Role { role, term, last } => {
                *node = Node { role: role.clone(), term: *term, last: (last.1, last.0) };
            }
            Event::Config { is_joint } => self.is_joint = *is_joint,
            _ => {}
        }
    }

    /// Describes each node's role, term lag and log state, without node names.
    fn state(&self) -> String {
        let newest = self.nodes.iter().map(|node| node.term).max().unwrap_or_default();
        let longest = self.nodes.iter().map(|node| node.last).max().unwrap_or_default();
        let mut parts: Vec<String> = Vec::with_capacity(self.nodes.len());
        for node in &self.nodes {
            let behind = (newest - node.term).min(2);
            let log = match node.last {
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

    fn leaders(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.role == "leader")
    }

    fn phase(&self) -> &'static str {
        let newest = self.nodes.iter().map(|node| node.term).max().unwrap_or_default();
        match self.leaders().any(|leader| leader.term == newest) {
            _ if self.is_joint => "while members change",
            true => "under a leader",
            false => "during an election",
        }
    }

    /// Describes a fault's targets by role, such as `the leader`, `a follower` or `a majority`.
    fn roles(&self, names: &[&str], victims: &[&str]) -> String {
        let places = victims.iter().filter_map(|victim| names.iter().position(|it| it == victim));
        let mut roles: Vec<&str> = places.map(|place| self.nodes[place].role.as_str()).collect();
        roles.sort_unstable();
        roles.dedup();
        match (victims.len() * 2 > names.len(), roles.as_slice()) {
            (true, _) => "a majority".into(),
            (_, ["leader"]) => "the leader".into(),
            (_, ["" | "follower" | "learner"]) => "a follower".into(),
            (_, [one]) => format!("a {one}"),
            (_, []) => "the cluster".into(),
            (_, several) => several.join(" and "),
        }
    }

    /// Returns the names of the rare states that the cluster is in after `event`.
    fn rare(&self, event: &Event, is_under_fault: bool) -> Vec<&'static str> {
        let campaigns = self.nodes.iter().filter(|node| node.role == "candidate").count();
        let shown = [
            (self.leaders().count() > 1, "two leaders at once"),
            (campaigns > 1, "two candidates at once"),
            (*event == Event::Truncate, "entries cut off a log"),
            (*event == Event::Install, "a snapshot taken over"),
            (self.is_joint && is_under_fault, "members changed under a fault"),
        ];
        shown.into_iter().filter(|(is_so, _)| *is_so).map(|(_, rare)| rare).collect()
    }
}

/// Names of all rare states of a Raft cluster.
pub(super) const RARE: &[&str] = &[
    "two leaders at once",
    "two candidates at once",
    "entries cut off a log",
    "a snapshot taken over",
    "members changed under a fault",
];
