//! The follower's side of log replication: appends the leader's entries, acknowledges them once
//! they are durable, and reports where the logs diverge (Ongaro and Ousterhout 2014, §5.3).

use super::core::{RaftCore, Role, Step};
use super::entry::Entry;
use super::message::RaftBody;
use crate::bugs::Bug;
use crate::members::Text;
use crate::trace::Place;

impl RaftCore {
    /// Accepts `leader` as the current term's leader and resets the election timer. Returns false
    /// if this node is itself the leader of the term.
    pub(super) fn follow(&mut self, step: &mut Step<'_>, leader: &Text) -> bool {
        match self.role {
            Role::Leader(_) => return false,
            Role::Follower => self.set_leader(step, leader.clone()),
            Role::PreCandidate(_) | Role::Candidate(_) => {
                self.become_follower(step, self.hard.term, Some(leader.clone()))
            }
        }
        self.loyal_until_ns = step.now.mono_ns.saturating_add(self.election_ns());
        self.reset_election_timer(step.now);
        true
    }

    pub(super) fn on_append(
        &mut self,
        step: &mut Step<'_>,
        from: &Text,
        prev: Place,
        entries: Vec<Entry>,
        commit: u64,
    ) {
        let base = self.log.base();
        // Compacted entries were committed, so they match the leader's log.
        let is_behind_base = prev.0 < base.0;
        let is_there =
            self.log.holds(prev) || (self.has(Bug::R10) && self.log.term_at(prev.0).is_some());
        if !is_behind_base && !is_there {
            return self.reject(step, from, prev.0);
        }
        let last_sent = entries.last().map_or(prev, Entry::place);
        for entry in entries.into_iter().filter(|entry| entry.index() > base.0) {
            self.take_entry(step, entry);
        }
        let last = if last_sent.0 < base.0 { base } else { last_sent };
        let matched = if self.has(Bug::R13) { commit } else { commit.min(last.0) };
        self.commit_with_the_leader(step, matched);
        self.send_after_all(step, from, RaftBody::Appended { last });
    }

    /// Appends an entry whose predecessor matches the leader's log. Truncates the log only if an
    /// existing entry conflicts.
    fn take_entry(&mut self, step: &mut Step<'_>, entry: Entry) {
        match self.log.term_at(entry.index()) {
            Some(term) if term == entry.term() && !self.has(Bug::R11) => return,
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
    fn reject(&mut self, step: &mut Step<'_>, from: &Text, prev: u64) {
        let conflict_term = self.log.term_at(prev);
        let conflict_index = match conflict_term {
            Some(_) => self.log.first_of_term_at(prev),
            None => self.log.last_index() + 1,
        };
        self.send_after_hard(
            step,
            from,
            RaftBody::Rejected { prev, conflict_term, conflict_index },
        );
    }

    pub(super) fn on_heartbeat(
        &mut self,
        step: &mut Step<'_>,
        from: &Text,
        commit: u64,
        round: u64,
    ) {
        self.commit_with_the_leader(step, commit);
        self.send_after_hard(step, from, RaftBody::HeartbeatReply { round });
    }

    /// Advances the commit index to `to`, up to which the leader has committed and both logs match.
    fn commit_with_the_leader(&mut self, step: &mut Step<'_>, to: u64) {
        let to = if self.has(Bug::R13) { to.min(self.log.last_index()) } else { to };
        // The check against the last index is redundant: the leader never names an index that this
        // follower is not known to have.
        if to > self.commit && (to <= self.log.last_index() || self.has(Bug::C1)) {
            self.advance_commit(step, to, "leader");
        }
    }
}
