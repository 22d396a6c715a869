//! Detects truncated traces: a node received a message whose `send` is not in the sender's trace.
//!
//! A node writes a `send` event to the kernel before it sends the message, so a kill cannot lose
//! the event; something else cut the file. Timestamps increase within an incarnation, so only the
//! highest sent and the highest received are kept.

use super::violation::{RaftEventRef, TraceNodeIndex};

/// Detects truncated traces by comparing each node's sends with what its peers received.
#[derive(Debug, Clone, Default)]
pub(super) struct TruncationDetector {
    nodes: Vec<Vec<IncarnationStamps>>,
}

#[derive(Debug, Clone, Copy)]
struct IncarnationStamps {
    incarnation: u64,
    has_begun: bool,
    sent: Option<u64>,
    received: Option<(u64, RaftEventRef)>,
}

/// Maximum number of incarnations kept per node. The oldest are evicted first.
const INCARNATIONS_MAX: usize = 1 << 10;

impl TruncationDetector {
    pub(super) fn new(n_nodes: usize) -> TruncationDetector {
        TruncationDetector { nodes: vec![Vec::new(); n_nodes] }
    }

    /// Records that the incarnation's start event is in the trace.
    pub(super) fn on_start(&mut self, node: TraceNodeIndex, incarnation: u64) {
        self.stamps_mut(node, incarnation).has_begun = true;
    }

    /// Records the timestamp of a message that `node` sent.
    pub(super) fn on_send(&mut self, node: TraceNodeIndex, incarnation: u64, stamp: u64) {
        let sent = &mut self.stamps_mut(node, incarnation).sent;
        *sent = (*sent).max(Some(stamp));
    }

    /// Records that event `at` received a message from this incarnation of `node`.
    pub(super) fn on_receive(
        &mut self,
        node: TraceNodeIndex,
        incarnation: u64,
        stamp: u64,
        at: RaftEventRef,
    ) {
        let received = &mut self.stamps_mut(node, incarnation).received;
        if received.is_none_or(|(highest, _)| highest < stamp) {
            *received = Some((stamp, at));
        }
    }

    fn stamps_mut(&mut self, node: TraceNodeIndex, incarnation: u64) -> &mut IncarnationStamps {
        let incarnations = &mut self.nodes[node];
        if let Some(index) =
            incarnations.iter().rposition(|stamps| stamps.incarnation == incarnation)
        {
            return &mut incarnations[index];
        }
        if incarnations.len() == INCARNATIONS_MAX {
            incarnations.remove(0);
        }
        incarnations.push(IncarnationStamps {
            incarnation,
            has_begun: false,
            sent: None,
            received: None,
        });
        incarnations.last_mut().expect("a life was pushed")
    }

    /// Returns an incarnation of `node` with missing lines, whether its start was traced, and the
    /// receive event that proves the loss. Returns `None` if no loss is known.
    pub(super) fn find_truncation(
        &self,
        node: TraceNodeIndex,
    ) -> Option<(u64, bool, RaftEventRef)> {
        self.nodes[node].iter().find_map(|stamps| {
            let (stamp, at) = stamps.received?;
            (stamps.sent < Some(stamp)).then_some((stamps.incarnation, stamps.has_begun, at))
        })
    }
}
