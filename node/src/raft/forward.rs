//! Follower reads (Ongaro 2014, §6.4, last paragraph). The follower asks the leader for a confirmed
//! read index, and responds from its own state once it has applied that index. Every member thus
//! serves reads, which exposes its state to clients.

use std::collections::BTreeMap;

use super::core::{RaftCore, Step};
use super::message::RaftBody;
use super::reads::Asker;
use crate::core::Now;
use crate::members::Text;

/// Number of heartbeat intervals after which an unanswered read-index request is resent.
const PATIENCE_HEARTBEATS: u64 = 3;

/// The reads on a follower that wait for a read index, or for that index to be applied.
#[derive(Debug, Default)]
pub(super) struct Forwarded {
    /// Reads that arrived after the in-flight read-index request was sent.
    waiting: Vec<u64>,
    asked: Option<Question>,
    /// Number of read-index requests in this incarnation.
    asked_count: u64,
    /// Reads that wait for their read index to be applied, by that index.
    named: BTreeMap<u64, Vec<u64>>,
}

/// A follower's request to the leader for a read index.
#[derive(Debug)]
struct Question {
    /// Unique across this node's incarnations, because the response to an older request could carry
    /// a stale index.
    id: u64,
    asked_ns: u64,
    /// The reads that arrived before the request was first sent.
    reads: Vec<u64>,
}

impl Forwarded {
    /// Returns the time at which the in-flight request, if any, must be resent.
    pub(super) fn wake_at_ns(&self, heartbeat_ns: u64) -> Option<u64> {
        let question = self.asked.as_ref()?;
        Some(question.asked_ns.saturating_add(heartbeat_ns.saturating_mul(PATIENCE_HEARTBEATS)))
    }

    pub(super) fn wait(&mut self, read: u64) {
        self.waiting.push(read);
    }

    /// Removes and returns all waiting reads, from every stage.
    pub(super) fn take_all(&mut self) -> Vec<u64> {
        let mut reads = std::mem::take(&mut self.waiting);
        reads.extend(self.asked.take().into_iter().flat_map(|question| question.reads));
        reads.extend(std::mem::take(&mut self.named).into_values().flatten());
        reads.sort_unstable();
        reads
    }
}

impl RaftCore {
    /// Requests a read index from the leader, unless a request is in flight. One request serves all
    /// reads that arrived before it.
    pub(super) fn ask_leader(&mut self, step: &mut Step<'_>) {
        let Some(leader) = self.leader.clone() else { return };
        let forwarded = &mut self.reads.forwarded;
        if forwarded.asked.is_some() || forwarded.waiting.is_empty() {
            return;
        }
        forwarded.asked_count += 1;
        let id = self.incarnation << 32 | forwarded.asked_count;
        forwarded.asked = Some(Question {
            id,
            asked_ns: step.now.mono_ns,
            reads: std::mem::take(&mut forwarded.waiting),
        });
        self.send(step, &leader, RaftBody::AskIndex { id });
    }

    /// Resends an overdue read-index request. It keeps its ID, because on a slow link the first
    /// response may still arrive, and any response is recent enough for the request's reads.
    fn ask_again(&mut self, step: &mut Step<'_>) {
        let Some(leader) = self.leader.clone() else {
            // No leader is known, so the reads wait for the next one, without a retry timer.
            let forwarded = &mut self.reads.forwarded;
            let late = forwarded.asked.take().map(|question| question.reads).unwrap_or_default();
            return forwarded.waiting.extend(late);
        };
        let Some(question) = &mut self.reads.forwarded.asked else { return };
        question.asked_ns = step.now.mono_ns;
        let id = question.id;
        self.send(step, &leader, RaftBody::AskIndex { id });
    }

    /// Handles a follower's read-index request, which the leader confirms like a client's read.
    pub(super) fn on_ask_index(&mut self, step: &mut Step<'_>, from: Text, id: u64) {
        if self.leading().is_some() {
            self.begin_confirmed_read(step, Asker::Member { member: from, id });
        }
    }

    /// Handles the leader's read index, which covers everything committed before the request's
    /// reads began.
    pub(super) fn on_index(&mut self, step: &mut Step<'_>, id: u64, index: u64) {
        let forwarded = &mut self.reads.forwarded;
        let Some(question) = forwarded.asked.take_if(|question| question.id == id) else {
            return;
        };
        forwarded.named.entry(index).or_default().extend(question.reads);
        self.serve_what_is_applied(step);
        self.ask_leader(step);
    }

    /// Serves the follower reads whose read index this node has applied.
    pub(super) fn serve_what_is_applied(&mut self, step: &mut Step<'_>) {
        while let Some(entry) =
            self.reads.forwarded.named.first_entry().filter(|entry| *entry.key() <= self.applied)
        {
            let (index, reads) = entry.remove_entry();
            self.serve_all(step, reads, index);
        }
    }

    /// Advances the follower reads after time has passed or the role has changed.
    pub(super) fn tend_forwarded(&mut self, step: &mut Step<'_>) {
        if self.leading().is_some() {
            // This node has become the leader, so it confirms the reads itself.
            let reads = self.reads.forwarded.take_all();
            self.reads.wait(reads);
            return self.ask_for_reads(step);
        }
        if self.is_overdue(step.now) {
            self.ask_again(step);
        }
        self.ask_leader(step);
    }

    fn is_overdue(&self, now: Now) -> bool {
        let due_ns = self.reads.forwarded.wake_at_ns(self.heartbeat_ns());
        due_ns.is_some_and(|due_ns| now.mono_ns >= due_ns)
    }
}
