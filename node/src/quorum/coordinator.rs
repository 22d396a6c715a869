//! The coordinator, which tracks this node's pending client operations from request to reply.
//!
//! The protocol of each operation is in `put` and `get`; this module adds replica responses,
//! deadlines and tracing. A put that is answered before all home replicas have acknowledged it is
//! kept as a [`PartiallyAckedPut`] for one call timeout. Most acknowledgements arrive shortly
//! afterwards, and those that are still missing become hints.

mod completion;

use std::collections::{BTreeMap, BTreeSet};

use squall_record::trace::TraceId;
use squall_record::trace::quorum::{QuorumEvent, TracedReply};

use super::cell::{SiblingSet, VersionedValue};
use super::config::QuorumConfig;
use super::get::GetProgress;
use super::message::{OpId, ReadResponse};
use super::outgoing::StepOutput;
use super::version_source::{NextVersion, VersionGenerator};
use super::work::{PartiallyAckedPut, QuorumOpState};
use crate::bugs::Bug;
use crate::core::{ClientRequestId, NodeClockTimes};
use crate::members::{NodeIndex, SharedStr};
use crate::message::{ReplyBody, RequestFrameHeader};
use crate::trace::value_id;

/// Maximum number of pending operations. A client normally waits for each reply, so reaching this
/// limit means that operations are not completing.
const PENDING_OPS_MAX: usize = 8192;

/// Maximum total size of the keys and values in pending operations.
const PENDING_BYTES_MAX: usize = 128 << 20;

const NS_PER_MS: u64 = 1_000_000;

/// Runs client operations against a key's replicas and collects their replies. A restarted node
/// gets a new coordinator.
#[derive(Debug)]
pub(super) struct Coordinator {
    config: QuorumConfig,
    incarnation: u64,
    pub(super) versions: VersionGenerator,
    /// Pending operations by number. Boxed, because each response removes and reinserts its
    /// operation.
    pending: BTreeMap<u64, Box<PendingQuorumOp>>,
    pending_bytes: usize,
    lingering: BTreeMap<u64, PartiallyAckedPut>,
    lingering_bytes: usize,
    /// Pending timers as (time, operation number). A timer fails an operation at its deadline,
    /// resends a request, or ends the wait for a completed put's remaining acknowledgements.
    timers: BTreeSet<(u64, u64)>,
    /// Operation numbers of the puts that must wait until the hybrid logical clock can issue their
    /// version.
    parked: BTreeSet<u64>,
    last_op: u64,
    /// Writes that a replica of the key did not acknowledge, as (replica, key, value). They become
    /// hints for hinted handoff.
    unacknowledged: Vec<(NodeIndex, SharedStr, VersionedValue)>,
}

#[derive(Debug)]
struct PendingQuorumOp {
    client: ClientRequestId,
    /// Monotonic time at which the request arrived.
    begun_ns: u64,
    /// Monotonic time at which the operation times out.
    deadline_ns: u64,
    timeout_ms: u64,
    /// Monotonic time of this operation's next timeout, which is its key in the coordinator's
    /// `timers`.
    wake_ns: u64,
    /// The operation's name in the trace.
    name: TraceId,
    work: QuorumOpState,
}

impl Coordinator {
    pub(super) fn new(config: QuorumConfig, incarnation: u64) -> Coordinator {
        let versions = VersionGenerator::new(&config, incarnation);
        Coordinator {
            config,
            incarnation,
            versions,
            pending: BTreeMap::new(),
            pending_bytes: 0,
            lingering: BTreeMap::new(),
            lingering_bytes: 0,
            timers: BTreeSet::new(),
            parked: BTreeSet::new(),
            last_op: 0,
            unacknowledged: Vec::new(),
        }
    }

    pub(super) fn n_pending(&self) -> usize {
        self.pending.len()
    }

    /// Returns the time at which [`Coordinator::handle_timers`] next has work to do.
    pub(super) fn wake_at_ns(&self, now: NodeClockTimes) -> Option<u64> {
        let clock_ready_ns =
            self.versions.clock.startup_wait_deadline_ns(self.versions.wall_ns(now), now.mono_ns);
        let clock_ready_ns = clock_ready_ns.filter(|_| !self.parked.is_empty());
        self.timers.first().map(|(at_ns, _)| *at_ns).into_iter().chain(clock_ready_ns).min()
    }

    /// Allocates a new operation ID. It is used for background work, such as repairing a replica or
    /// purging a tombstone.
    pub(super) fn next_op_id(&mut self) -> OpId {
        self.last_op += 1;
        self.op_id_from_number(self.last_op)
    }

