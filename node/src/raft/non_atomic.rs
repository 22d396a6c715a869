//! Implements the planted transaction bugs, each of which splits an atomic transaction into steps.
//!
//! They mimic mistakes of real stores: computing from values read before the right to write is
//! held, locking the write set but not the read set, and applying or reading key by key. This code
//! runs only if one of these bugs is enabled.

use std::collections::BTreeSet;

use super::clients::CommandWaiter;
use super::core::{RaftCore, RaftStepContext};
use super::entry::{RaftCommand, WriteOperation};
use super::machine::{ApplyResult, CommandResult};
use super::transaction::{AbortReason, TransactionEffects};
use crate::bugs::Bug;
use crate::core::ClientRequestId;
use crate::members::SharedStr;
use crate::message::{ReplyBody, RequestFrameHeader, TransactionMicroOp};

/// The progress of a transaction that a planted bug has split into several log entries.
#[derive(Clone, Debug, Default)]
pub(super) struct SplitTransaction {
    header: RequestFrameHeader,
    /// Values read by the earlier steps.
    reads: Vec<Option<SharedStr>>,
    /// True if the whole transaction's reads were evaluated up front. Otherwise `reads` grows as
    /// each log entry is applied.
    has_all_reads: bool,
    /// Micro-operations left for later steps.
    remaining: Vec<TransactionMicroOp>,
    /// Keys that the current step writes.
    written: BTreeSet<SharedStr>,
}

impl RaftCore {
    /// Returns whether an enabled planted bug makes transactions non-atomic.
    pub(super) fn splits_transactions(&self) -> bool {
        [Bug::R40, Bug::R41, Bug::R42, Bug::R43].into_iter().any(|bug| self.has_bug(bug))
    }

    /// Starts a transaction non-atomically, as the enabled planted bug dictates.
    pub(super) fn begin_non_atomic_transaction(
        &mut self,
        step: &mut RaftStepContext<'_>,
        client: ClientRequestId,
        header: RequestFrameHeader,
        micro_ops: Vec<TransactionMicroOp>,
    ) {
        if let Some(refusal) = self.command_rejection() {
            return step.reply(client, refusal);
        }
        if self.has_bug(Bug::R40) || self.has_bug(Bug::R41) {
            return self.evaluate_early_and_propose_writes(step, client, header, &micro_ops);
        }
        self.propose_next_split_entry(
            step,
            client,
            SplitTransaction { header, remaining: micro_ops, ..SplitTransaction::default() },
        );
    }

    /// Evaluates the transaction at once against the current state, instead of when it commits, and
    /// proposes only the resulting writes. This is a planted bug.
    fn evaluate_early_and_propose_writes(
        &mut self,
        step: &mut RaftStepContext<'_>,
        client: ClientRequestId,
        header: RequestFrameHeader,
        micro_ops: &[TransactionMicroOp],
    ) {
        let TransactionEffects { reads: seen, writes: written } =
            match self.machine.evaluate_transaction(micro_ops) {
                Ok(draft) => draft,
                Err(AbortReason::InvalidNumber) => {
                    return step.reply(
                    client,
                    ReplyBody::failed(
                        "refused",
                        "an `add` step in the transaction would not produce a valid non-negative \
                         integer",
                    ),
                );
                }
                Err(AbortReason::TooLarge) => {
                    return step
                        .reply(client, ReplyBody::failed("too-large", "the values are too long"));
                }
            };
        let locks_writes = self.has_bug(Bug::R41);
        let is_locked = |key: &SharedStr| {
            self.pending.non_atomic_transactions().any(|other| other.written.contains(key))
        };
        if locks_writes && (!self.has_committed_in_current_term() || written.keys().any(is_locked))
        {
            let message = "another transaction writes the same key";
            return step.reply(client, ReplyBody::failed("conflict", message));
        }
        let keys = written.keys().cloned().collect();
        let micro_ops = written
            .into_iter()
            .map(|(key, value)| TransactionMicroOp::Put { key, value })
            .collect();
        let split = SplitTransaction {
            header,
            reads: seen,
            has_all_reads: true,
            remaining: Vec::new(),
            written: keys,
        };
        self.propose_partial_transaction(step, client, micro_ops, split);
    }

    /// Proposes as many of the remaining micro-operations as the planted bug puts in one entry.
    fn propose_next_split_entry(
        &mut self,
        step: &mut RaftStepContext<'_>,
        client: ClientRequestId,
        mut split: SplitTransaction,
    ) {
        let count = match self.has_bug(Bug::R43) {
            // Take a single read, or everything from the first write onwards.
            true if split.remaining.first().is_some_and(TransactionMicroOp::is_read) => 1,
            true => split.remaining.len(),
            // Take everything up to and including the first write.
            false => split.remaining.iter().take_while(|part| part.is_read()).count() + 1,
        };
        let later = split.remaining.split_off(count.min(split.remaining.len()));
        let parts = std::mem::replace(&mut split.remaining, later);
        self.propose_partial_transaction(step, client, parts, split);
    }

    fn propose_partial_transaction(
        &mut self,
        step: &mut RaftStepContext<'_>,
        client: ClientRequestId,
        micro_ops: Vec<TransactionMicroOp>,
        split: SplitTransaction,
    ) {
        let header = split.header.clone();
        // Use no session: it would treat the second step as a retry of the first.
        let command = RaftCommand::Write {
            client: header.client.clone(),
            sequence: None,
            session: None,
            operation: WriteOperation::Transaction { parts: micro_ops },
        };
        let waiting = CommandWaiter { client, split_transaction: Some(Box::new(split)) };
        self.propose_command_with_waiter(step, waiting, &header, command);
    }

    /// Continues a transaction that was split into several log entries, after one of them was
    /// applied. Proposes the next entry, or replies to the client if none is left.
    pub(super) fn continue_split_transaction(
        &mut self,
        step: &mut RaftStepContext<'_>,
        client: ClientRequestId,
        mut split: SplitTransaction,
        applied: &ApplyResult,
    ) {
        let CommandResult::Transaction { committed: true, seen, at } = &applied.answer else {
            return step.reply(client, applied.answer.outcome());
        };
        if !split.has_all_reads {
            split.reads.extend(seen.iter().cloned());
        }
        if split.remaining.is_empty() {
            let answer = CommandResult::Transaction { committed: true, seen: split.reads, at: *at };
            return step.reply(client, answer.outcome());
        }
        match self.command_rejection() {
            None => self.propose_next_split_entry(step, client, split),
            Some(_) => {
                let message =
                    "this node is no longer the leader, and the transaction was partially applied";
                step.reply(client, ReplyBody::unknown("leader-changed", message));
            }
        }
    }
}
