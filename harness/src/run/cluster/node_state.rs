//! Tracks the state of one node: its process, and its progress in joining or leaving the cluster.
//!
//! During a membership change, a cluster may refuse a node that has not joined yet and stop one
//! that was removed. Such exits are not counted as failures of the system.

use tokio::task::JoinHandle;

use crate::systems::{JoinRecord, Member};

/// The process and membership state of one node. Some systems require a node to be announced to the
/// cluster before it starts.
#[derive(Debug, Default)]
pub(crate) struct ClusterNodeState {
    /// The node's process, while it is running.
    pub(super) process: Option<NodeProcess>,
    /// Whether the node has ever run, and therefore has data.
    pub(super) has_run: bool,
    /// Exit status of the node's last process.
    pub(super) exit_status: Option<String>,
    /// The last incarnation number that the node reported.
    pub(super) incarnation: Option<u64>,
    /// Details of the node's most recent join to a running cluster.
    entry: Option<JoinRecord>,
    /// The node was, or may have been, announced to the cluster and has not been started since.
    is_announced: bool,
    /// The node was started in order to join and has not served yet.
    is_joining: bool,
    /// The node is not a member, or was announced and does not vote yet.
    is_out: bool,
    /// A removal of the node was requested, and its outcome is unknown.
    is_removal_uncertain: bool,
    /// A fault has at some point asked the node to join or leave.
    was_targeted: bool,
}

/// The running process of a node.
#[derive(Debug)]
pub(super) struct NodeProcess {
    pub(super) init_pid: u32,
    /// Set before a fault terminates the process, so that the exit does not count as a crash.
    pub(super) exit_expected: bool,
    /// The node is being removed from the cluster, and may exit on its own at any time.
    pub(super) departs: bool,
    pub(super) watcher: JoinHandle<()>,
}

impl ClusterNodeState {
    /// Records that the node was, or may have been, announced as a member that has not run yet.
    pub(crate) fn mark_announced(&mut self) {
        self.is_announced = true;
    }

    /// Returns whether the node was announced but has not been started since.
    pub(crate) fn is_announced(&self) -> bool {
        self.is_announced
    }

    /// Makes the node's next start a join to `members`, as a new member with no data.
    pub(crate) fn begin_join(&mut self, members: Vec<Member>) {
        self.entry = Some(JoinRecord { life: self.n_joins() + 1, members });
        self.is_announced = false;
        // The node joins under a new identity, so a pending removal of the old one does not affect
        // it.
        self.is_removal_uncertain = false;
        self.is_joining = true;
    }

    /// Returns the details of the node's most recent join, if it has ever joined.
    pub(super) fn last_join(&self) -> Option<&JoinRecord> {
        self.entry.as_ref()
    }

    /// Returns how many times the node has been prepared to join.
    pub(crate) fn n_joins(&self) -> u32 {
        self.entry.as_ref().map_or(0, |entry| entry.life)
    }

    /// Records that the node is a voting member, which keeps its data across restarts.
    pub(crate) fn mark_voter(&mut self) {
        self.is_out = false;
    }

    /// Records that the node votes and serves.
    pub(super) fn mark_joined(&mut self) {
        self.is_joining = false;
        self.is_out = false;
    }

    /// Records that any pending removal has either completed or never will.
    pub(super) fn settle_membership(&mut self) {
        self.is_removal_uncertain = false;
    }

    /// Returns whether the node was started in order to join and has not served yet.
    pub(crate) fn is_joining(&self) -> bool {
        self.is_joining
    }

    /// Records that a fault asked the node to join or leave, so its membership is checked at the
    /// end.
    pub(crate) fn mark_targeted(&mut self) {
        self.was_targeted = true;
    }

    /// Returns whether a fault has ever asked the node to join or leave.
    pub(super) fn was_targeted(&self) -> bool {
        self.was_targeted
    }

    /// Records that the node is not a member and that the cluster has forgotten it.
    pub(crate) fn mark_removed(&mut self) {
        self.is_out = true;
        self.is_announced = false;
        self.is_joining = false;
        self.is_removal_uncertain = false;
    }

    /// Records that a removal of the node has an unknown outcome.
    pub(crate) fn mark_removal_uncertain(&mut self) {
        self.is_removal_uncertain = true;
    }

    pub(crate) fn is_removal_uncertain(&self) -> bool {
        self.is_removal_uncertain
    }

    /// Returns whether the node is outside the cluster. It is then never restarted on its old data.
    pub(crate) fn is_out(&self) -> bool {
        self.is_out
    }

    /// Returns whether the node may exit on its own because it is not, or may not be, a member.
    pub(super) fn may_exit(&self) -> bool {
        self.is_joining || self.is_out || self.is_removal_uncertain
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: &str) -> Member {
        Member { id: id.into(), address: [10, 77, 0, 1].into() }
    }

    #[test]
    fn each_join_is_counted_and_lists_the_current_members() {
        let mut node = ClusterNodeState::default();
        assert_eq!((node.last_join(), node.n_joins()), (None, 0));
        node.mark_announced();
        assert!(node.is_announced());
        node.begin_join(vec![member("n1")]);
        assert!(!node.is_announced(), "what is known of it is about to run");
        node.begin_join(vec![member("n1"), member("n2")]);
        let entry = node.last_join().expect("it entered twice");
        assert_eq!((entry.life, entry.members.len()), (2, 2));
    }

    #[test]
    fn an_uncertain_removal_lasts_until_it_is_settled_or_the_node_rejoins() {
        let mut node = ClusterNodeState::default();
        node.mark_removal_uncertain();
        node.mark_joined();
        assert!(node.may_exit(), "it serves, and the removal may come about all the same");
        node.settle_membership();
        assert!(!node.may_exit());
        node.mark_removal_uncertain();
        node.begin_join(Vec::new());
        node.mark_joined();
        assert!(!node.may_exit(), "whoever was to be taken out is another one");
    }

    #[test]
    fn a_non_member_may_exit_but_a_rejoined_node_may_not() {
        let mut node = ClusterNodeState::default();
        node.mark_removal_uncertain();
        assert!(node.may_exit() && !node.is_out(), "it may be a member still");
        node.mark_removed();
        assert!(node.may_exit() && node.is_out() && !node.is_removal_uncertain());
        node.begin_join(Vec::new());
        assert!(node.may_exit(), "a cluster that changes meanwhile may refuse it");
        assert!(node.is_out() && node.is_joining());
        node.mark_voter();
        assert!(!node.is_out() && node.may_exit(), "it votes, and was never seen to serve");
        node.mark_joined();
        assert!(!node.may_exit() && !node.is_out() && !node.is_joining());
    }
}
