//! Keeps each node's most recent events, so that a violation can be drawn in context without
//! storing the whole trace.

use std::collections::VecDeque;

use squall_record::trace::raft::RaftEvent;

use super::describe;
use super::event::RaftTraceEvent;
use super::node::TracedNode;
use super::violation::{EventEvidence, RaftEventRef, RaftViolationDetails, TraceNodeIndex};
use crate::sorting::LightSort as _;
use crate::trace::neighbourhood::{DiagramEvent, DiagramLane, DiagramMessage, SpaceTimeDiagram};

/// Number of events per node that are shown before a violation.
const EVENTS_BEFORE: usize = 24;

/// Number of events per node that are shown after a violation.
const EVENTS_AFTER: usize = 6;

/// A ring buffer of each node's most recent events.
#[derive(Debug, Clone, Default)]
pub(super) struct RecentEvents {
    nodes: Vec<VecDeque<RaftTraceEvent>>,
}

/// The events captured before and after one violation.
#[derive(Debug, Clone, Default)]
pub(super) struct EventsAroundViolation {
    events: Vec<(TraceNodeIndex, RaftTraceEvent)>,
    /// Number of later events still to capture for each node.
    n_remaining: Vec<usize>,
}

impl RecentEvents {
    pub(super) fn new(n_nodes: usize) -> RecentEvents {
        RecentEvents { nodes: vec![VecDeque::with_capacity(EVENTS_BEFORE + 1); n_nodes] }
    }

    /// Appends an event, evicting the node's oldest if the buffer is full.
    pub(super) fn push(&mut self, node: TraceNodeIndex, event: &RaftTraceEvent) {
        let events = &mut self.nodes[node];
        if events.len() == EVENTS_BEFORE {
            events.pop_front();
        }
        events.push_back(event.clone());
    }

    /// Copies each node's recent events when a violation is found. The caller adds the events that
    /// follow the violation to the result.
    pub(super) fn capture_around_violation(&self) -> EventsAroundViolation {
        let events = self.nodes.iter().enumerate();
        EventsAroundViolation {
            events: events
                .flat_map(|(node, events)| events.iter().map(move |event| (node, event.clone())))
                .collect(),
            n_remaining: vec![EVENTS_AFTER; self.nodes.len()],
        }
    }
}

impl EventsAroundViolation {
    /// Adds an event that follows the violation, unless enough have been kept for its node. Returns
    /// whether any node still needs more events.
    pub(super) fn add_later_event(&mut self, node: TraceNodeIndex, event: &RaftTraceEvent) -> bool {
        if let Some(remaining) = self.n_remaining.get_mut(node).filter(|remaining| **remaining > 0)
        {
            *remaining -= 1;
            self.events.push((node, event.clone()));
        }
        self.n_remaining.iter().any(|remaining| *remaining > 0)
    }
}

/// Builds a space-time diagram of the events just before and after `violation`.
pub(super) fn build_violation_diagram(
    violation: &RaftViolationDetails,
    nodes: &[TracedNode],
    origin_ns: u64,
) -> SpaceTimeDiagram {
    let mut events_sorted: Vec<&(TraceNodeIndex, RaftTraceEvent)> =
        violation.nearby_events.events.iter().collect();
    events_sorted.light_sort_by_key(|(node, event)| (event.lamport, *node, event.line));
    let events = events_sorted
        .iter()
        .map(|(node, event)| DiagramEvent {
            lane: *node,
            line: u64::from(event.line),
            time_ns: history_time_ns(event.mono_ns, origin_ns),
            lamport: event.lamport,
            kind: describe::kind_name(&event.kind).to_owned(),
            label: describe::event_label(&event.kind),
            text: describe::describe_event(event),
            breaks: violation.evidence.iter().any(|evidence| cites_event(evidence, *node, event)),
        })
        .collect();
    SpaceTimeDiagram {
        lanes: nodes.iter().map(diagram_lane_for_node).collect(),
        events,
        messages: match_sends_and_receives(&events_sorted, nodes),
    }
}

fn cites_event(evidence: &EventEvidence, node: TraceNodeIndex, event: &RaftTraceEvent) -> bool {
    let RaftEventRef { node: at, line, .. } = evidence.event_ref;
    (usize::from(at), line) == (node, event.line)
}

fn diagram_lane_for_node(node: &TracedNode) -> DiagramLane {
    let member = node.member_name().map(ToString::to_string);
    DiagramLane { node: node.name.clone(), member: member.filter(|member| *member != node.name) }
}

fn history_time_ns(mono_ns: u64, origin_ns: u64) -> i64 {
    let time_ns = i128::from(mono_ns) - i128::from(origin_ns);
    i64::try_from(time_ns).unwrap_or(if time_ns < 0 { i64::MIN } else { i64::MAX })
}

fn match_sends_and_receives(
    events_sorted: &[&(TraceNodeIndex, RaftTraceEvent)],
    nodes: &[TracedNode],
) -> Vec<DiagramMessage> {
    let lane_of = |member| nodes.iter().position(|node| node.member_name() == Some(member));
    let mut messages: Vec<(u64, DiagramMessage)> = Vec::new();
    for (index, (node, event)) in events_sorted.iter().enumerate() {
        if let RaftEvent::Send { to, id, m: message, term, .. } = &event.kind {
            messages.push((
                id.number,
                DiagramMessage {
                    from: Some(*node),
                    to: lane_of(to),
                    sent: Some(index),
                    received: None,
                    kind: describe::message_name(*message).to_owned(),
                    term: *term,
                },
            ));
        }
    }
    for (index, (node, event)) in events_sorted.iter().enumerate() {
        let RaftEvent::Receive { id, m: message, term, .. } = &event.kind else {
            continue;
        };
        let from = lane_of(&id.name);
        let sent = messages.iter_mut().find(|(sent, known)| {
            *sent == id.number
                && known.from == from
                && known.to == Some(*node)
                && known.received.is_none()
                && known.kind == describe::message_name(*message)
        });
        match sent {
            Some((_, known)) => known.received = Some(index),
            None => messages.push((
                id.number,
                DiagramMessage {
                    from,
                    to: Some(*node),
                    sent: None,
                    received: Some(index),
                    kind: describe::message_name(*message).to_owned(),
                    term: *term,
                },
            )),
        }
    }
    messages.into_iter().map(|(_, message)| message).collect()
}