    /// Returns the most recently allocated operation ID.
    pub(super) fn last_op_id(&self) -> OpId {
        self.op_id_from_number(self.last_op)
    }

    /// Returns the highest ID such that no operation up to it is still in progress. Background
    /// writes are tracked elsewhere, so the caller passes the number of the oldest pending one.
    pub(super) fn all_finished_up_to(&self, oldest_background_write: Option<u64>) -> OpId {
        let first_pending = self.pending.first_key_value().map(|(number, _)| *number);
        let first_lingering = self.lingering.first_key_value().map(|(number, _)| *number);
        let first =
            first_pending.into_iter().chain(first_lingering).chain(oldest_background_write).min();
        self.op_id_from_number(first.map_or(self.last_op, |first| first - 1))
    }

    /// Removes and returns the writes that some replica of their key did not acknowledge, as
    /// (replica, key, value).
    pub(super) fn take_unacknowledged_writes(
        &mut self,
    ) -> Vec<(NodeIndex, SharedStr, VersionedValue)> {
        std::mem::take(&mut self.unacknowledged)
    }

    /// Starts a client operation and sends its first requests, or rejects it if the node is
    /// overloaded.
    pub(super) fn start_operation(
        &mut self,
        now: NodeClockTimes,
        client: ClientRequestId,
        header: &RequestFrameHeader,
        work: QuorumOpState,
        out: &mut StepOutput<'_>,
    ) {
        if self.pending.len() >= PENDING_OPS_MAX
            || self.pending_bytes + work.byte_count() > PENDING_BYTES_MAX
        {
            let message = format!("{} operations are already in progress", self.pending.len());
            return out.reply(client, ReplyBody::failed("overloaded", message));
        }
        self.last_op += 1;
        self.pending_bytes += work.byte_count();
        let timeout_ms = header.deadline_ms.unwrap_or(u64::MAX).min(self.config.op_timeout_ms);
        let deadline_ns = now.mono_ns.saturating_add(timeout_ms.saturating_mul(NS_PER_MS));
        let begun_ns = now.mono_ns;
        let name = self.op_name_for_trace(self.last_op);
        let pending = Box::new(PendingQuorumOp {
            client,
            begun_ns,
            deadline_ns,
            timeout_ms,
            wake_ns: 0,
            name,
            work,
        });
        if matches!(pending.work, QuorumOpState::Put(_)) && !self.versions.needs_version_read() {
            self.assign_version(now, self.last_op, pending, out);
        } else {
            self.send_requests(now, self.last_op, pending, out);
        }
    }

    /// Sends an operation's outstanding requests to the replicas and restarts its timer.
    fn send_requests(
        &mut self,
        now: NodeClockTimes,
        number: u64,
        pending: Box<PendingQuorumOp>,
        out: &mut StepOutput<'_>,
    ) {
        for (home, message) in pending.work.outstanding_requests(self.op_id_from_number(number)) {
            out.send(home, message);
        }
        self.insert_pending_with_timer(now, number, pending);
    }

    /// Stores an operation as pending, with a timer for its call timeout or its deadline, whichever
    /// is earlier.
    fn insert_pending_with_timer(
        &mut self,
        now: NodeClockTimes,
        op_number: u64,
        mut pending: Box<PendingQuorumOp>,
    ) {
        self.timers.remove(&(pending.wake_ns, op_number));
        let call_ends_ns =
            now.mono_ns.saturating_add(self.config.call_timeout_ms.saturating_mul(NS_PER_MS));
        pending.wake_ns = call_ends_ns.min(pending.deadline_ns);
        self.timers.insert((pending.wake_ns, op_number));
        self.pending.insert(op_number, pending);
    }

    /// Resends the unanswered requests to a reconnected `peer`, because the earlier ones may have
    /// been lost.
    pub(super) fn resend_to_peer(&mut self, peer: NodeIndex, out: &mut StepOutput<'_>) {
        for (number, pending) in &self.pending {
            if self.parked.contains(number) {
                continue;
            }
            let calls = pending.work.outstanding_requests(self.op_id_from_number(*number));
            for (_, message) in calls.into_iter().filter(|(home, _)| *home == peer) {
                out.send(peer, message);
            }
        }
    }

