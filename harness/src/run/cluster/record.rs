//! Tracks the state of one node: its process, and its progress in joining or leaving the cluster.
//!
//! During a membership change, a cluster may refuse a node that has not joined yet and stop one
//! that was removed. Such exits are not counted as failures of the system.

use tokio::task::JoinHandle;

use crate::systems::{Entry, Member};

/// The process and membership state of one node. Some systems require a node to be announced to the
/// cluster before it starts.
#[derive(Debug, Default)]
pub(crate) struct Record {
    /// The node's process, while it is running.
    pub(super) process: Option<Process>,
    /// Whether the node has ever run, and therefore has data.
    pub(super) has_run: bool,
    /// Exit status of the node's last process.
    pub(super) end: Option<String>,
    /// The last incarnation number that the node reported.
    pub(super) incarnation: Option<u64>,
    /// Details of the node's most recent join to a running cluster.
    entry: Option<Entry>,
    /// The node was, or may have been, announced to the cluster and has not been started since.
    is_announced: bool,
    /// The node was started in order to join and has not served yet.
    is_entering: bool,
    /// The node is not a member, or was announced and does not vote yet.
    is_out: bool,
    /// A removal of the node was requested, and its outcome is unknown.
    is_doubtful: bool,
    /// A fault has at some point asked the node to join or leave.
    is_touched: bool,
}

/// The running process of a node.
#[derive(Debug)]
pub(super) struct Process {
    pub(super) init_pid: u32,
    /// Set before a fault terminates the process, so that the exit does not count as a crash.
    pub(super) exit_expected: bool,
    /// The node is being removed from the cluster, and may exit on its own at any time.
    pub(super) departs: bool,
    pub(super) watcher: JoinHandle<()>,
}

impl Record {
    /// Records that the node was, or may have been, announced as a member that has not run yet.
    pub(crate) fn announce(&mut self) {
        self.is_announced = true;
    }

    /// Returns whether the node was announced but has not been started since.
    pub(crate) fn never_ran(&self) -> bool {
        self.is_announced
    }

    /// Makes the node's next start a join to `members`, as a new member with no data.
    pub(crate) fn begin_life(&mut self, members: Vec<Member>) {
        self.entry = Some(Entry { life: self.life() + 1, members });
        self.is_announced = false;
        // The node joins under a new identity, so a pending removal of the old one does not affect
        // it.
        self.is_doubtful = false;
        self.is_entering = true;
    }

    /// Returns the details of the node's most recent join, if it has ever joined.
    pub(super) fn entry(&self) -> Option<&Entry> {
        self.entry.as_ref()
    }

    /// Returns how many times the node has been prepared to join.
    pub(crate) fn life(&self) -> u32 {
        self.entry.as_ref().map_or(0, |entry| entry.life)
    }

    /// Records that the node is a voting member, which keeps its data across restarts.
    pub(crate) fn votes(&mut self) {
        self.is_out = false;
    }

    /// Records that the node votes and serves.
    pub(super) fn has_entered(&mut self) {
        self.is_entering = false;
        self.is_out = false;
    }

    /// Records that any pending removal has either completed or never will.
    pub(super) fn settle(&mut self) {
        self.is_doubtful = false;
    }

    /// Returns whether the node was started in order to join and has not served yet.
    pub(crate) fn is_entering(&self) -> bool {
        self.is_entering
    }

    /// Records that a fault asked the node to join or leave, so its membership is checked at the
    /// end.
    pub(crate) fn touch(&mut self) {
        self.is_touched = true;
    }

    /// Returns whether a fault has ever asked the node to join or leave.
    pub(super) fn is_touched(&self) -> bool {
        self.is_touched
    }

    /// Records that the node is not a member and that the cluster has forgotten it.
    pub(crate) fn has_left(&mut self) {
        self.is_out = true;
        self.is_announced = false;
        self.is_entering = false;
        self.is_doubtful = false;
    }

    /// Records that a removal of the node has an unknown outcome.
    pub(crate) fn may_have_left(&mut self) {
        self.is_doubtful = true;
    }

    pub(crate) fn is_doubtful(&self) -> bool {
        self.is_doubtful
    }

    /// Returns whether the node is outside the cluster. It is then never restarted on its old data.
    pub(crate) fn is_out(&self) -> bool {
        self.is_out
    }

    /// Returns whether the node may exit on its own because it is not, or may not be, a member.
    pub(super) fn may_end(&self) -> bool {
        self.is_entering || self.is_out || self.is_doubtful
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: &str) -> Member {
        Member { id: id.into(), address: [10, 77, 0, 1].into() }
    }

    #[test]
    fn each_life_begins_with_nothing_and_is_told_who_is_there() {
        let mut node = Record::default();
        assert_eq!((node.entry(), node.life()), (None, 0));
        node.announce();
        assert!(node.never_ran());
        node.begin_life(vec![member("n1")]);
        assert!(!node.never_ran(), "what is known of it is about to run");
        node.begin_life(vec![member("n1"), member("n2")]);
        let entry = node.entry().expect("it entered twice");
        assert_eq!((entry.life, entry.members.len()), (2, 2));
    }

    #[test]
    fn a_removal_in_doubt_is_one_until_all_is_settled_or_the_node_is_another() {
        let mut node = Record::default();
        node.may_have_left();
        node.has_entered();
        assert!(node.may_end(), "it serves, and the removal may come about all the same");
        node.settle();
        assert!(!node.may_end());
        node.may_have_left();
        node.begin_life(Vec::new());
        node.has_entered();
        assert!(!node.may_end(), "whoever was to be taken out is another one");
    }

    #[test]
    fn who_is_not_in_may_end_and_who_is_in_again_may_not() {
        let mut node = Record::default();
        node.may_have_left();
        assert!(node.may_end() && !node.is_out(), "it may be a member still");
        node.has_left();
        assert!(node.may_end() && node.is_out() && !node.is_doubtful());
        node.begin_life(Vec::new());
        assert!(node.may_end(), "a cluster that changes meanwhile may refuse it");
        assert!(node.is_out() && node.is_entering());
        node.votes();
        assert!(!node.is_out() && node.may_end(), "it votes, and was never seen to serve");
        node.has_entered();
        assert!(!node.may_end() && !node.is_out() && !node.is_entering());
    }
}
