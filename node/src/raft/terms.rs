//! Dispatches Raft messages after checking their term. A node adopts a higher term and answers a
//! lower one with its current term (Ongaro and Ousterhout 2014, §5.1).

use super::config::node_of_member;
use super::core::{RaftCore, RaftRole, RaftStepContext};
use super::message::{RaftMessage, RaftMessageBody};
use crate::bugs::Bug;
use crate::members::{NodeIndex, SharedStr};

impl RaftCore {
    pub(super) fn on_message(
        &mut self,
        step: &mut RaftStepContext<'_>,
        from: NodeIndex,
        message: RaftMessage,
    ) {
        if node_of_member(&self.config.nodes, &message.from) != Some(from) {
            return;
        }
        let RaftMessage { from, to, birth, term, body, .. } = message;
        if self.check_sender_identity(step, &from, birth, &body) || to != *self.member_id() {
            return;
        }
        if term > self.hard_state.term && !self.handle_higher_term(step, &from, term, &body) {
            return;
        }
        if term < self.hard_state.term {
            return self.reject_stale_message(step, &from, &body);
        }
        if body.is_from_a_leader() && !self.accept_leader(step, &from) {
            return;
        }
        match body {
            RaftMessageBody::PreVote { last } => self.on_pre_vote(step, &from, term, last),
            RaftMessageBody::PreVoteReply { granted } => {
                self.on_pre_vote_reply(step, from, term, granted)
            }
            RaftMessageBody::Vote { last, transfer } => {
                self.on_vote_request(step, &from, last, transfer)
            }
            RaftMessageBody::VoteReply { granted } => self.on_vote_reply(step, from, granted),
            RaftMessageBody::Append { prev, entries, commit } => {
                self.on_append(step, &from, prev, entries, commit)
            }
            RaftMessageBody::Appended { last } => self.on_append_acknowledged(step, &from, last),
            RaftMessageBody::Rejected { prev, conflict_term, conflict_index } => {
                self.on_append_rejected(step, &from, prev, conflict_term, conflict_index)
            }
            RaftMessageBody::Heartbeat { commit, round } => {
                self.on_heartbeat(step, &from, commit, round)
            }
            RaftMessageBody::HeartbeatReply { round } => {
                self.on_heartbeat_reply(step, &from, round)
            }
            RaftMessageBody::Snapshot(part) => self.on_snapshot(step, &from, part),
            RaftMessageBody::SnapshotReply { index, next } => {
                self.on_snapshot_reply(step, &from, index, next)
            }
            RaftMessageBody::AskIndex { id } => self.on_read_index_request(step, from, id),
            RaftMessageBody::Index { id, index } => self.on_read_index_reply(step, id, index),
            RaftMessageBody::TimeoutNow {} => self.on_timeout_now(step),
            RaftMessageBody::Introduce {}
            | RaftMessageBody::Known {}
            | RaftMessageBody::Stranger { .. } => {}
        }
    }

    /// Adopts a message's higher term where Raft requires it. Returns whether to process the
    /// message.
    pub(super) fn handle_higher_term(
        &mut self,
        step: &mut RaftStepContext<'_>,
        from: &SharedStr,
        term: u64,
        body: &RaftMessageBody,
    ) -> bool {
        match body {
            _ if self.has_bug(Bug::R14)
                && self.leader_state().is_some()
                && !body.is_from_a_leader() =>
            {
                false
            }
            // A pre-vote only proposes a term, so the current term stays.
            RaftMessageBody::PreVote { .. } | RaftMessageBody::PreVoteReply { granted: true } => {
                true
            }
            RaftMessageBody::Vote { transfer: false, .. } if self.has_recent_leader(step.now) => {
                false
            }
            _ => {
                let leader = body.is_from_a_leader().then(|| from.clone());
                self.become_follower(step, term, leader);
                true
            }
        }
    }

    /// Answers a message of a lower term with the current term, so that a stale leader steps down.
    pub(super) fn reject_stale_message(
        &mut self,
        step: &mut RaftStepContext<'_>,
        from: &SharedStr,
        body: &RaftMessageBody,
    ) {
        match body {
            RaftMessageBody::PreVote { .. } => {
                self.send(step, from, RaftMessageBody::PreVoteReply { granted: false })
            }
            RaftMessageBody::Vote { .. } => self.send_when_hard_state_durable(
                step,
                from,
                RaftMessageBody::VoteReply { granted: false },
            ),
            _ if body.is_from_a_leader() => self.send_when_hard_state_durable(
                step,
                from,
                RaftMessageBody::HeartbeatReply { round: 0 },
            ),
            _ => {}
        }
    }

    /// Becomes a follower, adopting `term` if it is higher than the current term.
    pub(super) fn become_follower(
        &mut self,
        step: &mut RaftStepContext<'_>,
        term: u64,
        leader: Option<SharedStr>,
    ) {
        if term > self.hard_state.term {
            self.set_hard_state(step, term, None);
        }
        self.leader = None;
        if let RaftRole::Leader(leader) = std::mem::replace(&mut self.role, RaftRole::Follower) {
            self.set_role(step, RaftRole::Follower);
            self.abandon_pending_requests(step, *leader);
        } else {
            self.set_role(step, RaftRole::Follower);
        }
        if let Some(leader) = leader {
            self.set_leader(step, leader);
        }
        self.reset_election_timer(step.now);
    }

    pub(super) fn set_leader(&mut self, step: &mut RaftStepContext<'_>, leader: SharedStr) {
        if self.leader.as_ref() != Some(&leader) {
            self.leader = Some(leader);
            self.send_transfer_reply(step);
        }
    }
}
