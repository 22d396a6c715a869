//! Tracks the state of one node: its process, and its progress in joining or leaving the cluster.
//!
//! During a membership change, a cluster may refuse a node that has not joined yet and stop one
//! that was removed. Such exits are not counted as failures of the system.

use tokio::task::JoinHandle;

use super::descriptor_shortage::DescriptorShortage;
use super::services::ServiceState;
use crate::stores::{Member, NodeJoinInfo};

/// Whether a node's process is running, and how far the node is in joining or leaving the cluster.
#[derive(Debug, Default)]
pub(crate) struct NodeLifecycleState {
    /// The node's process, while it is running.
    pub(super) process: Option<NodeProcess>,
    /// Whether the node has ever run, and therefore has data.
    pub(super) has_run: bool,
    /// Whether the node has ever been ready, which shows that its address and port are right.
    pub(super) was_ready: bool,
    /// Whether Squall has stopped the whole cluster since the node's last start.
    pub(super) is_shut_down: bool,
    /// Exit status of the node's last process.
    pub(super) exit_status: Option<String>,
    pub(super) service: ServiceState,
    /// The last incarnation number that the node reported.
    pub(super) incarnation: Option<u64>,
    /// The node's latest attempt to join the running cluster, if it has made one.
    last_join: Option<NodeJoinInfo>,
    /// Whether the cluster may have been asked to add this node, which has yet to be started. Some
    /// systems require these two steps in this order.
    is_add_requested: bool,
    /// Whether the node was started as a new member and is not yet ready to serve clients.
    is_joining: bool,
    /// Whether the node is currently not a voting member. This includes a node that is still being
    /// added.
    is_not_a_voter: bool,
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
    /// Whether that is due to a fault other than a membership change.
    pub(super) is_hit_by_fault: bool,
    /// Whether the node is being removed from the cluster. Its process may then exit without that
    /// counting as a crash.
    pub(super) is_being_removed: bool,
    pub(super) descriptor_shortage: DescriptorShortage,
    pub(super) watcher: JoinHandle<()>,
}

impl NodeLifecycleState {
    /// Records that the cluster was asked to add this node, before the node is started. Also call
    /// it if the request's outcome is unknown.
    pub(crate) fn mark_add_requested(&mut self) {
        self.is_add_requested = true;
    }

    /// Returns whether the cluster was told to add this node, and the node has not been started
    /// since.
    pub(crate) fn awaits_start_after_add_request(&self) -> bool {
        self.is_add_requested
    }

    /// Prepares the node to join the cluster of `members` when it next starts. It joins as a new
    /// member, with no data.
    pub(crate) fn begin_join(&mut self, members: Vec<Member>) {
        self.last_join = Some(NodeJoinInfo { life: self.n_join_attempts() + 1, members });
        self.is_add_requested = false;
        // The node joins under a new identity, so a pending removal of the old one does not affect
        // it.
        self.is_removal_uncertain = false;
        self.is_joining = true;
    }

    /// Returns the details of the node's most recent join, if it has ever joined.
    pub(super) fn last_join(&self) -> Option<&NodeJoinInfo> {
        self.last_join.as_ref()
    }

    /// Returns how many times the node has been prepared to join.
    pub(crate) fn n_join_attempts(&self) -> u32 {
        self.last_join.as_ref().map_or(0, |entry| entry.life)
    }

    /// Records that the node is a voting member, which keeps its data across restarts.
    pub(crate) fn mark_voter(&mut self) {
        self.is_not_a_voter = false;
    }

    /// Records that the node votes and serves.
    pub(super) fn mark_joined(&mut self) {
        self.is_joining = false;
        self.is_not_a_voter = false;
    }

    /// Records that no request to remove this node can still take effect.
    pub(super) fn mark_removal_settled(&mut self) {
        self.is_removal_uncertain = false;
    }

    /// Returns whether the node was started as a new member and is not yet ready to serve clients.
    pub(crate) fn is_joining(&self) -> bool {
        self.is_joining
    }

    /// Records that a fault asked the node to join or leave, so its membership is checked at the
    /// end.
    pub(crate) fn mark_membership_change_requested(&mut self) {
        self.was_targeted = true;
    }

    /// Returns whether any fault in this run has tried to add this node to the cluster or remove
    /// it.
    pub(super) fn had_membership_change_request(&self) -> bool {
        self.was_targeted
    }

    /// Records that the node is not a member and that the cluster has forgotten it.
    pub(crate) fn mark_removed(&mut self) {
        self.is_not_a_voter = true;
        self.is_add_requested = false;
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

    /// Returns whether the node's removal is final, so that the cluster does not need its data.
    pub(crate) fn is_removed(&self) -> bool {
        self.is_not_a_voter && !self.is_joining
    }

    /// Returns whether the node is currently not a voting member of the cluster.
    pub(crate) fn is_outside_cluster(&self) -> bool {
        self.is_not_a_voter
    }

    /// Returns whether the node is, or could be, outside the cluster's membership. Many systems
    /// shut such a node down, so its exit is not a crash.
    pub(crate) fn may_not_be_a_member(&self) -> bool {
        self.is_joining || self.is_not_a_voter || self.is_removal_uncertain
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
        let mut node = NodeLifecycleState::default();
        assert_eq!((node.last_join(), node.n_join_attempts()), (None, 0));
        node.mark_add_requested();
        assert!(node.awaits_start_after_add_request());
        node.begin_join(vec![member("n1")]);
        assert!(!node.awaits_start_after_add_request(), "what is known of it is about to run");
        node.begin_join(vec![member("n1"), member("n2")]);
        let entry = node.last_join().expect("it entered twice");
        assert_eq!((entry.life, entry.members.len()), (2, 2));
    }

    #[test]
    fn an_uncertain_removal_lasts_until_it_is_settled_or_the_node_rejoins() {
        let mut node = NodeLifecycleState::default();
        node.mark_removal_uncertain();
        node.mark_joined();
        assert!(
            node.may_not_be_a_member(),
            "it serves, and the removal may come about all the same"
        );
        node.mark_removal_settled();
        assert!(!node.may_not_be_a_member());
        node.mark_removal_uncertain();
        node.begin_join(Vec::new());
        node.mark_joined();
        assert!(!node.may_not_be_a_member(), "whoever was to be taken out is another one");
    }

    #[test]
    fn a_non_member_may_exit_but_a_rejoined_node_may_not() {
        let mut node = NodeLifecycleState::default();
        node.mark_removal_uncertain();
        assert!(
            node.may_not_be_a_member() && !node.is_outside_cluster(),
            "it may be a member still"
        );
        node.mark_removed();
        assert!(
            node.may_not_be_a_member() && node.is_outside_cluster() && !node.is_removal_uncertain()
        );
        node.begin_join(Vec::new());
        assert!(node.may_not_be_a_member(), "a cluster that changes meanwhile may refuse it");
        assert!(node.is_outside_cluster() && node.is_joining());
        node.mark_voter();
        assert!(
            !node.is_outside_cluster() && node.may_not_be_a_member(),
            "it votes, and was never seen to serve"
        );
        node.mark_joined();
        assert!(!node.may_not_be_a_member() && !node.is_outside_cluster() && !node.is_joining());
    }
}
