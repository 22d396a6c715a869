//! Leader election: pre-vote (Ongaro 2014, §9.6), voting (§3.4, §3.6.1) and leader stickiness
//! (§4.2.3). Together with check-quorum in `leader.rs`, stickiness keeps a partially partitioned
//! node from disrupting the cluster, as a follower or as a leader.

use std::collections::BTreeSet;

use squall_record::trace::raft::LogPosition;

use super::core::{RaftCore, RaftRole, RaftStepContext};
use super::message::RaftMessageBody;
use crate::bugs::Bug;
use crate::core::NodeClockTimes;
use crate::members::SharedStr;

/// The members that have granted their vote or pre-vote so far.
#[derive(Debug, Default)]
pub(super) struct VoteTally {
    granted: BTreeSet<SharedStr>,
}

impl RaftCore {
    /// Returns whether this node withholds its vote (leader stickiness): it is the leader, or heard
    /// from one within the minimum election timeout.
    pub(super) fn has_recent_leader(&self, now: NodeClockTimes) -> bool {
        matches!(self.role, RaftRole::Leader(_)) || now.mono_ns < self.sticky_until_ns
    }

    /// Returns whether a log that ends at this index and term is at least as up to date as the
    /// local log: the higher last term wins, then the longer log.
    fn is_up_to_date(&self, (index, term): LogPosition) -> bool {
        let (own_index, own_term) = self.log.last();
        (term, index) >= (own_term, own_index) || self.has_bug(Bug::R05)
    }

    /// Returns whether this node's vote in the current term is still available or already went to
    /// `candidate`.
    fn may_vote_for(&self, candidate: &SharedStr) -> bool {
        match &self.hard_state.vote {
            Some(vote) => vote == candidate || self.has_bug(Bug::R07),
            None => self.leader.is_none(),
        }
    }

    /// Returns whether this node can start an election. A voter can. So can a node whose removal is
    /// not known to be committed, because the others may need its log to commit it (Ongaro 2014,
    /// §4.2.2).
    fn may_campaign(&self) -> bool {
        let (index, _) = self.configs.latest();
        let is_perhaps_a_voter = index > self.commit
            && self.configs.effective_at(self.commit).is_voter(self.member_id());
        self.identities.is_confirmed && (self.is_voter() || is_perhaps_a_voter)
    }

    /// Starts a pre-vote after an election timeout, to learn whether this node could win before it
    /// increments the term.
    pub(super) fn start_pre_vote(&mut self, step: &mut RaftStepContext<'_>) {
        self.reset_election_timer(step.now);
        if !self.may_campaign() {
            return;
        }
        self.leader = None;
        let granted = BTreeSet::from([self.member_id().clone()]);
        self.set_role(step, RaftRole::PreCandidate(VoteTally { granted }));
        let last = self.log.last();
        for voter in self.other_voters() {
            self.send_with_term(
                step,
                &voter,
                self.hard_state.term + 1,
                RaftMessageBody::PreVote { last },
            );
        }
        self.count_pre_votes(step);
    }

    /// Starts an election in the next term. The node's own vote is durable before it counts and
    /// before any vote request is sent.
    pub(super) fn start_election(&mut self, step: &mut RaftStepContext<'_>, is_transfer: bool) {
        self.leader = None;
        self.reset_election_timer(step.now);
        let member = self.member_id().clone();
        self.set_hard_state(step, self.hard_state.term + 1, Some(member));
        self.set_role(step, RaftRole::Candidate(VoteTally::default()));
        self.count_own_vote_when_durable();
        let last = self.log.last();
        for voter in self.other_voters() {
            self.send_when_durable(
                step,
                &voter,
                RaftMessageBody::Vote { last, transfer: is_transfer },
            );
        }
    }

    fn other_voters(&self) -> Vec<SharedStr> {
        let (_, membership) = self.configs.latest();
        let members = membership.all_members().into_iter();
        members.filter(|member| membership.is_voter(member) && member != self.member_id()).collect()
    }

    pub(super) fn on_pre_vote(
        &mut self,
        step: &mut RaftStepContext<'_>,
        from: &SharedStr,
        term: u64,
        last: LogPosition,
    ) {
        let granted = term > self.hard_state.term
            && self.is_up_to_date(last)
            && !self.has_recent_leader(step.now);
        let term = if granted { term } else { self.hard_state.term };
        self.send_with_term(step, from, term, RaftMessageBody::PreVoteReply { granted });
    }

    pub(super) fn on_pre_vote_reply(
        &mut self,
        step: &mut RaftStepContext<'_>,
        from: SharedStr,
        term: u64,
        granted: bool,
    ) {
        if let RaftRole::PreCandidate(ballot) = &mut self.role
            && granted
            && term == self.hard_state.term + 1
        {
            ballot.granted.insert(from);
            self.count_pre_votes(step);
        }
    }

    fn count_pre_votes(&mut self, step: &mut RaftStepContext<'_>) {
        if let RaftRole::PreCandidate(ballot) = &self.role
            && self.has_vote_quorum(ballot)
        {
            self.start_election(step, false);
        }
    }

    pub(super) fn on_vote_request(
        &mut self,
        step: &mut RaftStepContext<'_>,
        from: &SharedStr,
        candidate_last: LogPosition,
        is_transfer: bool,
    ) {
        let is_free = is_transfer || !self.has_recent_leader(step.now);
        let granted = is_free && self.may_vote_for(from) && self.is_up_to_date(candidate_last);
        if granted {
            if self.hard_state.vote.as_ref() != Some(from) {
                self.set_hard_state(step, self.hard_state.term, Some(from.clone()));
            }
            self.reset_election_timer(step.now);
        }
        self.send_when_hard_state_durable(step, from, RaftMessageBody::VoteReply { granted });
    }

    pub(super) fn on_vote_reply(
        &mut self,
        step: &mut RaftStepContext<'_>,
        from: SharedStr,
        granted: bool,
    ) {
        let RaftRole::Candidate(ballot) = &mut self.role else { return };
        if granted {
            ballot.granted.insert(from);
        }
        if let RaftRole::Candidate(ballot) = &self.role
            && self.has_vote_quorum(ballot)
        {
            self.become_leader(step);
        }
    }

    fn has_vote_quorum(&self, ballot: &VoteTally) -> bool {
        let granted = |voter: &SharedStr| ballot.granted.contains(voter);
        let membership = self.effective_membership();
        membership.is_quorum(granted)
            || (self.has_bug(Bug::R08) && membership.has_at_least_half(granted))
    }
}
