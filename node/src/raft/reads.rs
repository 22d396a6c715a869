//! Serves reads without a log entry (Ongaro 2014, §6.4). A read is confirmed by a heartbeat round
//! (ReadIndex), relies on a leader lease, or is served locally with no check.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use squall_record::trace::raft::RaftEvent;

use super::config::RaftReadMode;
use super::core::{NS_PER_MS, RaftCore, RaftStepContext};
use super::forward::FollowerReads;
use super::machine::log_position_to_value_version;
use super::message::RaftMessageBody;
use crate::bugs::Bug;
use crate::core::{ClientRequestId, NodeClockTimes};
use crate::members::SharedStr;
use crate::message::{ReplyBody, RequestFrameHeader, TransactionMicroOp};

/// Maximum number of pending reads.
const PENDING_READS_MAX: usize = 8192;

/// Lease length, in tenths of the election timeout. The remaining 10 % allows for response time and
/// clock drift.
const LEASE_TENTHS: u64 = 9;

/// A leader's heartbeat rounds and the lease that they grant.
#[derive(Debug, Default)]
pub(super) struct LeaderLeaseTracker {
    last: u64,
    /// Number and wall-clock start time of each round that no quorum has acknowledged yet.
    unconfirmed: VecDeque<(u64, u64)>,
    /// Wall-clock time at which the lease expires.
    lease_until_wall_ns: u64,
    /// True once a leadership transfer began in this term, after which an election may start at any
    /// time.
    pub(super) is_lease_revoked: bool,
}

impl LeaderLeaseTracker {
    /// Starts a new round and returns its number.
    pub(super) fn begin(&mut self, now: NodeClockTimes) -> u64 {
        self.last += 1;
        self.unconfirmed.push_back((self.last, now.wall_ns));
        self.last
    }

    /// Records that a quorum acknowledged `round`. The lease runs from the start of that round.
    fn record_quorum_ack(&mut self, round: u64, lease_ns: u64) {
        while let Some((_, wall_ns)) =
            self.unconfirmed.front().copied().filter(|(begun, _)| *begun <= round)
        {
            self.unconfirmed.pop_front();
            self.lease_until_wall_ns = wall_ns.saturating_add(lease_ns);
        }
    }

    /// Returns the number of the latest round.
    pub(super) fn last(&self) -> u64 {
        self.last
    }

    fn has_lease(&self, now: NodeClockTimes) -> bool {
        !self.is_lease_revoked && now.wall_ns < self.lease_until_wall_ns
    }
}

/// The reads that have not been answered yet.
#[derive(Debug, Default)]
pub(super) struct PendingReads {
    by_id: BTreeMap<u64, PendingRead>,
    /// Pairs of deadline and read ID.
    deadlines: BTreeSet<(u64, u64)>,
    last_id: u64,
    /// IDs of the reads that must wait for the next heartbeat round, because they arrived after the
    /// current one began.
    waiting: Vec<u64>,
    confirming: Option<ReadIndexBatch>,
    /// Reads that wait for a read index from another node, the leader.
    pub(super) forwarded: FollowerReads,
}

#[derive(Debug)]
struct PendingRead {
    requester: ReadRequester,
    begun_ns: u64,
    deadline_ns: u64,
}

/// The client or member that waits for a read.
#[derive(Debug)]
pub(super) enum ReadRequester {
    /// A client of this node.
    Client {
        client: ClientRequestId,
        target: ReadTarget,
        name: Option<SharedStr>,
        sequence: Option<u64>,
    },
    /// A follower that needs a read index for its own clients.
    Member { member: SharedStr, id: u64 },
}

/// The key or keys that a client reads.
#[derive(Debug)]
pub(super) enum ReadTarget {
    /// The value of a key.
    Key(SharedStr),
    /// A read-only transaction, which reads several keys atomically.
    Parts(Vec<TransactionMicroOp>),
}

/// Reads that wait for a quorum to acknowledge one heartbeat round.
#[derive(Debug)]
struct ReadIndexBatch {
    round: u64,
    /// The commit index when the round began, which was after all these reads arrived.
    index: u64,
    reads: Vec<u64>,
}

impl ReadTarget {
    /// Returns the first key, because the trace names only one key per read.
    fn first_key(&self) -> SharedStr {
        match self {
            ReadTarget::Key(key) => key.clone(),
            ReadTarget::Parts(parts) => parts.first().map_or("".into(), |part| part.key().clone()),
        }
    }
}

