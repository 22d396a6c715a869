//! Handles client requests on a Raft node: limits, deadlines and replies. A reply is indeterminate
//! whenever the node cannot know the command's outcome.

use std::collections::{BTreeMap, BTreeSet};

use squall_record::trace::TraceOutcome;
use squall_record::trace::raft::{AckEvent, Hash64, RaftEvent, RaftRequestKind};

use super::core::{NS_PER_MS, RaftCore, RaftStepContext};
use super::entry::{CommandOrigin, RaftCommand, RaftEntry, WriteOperation};
use super::leader::LeaderState;
use super::machine::{ApplyResult, CommandResult};
use super::non_atomic::SplitTransaction;
use super::reads::ReadTarget;
use crate::bugs::Bug;
use crate::core::{ClientRequestId, NodeClockTimes};
use crate::message::{ReplyBody, RequestBody, RequestFrameHeader, TransactionMicroOp};

/// Maximum number of client commands that await a reply. A synchronous client has only one at a
/// time, so reaching this limit means that commands are stuck.
const PENDING_COMMANDS_MAX: usize = 8192;

/// Maximum total size of the pending commands.
const PENDING_BYTES_MAX: usize = 32 << 20;

/// The client commands in this leader's log that have not been answered.
#[derive(Debug, Default)]
pub(super) struct PendingCommands {
    by_index: BTreeMap<u64, PendingCommand>,
    /// The commands' timers, as (deadline, log index).
    deadlines: BTreeSet<(u64, u64)>,
    bytes: usize,
}

#[derive(Debug)]
struct PendingCommand {
    waiter: CommandWaiter,
    term: u64,
    digest: Hash64,
    origin: CommandOrigin,
    request: RaftRequestKind,
    deadline_ns: u64,
    bytes: usize,
}

/// The client that waits for a command's result.
#[derive(Debug)]
pub(super) struct CommandWaiter {
    pub(super) client: ClientRequestId,
    /// The progress of a transaction that runs as several log entries instead of one. This happens
    /// only if a deliberate atomicity bug is enabled; otherwise it is `None`.
    pub(super) split_transaction: Option<Box<SplitTransaction>>,
}

impl PendingCommands {
    pub(super) fn wake_at_ns(&self) -> Option<u64> {
        self.deadlines.first().map(|(at_ns, _)| *at_ns)
    }

    pub(super) fn count(&self) -> usize {
        self.by_index.len()
    }

    /// Returns the pending transactions that run as several log entries, because a deliberate
    /// atomicity bug is enabled.
    pub(super) fn non_atomic_transactions(&self) -> impl Iterator<Item = &SplitTransaction> {
        self.by_index.values().filter_map(|pending| pending.waiter.split_transaction.as_deref())
    }

    fn insert(&mut self, index: u64, pending: PendingCommand) {
        self.bytes += pending.bytes;
        self.deadlines.insert((pending.deadline_ns, index));
        self.by_index.insert(index, pending);
    }

    fn remove(&mut self, index: u64) -> Option<PendingCommand> {
        let pending = self.by_index.remove(&index)?;
        self.bytes -= pending.bytes;
        self.deadlines.remove(&(pending.deadline_ns, index));
        Some(pending)
    }

    fn first_expired(&self, now: NodeClockTimes) -> Option<u64> {
        self.deadlines.first().filter(|(at_ns, _)| *at_ns <= now.mono_ns).map(|(_, index)| *index)
    }
}

