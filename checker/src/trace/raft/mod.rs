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
//! `stream` validates and queues events; `node`, `log` and `slots` hold the state;
//! `dispatch` calls the rules: `election` (T1, T2), `monotone` (T3), `matching` (T4, T5), `state`
//! (T6), `completeness` (T7), `commit` (T8, T9), `exactly_once` (T10, T11), `freshness` (T12),
//! `membership` (T13, T18), `amplification` (T14), `progress` (T15), `confirm` (T16), `term_order`
//! (T17), `provenance` (T19), `deposed` (T20). `alarm` reports violations during a run.

mod alarm;
mod amplification;
mod clocks;
mod commit;
mod completeness;
mod confirm;
mod context;
mod deposed;
mod describe;
mod dispatch;
mod election;
mod event;
mod exactly_once;
mod freshness;
mod log;
mod matching;
mod membership;
mod monotone;
mod neighbours;
mod node;
mod progress;
mod provenance;
mod send_times;
mod slots;
mod state;
mod stream;
mod term_order;
#[cfg(test)]
mod tests;
mod truncation;
mod violation;

use std::io;

use squall_record::trace::{NodeTraceEvent, TraceEntry};

pub use self::alarm::LiveRaftViolation;
use self::dispatch::RuleDispatcher;
pub use self::progress::LeadershipPeriod;
use self::progress::LivenessWindow;
use self::stream::RaftEventStream;
use self::violation::{RaftTraceRule, RaftViolation, TraceNodeIndex, TraceNodeSet};
use super::error::TraceError;
use super::{
    SafetyOrLiveness, TraceCheckRunInfo, TraceViolation, evidence_line, format_violation_count,
};
use crate::sorting::LightSort as _;

/// Maximum number of nodes, so that a set of nodes fits in a `u64` bitmask.
const NODES_MAX: usize = 64;

/// Streaming checker for the traces of a Raft cluster.
#[derive(Debug)]
pub struct RaftRules {
    /// One event stream per node, sorted by node name.
    streams: Vec<RaftEventStream>,
    dispatcher: RuleDispatcher,
    /// Whether events may have been checked out of Lamport order, as happens during a live run.
    is_out_of_order: bool,
}

