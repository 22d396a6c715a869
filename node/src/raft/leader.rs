//! Implements the Raft leader: log replication, commitment, heartbeats and check-quorum.

use std::collections::{BTreeMap, VecDeque};

use squall_record::trace::raft::CommitSource;

use super::change::PendingMembershipChange;
use super::core::{RaftCore, RaftRole, RaftStepContext};
use super::entry::{RaftCommand, RaftEntry};
use super::membership::{RaftMembership, majority};
use super::message::RaftMessageBody;
use super::reads::LeaderLeaseTracker;
use super::snapshot::OutgoingSnapshot;
use super::transfer::LeadershipTransfer;
use crate::bugs::Bug;
use crate::core::NodeClockTimes;
use crate::members::{NodeIndex, SharedStr};

/// Maximum unacknowledged appends per follower. Two keep the link busy; entries that arrive
/// meanwhile are batched into the next append.
const IN_FLIGHT_MAX: usize = 2;

/// Approximate size limit of one append. A larger entry is sent alone and still fits in a frame.
const APPEND_BYTES_MAX: usize = 256 << 10;

/// Number of heartbeat intervals without a response after which entries are retransmitted.
const RETRANSMIT_HEARTBEATS: u64 = 3;

/// Volatile state of a leader, valid for one term.
#[derive(Debug)]
pub(super) struct LeaderState {
    pub(super) progress: BTreeMap<SharedStr, FollowerProgress>,
    /// Index of the term's no-op entry. The commit index may be stale until that entry commits.
    pub(super) first_index: u64,
    heartbeat_at_ns: u64,
    pub(super) rounds: LeaderLeaseTracker,
    pub(super) change: Option<PendingMembershipChange>,
    pub(super) transfer: Option<LeadershipTransfer>,
}

/// The leader's replication state for one follower.
#[derive(Debug)]
pub(super) struct FollowerProgress {
    /// Highest index known to be durably replicated on the follower.
    pub(super) match_index: u64,
    /// Index of the next entry to send.
    next_index: u64,
    mode: ReplicationMode,
    /// Time of the follower's latest response.
    last_contact_ns: u64,
    /// Time at which entries were last sent or acknowledged.
    last_activity_ns: u64,
    /// Latest heartbeat round that the follower acknowledged.
    pub(super) round: u64,
}

/// The way a leader replicates to one follower.
#[derive(Debug)]
enum ReplicationMode {
    /// Sends one append at a time until the point where the logs match is found.
    Probe { is_sent: bool },
    /// Pipelines appends. Holds the last index of each unacknowledged append.
    Pipeline { in_flight: VecDeque<u64> },
    /// Sends a snapshot, because the entries that the follower needs are compacted.
    Snapshot(OutgoingSnapshot),
}

impl LeaderState {
    pub(super) fn wake_at_ns(&self) -> u64 {
        let transfer_ns = self.transfer.as_ref().map_or(u64::MAX, |transfer| transfer.deadline_ns);
        let change_ns = self.change.as_ref().map_or(u64::MAX, |change| change.deadline_ns);
        self.heartbeat_at_ns.min(transfer_ns).min(change_ns)
    }

    pub(super) fn match_index(&self, member: &SharedStr) -> u64 {
        self.progress.get(member).map_or(0, |progress| progress.match_index)
    }
}

impl FollowerProgress {
    fn new(now: NodeClockTimes, last_index: u64) -> FollowerProgress {
        FollowerProgress {
            match_index: 0,
            next_index: last_index + 1,
            mode: ReplicationMode::Probe { is_sent: false },
            last_contact_ns: now.mono_ns,
            last_activity_ns: now.mono_ns,
            round: 0,
        }
    }

    /// Resumes probing from the entry after the match index.
    fn restart_probe(&mut self) {
        self.next_index = self.match_index + 1;
        self.mode = ReplicationMode::Probe { is_sent: false };
    }
}

