//! Persistence for the Raft core: writes and replays log records, and holds back each message until
//! the state that it depends on is durable.

use std::collections::VecDeque;

use squall_record::trace::raft::{ConfigStage, LogPosition, RaftEvent};

use super::config::node_of_member;
use super::core::{HardState, RaftCore, RaftRole, RaftStepContext};
use super::describe::append_event;
use super::entry::{RaftCommand, RaftEntry};
use super::message::{RaftMessage, RaftMessageBody};
use super::record::{self, RaftRecord};
use super::snapshot::IncomingSnapshot;
use crate::bugs::Bug;
use crate::core::CoreEffect;
use crate::members::SharedStr;

/// An action that waits until a log record is durable.
#[derive(Clone, Debug)]
enum DeferredAction {
    /// Trace the new term and vote.
    TraceHardState(HardState),
    /// Send a message to a peer.
    Send(RaftMessage),
    /// Count the candidate's vote for itself in this term.
    OwnVote { term: u64 },
}

/// Tracks which write-ahead log records have been fsynced, and queues the actions that must wait
/// for an fsync. Records are numbered consecutively from the start of the process.
#[derive(Debug, Default)]
pub(super) struct DurabilityTracker {
    appended: u64,
    durable: u64,
    /// Number of the record that holds the current term and vote.
    hard_state_record: u64,
    waiting: VecDeque<(u64, DeferredAction)>,
    /// Log entries that are not yet durable, each with its record number.
    entries: VecDeque<(u64, LogPosition)>,
    /// Index of the last durable log entry.
    pub(super) durable_index: u64,
}

impl DurabilityTracker {
    /// Marks the entries up to `last_index` as durable, because they were read from disk.
    pub(super) fn mark_recovered_entries_durable(&mut self, last_index: u64) {
        self.durable_index = last_index;
    }

    /// Records that the log is being rewritten after a snapshot was installed, and will end at
    /// `last`.
    ///
    /// If `discards_old_entries` is false, the entries that were kept need not wait for the
    /// rewrite. They become durable as soon as their own records do.
    pub(super) fn on_log_replaced_by_snapshot(
        &mut self,
        last: LogPosition,
        discards_old_entries: bool,
    ) {
        if discards_old_entries {
            self.entries.clear();
            self.durable_index = 0;
        }
        self.entries.push_back((self.appended, last));
    }
}

/// Pops the front of `queue` if its record number is at most `durable`.
fn pop_if_durable<T>(queue: &mut VecDeque<(u64, T)>, durable: u64) -> Option<T> {
    if queue.front()?.0 > durable {
        return None;
    }
    queue.pop_front().map(|(_, item)| item)
}

impl RaftCore {
    /// Appends a record to the write-ahead log.
    pub(super) fn append_record(&mut self, step: &mut RaftStepContext<'_>, record: &RaftRecord) {
        step.effects.push(CoreEffect::Append { record: record::encode(record) });
        self.disk.appended += 1;
    }

    /// Replaces the whole write-ahead log with `records`.
    pub(super) fn write_compacted_log(
        &mut self,
        step: &mut RaftStepContext<'_>,
        records: Vec<Vec<u8>>,
    ) {
        step.effects.push(CoreEffect::Compact { records });
        self.disk.appended += 1;
    }

    /// Sets the term and vote, and persists both in one record.
    pub(super) fn set_hard_state(
        &mut self,
        step: &mut RaftStepContext<'_>,
        term: u64,
        vote: Option<SharedStr>,
    ) {
        self.hard_state = HardState { term, vote };
        let record = self.hard_state_record();
        self.append_record(step, &record);
        self.disk.hard_state_record = self.disk.appended;
        self.defer(DeferredAction::TraceHardState(self.hard_state.clone()));
    }

