//! Chooses the next step of a membership change, for systems that change one member at a time.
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
    /// Whether a node must be running before it is added.
    pub(super) starts_first: bool,
}

/// The state of a node's process, as the harness sees it. The leader's member list does not show
/// this.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct MemberProcessState {
    pub(super) is_running: bool,
    /// Whether the cluster was asked to add the node, which has not been started since.
    pub(super) never_ran: bool,
    /// Whether the node was started as a member but has not served a request yet.
    pub(super) never_served: bool,
    /// Whether another fault keeps the node stopped or paused.
    pub(super) is_kept_down: bool,
    /// Whether the cluster may need the node's data, because no removal of it is final.
    pub(super) may_be_needed: bool,
    pub(super) is_removal_requested: bool,
    /// Whether the node has been joining for so long that it had better begin again.
    pub(super) is_overdue: bool,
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
    /// Kills a removed node, which would respond in place of the new member.
    Stop(String),
    /// Adds the node to the cluster, if possible as a learner (a non-voting member).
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
            starts_first: false,
        }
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
                .filter_map(|node| {
                    next_join_step(node, membership, node_state(node), self.starts_first)
                })
                .collect();
        }
        // A node that has begun to join finishes before the next one begins.
        let has_begun =
            |node: &&String| node_state(node).never_served && !membership.is_voter(node);
        let begun = self.join.iter().find(has_begun);
        let entering = self.join.iter().filter(|node| begun.is_none_or(|it| it == *node));
        let entering = entering.filter_map(|node| {
            next_join_step(node, membership, node_state(node), self.starts_first)
        });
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
    starts_first: bool,
) -> Option<MembershipStep> {
    let step_for_node = |step: fn(String) -> MembershipStep| Some(step(node.to_owned()));
    match (list.is_voter(node), list.contains(node)) {
        (true, _) if state.needs_restart() && !state.is_kept_down => {
            step_for_node(MembershipStep::Resume)
        }
        // Other faults decide whether a voter runs.
        (true, _) => None,
        (false, true) if state.is_overdue => step_for_node(MembershipStep::Remove),
        (false, false) if state.is_removal_requested => None,
        // The store may be adding a node that it does not list yet.
        (false, false) if state.is_overdue || state.needs_restart() && !state.is_kept_down => {
            step_for_node(MembershipStep::Remove)
        }
        (false, _) if state.is_kept_down => None,
        (false, false) if starts_first && state.never_served && state.is_running => {
            step_for_node(MembershipStep::Announce)
        }
        (false, false) if state.may_be_needed => None,
        (false, false) if state.is_running => step_for_node(MembershipStep::Stop),
        (false, false) if starts_first => step_for_node(MembershipStep::Start),
        (false, false) => step_for_node(MembershipStep::Announce),
        (false, true) if state.never_ran => step_for_node(MembershipStep::Start),
        (false, true) if state.is_running => step_for_node(MembershipStep::Promote),
        // In a store without learners, its vote may be needed even to remove it.
        (false, true) if state.may_be_needed => step_for_node(MembershipStep::Resume),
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
        may_be_needed: false,
        is_removal_requested: false,
        is_overdue: false,
    };
    const DEAD: MemberProcessState = MemberProcessState { is_running: false, ..RUNNING };

    fn goal(enter: &[&str], leave: &[&str]) -> MembershipGoal {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        MembershipGoal { join: names(enter), leave: names(leave), starts_first: false }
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
        assert!(
            joins.has_unpromoted_learner(&list(THREE, &["n4"]))
                && !joins.has_unpromoted_learner(&four)
        );
    }

    #[test]
    fn a_node_can_start_before_it_is_added() {
        let joins = MembershipGoal { starts_first: true, ..goal(&["n4"], &[]) };
        let next = |state| joins.possible_next_steps("n1", &list(THREE, &[]), |_| state);
        assert_eq!(next(RUNNING), [MembershipStep::Stop("n4".into())]);
        assert_eq!(next(DEAD), [MembershipStep::Start("n4".into())]);
        let started = MemberProcessState { never_served: true, may_be_needed: true, ..RUNNING };
        assert_eq!(next(started), [MembershipStep::Announce("n4".into())]);
    }

    #[test]
    fn no_step_stops_or_erases_a_node_whose_removal_can_be_rolled_back() {
        for bits in 0..32 {
            let [is_running, never_served, is_kept_down, is_overdue, starts_first] =
                [1, 2, 4, 8, 16].map(|bit| bits & bit != 0);
            let state = MemberProcessState {
                is_running,
                never_served,
                is_kept_down,
                is_overdue,
                may_be_needed: true,
                ..DEAD
            };
            let joins = MembershipGoal { starts_first, ..goal(&["n3"], &[]) };
            for members in
                [list(THREE, &[]), list(&THREE[..2], &[]), list(&THREE[..2], &THREE[2..])]
            {
                for step in joins.possible_next_steps("n1", &members, |_| state) {
                    assert!(
                        !matches!(step, MembershipStep::Start(_) | MembershipStep::Stop(_)),
                        "{state:?}"
                    );
                }
            }
        }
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
