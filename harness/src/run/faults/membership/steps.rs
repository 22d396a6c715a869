//! Chooses the next step of a membership change, for systems in which a node is added to the
//! cluster before it starts.
//!
//! Each step is derived from the cluster's current state rather than from a fixed sequence. The
//! leader may refuse, exit or lose leadership at any time, and other faults start and end
//! meanwhile, so only the member list reliably records progress.

use std::collections::BTreeSet;

use squall_checker::sorting::LightSort as _;
use squall_nemeses::Change;

use super::requests::MemberList;

/// The nodes that a membership change adds and removes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Goal {
    /// Nodes that must become voters.
    pub(super) enter: BTreeSet<String>,
    /// Nodes that must be removed.
    pub(super) leave: BTreeSet<String>,
}

/// The harness's knowledge of a node, in addition to the leader's member list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct NodeState {
    pub(super) runs: bool,
    /// The incarnation in the member list has never been started.
    pub(super) never_ran: bool,
    /// The node was started as a member and has not served a request yet.
    pub(super) never_served: bool,
    /// Another fault keeps the node down.
    pub(super) is_kept_down: bool,
}

impl NodeState {
    /// Returns whether the node exited before it ever served, so that no fault will restart it.
    pub(super) fn is_yet_to_run(self) -> bool {
        self.never_served && !self.runs
    }
}

/// One step of a membership change, with the node it applies to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// Adds the node as a learner. The node must not be running.
    Announce(String),
    /// Starts the node without data.
    Start(String),
    /// Restarts the node with its existing data.
    Resume(String),
    /// Promotes the learner to a voter.
    Promote(String),
    /// Transfers leadership to the node, so that the current leader can be removed.
    Lead(String),
    /// Removes the node from the cluster.
    Remove(String),
}

impl Goal {
    pub(super) fn of(change: &Change) -> Goal {
        Goal {
            enter: change.add.union(&change.join).cloned().collect(),
            leave: change.remove.union(&change.leave).cloned().collect(),
        }
    }

    pub(super) fn is_reached<T: AsRef<str>>(&self, list: &MemberList<'_, T>) -> bool {
        self.enter.iter().all(|node| list.votes(node))
            && !self.leave.iter().any(|node| list.has(node))
    }

    /// Returns whether a joining node is still a learner. No other node may join or leave then,
    /// because the learner must be started with the complete member list.
    pub(super) fn is_under_way<T: AsRef<str>>(&self, list: &MemberList<'_, T>) -> bool {
        self.enter.iter().any(|node| list.has(node) && !list.votes(node))
    }

    /// Returns the possible next steps in the order to try them. Additions come first, so that the
    /// cluster never shrinks more than necessary; removals follow, because a cluster may refuse
    /// additions until a dead member is removed. While a joining node is a learner, only its steps
    /// are returned.
    pub(super) fn steps<T: AsRef<str>>(
        &self,
        leader: &str,
        list: &MemberList<'_, T>,
        look: impl Fn(&str) -> NodeState,
    ) -> Vec<Step> {
        let learns = |node: &&String| list.has(node) && !list.votes(node);
        if self.is_under_way(list) {
            return self
                .enter
                .iter()
                .filter(learns)
                .filter_map(|node| entry_of(node, list, look(node)))
                .collect();
        }
        let entering = self.enter.iter().filter_map(|node| entry_of(node, list, look(node)));
        let mut leaving: Vec<&String> = self.leave.iter().filter(|node| list.has(node)).collect();
        // Remove dead nodes first and the leader last, so that the remaining nodes commit each
        // removal.
        leaving.light_sort_by_key(|node| (node.as_str() == leader, look(node).runs));
        entering.chain(leaving.into_iter().map(|node| removal_of(node, leader, list))).collect()
    }
}

fn entry_of<T: AsRef<str>>(node: &str, list: &MemberList<'_, T>, look: NodeState) -> Option<Step> {
    let node_is = |step: fn(String) -> Step| Some(step(node.to_owned()));
    match (list.votes(node), list.has(node)) {
        (true, _) if look.is_yet_to_run() && !look.is_kept_down => node_is(Step::Resume),
        // Other faults decide whether a voter runs.
        (true, _) => None,
        (false, _) if look.is_kept_down => None,
        (false, false) => node_is(Step::Announce),
        (false, true) if look.never_ran => node_is(Step::Start),
        (false, true) if look.runs => node_is(Step::Promote),
        // The learner exited and its data directory is in an unknown state, so replace it.
        (false, true) => node_is(Step::Remove),
    }
}