    /// Handles a replica's response to a read or version read.
    pub(super) fn on_read_reply(
        &mut self,
        now: NodeClockTimes,
        from: NodeIndex,
        op: OpId,
        response: ReadResponse,
        out: &mut StepOutput<'_>,
    ) {
        for stored in response.siblings.iter() {
            self.versions.clock.observe_timestamp(stored.version.counter);
        }
        let Some(mut pending) = self.remove_pending(op) else { return };
        let number = op.number;
        match &mut pending.work {
            QuorumOpState::Put(put) => {
                if put.on_version_reply(from, &response, self.config.majority()) {
                    self.assign_version(now, number, pending, out);
                } else {
                    self.reinsert_pending(number, pending);
                }
            }
            QuorumOpState::Get(get) => match get.on_reply(from, response, self.config.r) {
                GetProgress::Wait => self.reinsert_pending(number, pending),
                GetProgress::Decide => self.finish_get_or_write_back(now, number, pending, out),
                GetProgress::DigestMismatch => self.send_requests(now, number, pending, out),
            },
        }
    }

    /// Assigns a version to a put and sends its value to the replicas. If the hybrid logical clock
    /// cannot issue a version yet, the put is queued for a retry.
    fn assign_version(
        &mut self,
        now: NodeClockTimes,
        op_number: u64,
        mut pending: Box<PendingQuorumOp>,
        out: &mut StepOutput<'_>,
    ) {
        let QuorumOpState::Put(put) = &mut pending.work else { return };
        let seen = put.versions_reported_by_replicas();
        match self.versions.next_version(now, &seen) {
            NextVersion::Version(version, vector) => {
                let (op, key) = (pending.name.clone(), put.key.clone());
                out.trace(QuorumEvent::Assign {
                    op,
                    key,
                    version: version.clone(),
                    value_id: value_id(put.value.as_ref()),
                    vector: vector.clone(),
                    begun_ns: Some(pending.begun_ns),
                });
                put.assign_version(version, vector);
                self.parked.remove(&op_number);
                self.send_requests(now, op_number, pending, out);
            }
            NextVersion::NotYet => {
                self.parked.insert(op_number);
                self.insert_pending_with_timer(now, op_number, pending);
            }
            NextVersion::Exhausted => {
                let message = format!(
                    "cannot assign a higher version: the key's version counter (now {}) or its \
                     version vector has reached its limit",
                    seen.counter
                );
                self.finish_operation(
                    now,
                    op_number,
                    pending,
                    ReplyBody::failed("version-exhausted", message),
                    out,
                );
            }
        }
    }

    /// Tries again to assign versions to the puts for which the hybrid logical clock could not
    /// issue one.
    pub(super) fn retry_puts_waiting_for_clock(
        &mut self,
        now: NodeClockTimes,
        out: &mut StepOutput<'_>,
    ) {
        for number in std::mem::take(&mut self.parked) {
            if let Some(pending) = self.pending.remove(&number) {
                self.assign_version(now, number, pending, out);
            }
        }
    }

    /// Handles a get that has R replies: returns its result, or first writes it back to W replicas.
    fn finish_get_or_write_back(
        &mut self,
        now: NodeClockTimes,
        op_number: u64,
        mut pending: Box<PendingQuorumOp>,
        out: &mut StepOutput<'_>,
    ) {
        let op = pending.name.clone();
        let QuorumOpState::Get(get) = &mut pending.work else { return };
        out.trace(QuorumEvent::Get {
            op: op.clone(),
            key: get.key.clone(),
            replies: get
                .replies()
                .iter()
                .map(|reply| self.to_traced_reply(reply.from, &reply.response.siblings))
                .collect(),
        });
        let Some(newest) = get.merged_result().newest().filter(|_| self.config.write_back) else {
            return self.finish_get(now, op_number, pending, out);
        };
        let holders = get.up_to_date_replicas().len();
        let needed = holders < self.config.min_replicas_to_skip_write_back();
        out.trace(QuorumEvent::WriteBack {
            op,
            key: get.key.clone(),
            version: newest.version.clone(),
            needed,
            holders: holders as u64,
        });
        if !needed {
            return self.finish_get(now, op_number, pending, out);
        }
        get.start_write_back();
        // Replicas that replied with the version hold it durably and count towards W. If they alone
        // reach W, the configuration is unsound anyway (W + majority <= N or R + W <= N), but the
        // other replicas still get the write-back.
        let is_done = holders >= self.config.w || self.config.planted.has(Bug::Q04);
        self.send_requests(now, op_number, pending, out);
        if is_done && let Some(pending) = self.pending.remove(&op_number) {
            self.finish_get(now, op_number, pending, out);
        }
    }

    fn to_traced_reply(&self, from: NodeIndex, siblings: &SiblingSet) -> TracedReply {
        let mut versions = siblings.versions();
        TracedReply {
            node: self.config.members.name(from).clone(),
            version: versions.pop(),
            siblings: versions,
        }
    }