/// A defect in a node's trace that prevented some rules from being checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TraceCheckLimitation {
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
            streams: names.iter().map(|_| RaftEventStream::default()).collect(),
            dispatcher: RuleDispatcher::new(&names),
            is_out_of_order: false,
        }
    }

    /// Buffers more bytes of a node's trace, which may end mid-line. Unknown nodes are ignored.
    pub fn feed(&mut self, node: &str, bytes: &[u8]) {
        if let Some(index) = self.node_index(node) {
            self.streams[index].push_bytes(node, bytes);
        }
    }

    /// Buffers a node's next events, given in memory instead of as bytes. Unknown nodes are
    /// ignored.
    pub(super) fn feed_entries(&mut self, node: &str, entries: &[TraceEntry<NodeTraceEvent>]) {
        if let Some(index) = self.node_index(node) {
            self.streams[index].push_entries(entries);
        }
    }

    /// Records that a node's trace could not be opened or read further.
    pub fn record_io_error(&mut self, node: &str, error: io::Error) {
        if let Some(index) = self.node_index(node) {
            self.streams[index].fail_io(error);
        }
    }

    /// Checks the buffered events up to the monotonic time `until_ns`, during a live run. For saved
    /// files, use [`advance`](RaftRules::advance).
    ///
    /// Take `until_ns` from the clock just before reading the traces of **all** nodes to their
    /// ends. A node traces an event before it sends anything that depends on it, so the causes of
    /// all those events have then been read.
    ///
    /// A node may stall between timestamping an event and writing it. That event is then checked
    /// late, after concurrent events with larger Lamport timestamps. The rules tolerate this, but
    /// they cannot tell a late event from a missing one. So once this method has been called, a
    /// missing event never counts as a violation.
    pub fn check_until(&mut self, until_ns: u64) {
        self.is_out_of_order = true;
        self.check_ready_events(|event| event.mono_ns <= until_ns, |_| true);
    }

    /// Checks as many buffered events as possible while trace files are still being read. An event
    /// must wait if an unread line could still have a lower Lamport timestamp.
    ///
    /// `has_more` returns whether the named node's trace file has unread data.
    pub fn advance(&mut self, has_more: impl Fn(&str) -> bool) {
        let nodes = self.dispatcher.nodes.iter().zip(&self.streams);
        let open: Vec<bool> =
            nodes.map(|(state, stream)| stream.error.is_none() && has_more(&state.name)).collect();
        let stamps = self.streams.iter().zip(&open).filter(|(_, open)| **open);
        let Some(bound) = stamps.map(|(stream, _)| stream.max_lamport).min() else {
            return self.finish();
        };
        self.check_ready_events(|event| event.lamport <= bound, |node| open[node]);
    }

    /// Checks all remaining buffered events.
    pub fn finish(&mut self) {
        self.check_ready_events(|_| true, |_| false);
    }

    /// Checks the buffered events that satisfy `is_ready`, in Lamport order. `has_more` returns
    /// whether more events may arrive from a node.
    ///
    /// The receipt of a message is never checked before its send. Lamport order normally ensures
    /// that, but nodes that lose power together may restart with lower timestamps
    /// (node/src/lamport.rs).
    fn check_ready_events(
        &mut self,
        is_ready: impl Fn(&event::RaftTraceEvent) -> bool,
        has_more: impl Fn(TraceNodeIndex) -> bool,
    ) {
        let mut fronts: Vec<(u64, TraceNodeIndex)> = Vec::with_capacity(self.streams.len());
        loop {
            let due = |node: TraceNodeIndex, stream: &RaftEventStream| {
                let event = stream.events.front().filter(|event| is_ready(event))?;
                Some((event.lamport, node))
            };
            fronts.clear();
            fronts.extend(
                self.streams.iter().enumerate().filter_map(|(node, stream)| due(node, stream)),
            );
            fronts.sort_unstable();
            let Some(&(_, smallest)) = fronts.first() else { return };
            if !self.next_event_awaits_matching_send(smallest, &has_more) {
                self.check_consecutive_node_events(
                    smallest,
                    fronts.get(1).copied(),
                    &is_ready,
                    &has_more,
                );
                continue;
            }
            let sent = fronts
                .iter()
                .find(|(_, node)| !self.next_event_awaits_matching_send(*node, &has_more));
            match sent {
                Some(&(_, node)) => self.check_next_event(node),
                // The nodes wait for each other's sends. No real execution does that, so a trace is
                // corrupt.
                None if !(0..self.streams.len()).any(&has_more) => self.check_next_event(smallest),
                None => return,
            }
        }
    }

    /// Checks the next events of `node` while they satisfy `is_ready`, until it is another node's
    /// turn. `other_node_next` is the Lamport timestamp and node of the earliest such event
    /// elsewhere.
    fn check_consecutive_node_events(
        &mut self,
        node: TraceNodeIndex,
        other_node_next: Option<(u64, TraceNodeIndex)>,
        is_ready: impl Fn(&event::RaftTraceEvent) -> bool,
        has_more: impl Fn(TraceNodeIndex) -> bool,
    ) {
        let is_next = |event: &event::RaftTraceEvent| {
            is_ready(event)
                && other_node_next
                    .is_none_or(|other_node_next| (event.lamport, node) <= other_node_next)
        };
        while self.streams[node].events.front().is_some_and(is_next)
            && !self.next_event_awaits_matching_send(node, &has_more)
        {
            self.check_next_event(node);
        }
    }

    fn check_next_event(&mut self, node: TraceNodeIndex) {
        if let Some(event) = self.streams[node].events.pop_front() {
            self.dispatcher.process_event(node, &event);
        }
    }

    /// Returns whether the next event of `node` must wait, because it receives a message whose send
    /// event may not have been checked yet.
    fn next_event_awaits_matching_send(
        &self,
        node: TraceNodeIndex,
        has_more: impl Fn(TraceNodeIndex) -> bool,
    ) -> bool {
        let event = self.streams[node].events.front();
        let Some((sender, sent)) =
            event.and_then(|event| self.dispatcher.locate_matching_send(event))
        else {
            return false;
        };
        sender != node && self.streams[sender].may_still_yield_event(sent, has_more(sender))
    }

    fn node_index(&self, node: &str) -> Option<TraceNodeIndex> {
        self.dispatcher.nodes.binary_search_by(|state| state.name.as_str().cmp(node)).ok()
    }

    /// Returns whether the trace of `node` has at least one line or a read error.
    pub fn has_trace(&self, node: &str) -> bool {
        self.node_index(node).is_some_and(|index| {
            self.streams[index].has_lines() || self.streams[index].error.is_some()
        })
    }

    /// Returns the number of events that are buffered but not checked yet.
    pub fn n_buffered_events(&self) -> usize {
        self.streams.iter().map(|stream| stream.events.len()).sum()
    }

    /// Returns the number of events checked so far.
    pub fn n_events(&self) -> u64 {
        self.dispatcher.n_events
    }

    /// Returns the monotonic times of the last 8,000 or so leader elections.
    pub fn election_times_ns(&self) -> impl Iterator<Item = u64> {
        self.dispatcher.progress.election_times_ns()
    }

    /// Returns the leader at monotonic time `time_ns`. If two nodes claimed leadership, returns the
    /// one elected last.
    pub fn leader_at(&self, time_ns: u64) -> Option<&str> {
        let node = self.dispatcher.progress.leader_at(time_ns)?;
        Some(&self.dispatcher.nodes[node].name)
    }

    /// Returns each period in which a node was leader, with the node's name, ordered by start time.
    /// Only about the last 8,000 periods are kept.
    pub fn leader_tenures(&self) -> impl Iterator<Item = (&str, LeadershipPeriod)> {
        let reigns = self.dispatcher.progress.tenures.iter();
        reigns.map(|(node, reign)| (self.dispatcher.nodes[*node].name.as_str(), *reign))
    }

    /// Returns the longest election timeout of any node, or `None` if no node has started.
    pub fn max_election_timeout_ms(&self) -> Option<u64> {
        let starts = self.dispatcher.nodes.iter().filter_map(|node| node.start.as_ref());
        starts.map(|start| start.election_ms).max()
    }

    /// Returns the node and the error of each trace that could not be read to its end.
    pub fn errors(&self) -> impl Iterator<Item = (&str, &TraceError)> {
        let nodes = self.dispatcher.nodes.iter().zip(&self.streams);
        nodes.filter_map(|(state, stream)| Some((state.name.as_str(), stream.error.as_ref()?)))
    }

    /// Returns the problems that kept some rules from being checked: lines missing from a node's
    /// trace, or an unreliable clock. For traces that could not be read, see
    /// [`errors`](RaftRules::errors).
    pub fn caveats(&self, conditions: &TraceCheckRunInfo) -> Vec<TraceCheckLimitation> {
        let mut caveats: Vec<TraceCheckLimitation> = Vec::new();
        if conditions.settled {
            caveats.extend(
                (0..self.dispatcher.nodes.len())
                    .filter_map(|node| self.detect_truncated_trace(node)),
            );
        }
        caveats.extend(self.dispatcher.clocks.unreliable_clocks().map(|(node, reason)| {
            TraceCheckLimitation {
                node: self.dispatcher.nodes[node].name.clone(),
                reason: format!(
                    "{reason}, so rules that depend on timing were not checked for this node"
                ),
            }
        }));
        caveats
    }

    /// Returns a note for the user if some events of a lagging node were not compared with those of
    /// the other nodes. That happens if the checker has already discarded the others' events to
    /// save memory.
    pub fn notes(&self) -> Vec<String> {
        let given_up = self.dispatcher.slots.evicted_upto;
        let note = (given_up > 0).then(|| {
            format!(
                "a node lagged so far behind that its events up to index {given_up} were not \
                 compared with the other nodes' events, which the checker had already discarded"
            )
        });
        note.into_iter().collect()
    }

    fn detect_truncated_trace(&self, node: TraceNodeIndex) -> Option<TraceCheckLimitation> {
        if self.streams[node].error.is_some() {
            return None;
        }
        let (incarnation, has_begun, at) = self.dispatcher.truncation.find_truncation(node)?;
        let receiver = &self.dispatcher.nodes[usize::from(at.node)].name;
        let which = if has_begun { "the last lines of" } else { "all lines of" };
        let reason = format!(
            "{which} incarnation {incarnation} are missing: {receiver} received a message (line \
             {} of its trace) for which no send was recorded",
            at.line
        );
        let node = self.dispatcher.nodes[node].name.clone();
        Some(TraceCheckLimitation { node, reason })
    }

    /// Returns the nodes whose traces may be incomplete, so that a missing event proves nothing.
    fn nodes_with_incomplete_traces(&self, conditions: &TraceCheckRunInfo) -> TraceNodeSet {
        if !conditions.settled || self.is_out_of_order {
            return TraceNodeSet::MAX;
        }
        let is_truncated = |node: &TraceNodeIndex| {
            self.streams[*node].error.is_some()
                || self.dispatcher.truncation.find_truncation(*node).is_some()
        };
        (0..self.streams.len())
            .filter(is_truncated)
            .fold(0, |nodes, node| nodes | context::node_bit(node))
    }

    /// Returns the first violation of each rule, ignoring violations that rely on an incomplete
    /// trace or an unreliable clock.
    pub fn violations(&self, conditions: &TraceCheckRunInfo) -> Vec<TraceViolation> {
        let incomplete = self.nodes_with_incomplete_traces(conditions);
        let unreliable_clocks = self
            .dispatcher
            .clocks
            .unreliable_clocks()
            .fold(0, |nodes, (node, _)| nodes | context::node_bit(node));
        let mut recorded: Vec<&RaftViolation> = self.dispatcher.violations.groups.iter().collect();
        recorded.retain(|violation| {
            violation.assumptions.complete_traces & incomplete == 0
                && violation.assumptions.comparable_clocks & unreliable_clocks == 0
        });
        // The sort is stable, so each rule's first violation stays first.
        recorded.light_sort_by_key(|violation| violation.rule);
        let mut violations: Vec<TraceViolation> = Vec::new();
        for group in recorded.chunk_by(|one, other| one.rule == other.rule) {
            let n_total = group.iter().map(|violation| violation.n_total).sum();
            violations.push(self.format_violation(group[0], n_total, conditions.origin_ns));
        }
        violations.extend(self.check_liveness(conditions));
        violations
    }

    fn format_violation(
        &self,
        violation: &RaftViolation,
        n_total: u64,
        origin_ns: u64,
    ) -> TraceViolation {
        let nodes = &self.dispatcher.nodes;
        let rule = std::iter::once(violation.rule.statement().to_owned());
        let facts = violation.earliest.evidence.iter().map(|fact| {
            let node = &nodes[usize::from(fact.event_ref.node)].name;
            evidence_line(
                node,
                fact.event_ref.line.into(),
                fact.event_ref.mono_ns,
                origin_ns,
                &fact.text,
            )
        });
        TraceViolation {
            rule: violation.rule.id(),
            promise: if violation.rule == RaftTraceRule::Amplification {
                SafetyOrLiveness::Liveness
            } else {
                SafetyOrLiveness::Safety
            },
            message: violation.earliest.message.clone(),
            evidence: rule.chain(facts).chain(format_violation_count(n_total)).collect(),
            neighbourhood: Some(neighbours::build_violation_diagram(
                &violation.earliest,
                nodes,
                origin_ns,
            )),
        }
    }

    fn check_liveness(&self, conditions: &TraceCheckRunInfo) -> Option<TraceViolation> {
        let fault_free = conditions.calm.as_ref()?;
        if self.nodes_with_incomplete_traces(conditions) != 0
            || self.dispatcher.clocks.unreliable_clocks().next().is_some()
        {
            return None;
        }
        let period = LivenessWindow {
            from_ns: conditions.origin_ns.saturating_add(fault_free.from_ns),
            until_ns: conditions.origin_ns.saturating_add(fault_free.until_ns),
            live: fault_free.live.iter().filter_map(|node| self.node_index(node)).collect(),
            spares: fault_free.spares.iter().filter_map(|node| self.node_index(node)).collect(),
        };
        let (message, evidence) =
            self.dispatcher.progress.find_violation(&self.dispatcher.nodes, &period)?;
        let rule = "liveness: soon after the last fault is healed, the cluster has a leader and every \
             live voter has all previously committed entries";
        Some(TraceViolation {
            rule: "trace T15",
            promise: SafetyOrLiveness::Liveness,
            message,
            evidence: std::iter::once(rule.to_owned()).chain(evidence).collect(),
            neighbourhood: None,
        })
    }
}
