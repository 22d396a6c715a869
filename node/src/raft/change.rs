//! Membership changes by joint consensus: new members first catch up as learners, then the leader
//! appends the joint configuration and finally the new one (Ongaro and Ousterhout 2014, §6; Ongaro
//! 2014, §4.2.1 and §4.3).
//!
//! Only one change runs at a time, and none starts before the leader has committed an entry in its
//! term (Ongaro, raft-dev, July 2015).

use std::collections::BTreeSet;

use squall_record::trace::raft::{ConfigStage, RaftEvent};

use super::config::node_of_member;
use super::core::{NS_PER_MS, RaftCore, RaftStepContext};
use super::entry::RaftCommand;
use super::membership::RaftMembership;
use crate::bugs::Bug;
use crate::core::{ClientRequestId, NodeClockTimes};
use crate::members::SharedStr;
use crate::message::{ReplyBody, RequestFrameHeader};

/// Maximum number of entries by which a learner can lag and be promoted: about one round trip's
/// worth.
const PROMOTION_LAG_MAX: u64 = 256;

/// Default timeout of a membership change; long, because new members may need a whole snapshot.
const CHANGE_TIMEOUT_MS: u64 = 10_000;

/// A membership change that a client has requested from this leader.
#[derive(Debug)]
pub(super) struct PendingMembershipChange {
    pub(super) client: ClientRequestId,
    add: BTreeSet<SharedStr>,
    remove: BTreeSet<SharedStr>,
    stage: ChangePhase,
    pub(super) deadline_ns: u64,
}

/// The phase of a membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ChangePhase {
    /// The new members are catching up as learners.
    CatchingUp,
    /// The change is in the log and awaits commitment.
    Committing,
}

impl RaftCore {
    pub(super) fn start_membership_change(
        &mut self,
        step: &mut RaftStepContext<'_>,
        client: ClientRequestId,
        header: &RequestFrameHeader,
        add: Vec<SharedStr>,
        remove: Vec<SharedStr>,
    ) {
        let (add, remove): (BTreeSet<_>, BTreeSet<_>) =
            (add.into_iter().collect(), remove.into_iter().collect());
        if let Some(rejection) = self.command_rejection() {
            return step.reply(client, rejection);
        }
        if let Some(reason) = self.change_rejection_reason(&add, &remove) {
            return step.reply(client, ReplyBody::failed("change-refused", reason));
        }
        let membership = self.configs.latest().1.clone();
        let affects_voters =
            !add.is_empty() || remove.iter().any(|member| membership.voters.contains(member));
        let stage = if affects_voters { ChangePhase::CatchingUp } else { ChangePhase::Committing };
        let change = PendingMembershipChange {
            client,
            add,
            remove,
            stage,
            deadline_ns: change_deadline_ns(step.now, header),
        };
        let first = match stage {
            ChangePhase::CatchingUp => with_learners(&membership, &change.add),
            ChangePhase::Committing => without_learners(&membership, &change.remove),
        };
        if let Some(leader) = self.leader_mut() {
            leader.change = Some(change);
        }
        if first == membership {
            return self.advance_membership_change(step);
        }
        self.propose(step, RaftCommand::Config(first));
    }

    /// Returns the reason why a membership change cannot start now, if there is one.
    fn change_rejection_reason(
        &self,
        add: &BTreeSet<SharedStr>,
        remove: &BTreeSet<SharedStr>,
    ) -> Option<String> {
        let (index, membership) = self.configs.latest();
        if !self.has_committed_in_current_term() && !self.has_bug(Bug::R30) {
            return Some("this leader has not yet committed an entry in its term".to_owned());
        }
        let is_busy = self.leader_state().is_some_and(|leader| leader.change.is_some());
        if (is_busy || index > self.commit || membership.is_joint()) && !self.has_bug(Bug::R30) {
            return Some("another membership change is still in progress".to_owned());
        }
        if add.is_empty() && remove.is_empty() {
            return Some("the request does not add or remove any member".to_owned());
        }
        if let Some(member) =
            add.iter().find(|member| node_of_member(&self.config.nodes, member).is_none())
        {
            return Some(format!(
                "unknown member `{member}`; expected NAME or NAME.NUMBER, where NAME is a node \
                 listed with --peer"
            ));
        }
        if let Some(member) = add
            .iter()
            .find(|member| membership.voters.contains(*member) || remove.contains(*member))
        {
            return Some(format!(
                "`{member}` cannot be added: it is already a voter, or the same request removes it"
            ));
        }
        let all_members = membership.all_members();
        if let Some(member) = remove.iter().find(|member| !all_members.contains(*member)) {
            return Some(format!("`{member}` cannot be removed: it is not a member"));
        }
        if membership.voters.union(add).all(|voter| remove.contains(voter)) {
            return Some("the change would leave the cluster without voters".to_owned());
        }
        None
    }