impl RaftCore {
    pub(super) fn on_request(
        &mut self,
        step: &mut RaftStepContext<'_>,
        client: ClientRequestId,
        header: RequestFrameHeader,
        body: RequestBody,
    ) {
        let operation = match body {
            RequestBody::Get { key } => {
                return self.begin_read(step, client, header, ReadTarget::Key(key));
            }
            RequestBody::Put { key, value } => WriteOperation::Put { key, value },
            RequestBody::Cas { key, expect, value } => WriteOperation::Cas { key, expect, value },
            RequestBody::Delete { key } => WriteOperation::Delete { key },
            RequestBody::Append { key, value } => WriteOperation::Append { key, value },
            RequestBody::Transaction { parts } if parts.iter().all(TransactionMicroOp::is_read) => {
                return self.begin_read(step, client, header, ReadTarget::Parts(parts));
            }
            RequestBody::Transaction { parts } if self.splits_transactions() => {
                return self.begin_non_atomic_transaction(step, client, header, parts);
            }
            RequestBody::Transaction { parts } => WriteOperation::Transaction { parts },
            RequestBody::Session {} => {
                let command = RaftCommand::Open {
                    client: header.client.clone(),
                    sequence: header.seq,
                    sessions_max: self.config.sessions_max,
                };
                return self.propose_command(step, client, &header, command);
            }
            RequestBody::Change { add, remove } => {
                return self.start_membership_change(step, client, &header, add, remove);
            }
            RequestBody::Transfer { to } => return self.begin_transfer(step, client, &to),
            RequestBody::Replicas { .. } => {
                let voters = self.configs.latest().1.voters.iter().cloned();
                return step.reply(client, ReplyBody::Replicas { nodes: voters.collect() });
            }
            RequestBody::Status {} | RequestBody::Hello(_) => {
                return step.reply(
                    client,
                    ReplyBody::failed(
                        "bad-request",
                        "this store does not support this type of request",
                    ),
                );
            }
        };
        if header.session.is_some() && header.seq.is_none() {
            return step.reply(
                client,
                ReplyBody::failed(
                    "bad-request",
                    "a command in a session must have `seq` in its header",
                ),
            );
        }
        let command = RaftCommand::Write {
            client: header.client.clone(),
            sequence: header.seq,
            session: header.session,
            operation,
        };
        self.propose_command(step, client, &header, command);
    }

    /// Returns a definite failure if this node cannot accept a command now: it is not the leader,
    /// is transferring leadership, or is overloaded.
    pub(super) fn command_rejection(&self) -> Option<ReplyBody> {
        let Some(leader) = self.leader_state() else {
            return Some(ReplyBody::not_leader(self.leader_node()));
        };
        if leader.transfer.is_some() {
            return Some(ReplyBody::failed(
                "transferring",
                "a leadership transfer is in progress; retry shortly",
            ));
        }
        if self.pending.count() >= PENDING_COMMANDS_MAX || self.pending.bytes >= PENDING_BYTES_MAX {
            let message = format!("{} commands are already in progress", self.pending.count());
            return Some(ReplyBody::failed("overloaded", message));
        }
        None
    }

    fn propose_command(
        &mut self,
        step: &mut RaftStepContext<'_>,
        client: ClientRequestId,
        header: &RequestFrameHeader,
        command: RaftCommand,
    ) {
        self.propose_command_with_waiter(
            step,
            CommandWaiter { client, split_transaction: None },
            header,
            command,
        );
    }

    pub(super) fn propose_command_with_waiter(
        &mut self,
        step: &mut RaftStepContext<'_>,
        waiter: CommandWaiter,
        header: &RequestFrameHeader,
        command: RaftCommand,
    ) {
        if let Some(rejection) = self.command_rejection() {
            return step.reply(waiter.client, rejection);
        }
        let deadline_ns = self.deadline_ns(step.now, header);
        let (term, origin, request) =
            (self.hard_state.term, command.origin(), command.request_kind());
        let index = self.log.last_index() + 1;
        let entry = RaftEntry::new(index, term, command);
        let pending = PendingCommand {
            waiter,
            term,
            digest: entry.digest(),
            origin,
            request,
            deadline_ns,
            bytes: entry.byte_count(),
        };
        // Register the command first: in a single-node cluster it may commit immediately.
        self.pending.insert(index, pending);
        self.propose_entry(step, entry);
    }

