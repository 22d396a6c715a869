//! Detects truncated traces: a node received a message whose `send` is not in the sender's trace.
//!
//! A node writes a `send` event to the kernel before it sends the message, so a kill cannot lose
//! the event; something else cut the file. Timestamps increase within an incarnation, so only the
//! highest sent and the highest received are kept.

use super::breach::{Node, Sight};

/// Detects truncated traces by comparing each node's sends with what its peers received.
#[derive(Debug, Clone, Default)]
pub(super) struct Lost {
    nodes: Vec<Vec<Life>>,
}

#[derive(Debug, Clone, Copy)]
struct Life {
    incarnation: u64,
    has_begun: bool,
    sent: Option<u64>,
    received: Option<(u64, Sight)>,
}

/// Maximum number of incarnations kept per node. The oldest are evicted first.
const LIVES_MAX: usize = 1 << 10;

impl Lost {
    pub(super) fn of(n_nodes: usize) -> Lost {
        Lost { nodes: vec![Vec::new(); n_nodes] }
    }

    /// Records that the incarnation's start event is in the trace.
    pub(super) fn began(&mut self, node: Node, incarnation: u64) {
        self.life(node, incarnation).has_begun = true;
    }

    /// Records the timestamp of a message that `node` sent.
    pub(super) fn sent(&mut self, node: Node, incarnation: u64, stamp: u64) {
        let sent = &mut self.life(node, incarnation).sent;
        *sent = (*sent).max(Some(stamp));
    }

    /// Records that event `at` received a message from this incarnation of `node`.
    pub(super) fn received(&mut self, node: Node, incarnation: u64, stamp: u64, at: Sight) {
        let received = &mut self.life(node, incarnation).received;
        if received.is_none_or(|(highest, _)| highest < stamp) {
            *received = Some((stamp, at));
        }
    }

    fn life(&mut self, node: Node, incarnation: u64) -> &mut Life {
        let lives = &mut self.nodes[node];
        if let Some(place) = lives.iter().rposition(|life| life.incarnation == incarnation) {
            return &mut lives[place];
        }
        if lives.len() == LIVES_MAX {
            lives.remove(0);
        }
        lives.push(Life { incarnation, has_begun: false, sent: None, received: None });
        lives.last_mut().expect("a life was pushed")
    }

    /// Returns an incarnation of `node` with missing lines, whether its start was traced, and the
    /// receive event that proves the loss. Returns `None` if no loss is known.
    pub(super) fn of_node(&self, node: Node) -> Option<(u64, bool, Sight)> {
        self.nodes[node].iter().find_map(|life| {
            let (stamp, at) = life.received?;
            (life.sent < Some(stamp)).then_some((life.incarnation, life.has_begun, at))
        })
    }
}