impl PendingReads {
    pub(super) fn wake_at_ns(&self) -> Option<u64> {
        self.deadlines.first().map(|(at_ns, _)| *at_ns)
    }

    pub(super) fn count(&self) -> usize {
        self.by_id.len()
    }

    /// Queues these reads for the next heartbeat round.
    pub(super) fn queue_for_next_round(&mut self, reads: Vec<u64>) {
        self.waiting.extend(reads);
    }

    fn add(&mut self, read: PendingRead) -> u64 {
        self.last_id += 1;
        self.deadlines.insert((read.deadline_ns, self.last_id));
        self.by_id.insert(self.last_id, read);
        self.last_id
    }

    fn remove(&mut self, id: u64) -> Option<PendingRead> {
        let read = self.by_id.remove(&id)?;
        self.deadlines.remove(&(read.deadline_ns, id));
        Some(read)
    }
}

impl RaftCore {
    pub(super) fn begin_read(
        &mut self,
        step: &mut RaftStepContext<'_>,
        client: ClientRequestId,
        header: RequestFrameHeader,
        target: ReadTarget,
    ) {
        let read = PendingRead {
            begun_ns: step.now.mono_ns,
            deadline_ns: self.deadline_ns(step.now, &header),
            requester: ReadRequester::Client {
                client,
                target,
                name: header.client,
                sequence: header.seq,
            },
        };
        if self.config.reads == RaftReadMode::Local {
            return self.serve_read(step, &read, self.applied, RaftReadMode::Local);
        }
        if self.config.reads == RaftReadMode::Lease && self.may_read_by_lease(step.now) {
            return self.serve_read(step, &read, self.commit, RaftReadMode::Lease);
        }
        let is_leader = self.leader_state().is_some();
        if is_leader && self.has_bug(Bug::R15) {
            return self.serve_read(step, &read, self.commit, RaftReadMode::ReadIndex);
        }
        if !is_leader && (self.leader.is_none() || !self.is_voter()) {
            return step.reply(client, ReplyBody::not_leader(self.leader_node()));
        }
        if self.reads.count() >= PENDING_READS_MAX {
            let message = format!("{} reads are already in progress", self.reads.count());
            return step.reply(client, ReplyBody::failed("overloaded", message));
        }
        let number = self.reads.add(read);
        if is_leader {
            self.reads.waiting.push(number);
            self.start_read_round(step);
        } else {
            self.reads.forwarded.enqueue(number);
            self.request_read_index(step);
        }
    }

    /// Starts a ReadIndex read on the leader, on behalf of another member. It is always confirmed
    /// by a heartbeat round, never by the lease.
    pub(super) fn begin_read_index(
        &mut self,
        step: &mut RaftStepContext<'_>,
        requester: ReadRequester,
    ) {
        if self.reads.count() >= PENDING_READS_MAX {
            return; // the requester will retry
        }
        let begun_ns = step.now.mono_ns;
        let number = self.reads.add(PendingRead {
            requester,
            begun_ns,
            deadline_ns: begun_ns
                .saturating_add(self.config.op_timeout_ms.saturating_mul(NS_PER_MS)),
        });
        self.reads.waiting.push(number);
        self.start_read_round(step);
    }

    /// Returns whether the leader may serve a read without contacting followers: its lease is
    /// valid, and it has committed an entry in its own term.
    fn may_read_by_lease(&self, now: NodeClockTimes) -> bool {
        self.has_committed_in_current_term()
            && self.leader_state().is_some_and(|leader| leader.rounds.has_lease(now))
    }

    /// Sends heartbeats to confirm leadership for the waiting reads. Does nothing while an earlier
    /// round of reads awaits confirmation, or until the leader has committed an entry in its term.
    pub(super) fn start_read_round(&mut self, step: &mut RaftStepContext<'_>) {
        if self.reads.confirming.is_some()
            || self.reads.waiting.is_empty()
            || !(self.has_committed_in_current_term() || self.has_bug(Bug::R16))
        {
            return;
        }
        self.send_heartbeats(step);
        let Some(leader) = self.leader_state() else { return };
        self.reads.confirming = Some(ReadIndexBatch {
            round: leader.rounds.last,
            index: self.commit,
            reads: std::mem::take(&mut self.reads.waiting),
        });
        self.process_confirmed_rounds(step);
    }

