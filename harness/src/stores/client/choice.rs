//! Selects the node for a client's next attempt: always the same node, the next one after a
//! failure, or the leader.

use squall_workloads::{CONFLICT, ClientOutcome, MISMATCH, OVERDRAWN};

use super::NodeBinding;

/// One in this many clients stays on its initial node instead of following the leader. If all
/// clients followed, a partition could trap them all on the old leader, and nothing would be
/// written to the new one.
const CLIENTS_PER_PINNED: u32 = 5;

/// Error kinds that are normal responses from a healthy store.
pub(crate) const EXPECTED_ERRORS: [&str; 3] = [MISMATCH, CONFLICT, OVERDRAWN];

/// Returns whether the client with this index keeps its node even after an error.
pub(crate) fn stays_on_its_node(bind: NodeBinding, client_index: u32) -> bool {
    bind == NodeBinding::Node
        || (bind == NodeBinding::Follow && client_index % CLIENTS_PER_PINNED == 2)
}

/// Tracks a client's current node, and whether its last attempt calls for switching to another.
#[derive(Debug, Clone)]
pub(crate) struct NodeSelector {
    bind: NodeBinding,
    /// Whether the client keeps using its node after a request times out. This is true for half of
    /// the clients under [`NodeBinding::Follow`], and false otherwise.
    stays_on_timeout: bool,
    n_members: usize,
    current: usize,
    /// Whether the last attempt failed, so that a client not bound to its node should switch.
    failed: bool,
    /// Name of the node that the last error redirected to.
    redirect: Option<String>,
    /// Whether this client, which is pinned to one node, switches to [`NodeBinding::Follow`] when
    /// it first receives a redirect. A redirect shows that the store has a leader to follow.
    follows_redirects: bool,
}

/// The destination of a client's next attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NextNode {
    /// The node with this index.
    Node(usize),
    /// The current leader. If no leader is found, the node with this index is used instead.
    LeaderOr(usize),
}

impl NodeSelector {
    /// Creates the selector of a client, which starts on node `client_index % n_members`.
    pub(crate) fn new(bind: NodeBinding, client_index: u32, n_members: usize) -> NodeSelector {
        NodeSelector {
            bind: if stays_on_its_node(bind, client_index) { NodeBinding::Node } else { bind },
            stays_on_timeout: bind == NodeBinding::Follow && client_index % 2 == 1,
            n_members,
            current: client_index as usize % n_members,
            failed: bind == NodeBinding::Leader,
            redirect: None,
            follows_redirects: false,
        }
    }

    /// Lets a client that is pinned to one node follow redirects. This is needed for stores that
    /// reveal their leader only through redirects.
    pub(crate) fn with_redirects(self) -> NodeSelector {
        NodeSelector { follows_redirects: self.bind == NodeBinding::Node, ..self }
    }

    /// Returns the index of the current node.
    pub(crate) fn current_node(&self) -> usize {
        self.current
    }

    /// Chooses the node for the next attempt, or returns `None` to keep the node and its
    /// connection. `index_of` looks up a node by name.
    pub(crate) fn next_node(
        &mut self,
        index_of: impl Fn(&str) -> Option<usize>,
    ) -> Option<NextNode> {
        if !self.failed || self.bind == NodeBinding::Node {
            return None;
        }
        self.failed = false;
        let redirect = self.redirect.take().and_then(|name| index_of(&name));
        let next = (self.current + 1) % self.n_members;
        Some(match (redirect, self.bind) {
            (Some(index), _) => NextNode::Node(index),
            (None, NodeBinding::Leader) => NextNode::LeaderOr(next),
            (None, _) => NextNode::Node(next),
        })
    }

    /// Makes the node with this index the current one.
    pub(crate) fn switch_to(&mut self, index: usize) {
        self.current = index;
    }

    /// Records the outcome of an attempt, which determines whether the client switches nodes.
    /// `was_sent` is false if the request never left the client.
    pub(crate) fn record_outcome(&mut self, outcome: &ClientOutcome, was_sent: bool) {
        self.failed |= match outcome {
            ClientOutcome::Ok(_) => false,
            // The node responded normally, even though the operation failed.
            ClientOutcome::Failed(note) if EXPECTED_ERRORS.contains(&&*note.kind) => false,
            ClientOutcome::Failed(note) | ClientOutcome::Unknown(note) => {
                !(was_sent && self.stays_on_timeout && note.kind == "timeout")
            }
        };
        if let ClientOutcome::Failed(note) = outcome {
            self.redirect.clone_from(&note.leader);
            if self.follows_redirects && note.leader.is_some() {
                self.bind = NodeBinding::Follow;
            }
        }
    }