    /// Builds the log record for the current term and vote.
    pub(super) fn hard_state_record(&self) -> RaftRecord {
        let HardState { term, vote } = self.hard_state.clone();
        RaftRecord::Hard {
            term: if self.has_bug(Bug::R02) { 0 } else { term },
            vote: vote.filter(|_| !self.has_bug(Bug::R01) && !self.has_bug(Bug::R02)),
        }
    }

    /// Counts the candidate's vote for itself once that vote is durable.
    pub(super) fn count_own_vote_when_durable(&mut self) {
        self.defer(DeferredAction::OwnVote { term: self.hard_state.term });
    }

    /// Appends an entry to the Raft log and persists it.
    pub(super) fn push_entry(&mut self, step: &mut RaftStepContext<'_>, entry: RaftEntry) {
        self.append_record(step, &RaftRecord::Entry(entry.clone()));
        self.disk.entries.push_back((self.disk.appended, entry.position()));
        self.n_appends += 1;
        step.trace(append_event(&entry, false));
        if let RaftCommand::Config(membership) = entry.command() {
            self.configs.push(entry.index(), membership.clone());
            self.trace_config(step, ConfigStage::Appended);
        }
        self.log.push(entry);
    }

    /// Removes the log entries from index `from` onwards.
    pub(super) fn truncate_log(&mut self, step: &mut RaftStepContext<'_>, from: u64) {
        self.append_record(step, &RaftRecord::Truncate { from });
        self.log.truncate(from);
        self.disk.entries.retain(|(_, (index, _))| *index < from);
        self.disk.durable_index = self.disk.durable_index.min(from - 1);
        step.trace(RaftEvent::Truncate { from, term: self.hard_state.term });
        if !self.has_bug(Bug::R32) && self.configs.truncate(from) {
            self.trace_config(step, ConfigStage::Truncated);
        }
    }

    pub(super) fn on_records_durable(
        &mut self,
        step: &mut RaftStepContext<'_>,
        last_durable_record: u64,
    ) {
        self.disk.durable = last_durable_record;
        let mut newest = None;
        while let Some(position) = pop_if_durable(&mut self.disk.entries, last_durable_record) {
            newest = Some(position);
        }
        if let Some((upto, term_at)) = newest.filter(|position| self.log.contains(*position)) {
            self.disk.durable_index = upto;
            step.trace(RaftEvent::Fsync { upto, term_at, replayed: false });
        }
        while let Some(deferred) = pop_if_durable(&mut self.disk.waiting, last_durable_record) {
            self.run_deferred_action(step, deferred);
        }
        if matches!(self.role, RaftRole::Leader(_)) {
            self.commit_replicated_entries(step);
        }
    }

    fn run_deferred_action(&mut self, step: &mut RaftStepContext<'_>, deferred: DeferredAction) {
        match deferred {
            DeferredAction::TraceHardState(HardState { term, vote }) => {
                step.trace(RaftEvent::Hard { term, vote })
            }
            // A deferred message from an earlier term is obsolete.
            DeferredAction::Send(message) if message.term < self.hard_state.term => {}
            DeferredAction::Send(message) => self.emit_message(step, message),
            DeferredAction::OwnVote { term } if term == self.hard_state.term => {
                self.on_vote_reply(step, self.member_id().clone(), true)
            }
            DeferredAction::OwnVote { .. } => {}
        }
    }

    fn defer(&mut self, deferred: DeferredAction) {
        self.disk.waiting.push_back((self.disk.appended, deferred));
    }

    /// Sends a message immediately; it must not depend on state that is not yet durable.
    pub(super) fn send(
        &mut self,
        step: &mut RaftStepContext<'_>,
        to: &SharedStr,
        body: RaftMessageBody,
    ) {
        let message = self.build_message(to, self.hard_state.term, body);
        self.emit_message(step, message);
    }

    /// Sends a message immediately with an explicit term, for pre-votes and their replies.
    pub(super) fn send_with_term(
        &mut self,
        step: &mut RaftStepContext<'_>,
        to: &SharedStr,
        term: u64,
        body: RaftMessageBody,
    ) {
        let message = self.build_message(to, term, body);
        self.emit_message(step, message);
    }