    pub(super) fn deadline_ns(&self, now: NodeClockTimes, header: &RequestFrameHeader) -> u64 {
        let timeout_ms = header.deadline_ms.unwrap_or(u64::MAX).min(self.config.op_timeout_ms);
        now.mono_ns.saturating_add(timeout_ms.saturating_mul(NS_PER_MS))
    }

    /// Replies to the client that proposed an applied entry. If another term's entry replaced the
    /// client's, the result is indeterminate.
    pub(super) fn reply_to_proposer(
        &mut self,
        step: &mut RaftStepContext<'_>,
        entry: &RaftEntry,
        applied: &ApplyResult,
    ) {
        let Some(pending) = self.pending.remove(entry.index()) else { return };
        if pending.term != entry.term() && !self.has_bug(Bug::R29) {
            return self.reply_indeterminate(step, entry.index(), &pending, "leader-changed");
        }
        if let Some(torn) = pending.waiter.split_transaction {
            return self.continue_split_transaction(step, pending.waiter.client, *torn, applied);
        }
        let outcome = if matches!(applied.answer, CommandResult::Expired {}) {
            TraceOutcome::Unknown
        } else {
            TraceOutcome::Ok
        };
        trace_ack(step, entry.index(), &pending, outcome);
        step.reply(pending.waiter.client, applied.answer.outcome());
    }

    /// Replies with an indeterminate result, because the command's entry may still be committed.
    fn reply_indeterminate(
        &self,
        step: &mut RaftStepContext<'_>,
        index: u64,
        pending: &PendingCommand,
        kind: &str,
    ) {
        trace_ack(step, index, pending, TraceOutcome::Unknown);
        let message = match kind {
            "timeout" => format!(
                "the command was not committed within {} ms or before the request's deadline",
                self.config.op_timeout_ms
            ),
            _ => "this node is no longer the leader; a later leader may or may not commit the \
                 command"
                .to_owned(),
        };
        step.reply(pending.waiter.client, ReplyBody::unknown(kind, message));
    }

    /// Replies to all pending requests after this node has lost leadership.
    pub(super) fn abandon_pending_requests(
        &mut self,
        step: &mut RaftStepContext<'_>,
        leader: LeaderState,
    ) {
        // Planted bug R29 replies by log index alone, so it must keep the pending commands.
        let abandoned = if self.has_bug(Bug::R29) {
            PendingCommands::default()
        } else {
            std::mem::take(&mut self.pending)
        };
        for (index, pending) in abandoned.by_index {
            if self.has_bug(Bug::R28) {
                trace_ack(step, index, &pending, TraceOutcome::Failed);
                step.reply(pending.waiter.client, ReplyBody::not_leader(None));
            } else {
                self.reply_indeterminate(step, index, &pending, "leader-changed");
            }
        }
        self.fail_pending_reads(step);
        if let Some(change) = leader.change {
            step.reply(
                change.client,
                ReplyBody::unknown(
                    "leader-changed",
                    "this node is no longer the leader; the next leader will finish the \
                     membership change if it has started",
                ),
            );
        }
        self.handover = leader.transfer.map(Into::into);
    }

    pub(super) fn expire_commands(&mut self, step: &mut RaftStepContext<'_>) {
        while let Some(index) = self.pending.first_expired(step.now) {
            let Some(pending) = self.pending.remove(index) else { return };
            self.reply_indeterminate(step, index, &pending, "timeout");
        }
    }
}

fn trace_ack(
    step: &mut RaftStepContext<'_>,
    index: u64,
    pending: &PendingCommand,
    outcome: TraceOutcome,
) {
    step.trace(RaftEvent::Ack(AckEvent {
        client: pending.origin.client.clone(),
        sequence: pending.origin.sequence,
        session: pending.origin.session,
        index,
        term_at: pending.term,
        digest: pending.digest,
        outcome,
        f: pending.request,
    }));
}