    /// Extends the lease and serves reads for the heartbeat rounds that a quorum has acknowledged.
    pub(super) fn process_confirmed_rounds(&mut self, step: &mut RaftStepContext<'_>) {
        let tenths = if self.has_bug(Bug::R17) { 4 * LEASE_TENTHS } else { LEASE_TENTHS };
        let lease_ns = self.config.election_ms.saturating_mul(NS_PER_MS) / 10 * tenths;
        let own = self.member_id().clone();
        let (_, membership) = self.configs.latest();
        let Some(leader) = self.leader_state() else { return };
        let answered = |member: &SharedStr| match leader.progress.get(member) {
            Some(progress) => progress.round,
            None if *member == own => leader.rounds.last,
            None => 0,
        };
        let confirmed = membership.quorum_index(answered);
        if let Some(leader) = self.leader_mut() {
            leader.rounds.record_quorum_ack(confirmed, lease_ns);
        }
        if let Some(ReadIndexBatch { index, reads, .. }) =
            self.reads.confirming.take_if(|asked| asked.round <= confirmed)
        {
            self.serve_reads(step, reads, index);
            self.start_read_round(step);
        }
    }

    /// Answers the reads whose read index was confirmed as `index`.
    pub(super) fn serve_reads(
        &mut self,
        step: &mut RaftStepContext<'_>,
        reads: Vec<u64>,
        index: u64,
    ) {
        for number in reads {
            if let Some(read) = self.reads.remove(number) {
                self.serve_read(step, &read, index, RaftReadMode::ReadIndex);
            }
        }
    }

    /// Answers a read from the state machine, which has applied all entries up to `read_index`.
    fn serve_read(
        &mut self,
        step: &mut RaftStepContext<'_>,
        read: &PendingRead,
        read_index: u64,
        read_mode: RaftReadMode,
    ) {
        let (client, target, name, sequence) = match &read.requester {
            ReadRequester::Member { member, id } => {
                let (member, id) = (member.clone(), *id);
                return self.send(step, &member, RaftMessageBody::Index { id, index: read_index });
            }
            ReadRequester::Client { client, target, name, sequence } => {
                (*client, target, name, *sequence)
            }
        };
        step.trace(RaftEvent::Read {
            client: name.clone(),
            sequence,
            key: target.first_key(),
            index: read_index,
            applied: self.applied,
            basis: read_mode.basis(),
            begun_ns: read.begun_ns,
            term: self.hard_state.term,
        });
        let outcome = match target {
            ReadTarget::Key(key) => {
                let stored = self.machine.get(key);
                ReplyBody::Value {
                    value: stored.map(|stored| stored.value.clone()),
                    version: stored.map(|stored| log_position_to_value_version(stored.at)),
                }
            }
            ReadTarget::Parts(parts) => {
                let at = (self.applied, self.log.term_at(self.applied).unwrap_or(0));
                self.machine.execute_read_only(at, parts).outcome()
            }
        };
        step.reply(client, outcome);
    }

    /// Fails all pending client reads, which is safe because reads change nothing. Read index
    /// requests from followers are dropped; the followers retry them.
    pub(super) fn fail_pending_reads(&mut self, step: &mut RaftStepContext<'_>) {
        for read in std::mem::take(&mut self.reads.by_id).into_values() {
            if let ReadRequester::Client { client, .. } = read.requester {
                step.reply(client, ReplyBody::not_leader(self.leader_node()));
            }
        }
        self.reads.deadlines.clear();
        self.reads.waiting.clear();
        self.reads.confirming = None;
    }

    pub(super) fn expire_reads(&mut self, step: &mut RaftStepContext<'_>) {
        while let Some((_, number)) =
            self.reads.deadlines.first().copied().filter(|(at_ns, _)| *at_ns <= step.now.mono_ns)
        {
            let Some(read) = self.reads.remove(number) else { return };
            self.reads.waiting.retain(|waiting| *waiting != number);
            if let ReadRequester::Client { client, .. } = read.requester {
                let message = "a majority did not confirm this node's leadership in time";
                step.reply(client, ReplyBody::failed("no-quorum", message));
            }
        }
    }
}