    /// Sends a message as soon as the current term and vote have been fsynced, which may be
    /// immediately.
    pub(super) fn send_when_hard_state_durable(
        &mut self,
        step: &mut RaftStepContext<'_>,
        to: &SharedStr,
        body: RaftMessageBody,
    ) {
        if self.disk.durable >= self.disk.hard_state_record {
            self.send(step, to, body);
        } else {
            self.send_when_durable(step, to, body);
        }
    }

    /// Sends a message once all records appended so far are durable.
    pub(super) fn send_when_durable(
        &mut self,
        step: &mut RaftStepContext<'_>,
        to: &SharedStr,
        body: RaftMessageBody,
    ) {
        let message = self.build_message(to, self.hard_state.term, body);
        if self.disk.durable >= self.disk.appended || self.has_bug(Bug::R03) {
            self.emit_message(step, message);
        } else {
            self.defer(DeferredAction::Send(message));
        }
    }

    fn build_message(&self, to: &SharedStr, term: u64, body: RaftMessageBody) -> RaftMessage {
        RaftMessage {
            from: self.member_id().clone(),
            to: to.clone(),
            birth: self.identities.identity.birth,
            term,
            body,
        }
    }

    fn emit_message(&mut self, step: &mut RaftStepContext<'_>, message: RaftMessage) {
        // Drop messages to a member on an unknown node, or to a former member on this very node.
        let Some(to) =
            node_of_member(&self.config.nodes, &message.to).filter(|to| *to != self.config.me)
        else {
            return;
        };
        self.n_messages += 1;
        step.effects.push(CoreEffect::Send { to, message });
    }

    /// Replays one log record during startup.
    pub(super) fn load_record(&mut self, bytes: &[u8]) -> Result<(), String> {
        match record::decode(bytes)? {
            RaftRecord::Identity(identity) => self.load_identity(identity),
            RaftRecord::Confirmed {} => self.identities.is_confirmed = true,
            RaftRecord::Met { member, birth } => {
                self.identities.births.insert(member, birth);
            }
            RaftRecord::Hard { term, vote } => self.hard_state = HardState { term, vote },
            RaftRecord::Entry(entry) => {
                if entry.index() != self.log.last_index() + 1 {
                    let expected = self.log.last_index() + 1;
                    return Err(format!(
                        "found log entry {} where entry {expected} was expected",
                        entry.index()
                    ));
                }
                if let RaftCommand::Config(membership) = entry.command()
                    && entry.index() > self.snapshot.last.0
                {
                    self.configs.push(entry.index(), membership.clone());
                }
                self.log.push(entry);
            }
            RaftRecord::Truncate { from } => {
                self.log.truncate(from);
                self.configs.truncate(from);
            }
            RaftRecord::Snapshot { last, membership, length } => {
                self.incoming = Some(IncomingSnapshot::new(last, membership, length))
            }
            RaftRecord::Part(part) => self.load_snapshot_chunk(&part)?,
            RaftRecord::Base(base) => self.log.reset(base),
        }
        self.disk.mark_recovered_entries_durable(self.log.last_index());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Such entries are acknowledged as soon as they are durable, so the trace must report that
    /// first.
    #[test]
    fn entries_retained_after_a_snapshot_become_durable_without_it() {
        let durable_with_the_first_record = |is_discarded| {
            let mut disk = DurabilityTracker { appended: 2, ..DurabilityTracker::default() };
            disk.entries.push_back((1, (73, 1)));
            disk.on_log_replaced_by_snapshot((73, 1), is_discarded);
            pop_if_durable(&mut disk.entries, 1)
        };
        assert_eq!(durable_with_the_first_record(false), Some((73, 1)));
        assert_eq!(durable_with_the_first_record(true), None);
    }
}