    /// Handles a replica's acknowledgement that it has durably stored a write or a newer one.
    /// Returns false if `op` is neither a pending client operation nor a completed put that still
    /// awaits acknowledgements.
    pub(super) fn on_write_reply(
        &mut self,
        now: NodeClockTimes,
        from: NodeIndex,
        op: OpId,
        out: &mut StepOutput<'_>,
    ) -> bool {
        let Some(mut pending) = self.remove_pending(op) else {
            return op.incarnation == self.incarnation
                && self.on_ack_after_put_completed(from, op.number);
        };
        let mut w = self.config.w;
        if self.config.planted.has(Bug::Q01)
            && (from == self.config.me || pending.work.acks().contains(&self.config.me))
        {
            w -= 1;
        }
        match &mut pending.work {
            QuorumOpState::Put(put) => {
                match put.on_write_ack(from, w).then(|| put.version().cloned()).flatten() {
                    Some(version) => self.finish_operation(
                        now,
                        op.number,
                        pending,
                        ReplyBody::Stored { version },
                        out,
                    ),
                    None => self.reinsert_pending(op.number, pending),
                }
            }
            QuorumOpState::Get(get) => {
                if get.on_write_back_ack(from, w) {
                    self.finish_get(now, op.number, pending, out);
                } else {
                    self.reinsert_pending(op.number, pending);
                }
            }
        }
        true
    }

    /// Handles all expired timers: fails operations that are past their deadline, resends timed-out
    /// requests, and queues hints for the replicas that never acknowledged a completed put.
    pub(super) fn handle_timers(&mut self, now: NodeClockTimes, out: &mut StepOutput<'_>) {
        while let Some((at_ns, number)) =
            self.timers.first().copied().filter(|(at_ns, _)| *at_ns <= now.mono_ns)
        {
            self.timers.remove(&(at_ns, number));
            if let Some(lingering) = self.stop_waiting_for_put_acks(number) {
                self.queue_hints(&lingering.key, &lingering.cell, &lingering.missing);
                continue;
            }
            let mut pending = self
                .pending
                .remove(&number)
                .expect("a timer belongs to a pending operation or to a put that awaits late acks");
            if now.mono_ns >= pending.deadline_ns {
                let outcome = self.timeout_result(&pending);
                self.finish_operation(now, number, pending, outcome, out);
                continue;
            }
            if let QuorumOpState::Get(get) = &mut pending.work {
                get.fall_back_to_full_read();
            }
            if self.config.planted.has(Bug::Q08)
                && let Some(outcome) = self.count_hints_as_acks(&mut pending)
            {
                self.finish_operation(now, number, pending, outcome, out);
                continue;
            }
            if self.parked.contains(&number) {
                self.insert_pending_with_timer(now, number, pending);
            } else {
                self.send_requests(now, number, pending, out);
            }
        }
        if !self.parked.is_empty() {
            self.retry_puts_waiting_for_clock(now, out);
        }
    }

    /// Deliberate bug Q08, for testing the checker: stores a hint for each replica that has not
    /// responded, and counts the hint as if the replica had acknowledged the write.
    fn count_hints_as_acks(&mut self, pending: &mut PendingQuorumOp) -> Option<ReplyBody> {
        let QuorumOpState::Put(put) = &mut pending.work else { return None };
        let (cell, missing) = put.unacknowledged_write()?;
        self.queue_hints(&put.key, cell, &missing);
        let mut hinted = missing.into_iter().filter(|home| *home != self.config.me);
        let is_done = hinted.any(|home| put.on_write_ack(home, self.config.w));
        put.version().filter(|_| is_done).cloned().map(|version| ReplyBody::Stored { version })
    }

    /// Removes and returns a pending operation; `None` if it has finished or belongs to another
    /// incarnation.
    fn remove_pending(&mut self, op: OpId) -> Option<Box<PendingQuorumOp>> {
        if op.incarnation != self.incarnation {
            return None;
        }
        self.pending.remove(&op.number)
    }

    fn reinsert_pending(&mut self, number: u64, pending: Box<PendingQuorumOp>) {
        self.pending.insert(number, pending);
    }

    fn op_id_from_number(&self, number: u64) -> OpId {
        OpId { incarnation: self.incarnation, number }
    }

    fn op_name_for_trace(&self, number: u64) -> TraceId {
        let name = self.config.members.name(self.config.me).clone();
        TraceId { name, incarnation: self.incarnation, number }
    }
}
