//! Follower reads (Ongaro 2014, §6.4, last paragraph). The follower asks the leader for a confirmed
//! read index, and responds from its own state once it has applied that index. Every member thus
//! serves reads, which exposes its state to clients.

use std::collections::BTreeMap;

use super::core::{RaftCore, RaftStepContext};
use super::message::RaftMessageBody;
use super::reads::ReadRequester;
use crate::core::NodeClockTimes;
use crate::members::SharedStr;

/// Number of heartbeat intervals after which an unanswered read-index request is resent.
const RETRY_AFTER_HEARTBEATS: u64 = 3;

/// The reads on a follower that wait for a read index, or for that index to be applied.
#[derive(Debug, Default)]
pub(super) struct FollowerReads {
    /// Reads that arrived after the in-flight read-index request was sent.
    waiting: Vec<u64>,
    in_flight: Option<ReadIndexRequest>,
    /// Number of read-index requests that this node has made since it started.
    n_requests: u64,
    /// Reads that wait for their read index to be applied, by that index.
    awaiting_apply: BTreeMap<u64, Vec<u64>>,
}

/// A follower's request to the leader for a read index.
#[derive(Debug)]
struct ReadIndexRequest {
    /// The request's ID, which stays unique across restarts of this node. Otherwise a late response
    /// to an older request could supply a stale index.
    id: u64,
    sent_ns: u64,
    /// The reads that arrived before the request was first sent.
    reads: Vec<u64>,
}

impl FollowerReads {
    /// Returns the time at which the in-flight request, if any, must be resent.
    pub(super) fn wake_at_ns(&self, heartbeat_ns: u64) -> Option<u64> {
        let request = self.in_flight.as_ref()?;
        Some(request.sent_ns.saturating_add(heartbeat_ns.saturating_mul(RETRY_AFTER_HEARTBEATS)))
    }

    pub(super) fn enqueue(&mut self, read: u64) {
        self.waiting.push(read);
    }

    /// Removes and returns the IDs of all pending reads, whether they wait for a read index or for
    /// it to be applied.
    pub(super) fn take_all(&mut self) -> Vec<u64> {
        let mut reads = std::mem::take(&mut self.waiting);
        reads.extend(self.in_flight.take().into_iter().flat_map(|request| request.reads));
        reads.extend(std::mem::take(&mut self.awaiting_apply).into_values().flatten());
        reads.sort_unstable();
        reads
    }
}

impl RaftCore {
    /// Asks the leader for a read index on behalf of all reads that are waiting for one. Does
    /// nothing while an earlier request is unanswered.
    pub(super) fn request_read_index(&mut self, step: &mut RaftStepContext<'_>) {
        let Some(leader) = self.leader.clone() else { return };
        let forwarded = &mut self.reads.forwarded;
        if forwarded.in_flight.is_some() || forwarded.waiting.is_empty() {
            return;
        }
        forwarded.n_requests += 1;
        let id = self.incarnation << 32 | forwarded.n_requests;
        forwarded.in_flight = Some(ReadIndexRequest {
            id,
            sent_ns: step.now.mono_ns,
            reads: std::mem::take(&mut forwarded.waiting),
        });
        self.send(step, &leader, RaftMessageBody::AskIndex { id });
    }

    /// Resends a read-index request that has gone unanswered for too long.
    ///
    /// The request keeps its ID, so that a late response to the first copy is still accepted. That
    /// is safe, because both copies were sent after the reads arrived.
    fn resend_read_index_request(&mut self, step: &mut RaftStepContext<'_>) {
        let Some(leader) = self.leader.clone() else {
            // No leader is known, so the reads wait for the next one, without a retry timer.
            let forwarded = &mut self.reads.forwarded;
            let late = forwarded.in_flight.take().map(|request| request.reads).unwrap_or_default();
            return forwarded.waiting.extend(late);
        };
        let Some(request) = &mut self.reads.forwarded.in_flight else { return };
        request.sent_ns = step.now.mono_ns;
        let id = request.id;
        self.send(step, &leader, RaftMessageBody::AskIndex { id });
    }

    /// Handles a follower's request for a read index. As for a client's read, the leader first
    /// confirms that it is still the leader.
    pub(super) fn on_read_index_request(
        &mut self,
        step: &mut RaftStepContext<'_>,
        from: SharedStr,
        id: u64,
    ) {
        if self.leader_state().is_some() {
            self.begin_read_index(step, ReadRequester::Member { member: from, id });
        }
    }

    /// Handles the leader's response to a read-index request. The waiting reads are served once
    /// this node has applied the log up to `index`.
    pub(super) fn on_read_index_reply(
        &mut self,
        step: &mut RaftStepContext<'_>,
        id: u64,
        index: u64,
    ) {
        let forwarded = &mut self.reads.forwarded;
        let Some(request) = forwarded.in_flight.take_if(|request| request.id == id) else {
            return;
        };
        forwarded.awaiting_apply.entry(index).or_default().extend(request.reads);
        self.serve_ready_follower_reads(step);
        self.request_read_index(step);
    }

    /// Serves the follower reads whose read index this node has applied.
    pub(super) fn serve_ready_follower_reads(&mut self, step: &mut RaftStepContext<'_>) {
        while let Some(entry) = self
            .reads
            .forwarded
            .awaiting_apply
            .first_entry()
            .filter(|entry| *entry.key() <= self.applied)
        {
            let (index, reads) = entry.remove_entry();
            self.serve_reads(step, reads, index);
        }
    }

    /// Requests a read index for the waiting reads, or resends an overdue request. If this node has
    /// become the leader, it confirms the reads itself.
    pub(super) fn advance_follower_reads(&mut self, step: &mut RaftStepContext<'_>) {
        if self.leader_state().is_some() {
            // This node has become the leader, so it confirms the reads itself.
            let reads = self.reads.forwarded.take_all();
            self.reads.queue_for_next_round(reads);
            return self.start_read_round(step);
        }
        if self.is_read_index_overdue(step.now) {
            self.resend_read_index_request(step);
        }
        self.request_read_index(step);
    }

    fn is_read_index_overdue(&self, now: NodeClockTimes) -> bool {
        let due_ns = self.reads.forwarded.wake_at_ns(self.heartbeat_ns());
        due_ns.is_some_and(|due_ns| now.mono_ns >= due_ns)
    }
}
