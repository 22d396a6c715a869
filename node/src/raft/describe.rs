//! Builds the trace events for Raft messages, node starts and commands.

use std::collections::BTreeSet;

use squall_record::trace::TraceId;
use squall_record::trace::raft::{RaftEvent, RaftStartEvent};

use super::core::{RaftCore, RaftStepContext};
use super::entry::{CommandOrigin, RaftEntry};
use super::message::{RaftMessage, RaftMessageBody};
use crate::core::FrameTimestamp;
use crate::members::SharedStr;

/// Builds the trace event for an outgoing message.
pub(super) fn message_sent_event(message: &RaftMessage, stamp: FrameTimestamp) -> RaftEvent {
    let (mut prev, mut last, mut commit, mut ok) = (None, None, None, None);
    match &message.body {
        RaftMessageBody::PreVote { last: position }
        | RaftMessageBody::Vote { last: position, .. } => last = Some(*position),
        RaftMessageBody::PreVoteReply { granted } | RaftMessageBody::VoteReply { granted } => {
            ok = Some(*granted)
        }
        RaftMessageBody::Append { prev: before, entries, commit: index } => {
            (prev, commit) = (Some(*before), Some(*index));
            last = Some(entries.last().map_or(*before, |entry| entry.position()));
        }
        RaftMessageBody::Appended { last: position } => (last, ok) = (Some(*position), Some(true)),
        RaftMessageBody::Rejected { .. } => ok = Some(false),
        RaftMessageBody::Heartbeat { commit: index, .. } => commit = Some(*index),
        RaftMessageBody::Snapshot(part) => last = Some(part.last),
        RaftMessageBody::SnapshotReply { .. } => ok = Some(true),
        _ => {}
    }
    RaftEvent::Send {
        to: message.to.clone(),
        id: frame_id(message, stamp),
        m: message.body.kind(),
        term: message.term,
        prev,
        last,
        commit,
        ok,
    }
}

/// Builds the trace event for an incoming message.
pub(super) fn receive_event(message: &RaftMessage, stamp: FrameTimestamp) -> RaftEvent {
    RaftEvent::Receive {
        from: message.from.clone(),
        id: frame_id(message, stamp),
        m: message.body.kind(),
        term: message.term,
    }
}

fn frame_id(message: &RaftMessage, stamp: FrameTimestamp) -> TraceId {
    TraceId { name: message.from.clone(), incarnation: stamp.incarnation, number: stamp.lamport }
}

/// Builds the trace event for an entry that was appended, or `replayed` from disk at start-up.
pub(super) fn append_event(entry: &RaftEntry, replayed: bool) -> RaftEvent {
    let CommandOrigin { client, sequence, session } = entry.command().origin();
    RaftEvent::Append {
        index: entry.index(),
        term: entry.term(),
        digest: entry.digest(),
        entry: entry.command().kind(),
        client,
        sequence,
        session,
        replayed,
    }
}

/// Returns the client and sequence number to record in the trace for a command. They are omitted
/// outside a session, because retries have no exactly-once guarantee there.
pub(super) fn client_request_for_trace(origin: CommandOrigin) -> CommandOrigin {
    if origin.session.is_some() { origin } else { CommandOrigin::default() }
}

impl RaftCore {
    /// Emits a trace event with the Raft state that was recovered from disk at start-up. The trace
    /// from before the restart may be missing some of it, because a node can crash after an fsync
    /// but before tracing that fsync.
    pub(super) fn emit_startup_event(&self, step: &mut RaftStepContext<'_>, mono_offset_ns: i64) {
        let (_, membership) = self.configs.latest();
        let list = |members: &BTreeSet<SharedStr>| members.iter().cloned().collect();
        step.trace(RaftEvent::Start(Box::new(RaftStartEvent {
            member: self.member_id().clone(),
            term: self.hard_state.term,
            vote: self.hard_state.vote.clone(),
            base: self.log.base(),
            last: self.log.last(),
            commit: self.commit,
            applied: self.applied,
            state_hash: self.machine.hash(),
            members: list(&membership.all_members()),
            voters: list(&membership.voters),
            voters_old: membership.voters_old.as_ref().map(list),
            learners: list(&membership.learners),
            reads: self.config.reads.basis(),
            sessions: true,
            election_ms: self.config.election_ms,
            heartbeat_ms: self.config.heartbeat_ms,
            snapshot_every: self.config.snapshot_every,
            mono_offset_ns,
        })));
        for entry in self.log.entries() {
            step.trace(append_event(entry, true));
        }
        let (upto, term_at) = self.log.last();
        step.trace(RaftEvent::Fsync { upto, term_at, replayed: true });
    }
}
