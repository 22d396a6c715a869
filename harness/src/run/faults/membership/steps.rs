//! Chooses the next step of a membership change, for systems in which a node is added to the
//! cluster before it starts.
//!
//! Each step is derived from the cluster's current state rather than from a fixed sequence. The
//! leader may refuse, exit or lose leadership at any time, and other faults start and end
//! meanwhile, so only the member list reliably records progress.

use std::collections::BTreeSet;

use squall_checker::sorting::LightSort as _;
use squall_nemeses::StateTransition;

use super::requests::ReportedMembership;

/// The nodes that a membership change adds and removes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct MembershipGoal {
    /// Nodes that must become voters.
    pub(super) join: BTreeSet<String>,
    /// Nodes that must be removed.
    pub(super) leave: BTreeSet<String>,
}

/// The state of a node's process, as the harness sees it. The leader's member list does not show
/// this.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct MemberProcessState {
    pub(super) is_running: bool,
    /// Whether the node is in the member list but has not been started since it was added.
    pub(super) never_ran: bool,
    /// Whether the node was started as a member but has not served a request yet.
    pub(super) never_served: bool,
    /// Whether another fault requires the node to stay stopped.
    pub(super) is_kept_down: bool,
}

impl MemberProcessState {
    /// Returns whether a joining node exited before it served its first request. Healing a fault
    /// will not restart such a node, so the membership change must.
    pub(super) fn needs_restart(self) -> bool {
        self.never_served && !self.is_running
    }
}

/// One step of a membership change, with the node it applies to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum MembershipStep {
    /// Adds the node to the cluster as a learner (a non-voting member), before the node is started.
    Announce(String),
    /// Starts the node without data.
    Start(String),
    /// Restarts the node, keeping its data directory.
    Resume(String),
    /// Promotes the learner to a voter.
    Promote(String),
    /// Transfers leadership to the node, so that the current leader can be removed.
    TransferLeadership(String),
    /// Removes the node from the cluster.
    Remove(String),
}

impl MembershipGoal {
    pub(super) fn from_change(change: &StateTransition) -> MembershipGoal {
        MembershipGoal {
            join: change.add.union(&change.join).cloned().collect(),
            leave: change.remove.union(&change.leave).cloned().collect(),
        }
    }

    pub(super) fn is_reached<T: AsRef<str>>(&self, list: &ReportedMembership<'_, T>) -> bool {
        self.join.iter().all(|node| list.is_voter(node))
            && !self.leave.iter().any(|node| list.contains(node))
    }

    /// Returns whether one of the joining nodes has been added as a learner but not yet promoted to
    /// voter. Until then no other node may join or leave, because the learner must be started with
    /// the complete member list.
    pub(super) fn has_unpromoted_learner<T: AsRef<str>>(
        &self,
        membership: &ReportedMembership<'_, T>,
    ) -> bool {
        self.join.iter().any(|node| membership.contains(node) && !membership.is_voter(node))
    }

    /// Returns the possible next steps in the order to try them. Additions come first, so that the
    /// cluster never shrinks more than necessary; removals follow, because a cluster may refuse
    /// additions until a dead member is removed. While a joining node is a learner, only its steps
    /// are returned.
    pub(super) fn possible_next_steps<T: AsRef<str>>(
        &self,
        leader: &str,
        membership: &ReportedMembership<'_, T>,
        node_state: impl Fn(&str) -> MemberProcessState,
    ) -> Vec<MembershipStep> {
        let is_learner = |node: &&String| membership.contains(node) && !membership.is_voter(node);
        if self.has_unpromoted_learner(membership) {
            return self
                .join
                .iter()
                .filter(is_learner)
                .filter_map(|node| next_join_step(node, membership, node_state(node)))
                .collect();
        }
        let entering =
            self.join.iter().filter_map(|node| next_join_step(node, membership, node_state(node)));
        let mut leaving: Vec<&String> =
            self.leave.iter().filter(|node| membership.contains(node)).collect();
        // Remove dead nodes first and the leader last, so that the remaining nodes commit each
        // removal.
        leaving.light_sort_by_key(|node| (node.as_str() == leader, node_state(node).is_running));
        entering
            .chain(leaving.into_iter().map(|node| next_removal_step(node, leader, membership)))
            .collect()
    }
}