impl RaftCore {
    pub(super) fn leader_mut(&mut self) -> Option<&mut LeaderState> {
        match &mut self.role {
            RaftRole::Leader(leader) => Some(leader),
            _ => None,
        }
    }

    pub(super) fn leader_state(&self) -> Option<&LeaderState> {
        match &self.role {
            RaftRole::Leader(leader) => Some(leader),
            _ => None,
        }
    }

    /// Becomes leader and appends a no-op entry, which commits the entries of earlier terms
    /// (§5.4.2).
    pub(super) fn become_leader(&mut self, step: &mut RaftStepContext<'_>) {
        let leader = LeaderState {
            progress: BTreeMap::new(),
            first_index: self.log.last_index() + 1,
            heartbeat_at_ns: step.now.mono_ns.saturating_add(self.heartbeat_ns()),
            rounds: LeaderLeaseTracker::default(),
            change: None,
            transfer: None,
        };
        self.set_role(step, RaftRole::Leader(Box::new(leader)));
        self.set_leader(step, self.member_id().clone());
        let births = self.known_birth_ids();
        self.propose(step, RaftCommand::Noop { births });
    }

    /// Appends a command to the log in the current term and replicates it.
    pub(super) fn propose(&mut self, step: &mut RaftStepContext<'_>, command: RaftCommand) {
        let entry = RaftEntry::new(self.log.last_index() + 1, self.hard_state.term, command);
        self.propose_entry(step, entry);
    }

    /// Appends an already built entry to the log and replicates it.
    pub(super) fn propose_entry(&mut self, step: &mut RaftStepContext<'_>, entry: RaftEntry) {
        let affects_followers =
            matches!(entry.command(), RaftCommand::Noop { .. } | RaftCommand::Config(_));
        self.push_entry(step, entry);
        if affects_followers {
            self.update_follower_set(step.now);
        }
        self.replicate_to_all(step);
    }

    /// Adds and removes progress entries to match the members of the latest configuration.
    fn update_follower_set(&mut self, now: NodeClockTimes) {
        let own = self.member_id().clone();
        let last_index = self.log.last_index();
        let members = self.configs.latest().1.all_members();
        let Some(leader) = self.leader_mut() else { return };
        leader.progress.retain(|member, _| members.contains(member));
        for member in members.into_iter().filter(|member| *member != own) {
            leader
                .progress
                .entry(member)
                .or_insert_with(|| FollowerProgress::new(now, last_index - 1));
        }
    }

    pub(super) fn replicate_to_all(&mut self, step: &mut RaftStepContext<'_>) {
        for member in self.peers() {
            self.replicate(step, &member);
        }
    }

    pub(super) fn peers(&self) -> Vec<SharedStr> {
        self.leader_state()
            .map(|leader| leader.progress.keys().cloned().collect())
            .unwrap_or_default()
    }

    /// Sends a follower as many appends as flow control allows, or starts a snapshot transfer.
    fn replicate(&mut self, step: &mut RaftStepContext<'_>, to: &SharedStr) {
        while let Some((from, needs_snapshot)) = self.next_replication_step(to) {
            if needs_snapshot {
                return self.start_snapshot_transfer(step, to);
            }
            let prev = (from - 1, self.log.term_at(from - 1).unwrap_or(0));
            let entries = self.log.batch(from, APPEND_BYTES_MAX);
            let last = entries.last().map_or(prev.0, RaftEntry::index);
            let commit = self.commit;
            let Some(progress) = self.progress_mut(to) else { return };
            progress.last_activity_ns = step.now.mono_ns;
            match &mut progress.mode {
                ReplicationMode::Probe { is_sent } => *is_sent = true,
                ReplicationMode::Pipeline { in_flight: flying } => {
                    flying.push_back(last);
                    progress.next_index = last + 1;
                }
                ReplicationMode::Snapshot(_) => return,
            }
            self.send(step, to, RaftMessageBody::Append { prev, entries, commit });
        }
    }

