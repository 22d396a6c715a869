//! The follower's side of log replication: appends the leader's entries, acknowledges them once
//! they are durable, and reports where the logs diverge (Ongaro and Ousterhout 2014, §5.3).

use squall_record::trace::raft::{CommitSource, LogPosition};

use super::core::{RaftCore, RaftRole, RaftStepContext};
use super::entry::RaftEntry;
use super::message::RaftMessageBody;
use crate::bugs::Bug;
use crate::members::SharedStr;

impl RaftCore {
    /// Accepts `leader` as the current term's leader and resets the election timer. Returns false
    /// if this node is itself the leader of the term.
    pub(super) fn accept_leader(
        &mut self,
        step: &mut RaftStepContext<'_>,
        leader: &SharedStr,
    ) -> bool {
        match self.role {
            RaftRole::Leader(_) => return false,
            RaftRole::Follower => self.set_leader(step, leader.clone()),
            RaftRole::PreCandidate(_) | RaftRole::Candidate(_) => {
                self.become_follower(step, self.hard_state.term, Some(leader.clone()))
            }
        }
        self.sticky_until_ns = step.now.mono_ns.saturating_add(self.election_timeout_ns());
        self.reset_election_timer(step.now);
        true
    }

    pub(super) fn on_append(
        &mut self,
        step: &mut RaftStepContext<'_>,
        from: &SharedStr,
        prev: LogPosition,
        entries: Vec<RaftEntry>,
        commit: u64,
    ) {
        let base = self.log.base();
        // Compacted entries were committed, so they match the leader's log.
        let is_compacted = prev.0 < base.0;
        let prev_matches = self.log.contains(prev)
            || (self.has_bug(Bug::R10) && self.log.term_at(prev.0).is_some());
        if !is_compacted && !prev_matches {
            return self.reject_append(step, from, prev.0);
        }
        let last_sent = entries.last().map_or(prev, RaftEntry::position);
        for entry in entries.into_iter().filter(|entry| entry.index() > base.0) {
            self.append_leader_entry(step, entry);
        }
        let last = if last_sent.0 < base.0 { base } else { last_sent };
        let matched = if self.has_bug(Bug::R13) { commit } else { commit.min(last.0) };
        self.advance_follower_commit(step, matched);
        self.send_when_durable(step, from, RaftMessageBody::Appended { last });
    }

    /// Appends an entry whose predecessor matches the leader's log. Truncates the log only if an
    /// existing entry conflicts.
    fn append_leader_entry(&mut self, step: &mut RaftStepContext<'_>, entry: RaftEntry) {
        match self.log.term_at(entry.index()) {
            Some(term) if term == entry.term() && !self.has_bug(Bug::R11) => return,
            Some(_) => self.truncate_log(step, entry.index()),
            None => {}
        }
        // A correct leader never sends a gap; ignore such an entry.
        if entry.index() == self.log.last_index() + 1 {
            self.push_entry(step, entry);
        }
    }

    /// Rejects an append, with a hint that lets the leader skip the whole conflicting term (§5.3,
    /// end).
    fn reject_append(&mut self, step: &mut RaftStepContext<'_>, from: &SharedStr, prev: u64) {
        let conflict_term = self.log.term_at(prev);
        let conflict_index = match conflict_term {
            Some(_) => self.log.term_start_index(prev),
            None => self.log.last_index() + 1,
        };
        self.send_when_hard_state_durable(
            step,
            from,
            RaftMessageBody::Rejected { prev, conflict_term, conflict_index },
        );
    }

    pub(super) fn on_heartbeat(
        &mut self,
        step: &mut RaftStepContext<'_>,
        from: &SharedStr,
        commit: u64,
        round: u64,
    ) {
        self.advance_follower_commit(step, commit);
        self.send_when_hard_state_durable(step, from, RaftMessageBody::HeartbeatReply { round });
    }

    /// Advances the commit index to `to`, up to which the leader has committed and both logs match.
    fn advance_follower_commit(&mut self, step: &mut RaftStepContext<'_>, to: u64) {
        let to = if self.has_bug(Bug::R13) { to.min(self.log.last_index()) } else { to };
        // The check against the last index is redundant: the leader never names an index that this
        // follower is not known to have.
        if to > self.commit && (to <= self.log.last_index() || self.has_bug(Bug::C1)) {
            self.advance_commit(step, to, CommitSource::Leader);
        }
    }
}
