//! Checks the traces of Raft nodes against rules T1 to T20, one event at a time.
//!
//! The events of all nodes are merged in Lamport order. Rules join events by term and index and
//! depend only on causality, never on the order of concurrent events. The same code can therefore
//! check a live run ([`RaftRules::feed`], [`RaftRules::check_until`]) and saved files. Unlike the
//! quorum rules, these are streaming, because a Raft run has a hundred times as many events and
//! must be checked in bounded memory.
//!
//! State is kept per live index, term and client, each with a bound. Only T9 and T12 compare
//! clocks: `commit` and `freshness` explain why that is sound, and `clocks` detects when it is not.
//! A violation inferred from a missing event is reported only if the node's trace is complete.
//!
//! `scan`, `line`, `keywords` and `stream` parse events; `node`, `log` and `slots` hold the state;
//! `dispatch` calls the rules: `election` (T1, T2), `monotone` (T3), `matching` (T4, T5), `state`
//! (T6), `completeness` (T7), `commit` (T8, T9), `exactly_once` (T10, T11), `freshness` (T12),
//! `membership` (T13, T18), `amplification` (T14), `progress` (T15), `confirm` (T16), `term_order`
//! (T17), `provenance` (T19), `deposed` (T20). `alarm` reports violations during a run.

mod alarm;
mod amplification;
mod asked;
mod breach;
mod clocks;
mod commit;
mod completeness;
mod confirm;
mod deposed;
mod election;
pub mod event;
mod fresh;
mod letters;
mod line;
mod log;
mod lost;
mod machine;
mod matching;
mod membership;
mod monotone;
mod names;
mod neighbours;
mod node;
mod once;
mod progress;
mod rising;
mod scan;
mod scene;
mod slots;
mod state;
mod stream;
mod tell;
#[cfg(test)]
mod tests;
mod words;

use std::io;

pub use self::alarm::Alarm;
use self::breach::{Breach, Node, Nodes, Rule};
use self::event::{Told, What};
use self::machine::Machine;
pub use self::names::NameId;
use self::names::Names;
use self::progress::Quiet;
pub use self::progress::Reign;
use self::stream::Stream;
pub use self::words::MessageId;
use super::error::TraceError;
use super::{Conditions, Promise, Violation, evidence_line, repeat_count_line};
use crate::sorting::LightSort as _;

/// Maximum number of nodes, so that a set of nodes fits in a `u64` bitmask.
const NODES_MAX: usize = 64;

/// Streaming checker for the traces of a Raft cluster.
#[derive(Debug)]
pub struct RaftRules {
    /// One event stream per node, sorted by node name.
    streams: Vec<Stream>,
    names: Names,
    machine: Machine,
    /// Whether an event may have been checked before all smaller timestamps were read.
    is_out_of_order: bool,
}

/// A defect in a node's trace that prevented some rules from being checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Doubt {
    /// The node whose trace has the defect.
    pub node: String,
    /// Description of the defect: one sentence, lower case, without a full stop.
    pub reason: String,
}