fn next_join_step<T: AsRef<str>>(
    node: &str,
    list: &ReportedMembership<'_, T>,
    state: MemberProcessState,
) -> Option<MembershipStep> {
    let step_for_node = |step: fn(String) -> MembershipStep| Some(step(node.to_owned()));
    match (list.is_voter(node), list.contains(node)) {
        (true, _) if state.needs_restart() && !state.is_kept_down => {
            step_for_node(MembershipStep::Resume)
        }
        // Other faults decide whether a voter runs.
        (true, _) => None,
        (false, _) if state.is_kept_down => None,
        (false, false) => step_for_node(MembershipStep::Announce),
        (false, true) if state.never_ran => step_for_node(MembershipStep::Start),
        (false, true) if state.is_running => step_for_node(MembershipStep::Promote),
        // The learner exited and its data directory is in an unknown state, so replace it.
        (false, true) => step_for_node(MembershipStep::Remove),
    }
}

/// Returns the step that removes `node`. The leader of a two-node cluster transfers leadership
/// first: otherwise the other node might never learn of the removal and would wait for the leader's
/// vote forever (Ongaro 2014, section 4.2.2).
fn next_removal_step<T: AsRef<str>>(
    node: &str,
    leader: &str,
    list: &ReportedMembership<'_, T>,
) -> MembershipStep {
    let other = list.voters.iter().map(AsRef::as_ref).find(|voter| *voter != node);
    match other {
        Some(other) if list.voters.len() == 2 && node == leader => {
            MembershipStep::TransferLeadership(other.to_owned())
        }
        _ => MembershipStep::Remove(node.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RUNNING: MemberProcessState = MemberProcessState {
        is_running: true,
        never_ran: false,
        never_served: false,
        is_kept_down: false,
    };
    const DEAD: MemberProcessState = MemberProcessState { is_running: false, ..RUNNING };

    fn goal(enter: &[&str], leave: &[&str]) -> MembershipGoal {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        MembershipGoal { join: names(enter), leave: names(leave) }
    }

    fn list<'a>(voters: &'a [&'a str], learners: &'a [&'a str]) -> ReportedMembership<'a, &'a str> {
        ReportedMembership { voters, learners, changing: false }
    }

    const THREE: &[&str] = &["n1", "n2", "n3"];

    #[test]
    fn a_new_node_is_announced_then_started_then_promoted() {
        let joins = goal(&["n4"], &[]);
        let next = |list: &ReportedMembership<'_, &str>, state: MemberProcessState| {
            joins.possible_next_steps("n1", list, |_| state)
        };
        assert_eq!(next(&list(THREE, &[]), DEAD), [MembershipStep::Announce("n4".into())]);
        let announced = MemberProcessState { never_ran: true, ..DEAD };
        assert_eq!(next(&list(THREE, &["n4"]), announced), [MembershipStep::Start("n4".into())]);
        assert_eq!(next(&list(THREE, &["n4"]), RUNNING), [MembershipStep::Promote("n4".into())]);
        let four = list(&["n1", "n2", "n3", "n4"], &[]);
        assert_eq!(next(&four, RUNNING), []);
        assert!(joins.is_reached(&four) && !joins.is_reached(&list(THREE, &["n4"])));
        assert!(
            joins.has_unpromoted_learner(&list(THREE, &["n4"]))
                && !joins.has_unpromoted_learner(&four)
        );
    }

    #[test]
    fn a_learner_that_exited_is_removed() {
        assert_eq!(
            goal(&["n4"], &[]).possible_next_steps("n1", &list(THREE, &["n4"]), |_| DEAD),
            [MembershipStep::Remove("n4".into())]
        );
    }

    #[test]
    fn no_node_is_removed_while_a_learner_is_joining() {
        let replaced = goal(&["n2"], &["n4"]);
        let members = ["n1", "n3", "n4"];
        assert_eq!(
            replaced.possible_next_steps("n1", &list(&members, &["n2"]), |_| RUNNING),
            [MembershipStep::Promote("n2".into())]
        );
        let voters = ["n1", "n2", "n3", "n4"];
        assert_eq!(
            replaced.possible_next_steps("n1", &list(&voters, &[]), |_| RUNNING),
            [MembershipStep::Remove("n4".into())]
        );
    }

    #[test]
    fn a_voter_killed_before_serving_restarts_with_its_data() {
        let next = |state: MemberProcessState| {
            goal(&["n2"], &[]).possible_next_steps("n1", &list(THREE, &[]), |_| state)
        };
        let killed = MemberProcessState { never_served: true, ..DEAD };
        assert_eq!(next(killed), [MembershipStep::Resume("n2".into())]);
        assert_eq!(
            next(MemberProcessState { is_kept_down: true, ..killed }),
            [],
            "its fault is still in force"
        );
        assert_eq!(next(DEAD), [], "it served, so its fault starts it again");
    }

    #[test]
    fn a_node_kept_down_by_another_fault_has_no_step() {
        let down = MemberProcessState { is_kept_down: true, ..DEAD };
        assert_eq!(
            goal(&["n2"], &[]).possible_next_steps("n1", &list(&["n1", "n3"], &[]), |_| down),
            []
        );
    }

    #[test]
    fn replacing_a_dead_member_tries_addition_then_removal() {
        let node_state = |node: &str| {
            if node == "n2" { DEAD } else { MemberProcessState { is_running: false, ..RUNNING } }
        };
        assert_eq!(
            goal(&["n4"], &["n2"]).possible_next_steps("n1", &list(THREE, &[]), node_state),
            [MembershipStep::Announce("n4".into()), MembershipStep::Remove("n2".into())]
        );
    }

    #[test]
    fn dead_nodes_are_removed_first_and_the_leader_last() {
        let node_state = |node: &str| if node == "n3" { DEAD } else { RUNNING };
        let removed: Vec<MembershipStep> =
            ["n3", "n2", "n1"].map(|node| MembershipStep::Remove(node.into())).into();
        let five = ["n1", "n2", "n3", "n4", "n5"];
        assert_eq!(
            goal(&[], THREE).possible_next_steps("n1", &list(&five, &[]), node_state),
            removed
        );
    }

    #[test]
    fn the_leader_of_two_members_transfers_leadership_before_removal() {
        let two = list(&["n1", "n3"], &[]);
        let next = |leave: &str, leader: &str| {
            goal(&[], &[leave]).possible_next_steps(leader, &two, |_| RUNNING)
        };
        assert_eq!(next("n1", "n1"), [MembershipStep::TransferLeadership("n3".into())]);
        assert_eq!(next("n1", "n3"), [MembershipStep::Remove("n1".into())]);
        let last = goal(&[], &["n1"]).possible_next_steps("n1", &list(THREE, &[]), |_| RUNNING);
        assert_eq!(
            last,
            [MembershipStep::Remove("n1".into())],
            "two are left to elect one of them"
        );
    }

    #[test]
    fn a_change_asks_for_members_of_the_plan_and_for_spare_nodes_alike() {
        let change = StateTransition {
            add: BTreeSet::from(["n2".into()]),
            leave: BTreeSet::from(["n4".into()]),
            ..StateTransition::default()
        };
        assert_eq!(MembershipGoal::from_change(&change), goal(&["n2"], &["n4"]));
    }
}
