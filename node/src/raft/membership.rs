//! Defines cluster configurations and their quorums.
//!
//! A membership change uses joint consensus: elections and commitment need a majority of both the
//! old and the new voters (Ongaro and Ousterhout 2014, §6). Configurations are log entries and take
//! effect as soon as they are appended.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::members::SharedStr;

/// A cluster configuration: its voters and learners.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftMembership {
    /// The voting members; in a joint configuration, the new ones.
    pub voters: BTreeSet<SharedStr>,
    /// The previous voters, whose majority is also required; `None` unless the configuration is
    /// joint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub voters_old: Option<BTreeSet<SharedStr>>,
    /// Members that receive entries but do not count towards a quorum.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub learners: BTreeSet<SharedStr>,
}

impl RaftMembership {
    /// Creates a configuration with these voters and no learners.
    pub fn from_voters(voters: BTreeSet<SharedStr>) -> RaftMembership {
        RaftMembership { voters, ..RaftMembership::default() }
    }

    /// Returns whether this is a joint configuration, with both old and new voters.
    pub fn is_joint(&self) -> bool {
        self.voters_old.is_some()
    }

    /// Returns whether `member` is an old or a new voter.
    pub fn is_voter(&self, member: &str) -> bool {
        self.voters.contains(member)
            || self.voters_old.as_ref().is_some_and(|old| old.contains(member))
    }

    /// Returns all members that receive entries: old voters, new voters and learners.
    pub fn all_members(&self) -> BTreeSet<SharedStr> {
        let old = self.voters_old.iter().flatten();
        self.voters.iter().chain(old).chain(&self.learners).cloned().collect()
    }

    /// Returns whether a majority of the voters agree. A joint configuration needs both majorities.
    pub fn is_quorum(&self, agrees: impl Fn(&SharedStr) -> bool) -> bool {
        self.voter_sets()
            .all(|voters| voters.iter().filter(|voter| agrees(voter)).count() >= majority(voters))
    }

    /// Returns whether at least half of the voters, rounded down, agree: one fewer than a quorum.
    pub fn has_at_least_half(&self, agrees: impl Fn(&SharedStr) -> bool) -> bool {
        self.voter_sets().all(|voters| {
            voters.iter().filter(|voter| agrees(voter)).count() >= majority(voters) - 1
        })
    }

    /// Returns the highest index that a quorum has reached.
    pub fn quorum_index(&self, reached: impl Fn(&SharedStr) -> u64) -> u64 {
        self.highest_index_on_n_voters(majority, reached)
    }

    /// Returns the highest log index that at least `n_required(voters)` of the voters have reached.
    /// `match_index` gives each voter's index. In a joint configuration, both voter sets must
    /// qualify.
    pub(super) fn highest_index_on_n_voters(
        &self,
        n_required: impl Fn(&BTreeSet<SharedStr>) -> usize,
        match_index: impl Fn(&SharedStr) -> u64,
    ) -> u64 {
        let index_in_set = |voters: &BTreeSet<SharedStr>| {
            let mut indexes: Vec<u64> = voters.iter().map(&match_index).collect();
            indexes.sort_unstable_by(|left, right| right.cmp(left));
            let rank = n_required(voters).checked_sub(1);
            rank.and_then(|rank| indexes.get(rank)).copied().unwrap_or(0)
        };
        self.voter_sets().map(index_in_set).min().unwrap_or(0)
    }

    /// Returns the joint configuration that adds and removes these voters.
    pub fn enter_joint(
        &self,
        add: &BTreeSet<SharedStr>,
        remove: &BTreeSet<SharedStr>,
    ) -> RaftMembership {
        let stays = |member: &&SharedStr| !remove.contains(*member);
        RaftMembership {
            voters: self.voters.union(add).filter(stays).cloned().collect(),
            voters_old: Some(self.voters.clone()),
            learners: self.learners.difference(add).filter(stays).cloned().collect(),
        }
    }

    /// Returns the configuration that follows this joint one, without the old voters.
    pub fn leave_joint(&self) -> RaftMembership {
        RaftMembership { voters_old: None, ..self.clone() }
    }

    fn voter_sets(&self) -> impl Iterator<Item = &BTreeSet<SharedStr>> {
        std::iter::once(&self.voters).chain(&self.voters_old)
    }
}

/// Returns the size of a majority. It is 1 for no voters, so an unknown configuration has no
/// quorum.
pub(super) fn majority(voters: &BTreeSet<SharedStr>) -> usize {
    voters.len() / 2 + 1
}

/// The configurations in the log, preceded by the one in effect at the log's start.
#[derive(Clone, Debug, Default)]
pub(super) struct MembershipHistory {
    /// Pairs of log index and configuration, in ascending order; never empty after `new`.
    stack: Vec<(u64, RaftMembership)>,
}