/// Returns the step that removes `node`. The leader of a two-node cluster transfers leadership
/// first: otherwise the other node might never learn of the removal and would wait for the leader's
/// vote forever (Ongaro 2014, section 4.2.2).
fn removal_of<T: AsRef<str>>(node: &str, leader: &str, list: &MemberList<'_, T>) -> Step {
    let other = list.voters.iter().map(AsRef::as_ref).find(|voter| *voter != node);
    match other {
        Some(other) if list.voters.len() == 2 && node == leader => Step::Lead(other.to_owned()),
        _ => Step::Remove(node.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RUNS: NodeState =
        NodeState { runs: true, never_ran: false, never_served: false, is_kept_down: false };
    const DEAD: NodeState = NodeState { runs: false, ..RUNS };

    fn goal(enter: &[&str], leave: &[&str]) -> Goal {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        Goal { enter: names(enter), leave: names(leave) }
    }

    fn list<'a>(voters: &'a [&'a str], learners: &'a [&'a str]) -> MemberList<'a, &'a str> {
        MemberList { voters, learners, changing: false }
    }

    const THREE: &[&str] = &["n1", "n2", "n3"];

    #[test]
    fn a_newcomer_is_announced_started_and_let_vote_in_this_order() {
        let joins = goal(&["n4"], &[]);
        let next = |list: &MemberList<'_, &str>, look: NodeState| joins.steps("n1", list, |_| look);
        assert_eq!(next(&list(THREE, &[]), DEAD), [Step::Announce("n4".into())]);
        let announced = NodeState { never_ran: true, ..DEAD };
        assert_eq!(next(&list(THREE, &["n4"]), announced), [Step::Start("n4".into())]);
        assert_eq!(next(&list(THREE, &["n4"]), RUNS), [Step::Promote("n4".into())]);
        let four = list(&["n1", "n2", "n3", "n4"], &[]);
        assert_eq!(next(&four, RUNS), []);
        assert!(joins.is_reached(&four) && !joins.is_reached(&list(THREE, &["n4"])));
        assert!(joins.is_under_way(&list(THREE, &["n4"])) && !joins.is_under_way(&four));
    }

    #[test]
    fn one_that_ended_while_it_learned_is_taken_out_and_comes_anew() {
        assert_eq!(
            goal(&["n4"], &[]).steps("n1", &list(THREE, &["n4"]), |_| DEAD),
            [Step::Remove("n4".into())]
        );
    }

    #[test]
    fn nobody_goes_while_somebody_is_told_who_is_there() {
        let replaced = goal(&["n2"], &["n4"]);
        let members = ["n1", "n3", "n4"];
        assert_eq!(
            replaced.steps("n1", &list(&members, &["n2"]), |_| RUNS),
            [Step::Promote("n2".into())]
        );
        let voters = ["n1", "n2", "n3", "n4"];
        assert_eq!(
            replaced.steps("n1", &list(&voters, &[]), |_| RUNS),
            [Step::Remove("n4".into())]
        );
    }

    #[test]
    fn one_that_was_killed_before_it_served_runs_again_with_what_it_has() {
        let next = |look: NodeState| goal(&["n2"], &[]).steps("n1", &list(THREE, &[]), |_| look);
        let killed = NodeState { never_served: true, ..DEAD };
        assert_eq!(next(killed), [Step::Resume("n2".into())]);
        assert_eq!(
            next(NodeState { is_kept_down: true, ..killed }),
            [],
            "its fault is still in force"
        );
        assert_eq!(next(DEAD), [], "it served, so its fault starts it again");
    }

    #[test]
    fn who_is_kept_down_by_another_fault_is_waited_for() {
        let down = NodeState { is_kept_down: true, ..DEAD };
        assert_eq!(goal(&["n2"], &[]).steps("n1", &list(&["n1", "n3"], &[]), |_| down), []);
    }

    #[test]
    fn a_dead_member_is_replaced_by_what_is_granted_first() {
        let look = |node: &str| if node == "n2" { DEAD } else { NodeState { runs: false, ..RUNS } };
        assert_eq!(
            goal(&["n4"], &["n2"]).steps("n1", &list(THREE, &[]), look),
            [Step::Announce("n4".into()), Step::Remove("n2".into())]
        );
    }

    #[test]
    fn the_dead_go_first_and_who_leads_goes_last() {
        let look = |node: &str| if node == "n3" { DEAD } else { RUNS };
        let removed: Vec<Step> = ["n3", "n2", "n1"].map(|node| Step::Remove(node.into())).into();
        let five = ["n1", "n2", "n3", "n4", "n5"];
        assert_eq!(goal(&[], THREE).steps("n1", &list(&five, &[]), look), removed);
    }

    #[test]
    fn of_two_members_the_leader_hands_over_before_it_goes() {
        let two = list(&["n1", "n3"], &[]);
        let next = |leave: &str, leader: &str| goal(&[], &[leave]).steps(leader, &two, |_| RUNS);
        assert_eq!(next("n1", "n1"), [Step::Lead("n3".into())]);
        assert_eq!(next("n1", "n3"), [Step::Remove("n1".into())]);
        let last = goal(&[], &["n1"]).steps("n1", &list(THREE, &[]), |_| RUNS);
        assert_eq!(last, [Step::Remove("n1".into())], "two are left to elect one of them");
    }

    #[test]
    fn a_change_asks_for_members_of_the_plan_and_for_spare_nodes_alike() {
        let change = Change {
            add: BTreeSet::from(["n2".into()]),
            leave: BTreeSet::from(["n4".into()]),
            ..Change::default()
        };
        assert_eq!(Goal::of(&change), goal(&["n2"], &["n4"]));
    }
}