    /// Returns the follower's next index and whether it needs a snapshot, or `None` if nothing may
    /// be sent now.
    fn next_replication_step(&self, follower: &SharedStr) -> Option<(u64, bool)> {
        let progress = self.leader_state()?.progress.get(follower)?;
        let may_send = match &progress.mode {
            ReplicationMode::Probe { is_sent } => !is_sent,
            ReplicationMode::Pipeline { in_flight: flying } => {
                flying.len() < IN_FLIGHT_MAX && progress.next_index <= self.log.last_index()
            }
            ReplicationMode::Snapshot(_) => false,
        };
        may_send.then(|| (progress.next_index, self.log.term_at(progress.next_index - 1).is_none()))
    }

    fn progress_mut(&mut self, member: &SharedStr) -> Option<&mut FollowerProgress> {
        self.leader_mut()?.progress.get_mut(member)
    }

    fn start_snapshot_transfer(&mut self, step: &mut RaftStepContext<'_>, to: &SharedStr) {
        let transfer = OutgoingSnapshot::new(&self.snapshot);
        let Some(progress) = self.progress_mut(to) else { return };
        progress.last_activity_ns = step.now.mono_ns;
        let part = transfer.next_chunk();
        progress.mode = ReplicationMode::Snapshot(transfer);
        self.send(step, to, RaftMessageBody::Snapshot(part));
    }

    pub(super) fn on_snapshot_reply(
        &mut self,
        step: &mut RaftStepContext<'_>,
        from: &SharedStr,
        index: u64,
        next: u64,
    ) {
        self.record_contact(step.now, from);
        let Some(progress) = self.progress_mut(from) else { return };
        let ReplicationMode::Snapshot(delivery) = &mut progress.mode else { return };
        if delivery.seek(index, next) {
            progress.last_activity_ns = step.now.mono_ns;
            let part = delivery.next_chunk();
            self.send(step, from, RaftMessageBody::Snapshot(part));
        }
    }

    fn record_contact(&mut self, now: NodeClockTimes, from: &SharedStr) {
        if let Some(progress) = self.progress_mut(from) {
            progress.last_contact_ns = now.mono_ns;
        }
    }

    /// Handles a follower's acknowledgement that its log is durable up to `last_entry`.
    pub(super) fn on_append_acknowledged(
        &mut self,
        step: &mut RaftStepContext<'_>,
        from: &SharedStr,
        last_entry: (u64, u64),
    ) {
        self.record_contact(step.now, from);
        let Some(progress) = self.progress_mut(from) else { return };
        progress.match_index = progress.match_index.max(last_entry.0);
        progress.next_index = progress.next_index.max(progress.match_index + 1);
        progress.last_activity_ns = step.now.mono_ns;
        let can_pipeline = match &mut progress.mode {
            ReplicationMode::Pipeline { in_flight: flying } => {
                flying.retain(|index| *index > last_entry.0);
                false
            }
            ReplicationMode::Probe { .. } => true,
            ReplicationMode::Snapshot(delivery) => delivery.has_follower_caught_up(last_entry.0),
        };
        if can_pipeline {
            progress.next_index = progress.match_index + 1;
            progress.mode = ReplicationMode::Pipeline { in_flight: VecDeque::new() };
        }
        self.commit_replicated_entries(step);
        self.replicate(step, from);
        self.advance_leadership_transfer(step);
    }

    /// Handles a rejected append by moving the follower's next index back a whole term at a time.
    pub(super) fn on_append_rejected(
        &mut self,
        step: &mut RaftStepContext<'_>,
        from: &SharedStr,
        prev_index: u64,
        conflict_term: Option<u64>,
        conflict_index: u64,
    ) {
        self.record_contact(step.now, from);
        let last_of_term = conflict_term.and_then(|term| self.log.last_index_of_term(term));
        let Some(progress) = self.progress_mut(from) else { return };
        let is_current = match progress.mode {
            ReplicationMode::Probe { .. } => prev_index + 1 == progress.next_index,
            ReplicationMode::Pipeline { .. } => prev_index > progress.match_index,
            ReplicationMode::Snapshot(_) => false,
        };
        if is_current {
            let next = last_of_term.map_or(conflict_index, |last| last + 1);
            progress.next_index = next.min(prev_index).max(progress.match_index + 1);
            progress.mode = ReplicationMode::Probe { is_sent: false };
            self.replicate(step, from);
        }
    }

