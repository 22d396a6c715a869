//! Detects whether the nodes' clocks are comparable, which rules that compare times require.
//!
//! All nodes of a run read the host's CLOCK_MONOTONIC. A trace from another host, a wrong
//! `mono_offset_ns` or a clock fault shows up as a clock that goes backwards within an incarnation,
//! or as a message that is received before it was sent.

use super::send_times::{SendTimes, SentMessageId};
use super::violation::{RaftEventRef, TraceNodeIndex};

/// Number of send times remembered per node, far more than can be in flight.
const SENT_MAX: usize = 1_024;

/// Detects nodes whose clocks are unreliable, so that their event times are not compared with other
/// nodes'.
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

    /// Forgets the last timestamp of a node that has just started, because its clock may have a
    /// different offset after a restart.
    pub(super) fn on_node_start(&mut self, node: TraceNodeIndex) {
        self.nodes[node].last_ns = 0;
    }

    /// Marks a node's clock as unreliable if it went backwards, that is, if this event has an
    /// earlier timestamp than the node's previous event.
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
        sent.record_send((incarnation, stamp), event_ref.mono_ns);
    }

    /// Marks both nodes' clocks as unreliable if a message appears to have arrived before it was
    /// sent. The names in `sender` and `receiver_name` are used in the explanation.
    pub(super) fn on_receive(
        &mut self,
        event_ref: RaftEventRef,
        sender: (TraceNodeIndex, &str),
        receiver_name: &str,
        message_id: SentMessageId,
    ) {
        let Some(sent_ns) = self.nodes[sender.0].sent.send_time_ns(message_id) else {
            return;
        };
        if sent_ns <= event_ref.mono_ns {
            return;
        }
        let early_ns = sent_ns - event_ref.mono_ns;
        let from_name = sender.1;
        let both = [
            (sender.0, receiver_name, "sent to"),
            (usize::from(event_ref.node), from_name, "received from"),
        ];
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

    /// Returns whether `event` certainly happened later than `other`.
    pub(super) fn is_certainly_later(&self, event: RaftEventRef, other: RaftEventRef) -> bool {
        event.mono_ns > other.mono_ns && self.are_comparable(event.node, other.node)
    }

    /// Returns whether the clocks of two nodes can be compared.
    pub(super) fn are_comparable(&self, first_node: u8, second_node: u8) -> bool {
        first_node == second_node
            || [first_node, second_node]
                .iter()
                .all(|node| self.nodes[usize::from(*node)].anomaly.is_none())
    }

    /// Returns each node whose clock is unreliable, with the reason.
    pub(super) fn unreliable_clocks(&self) -> impl Iterator<Item = (TraceNodeIndex, &str)> {
        let nodes = self.nodes.iter().enumerate();
        nodes.filter_map(|(node, clock)| Some((node, clock.anomaly.as_deref()?)))
    }
}