    /// Records that the node did not respond in time.
    pub(crate) fn record_timeout(&mut self) {
        self.failed |= !self.stays_on_timeout;
    }
}

#[cfg(test)]
mod tests {
    use squall_workloads::{ObservedValue, OperationError};

    use super::*;

    fn failed(kind: &'static str, leader: Option<&str>) -> ClientOutcome {
        let leader = leader.map(str::to_owned);
        ClientOutcome::Failed(OperationError { leader, ..OperationError::new(kind, "") })
    }

    fn unknown(kind: &'static str) -> ClientOutcome {
        ClientOutcome::Unknown(OperationError::new(kind, ""))
    }

    /// Returns where client `number` goes after `outcome`, in a cluster of five nodes.
    fn next_node_after(
        bind: NodeBinding,
        number: u32,
        outcome: &ClientOutcome,
    ) -> Option<NextNode> {
        let mut choice = NodeSelector::new(bind, number, 5);
        choice.failed = false;
        choice.record_outcome(outcome, true);
        choice.next_node(|name| name.strip_prefix('n')?.parse::<usize>().ok()?.checked_sub(1))
    }

    #[test]
    fn a_client_bound_to_a_node_stays_whatever_happens() {
        for outcome in
            [failed("not-leader", Some("n4")), unknown("timeout"), unknown("connection-lost")]
        {
            assert_eq!(next_node_after(NodeBinding::Node, 2, &outcome), None);
        }
    }

    #[test]
    fn a_client_that_is_sent_elsewhere_follows_from_then_on() {
        let index_of = |name: &str| name.strip_prefix('n')?.parse::<usize>().ok()?.checked_sub(1);
        let mut choice = NodeSelector::new(NodeBinding::Node, 2, 5).with_redirects();
        choice.record_outcome(&unknown("connection-lost"), true);
        assert_eq!(choice.next_node(index_of), None, "nobody has said that another node leads");
        choice.record_outcome(&failed("refused", Some("n4")), true);
        assert_eq!(choice.next_node(index_of), Some(NextNode::Node(3)));
        choice.switch_to(3);
        choice.record_outcome(&unknown("connection-lost"), true);
        assert_eq!(choice.next_node(index_of), Some(NextNode::Node(4)), "the leader is gone");
    }

    #[test]
    fn one_of_five_followers_stays_at_its_node() {
        let lost = unknown("connection-lost");
        let staying =
            (0..10).filter(|number| next_node_after(NodeBinding::Follow, *number, &lost).is_none());
        assert_eq!(staying.collect::<Vec<_>>(), [2, 7]);
        assert!((0..10).all(|number| next_node_after(NodeBinding::Any, number, &lost).is_some()));
    }

    #[test]
    fn others_follow_a_refusal_and_else_take_the_next_node() {
        for bind in [NodeBinding::Any, NodeBinding::Follow, NodeBinding::Leader] {
            assert_eq!(
                next_node_after(bind, 4, &failed("not-leader", Some("n1"))),
                Some(NextNode::Node(0))
            );
            assert_eq!(next_node_after(bind, 4, &ClientOutcome::Ok(ObservedValue::Nothing)), None);
            assert_eq!(
                next_node_after(bind, 4, &failed(MISMATCH, None)),
                None,
                "that is an answer"
            );
        }
        assert_eq!(
            next_node_after(NodeBinding::Any, 4, &failed("no-quorum", None)),
            Some(NextNode::Node(0))
        );
        assert_eq!(
            next_node_after(NodeBinding::Leader, 4, &failed("no-quorum", None)),
            Some(NextNode::LeaderOr(0))
        );
    }

    #[test]
    fn every_other_follower_stays_through_a_timeout_and_nothing_else() {
        assert_eq!(next_node_after(NodeBinding::Follow, 1, &unknown("timeout")), None);
        assert_eq!(
            next_node_after(NodeBinding::Follow, 4, &unknown("timeout")),
            Some(NextNode::Node(0))
        );
        assert_eq!(
            next_node_after(NodeBinding::Follow, 1, &unknown("connection-lost")),
            Some(NextNode::Node(2))
        );
    }
}
