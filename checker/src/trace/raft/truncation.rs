//! Detects truncated traces: a node received a message whose `send` is not in the sender's trace.
//!
//! A node writes a `send` event to the kernel before it sends the message, so a kill cannot lose
//! the event; something else cut the file. Timestamps increase within an incarnation, so only the
//! highest sent and the highest received are kept.

use super::violation::{RaftEventRef, TraceNodeIndex};

/// Detects truncated traces by comparing each node's sends with what its peers received.
#[derive(Debug, Clone, Default)]
pub(super) struct TruncationDetector {
    nodes: Vec<Vec<LatestSendStamps>>,
}

/// Two Lamport timestamps of one incarnation of a node: that of the last send in its own trace, and
/// the highest one that a peer received from it. If the second is higher, the trace is truncated.
#[derive(Debug, Clone, Copy)]
struct LatestSendStamps {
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
        self.stamps_for_incarnation(node, incarnation).has_begun = true;
    }

    /// Records the timestamp of a message that `node` sent.
    pub(super) fn record_send(
        &mut self,
        node: TraceNodeIndex,
        incarnation: u64,
        lamport_time: u64,
    ) {
        let sent = &mut self.stamps_for_incarnation(node, incarnation).sent;
        *sent = (*sent).max(Some(lamport_time));
    }

    /// Records that a peer received a message, which this incarnation of `sender` sent at
    /// `lamport_time`.
    pub(super) fn record_receive(
        &mut self,
        sender: TraceNodeIndex,
        incarnation: u64,
        lamport_time: u64,
        receive_event: RaftEventRef,
    ) {
        let received = &mut self.stamps_for_incarnation(sender, incarnation).received;
        if received.is_none_or(|(highest, _)| highest < lamport_time) {
            *received = Some((lamport_time, receive_event));
        }
    }

    fn stamps_for_incarnation(
        &mut self,
        node: TraceNodeIndex,
        incarnation: u64,
    ) -> &mut LatestSendStamps {
        let incarnations = &mut self.nodes[node];
        if let Some(index) =
            incarnations.iter().rposition(|stamps| stamps.incarnation == incarnation)
        {
            return &mut incarnations[index];
        }
        if incarnations.len() == INCARNATIONS_MAX {
            incarnations.remove(0);
        }
        incarnations.push(LatestSendStamps {
            incarnation,
            has_begun: false,
            sent: None,
            received: None,
        });
        incarnations.last_mut().expect("at least one incarnation exists")
    }

    /// Looks for proof that lines are missing from the trace of `node`. Returns:
    ///
    /// - the incarnation whose lines are missing;
    /// - whether the start of that incarnation is in the trace;
    /// - a peer's receive event whose matching send is missing.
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
