//! Detects whether the nodes' clocks are comparable, which rules that compare times require.
//!
//! All nodes of a run read the host's CLOCK_MONOTONIC. A trace from another host, a wrong
//! `mono_offset_ns` or a clock fault shows up as a clock that goes backwards within an incarnation,
//! or as a message that is received before it was sent.

use super::send_times::{SendTimes, SentMessageId};
use super::violation::{RaftEventRef, TraceNodeIndex};

/// Number of send times remembered per node, far more than can be in flight.
const SENT_MAX: usize = 1_024;

/// Tracks which nodes have clocks that can be compared.
#[derive(Debug, Clone)]
pub(super) struct ClockMonitor {
    nodes: Vec<MonitoredClock>,
}

#[derive(Debug, Clone, Default)]
struct MonitoredClock {
    last_ns: u64,
    /// The reason why the clock is unreliable, if it is.
    anomaly: Option<String>,
    sent: SendTimes<SENT_MAX>,
}

impl ClockMonitor {
    pub(super) fn new(n_nodes: usize) -> ClockMonitor {
        ClockMonitor { nodes: vec![MonitoredClock::default(); n_nodes] }
    }

    /// Forgets a node's last clock reading, because a new incarnation may have another offset.
    pub(super) fn on_start(&mut self, node: TraceNodeIndex) {
        self.nodes[node].last_ns = 0;
    }

    /// Marks the node's clock as unreliable if this event is earlier than the previous one.
    pub(super) fn on_event(&mut self, event_ref: RaftEventRef) {
        let clock = &mut self.nodes[usize::from(event_ref.node)];
        if event_ref.mono_ns < clock.last_ns && clock.anomaly.is_none() {
            clock.anomaly = Some(format!(
                "the node's clock went back by {} ns at line {}",
                clock.last_ns - event_ref.mono_ns,
                event_ref.line
            ));
        }
        clock.last_ns = event_ref.mono_ns;
    }

    /// Records the time at which a message was sent.
    pub(super) fn on_send(&mut self, event_ref: RaftEventRef, incarnation: u64, stamp: u64) {
        let sent = &mut self.nodes[usize::from(event_ref.node)].sent;
        sent.record((incarnation, stamp), event_ref.mono_ns);
    }

    /// Marks both clocks as unreliable if the message arrived before it was sent. The names in
    /// `from` and `to` are used in the explanation.
    pub(super) fn on_receive(
        &mut self,
        event_ref: RaftEventRef,
        from: (TraceNodeIndex, &str),
        to: &str,
        id: SentMessageId,
    ) {
        let Some(sent_ns) = self.nodes[from.0].sent.send_time_ns(id) else {
            return;
        };
        if sent_ns <= event_ref.mono_ns {
            return;
        }
        let early_ns = sent_ns - event_ref.mono_ns;
        let from_name = from.1;
        let both =
            [(from.0, to, "sent to"), (usize::from(event_ref.node), from_name, "received from")];
        for (node, other, direction) in both {
            let anomaly = || {
                format!(
                    "according to the nodes' clocks, a message {direction} {other} arrived {early_ns} \
                     ns before it was sent"
                )
            };
            self.nodes[node].anomaly.get_or_insert_with(anomaly);
        }
    }

    /// Returns whether event `one` is certainly later than event `other`.
    pub(super) fn is_later(&self, one: RaftEventRef, other: RaftEventRef) -> bool {
        one.mono_ns > other.mono_ns && self.are_comparable(one.node, other.node)
    }

    /// Returns whether the clocks of two nodes can be compared.
    pub(super) fn are_comparable(&self, one: u8, other: u8) -> bool {
        one == other
            || [one, other].iter().all(|node| self.nodes[usize::from(*node)].anomaly.is_none())
    }

    /// Returns each node whose clock is unreliable, with the reason.
    pub(super) fn unreliable_clocks(&self) -> impl Iterator<Item = (TraceNodeIndex, &str)> {
        let nodes = self.nodes.iter().enumerate();
        nodes.filter_map(|(node, clock)| Some((node, clock.anomaly.as_deref()?)))
    }
}