    /// Moves a membership change to its next phase, once the latest configuration is committed. A
    /// leader always completes a joint configuration, even if an earlier leader started the change.
    pub(super) fn advance_membership_change(&mut self, step: &mut RaftStepContext<'_>) {
        let (index, membership) = self.configs.latest();
        if index > self.commit || !self.has_committed_in_current_term() {
            return;
        }
        if membership.is_joint() {
            let next = membership.leave_joint();
            self.propose(step, RaftCommand::Config(next));
            return;
        }
        let membership = membership.clone();
        let Some(leader) = self.leader_state() else { return };
        match leader.change.as_ref().map(|change| change.stage) {
            Some(ChangePhase::CatchingUp) => self.promote_caught_up_learners(step, &membership),
            Some(ChangePhase::Committing) => self.finish_membership_change(step, &membership),
            None => {}
        }
        if !membership.voters.contains(self.member_id()) && self.configs.latest().0 <= self.commit {
            // This leader's removal is committed, so it steps down and the others elect a new
            // leader.
            self.become_follower(step, self.hard_state.term, None);
        }
    }

    /// Enters the joint configuration once the new members have caught up.
    fn promote_caught_up_learners(
        &mut self,
        step: &mut RaftStepContext<'_>,
        membership: &RaftMembership,
    ) {
        let last_index = self.log.last_index();
        let Some(leader) = self.leader_mut() else { return };
        let Some(change) = &leader.change else { return };
        if change
            .add
            .iter()
            .any(|member| leader.match_index(member) + PROMOTION_LAG_MAX < last_index)
        {
            return;
        }
        // A learner that has not acknowledged any entry may not even be running.
        if change.add.iter().any(|member| leader.match_index(member) == 0) {
            return;
        }
        let joint = membership.enter_joint(&change.add, &change.remove);
        if let Some(change) = &mut leader.change {
            change.stage = ChangePhase::Committing;
        }
        self.propose(step, RaftCommand::Config(joint));
    }

    fn finish_membership_change(
        &mut self,
        step: &mut RaftStepContext<'_>,
        membership: &RaftMembership,
    ) {
        let Some(change) = self.leader_mut().and_then(|leader| leader.change.take()) else {
            return;
        };
        step.reply(
            change.client,
            ReplyBody::Members {
                voters: membership.voters.iter().cloned().collect(),
                learners: membership.learners.iter().cloned().collect(),
            },
        );
    }

    /// Times out an overdue membership change with an indeterminate result. A change that is still
    /// waiting for learners is abandoned.
    pub(super) fn expire_membership_change(&mut self, step: &mut RaftStepContext<'_>) {
        let now_ns = step.now.mono_ns;
        let Some(leader) = self.leader_mut() else { return };
        if let Some(change) = leader.change.take_if(|change| now_ns >= change.deadline_ns) {
            let message = match change.stage {
                ChangePhase::CatchingUp => {
                    "the new members did not catch up in time and remain learners; retry the \
                     request"
                }
                ChangePhase::Committing => {
                    "the membership change is in the log but not yet committed"
                }
            };
            step.reply(change.client, ReplyBody::unknown("timeout", message));
        }
    }

    /// Writes the latest membership configuration in the log to the trace. In Raft it takes effect
    /// even before it is committed. `stage` says what has just happened, such as `appended` or
    /// `truncated`.
    pub(super) fn trace_config(&self, step: &mut RaftStepContext<'_>, stage: ConfigStage) {
        let (index, membership) = self.configs.latest();
        trace_membership(step, index, membership, stage);
    }

    pub(super) fn trace_config_committed(
        &self,
        step: &mut RaftStepContext<'_>,
        index: u64,
        membership: &RaftMembership,
    ) {
        trace_membership(step, index, membership, ConfigStage::Committed);
    }
}

fn change_deadline_ns(now: NodeClockTimes, header: &RequestFrameHeader) -> u64 {
    let timeout_ms = header.deadline_ms.unwrap_or(CHANGE_TIMEOUT_MS);
    now.mono_ns.saturating_add(timeout_ms.saturating_mul(NS_PER_MS))
}

fn with_learners(membership: &RaftMembership, add: &BTreeSet<SharedStr>) -> RaftMembership {
    let learners = membership.learners.union(add).cloned().collect();
    RaftMembership { learners, ..membership.clone() }
}

fn without_learners(membership: &RaftMembership, remove: &BTreeSet<SharedStr>) -> RaftMembership {
    let learners = membership.learners.difference(remove).cloned().collect();
    RaftMembership { learners, ..membership.clone() }
}

fn trace_membership(
    step: &mut RaftStepContext<'_>,
    index: u64,
    membership: &RaftMembership,
    stage: ConfigStage,
) {
    let list = |members: &BTreeSet<SharedStr>| members.iter().cloned().collect();
    step.trace(RaftEvent::Config {
        index,
        voters: list(&membership.voters),
        voters_old: membership.voters_old.as_ref().map(list),
        learners: list(&membership.learners),
        stage,
    });
}
