//! Detects whether the nodes' clocks are comparable, which rules that compare times require.
//!
//! All nodes of a run read the host's CLOCK_MONOTONIC. A trace from another host, a wrong
//! `mono_offset_ns` or a clock fault shows up as a clock that goes backwards within an incarnation,
//! or as a message that is received before it was sent.

use super::breach::{Node, Sight};
use super::letters::{LetterId, Sent};

/// Number of send times remembered per node, far more than can be in flight.
const SENT_MAX: usize = 1_024;

/// Tracks which nodes have clocks that can be compared.
#[derive(Debug, Clone)]
pub(super) struct Clocks {
    nodes: Vec<Clock>,
}

#[derive(Debug, Clone, Default)]
struct Clock {
    last_ns: u64,
    /// The reason why the clock is unreliable, if it is.
    doubt: Option<String>,
    sent: Sent<SENT_MAX>,
}

impl Clocks {
    pub(super) fn of(n_nodes: usize) -> Clocks {
        Clocks { nodes: vec![Clock::default(); n_nodes] }
    }

    /// Forgets a node's last clock reading, because a new incarnation may have another offset.
    pub(super) fn start(&mut self, node: Node) {
        self.nodes[node].last_ns = 0;
    }

    /// Marks the node's clock as unreliable if this event is earlier than the previous one.
    pub(super) fn event(&mut self, sight: Sight) {
        let clock = &mut self.nodes[usize::from(sight.node)];
        if sight.mono_ns < clock.last_ns && clock.doubt.is_none() {
            clock.doubt = Some(format!(
                "the node's clock went back by {} ns at line {}",
                clock.last_ns - sight.mono_ns,
                sight.line
            ));
        }
        clock.last_ns = sight.mono_ns;
    }

    /// Records the time at which a message was sent.
    pub(super) fn sent(&mut self, sight: Sight, incarnation: u64, stamp: u64) {
        let sent = &mut self.nodes[usize::from(sight.node)].sent;
        sent.add((incarnation, stamp), sight.mono_ns);
    }

    /// Marks both clocks as unreliable if the message arrived before it was sent. The names in
    /// `from` and `to` are used in the explanation.
    pub(super) fn received(&mut self, sight: Sight, from: (Node, &str), to: &str, id: LetterId) {
        let Some(sent_ns) = self.nodes[from.0].sent.left_ns(id) else {
            return;
        };
        if sent_ns <= sight.mono_ns {
            return;
        }
        let early_ns = sent_ns - sight.mono_ns;
        let from_name = from.1;
        let both = [(from.0, to, "sent to"), (usize::from(sight.node), from_name, "received from")];
        for (node, other, how) in both {
            let doubt = || {
                format!(
                    "according to the nodes' clocks, a message {how} {other} arrived {early_ns} \
                     ns before it was sent"
                )
            };
            self.nodes[node].doubt.get_or_insert_with(doubt);
        }
    }

    /// Returns whether event `one` is certainly later than event `other`.
    pub(super) fn is_later(&self, one: Sight, other: Sight) -> bool {
        one.mono_ns > other.mono_ns && self.are_sound(one.node, other.node)
    }

    /// Returns whether the clocks of two nodes can be compared.
    pub(super) fn are_sound(&self, one: u8, other: u8) -> bool {
        one == other
            || [one, other].iter().all(|node| self.nodes[usize::from(*node)].doubt.is_none())
    }

    /// Returns each node whose clock is unreliable, with the reason.
    pub(super) fn doubts(&self) -> impl Iterator<Item = (Node, &str)> {
        let nodes = self.nodes.iter().enumerate();
        nodes.filter_map(|(node, clock)| Some((node, clock.doubt.as_deref()?)))
    }
}