impl RaftRules {
    /// Creates a checker for the named nodes, in any order. Only the first 64 by name are checked.
    pub fn new<'n>(nodes: impl IntoIterator<Item = &'n str>) -> RaftRules {
        let mut names: Vec<String> = nodes.into_iter().map(str::to_owned).collect();
        names.sort_unstable();
        names.dedup();
        names.truncate(NODES_MAX);
        RaftRules {
            streams: names.iter().map(|_| Stream::default()).collect(),
            names: Names::default(),
            machine: Machine::of(&names),
            is_out_of_order: false,
        }
    }

    /// Buffers more bytes of a node's trace, which may end mid-line. Unknown nodes are ignored.
    pub fn feed(&mut self, node: &str, bytes: &[u8]) {
        if let Some(place) = self.place(node) {
            self.streams[place].take(node, bytes, &mut self.names);
        }
    }

    /// Interns a member or client name for use in [`RaftRules::feed_event`].
    pub fn name(&mut self, text: &str) -> NameId {
        self.names.intern(text)
    }

    /// Buffers a node's next event, given in memory instead of as bytes. Unknown nodes are ignored.
    pub fn tell(&mut self, node: &str, told: &Told, what: What) {
        if let Some(place) = self.place(node) {
            self.streams[place].tell(told, what);
        }
    }

    /// Records that a node's trace could not be opened or read further.
    pub fn fail(&mut self, node: &str, error: io::Error) {
        if let Some(place) = self.place(node) {
            self.streams[place].fail_io(error);
        }
    }

    /// Checks every event up to `drained_from_ns` during a live run. Pass the monotonic clock
    /// reading from just before the last pass that drained the traces of **all** nodes. A node
    /// traces an event before it sends anything that depends on it, so that pass has read all
    /// causes of those events.
    ///
    /// If a node stalls between timestamping an event and writing it, the event is checked after
    /// concurrent events with larger Lamport timestamps. The rules tolerate that, but a missing
    /// event may then be merely late. After this call, no violation is ever inferred from a missing
    /// event. For saved files, use [`advance`](RaftRules::advance).
    pub fn settle(&mut self, drained_from_ns: u64) {
        self.is_out_of_order = true;
        self.judge(|event| event.mono_ns <= drained_from_ns, |_| true);
    }

    /// Checks the buffered events up to the smallest Lamport timestamp that an unread event can
    /// have. `is_open` returns whether a node's file has more data.
    pub fn advance(&mut self, is_open: impl Fn(&str) -> bool) {
        let nodes = self.machine.nodes.iter().zip(&self.streams);
        let open: Vec<bool> =
            nodes.map(|(state, stream)| stream.error.is_none() && is_open(&state.name)).collect();
        let stamps = self.streams.iter().zip(&open).filter(|(_, open)| **open);
        let Some(bound) = stamps.map(|(stream, _)| stream.stamp).min() else {
            return self.finish();
        };
        self.judge(|event| event.lamport <= bound, |node| open[node]);
    }

    /// Checks all remaining buffered events.
    pub fn finish(&mut self) {
        self.judge(|_| true, |_| false);
    }

    /// Checks the events that satisfy `is_due` in Lamport order, but never a receive before its
    /// send. `has_more` returns whether a node's trace will continue.
    ///
    /// Lamport order alone puts sends first, except after a simultaneous power loss, when nodes may
    /// restart with lower timestamps (node/src/lamport.rs).
    fn judge(&mut self, is_due: impl Fn(&event::Event) -> bool, goes_on: impl Fn(Node) -> bool) {
        let mut fronts: Vec<(u64, Node)> = Vec::with_capacity(self.streams.len());
        loop {
            let due = |node: Node, stream: &Stream| {
                let event = stream.events.front().filter(|event| is_due(event))?;
                Some((event.lamport, node))
            };
            fronts.clear();
            fronts.extend(
                self.streams.iter().enumerate().filter_map(|(node, stream)| due(node, stream)),
            );
            fronts.sort_unstable();
            let Some(&(_, smallest)) = fronts.first() else { return };
            if !self.is_early(smallest, &goes_on) {
                self.take_until(smallest, fronts.get(1).copied(), &is_due, &goes_on);
                continue;
            }
            let sent = fronts.iter().find(|(_, node)| !self.is_early(*node, &goes_on));
            match sent {
                Some(&(_, node)) => self.take_next(node),
                // The nodes wait for each other's sends. No real execution does that, so a trace is
                // corrupt.
                None if !(0..self.streams.len()).any(&goes_on) => self.take_next(smallest),
                None => return,
            }
        }
    }

    /// Checks events of `node` until `next`, the first event of another node, is due.
    fn take_until(
        &mut self,
        node: Node,
        next: Option<(u64, Node)>,
        is_due: impl Fn(&event::Event) -> bool,
        goes_on: impl Fn(Node) -> bool,
    ) {
        let is_next = |event: &event::Event| {
            is_due(event) && next.is_none_or(|next| (event.lamport, node) <= next)
        };
        while self.streams[node].events.front().is_some_and(is_next)
            && !self.is_early(node, &goes_on)
        {
            self.take_next(node);
        }
    }

    fn take_next(&mut self, node: Node) {
        if let Some(event) = self.streams[node].events.pop_front() {
            self.machine.take(node, &event, &self.names);
        }
    }

    /// Returns whether the node's next event receives a message whose send may still be unchecked.
    fn is_early(&self, node: Node, goes_on: impl Fn(Node) -> bool) -> bool {
        let event = self.streams[node].events.front();
        let Some((sender, sent)) = event.and_then(|event| self.machine.sender(event, &self.names))
        else {
            return false;
        };
        let life = self.machine.nodes[sender].start.as_ref().map_or(0, |start| start.incarnation);
        sender != node && self.streams[sender].may_hold(sent, life, goes_on(sender))
    }

    fn place(&self, node: &str) -> Option<Node> {
        self.machine.nodes.binary_search_by(|state| state.name.as_str().cmp(node)).ok()
    }

    /// Returns whether the trace of `node` has at least one line or a read error.
    pub fn has(&self, node: &str) -> bool {
        self.place(node).is_some_and(|place| {
            self.streams[place].has_begun() || self.streams[place].error.is_some()
        })
    }

    /// Returns the number of events that are buffered but not checked yet.
    pub fn n_waiting(&self) -> usize {
        self.streams.iter().map(|stream| stream.events.len()).sum()
    }

    /// Returns the number of events checked so far.
    pub fn n_events(&self) -> u64 {
        self.machine.n_events
    }

    /// Returns the monotonic times of the last 8,000 or so leader elections.
    pub fn elections_ns(&self) -> impl Iterator<Item = u64> {
        self.machine.progress.elections_ns()
    }

    /// Returns the leader at monotonic time `time_ns`. If two nodes claimed leadership, returns the
    /// one elected last.
    pub fn leader_at(&self, time_ns: u64) -> Option<&str> {
        let node = self.machine.progress.leader_at(time_ns)?;
        Some(&self.machine.nodes[node].name)
    }

    /// Returns the last 8,000 or so periods of leadership with their nodes, ordered by start.
    pub fn reigns(&self) -> impl Iterator<Item = (&str, Reign)> {
        let reigns = self.machine.progress.reigns.iter();
        reigns.map(|(node, reign)| (self.machine.nodes[*node].name.as_str(), *reign))
    }

    /// Returns the longest election timeout of any node, or `None` if no node has started.
    pub fn election_ms(&self) -> Option<u64> {
        let starts = self.machine.nodes.iter().filter_map(|node| node.start.as_ref());
        starts.map(|start| start.election_ms).max()
    }

    /// Returns the node and the error of each trace that could not be read to its end.
    pub fn errors(&self) -> impl Iterator<Item = (&str, &TraceError)> {
        let nodes = self.machine.nodes.iter().zip(&self.streams);
        nodes.filter_map(|(state, stream)| Some((state.name.as_str(), stream.error.as_ref()?)))
    }

    /// Returns the missing lines and clock disagreements that limited the check. Read errors are
    /// reported by [`errors`](RaftRules::errors).
    pub fn doubts(&self, conditions: &Conditions) -> Vec<Doubt> {
        let mut doubts: Vec<Doubt> = Vec::new();
        if conditions.settled {
            doubts.extend((0..self.machine.nodes.len()).filter_map(|node| self.lost_tail(node)));
        }
        doubts.extend(self.machine.clocks.doubts().map(|(node, reason)| Doubt {
            node: self.machine.nodes[node].name.clone(),
            reason: format!(
                "{reason}, so rules that depend on timing were not checked for this node"
            ),
        }));
        doubts
    }

    /// Returns notes for the user about events that went unchecked because of the memory bound.
    pub fn notes(&self) -> Vec<String> {
        let given_up = self.machine.slots.given_up;
        let note = (given_up > 0).then(|| {
            format!(
                "a node lagged so far behind that its events up to index {given_up} were not \
                 compared with the other nodes' events, which the checker had already discarded"
            )
        });
        note.into_iter().collect()
    }

    fn lost_tail(&self, node: Node) -> Option<Doubt> {
        if self.streams[node].error.is_some() {
            return None;
        }
        let (incarnation, has_begun, at) = self.machine.lost.of_node(node)?;
        let receiver = &self.machine.nodes[usize::from(at.node)].name;
        let which = if has_begun { "the last lines of" } else { "all lines of" };
        let reason = format!(
            "{which} incarnation {incarnation} are missing: {receiver} received a message (line \
             {} of its trace) for which no send was recorded",
            at.line
        );
        let node = self.machine.nodes[node].name.clone();
        Some(Doubt { node, reason })
    }

    /// Returns the nodes whose traces may be incomplete, so that a missing event proves nothing.
    fn not_whole(&self, conditions: &Conditions) -> Nodes {
        if !conditions.settled || self.is_out_of_order {
            return Nodes::MAX;
        }
        let is_cut = |node: &Node| {
            self.streams[*node].error.is_some() || self.machine.lost.of_node(*node).is_some()
        };
        (0..self.streams.len()).filter(is_cut).fold(0, |nodes, node| nodes | scene::bit(node))
    }

    /// Returns the first reliable violation of each violated rule.
    pub fn violations(&self, conditions: &Conditions) -> Vec<Violation> {
        let not_whole = self.not_whole(conditions);
        let untimed =
            self.machine.clocks.doubts().fold(0, |nodes, (node, _)| nodes | scene::bit(node));
        let mut breaches: Vec<&Breach> = self.machine.breaches.all().iter().collect();
        breaches.retain(|breach| {
            breach.rests.absent & not_whole == 0 && breach.rests.timed & untimed == 0
        });
        // The sort is stable, so each rule's first violation stays first.
        breaches.light_sort_by_key(|breach| breach.rule);
        let mut violations: Vec<Violation> = Vec::new();
        for group in breaches.chunk_by(|one, other| one.rule == other.rule) {
            let n_all = group.iter().map(|breach| breach.n_all).sum();
            violations.push(self.violation(group[0], n_all, conditions.origin_ns));
        }
        violations.extend(self.liveness(conditions));
        violations
    }

    fn violation(&self, breach: &Breach, n_all: u64, origin_ns: u64) -> Violation {
        let nodes = &self.machine.nodes;
        let rule = std::iter::once(breach.rule.sentence().to_owned());
        let facts = breach.facts.iter().map(|fact| {
            let node = &nodes[usize::from(fact.sight.node)].name;
            evidence_line(node, fact.sight.line.into(), fact.sight.mono_ns, origin_ns, &fact.text)
        });
        Violation {
            rule: breach.rule.id(),
            promise: if breach.rule == Rule::Amplification {
                Promise::Liveness
            } else {
                Promise::Safety
            },
            message: breach.message.clone(),
            evidence: rule.chain(facts).chain(repeat_count_line(n_all)).collect(),
            neighbourhood: Some(neighbours::neighbourhood(breach, nodes, &self.names, origin_ns)),
        }
    }

    fn liveness(&self, conditions: &Conditions) -> Option<Violation> {
        let calm = conditions.calm.as_ref()?;
        if self.not_whole(conditions) != 0 || self.machine.clocks.doubts().next().is_some() {
            return None;
        }
        let quiet = Quiet {
            from_ns: conditions.origin_ns.saturating_add(calm.from_ns),
            until_ns: conditions.origin_ns.saturating_add(calm.until_ns),
            live: calm.live.iter().filter_map(|node| self.place(node)).collect(),
            spares: calm.spares.iter().filter_map(|node| self.place(node)).collect(),
        };
        let (message, evidence) =
            self.machine.progress.missed(&self.machine.nodes, &self.names, &quiet)?;
        let rule = "liveness: soon after the last fault is healed, the cluster has a leader and every \
             live voter has all previously committed entries";
        Some(Violation {
            rule: "trace T15",
            promise: Promise::Liveness,
            message,
            evidence: std::iter::once(rule.to_owned()).chain(evidence).collect(),
            neighbourhood: None,
        })
    }
}