impl MembershipHistory {
    pub(super) fn new(index: u64, membership: RaftMembership) -> MembershipHistory {
        MembershipHistory { stack: vec![(index, membership)] }
    }

    /// Returns the configuration in effect and its index: the latest in the log, committed or not.
    pub(super) fn latest(&self) -> (u64, &RaftMembership) {
        let (index, membership) = self.stack.last().expect("the membership stack is never empty");
        (*index, membership)
    }

    /// Returns the configuration that was in effect at `index`.
    pub(super) fn effective_at(&self, index: u64) -> &RaftMembership {
        let found = self.stack.iter().rev().find(|(at, _)| *at <= index);
        &found.unwrap_or(&self.stack[0]).1
    }

    pub(super) fn push(&mut self, index: u64, membership: RaftMembership) {
        self.stack.push((index, membership));
    }

    /// Drops configurations at index `from` and later. Returns true if the effective one changed.
    pub(super) fn truncate(&mut self, from: u64) -> bool {
        let before = self.stack.len();
        while self.stack.len() > 1 && self.latest().0 >= from {
            self.stack.pop();
        }
        self.stack.len() < before
    }

    /// Discards obsolete configurations. Keeps the one in effect at the committed `index`, and all
    /// later ones.
    pub(super) fn compact(&mut self, index: u64) {
        let keep_from = self.stack.iter().rposition(|(at, _)| *at <= index).unwrap_or(0);
        self.stack.drain(..keep_from);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member_set(names: &[&str]) -> BTreeSet<SharedStr> {
        names.iter().map(|name| SharedStr::from(*name)).collect()
    }

    fn is_one_of<'a>(names: &'a [&'a str]) -> impl Fn(&SharedStr) -> bool + 'a {
        |member| names.contains(&member.as_ref())
    }

    #[test]
    fn a_joint_configuration_needs_both_majorities() {
        let joint = RaftMembership::from_voters(member_set(&["a", "b", "c"]))
            .enter_joint(&member_set(&["d", "e"]), &member_set(&["a", "b"]));
        assert_eq!(joint.voters, member_set(&["c", "d", "e"]));
        assert!(!joint.is_quorum(is_one_of(&["a", "b"])), "only the old majority");
        assert!(!joint.is_quorum(is_one_of(&["d", "e"])), "only the new majority");
        assert!(joint.is_quorum(is_one_of(&["a", "c", "d"])));
        assert_eq!(
            joint.quorum_index(|member| u64::from(["a", "b", "c", "d"].contains(&member.as_ref()))),
            1
        );
        assert_eq!(
            joint.quorum_index(|member| u64::from(["a", "b", "c"].contains(&member.as_ref()))),
            0
        );
        assert_eq!(joint.leave_joint(), RaftMembership::from_voters(member_set(&["c", "d", "e"])));
    }

    #[test]
    fn an_empty_configuration_has_no_quorum() {
        assert!(!RaftMembership::default().is_quorum(|_| true));
        assert_eq!(RaftMembership::default().quorum_index(|_| 9), 0);
    }

    #[test]
    fn a_quorum_index_is_what_a_majority_reached() {
        for (indexes, expected) in [
            (&[7_u64][..], 7),
            (&[7, 3], 3),
            (&[7, 3, 5], 5),
            (&[9, 1, 4, 2], 2),
            (&[9, 1, 4, 2, 8], 4),
        ] {
            let names: Vec<String> = (0..indexes.len()).map(|number| number.to_string()).collect();
            let members = RaftMembership::from_voters(
                names.iter().map(|name| SharedStr::from(name.as_str())).collect(),
            );
            let reached = |member: &SharedStr| indexes[member.parse::<usize>().unwrap()];
            assert_eq!(members.quorum_index(reached), expected, "{indexes:?}");
        }
    }

    #[test]
    fn truncation_brings_the_former_configuration_back() {
        let (first, second) = (
            RaftMembership::from_voters(member_set(&["a"])),
            RaftMembership::from_voters(member_set(&["b"])),
        );
        let mut configs = MembershipHistory::new(0, first.clone());
        configs.push(5, second.clone());
        assert!(!configs.truncate(6));
        assert_eq!(configs.latest(), (5, &second));
        assert_eq!(configs.effective_at(4), &first);
        assert!(configs.truncate(5));
        assert_eq!(configs.latest(), (0, &first));
    }

    #[test]
    fn compaction_keeps_the_configuration_at_the_base() {
        let mut configs = MembershipHistory::new(0, RaftMembership::default());
        configs.push(3, RaftMembership::from_voters(member_set(&["a"])));
        configs.push(8, RaftMembership::from_voters(member_set(&["b"])));
        configs.compact(5);
        assert_eq!(configs.effective_at(5), &RaftMembership::from_voters(member_set(&["a"])));
        assert_eq!(configs.latest().0, 8);
    }
}