    /// Returns the configuration that decides elections and commitment: the latest one in the log.
    pub(super) fn effective_membership(&self) -> RaftMembership {
        let (_, membership) = self.configs.latest();
        if self.has_bug(Bug::R31) { membership.leave_joint() } else { membership.clone() }
    }

    /// Returns whether an index that a quorum holds may be committed. Its entry must be of the
    /// current term, because an entry of an earlier term can still be overwritten (Ongaro and
    /// Ousterhout 2014, §5.4.2, Figure 8).
    fn may_commit_replicated_index(&self, index: u64) -> bool {
        index > self.commit
            && (self.log.term_at(index) == Some(self.hard_state.term) || self.has_bug(Bug::R04))
    }

    /// Commits the entries that a quorum has stored durably. The leader counts towards that quorum
    /// only for entries that are already on its own disk.
    pub(super) fn commit_replicated_entries(&mut self, step: &mut RaftStepContext<'_>) {
        let Some(leader) = self.leader_state() else { return };
        let own = self.member_id();
        let durable_index =
            if self.has_bug(Bug::R03) { self.log.last_index() } else { self.disk.durable_index };
        let reached = |member: &SharedStr| {
            if member == own { durable_index } else { leader.match_index(member) }
        };
        let index = match self.effective_membership() {
            _ if self.has_bug(Bug::R36) => durable_index,
            quorums if self.has_bug(Bug::R09) => {
                quorums.highest_index_on_n_voters(|voters| majority(voters) - 1, reached)
            }
            quorums => quorums.quorum_index(reached),
        };
        if self.may_commit_replicated_index(index) {
            self.advance_commit(step, index, CommitSource::Count);
        }
        self.advance_membership_change(step);
        self.start_read_round(step);
    }

    /// Returns whether this leader has committed an entry of its own term. Until then, its commit
    /// index may be stale.
    pub(super) fn has_committed_in_current_term(&self) -> bool {
        self.leader_state().is_some_and(|leader| self.commit >= leader.first_index)
    }

    pub(super) fn on_heartbeat_reply(
        &mut self,
        step: &mut RaftStepContext<'_>,
        from: &SharedStr,
        round: u64,
    ) {
        self.record_contact(step.now, from);
        let (last_round, last_index) =
            (self.leader_state().map_or(0, |leader| leader.rounds.last()), self.log.last_index());
        let (is_any_round, is_matched) = (self.has_bug(Bug::R19), self.has_bug(Bug::R27));
        let Some(progress) = self.progress_mut(from) else { return };
        progress.round = progress.round.max(if is_any_round { last_round } else { round });
        if is_matched {
            progress.match_index = last_index;
        }
        self.process_confirmed_rounds(step);
        // Steady reads postpone the heartbeat timer, and with it the timer's retransmissions.
        self.retransmit_if_stalled(step, from);
    }

    /// Starts a new heartbeat round and sends a heartbeat to every follower.
    pub(super) fn send_heartbeats(&mut self, step: &mut RaftStepContext<'_>) {
        let (now, commit) = (step.now, self.commit);
        let heartbeat_at_ns = now.mono_ns.saturating_add(self.heartbeat_ns());
        let Some(leader) = self.leader_mut() else { return };
        leader.heartbeat_at_ns = heartbeat_at_ns;
        let round = leader.rounds.begin(now);
        let receivers: Vec<_> = leader
            .progress
            .iter()
            .map(|(member, progress)| (member.clone(), progress.match_index))
            .collect();
        for (member, matched) in receivers {
            // Cap at the match index: beyond it, the follower's log may differ from the leader's.
            let commit = if self.has_bug(Bug::R13) { commit } else { commit.min(matched) };
            self.send(step, &member, RaftMessageBody::Heartbeat { commit, round });
        }
    }

    /// Runs the leader's timers: deadlines, check-quorum, heartbeats and retransmission.
    pub(super) fn tick_leader(&mut self, step: &mut RaftStepContext<'_>) {
        let now_ns = step.now.mono_ns;
        self.expire_transfer(step);
        self.expire_membership_change(step);
        if self.leader_state().is_some_and(|leader| now_ns >= leader.heartbeat_at_ns) {
            if !self.has_active_quorum(step.now) {
                // Step down, or a leader behind a one-way partition would block progress forever.
                return self.become_follower(step, self.hard_state.term, None);
            }
            self.send_heartbeats(step);
            self.process_confirmed_rounds(step);
            for member in self.peers() {
                self.retransmit_if_stalled(step, &member);
            }
            self.advance_leadership_transfer(step);
        }
    }

    /// Returns whether a quorum responded within the last election timeout (check-quorum).
    fn has_active_quorum(&self, now: NodeClockTimes) -> bool {
        let Some(leader) = self.leader_state() else { return false };
        let since_ns = now.mono_ns.saturating_sub(self.election_timeout_ns());
        let is_active = |member: &SharedStr| match leader.progress.get(member) {
            Some(progress) => progress.last_contact_ns > since_ns,
            None => member == self.member_id(),
        };
        self.configs.latest().1.is_quorum(is_active)
    }

    /// Returns the lowest match index among followers that responded within an election timeout.
    pub(super) fn min_match_index_of_responsive_followers(
        &self,
        now: NodeClockTimes,
    ) -> Option<u64> {
        let since_ns = now.mono_ns.saturating_sub(self.election_timeout_ns());
        let active = self
            .leader_state()?
            .progress
            .values()
            .filter(|progress| progress.last_contact_ns > since_ns);
        active.map(|progress| progress.match_index).min()
    }

    fn retransmit_if_stalled(&mut self, step: &mut RaftStepContext<'_>, to: &SharedStr) {
        let silence_ns = self.heartbeat_ns().saturating_mul(RETRANSMIT_HEARTBEATS);
        let Some(progress) = self.progress_mut(to) else { return };
        let waits = match &progress.mode {
            ReplicationMode::Probe { is_sent } => *is_sent,
            ReplicationMode::Pipeline { in_flight: flying } => !flying.is_empty(),
            ReplicationMode::Snapshot(_) => true,
        };
        if waits && step.now.mono_ns >= progress.last_activity_ns.saturating_add(silence_ns) {
            self.retransmit(step, to);
        } else {
            self.replicate(step, to);
        }
    }

    /// Resends the unacknowledged entries or snapshot chunk, which may have been lost.
    fn retransmit(&mut self, step: &mut RaftStepContext<'_>, to: &SharedStr) {
        let Some(progress) = self.progress_mut(to) else { return };
        progress.last_activity_ns = step.now.mono_ns;
        if let ReplicationMode::Snapshot(delivery) = &progress.mode {
            let part = delivery.next_chunk();
            return self.send(step, to, RaftMessageBody::Snapshot(part));
        }
        progress.restart_probe();
        self.replicate(step, to);
    }

    /// Resends unacknowledged entries to the process `peer` when a connection to it is established.
    /// That process may host any of several Raft member IDs, so this covers them all.
    pub(super) fn retransmit_to_node(&mut self, step: &mut RaftStepContext<'_>, peer: NodeIndex) {
        for member in self.peers() {
            if super::config::node_of_member(&self.config.nodes, &member) == Some(peer) {
                self.retransmit(step, &member);
            }
        }
    }
}
