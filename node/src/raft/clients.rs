//! Handles client requests on a Raft node: limits, deadlines and replies. A reply is indeterminate
//! whenever the node cannot know the command's outcome.

use std::collections::{BTreeMap, BTreeSet};

use super::core::{NS_PER_MS, RaftCore, Step};
use super::entry::{Command, Entry, Operation};
use super::leader::Leader;
use super::machine::{Answer, Applied};
use super::reads::Wanted;
use super::torn::Torn;
use crate::bugs::Bug;
use crate::core::{ClientRef, Now};
use crate::message::{Outcome, Part, RequestBody, RequestHeader};
use crate::trace::{Hash64, Origin, RaftEvent};

/// Maximum number of pending commands. A synchronous client has one, so thousands mean that
/// commands are not completing.
const OPEN_MAX: usize = 8192;

/// Maximum total size of the pending commands.
const OPEN_BYTES_MAX: usize = 32 << 20;

/// The client commands in this leader's log that have not been answered.
#[derive(Debug, Default)]
pub(super) struct Pending {
    open: BTreeMap<u64, Open>,
    /// The commands' timers, as (deadline, log index).
    agenda: BTreeSet<(u64, u64)>,
    bytes: usize,
}

#[derive(Debug)]
struct Open {
    waiting: Waiting,
    term: u64,
    digest: Hash64,
    origin: Origin,
    request: &'static str,
    deadline_ns: u64,
    bytes: usize,
}

/// The client that waits for a command's result.
#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) client: ClientRef,
    /// The remainder of a transaction that a planted bug has split; otherwise `None`.
    pub(super) torn: Option<Box<Torn>>,
}

impl Pending {
    pub(super) fn wake_at_ns(&self) -> Option<u64> {
        self.agenda.first().map(|(at_ns, _)| *at_ns)
    }

    pub(super) fn count(&self) -> usize {
        self.open.len()
    }

    /// Returns the pending transactions that a planted bug has split.
    pub(super) fn torn(&self) -> impl Iterator<Item = &Torn> {
        self.open.values().filter_map(|open| open.waiting.torn.as_deref())
    }

    fn insert(&mut self, index: u64, open: Open) {
        self.bytes += open.bytes;
        self.agenda.insert((open.deadline_ns, index));
        self.open.insert(index, open);
    }

    fn take(&mut self, index: u64) -> Option<Open> {
        let open = self.open.remove(&index)?;
        self.bytes -= open.bytes;
        self.agenda.remove(&(open.deadline_ns, index));
        Some(open)
    }

    fn late(&self, now: Now) -> Option<u64> {
        self.agenda.first().filter(|(at_ns, _)| *at_ns <= now.mono_ns).map(|(_, index)| *index)
    }
}

impl RaftCore {
    pub(super) fn on_request(
        &mut self,
        step: &mut Step<'_>,
        client: ClientRef,
        header: RequestHeader,
        body: RequestBody,
    ) {
        let operation = match body {
            RequestBody::Get { key } => {
                return self.begin_read(step, client, header, Wanted::Key(key));
            }
            RequestBody::Put { key, value } => Operation::Put { key, value },
            RequestBody::Cas { key, expect, value } => Operation::Cas { key, expect, value },
            RequestBody::Delete { key } => Operation::Delete { key },
            RequestBody::Append { key, value } => Operation::Append { key, value },
            RequestBody::Transaction { parts } if parts.iter().all(Part::reads) => {
                return self.begin_read(step, client, header, Wanted::Parts(parts));
            }
            RequestBody::Transaction { parts } if self.tears_transactions() => {
                return self.begin_torn(step, client, header, parts);
            }
            RequestBody::Transaction { parts } => Operation::Transaction { parts },
            RequestBody::Session {} => {
                let command = Command::Open {
                    client: header.client.clone(),
                    sequence: header.seq,
                    sessions_max: self.config.sessions_max,
                };
                return self.begin_command(step, client, &header, command);
            }
            RequestBody::Change { add, remove } => {
                return self.begin_change(step, client, &header, add, remove);
            }
            RequestBody::Transfer { to } => return self.begin_transfer(step, client, &to),
            RequestBody::Replicas { .. } => {
                let voters = self.configs.latest().1.voters.iter().cloned();
                return step.reply(client, Outcome::Replicas { nodes: voters.collect() });
            }
            RequestBody::Status {} | RequestBody::Hello(_) => {
                return step.reply(
                    client,
                    Outcome::failed(
                        "bad-request",
                        "this store does not support this type of request",
                    ),
                );
            }
        };
        if header.session.is_some() && header.seq.is_none() {
            return step.reply(
                client,
                Outcome::failed(
                    "bad-request",
                    "a command in a session must have `seq` in its header",
                ),
            );
        }
        let command = Command::Write {
            client: header.client.clone(),
            sequence: header.seq,
            session: header.session,
            operation,
        };
        self.begin_command(step, client, &header, command);
    }

    /// Returns a definite failure if this node cannot accept a command now: it is not the leader,
    /// is transferring leadership, or is overloaded.
    pub(super) fn refusal(&self) -> Option<Outcome> {
        let Some(leader) = self.leading() else {
            return Some(Outcome::not_leader(self.leader_node()));
        };
        if leader.transfer.is_some() {
            return Some(Outcome::failed(
                "transferring",
                "a leadership transfer is in progress; retry shortly",
            ));
        }
        if self.pending.count() >= OPEN_MAX || self.pending.bytes >= OPEN_BYTES_MAX {
            let message = format!("{} commands are already in progress", self.pending.count());
            return Some(Outcome::failed("overloaded", message));
        }
        None
    }

    fn begin_command(
        &mut self,
        step: &mut Step<'_>,
        client: ClientRef,
        header: &RequestHeader,
        command: Command,
    ) {
        self.begin_command_of(step, Waiting { client, torn: None }, header, command);
    }

    pub(super) fn begin_command_of(
        &mut self,
        step: &mut Step<'_>,
        waiting: Waiting,
        header: &RequestHeader,
        command: Command,
    ) {
        if let Some(refusal) = self.refusal() {
            return step.reply(waiting.client, refusal);
        }
        let deadline_ns = self.deadline_ns(step.now, header);
        let (term, origin, request) = (self.hard.term, command.origin(), command.request());
        let index = self.log.last_index() + 1;
        let entry = Entry::new(index, term, command);
        let open = Open {
            waiting,
            term,
            digest: entry.digest(),
            origin,
            request,
            deadline_ns,
            bytes: entry.byte_count(),
        };
        // Register the command first: in a single-node cluster it may commit immediately.
        self.pending.insert(index, open);
        self.propose_entry(step, entry);
    }

    pub(super) fn deadline_ns(&self, now: Now, header: &RequestHeader) -> u64 {
        let timeout_ms = header.deadline_ms.unwrap_or(u64::MAX).min(self.config.op_timeout_ms);
        now.mono_ns.saturating_add(timeout_ms.saturating_mul(NS_PER_MS))
    }

    /// Replies to the client that proposed an applied entry. If another term's entry replaced the
    /// client's, the result is indeterminate.
    pub(super) fn answer(&mut self, step: &mut Step<'_>, entry: &Entry, applied: &Applied) {
        let Some(open) = self.pending.take(entry.index()) else { return };
        if open.term != entry.term() && !self.has(Bug::R29) {
            return self.answer_unknown(step, entry.index(), &open, "leader-changed");
        }
        if let Some(torn) = open.waiting.torn {
            return self.go_on(step, open.waiting.client, *torn, applied);
        }
        let outcome = if matches!(applied.answer, Answer::Expired {}) { "unknown" } else { "ok" };
        trace_ack(step, entry.index(), &open, outcome);
        step.reply(open.waiting.client, applied.answer.outcome());
    }

    /// Replies with an indeterminate result, because the command's entry may still be committed.
    fn answer_unknown(&self, step: &mut Step<'_>, index: u64, open: &Open, kind: &str) {
        trace_ack(step, index, open, "unknown");
        let message = match kind {
            "timeout" => format!(
                "the command was not committed within {} ms or before the request's deadline",
                self.config.op_timeout_ms
            ),
            _ => "this node is no longer the leader; a later leader may or may not commit the \
                 command"
                .to_owned(),
        };
        step.reply(open.waiting.client, Outcome::unknown(kind, message));
    }

    /// Replies to all pending requests after this node has lost leadership.
    pub(super) fn abandon(&mut self, step: &mut Step<'_>, leader: Leader) {
        // Planted bug R29 replies by log index alone, so it must keep the pending commands.
        let given_up =
            if self.has(Bug::R29) { Pending::default() } else { std::mem::take(&mut self.pending) };
        for (index, open) in given_up.open {
            if self.has(Bug::R28) {
                trace_ack(step, index, &open, "failed");
                step.reply(open.waiting.client, Outcome::not_leader(None));
            } else {
                self.answer_unknown(step, index, &open, "leader-changed");
            }
        }
        self.abandon_reads(step);
        if let Some(change) = leader.change {
            step.reply(
                change.client,
                Outcome::unknown(
                    "leader-changed",
                    "this node is no longer the leader; the next leader will finish the \
                     membership change if it has started",
                ),
            );
        }
        self.handover = leader.transfer.map(Into::into);
    }

    pub(super) fn end_late_commands(&mut self, step: &mut Step<'_>) {
        while let Some(index) = self.pending.late(step.now) {
            let Some(open) = self.pending.take(index) else { return };
            self.answer_unknown(step, index, &open, "timeout");
        }
    }
}

fn trace_ack(step: &mut Step<'_>, index: u64, open: &Open, outcome: &'static str) {
    step.trace(RaftEvent::Ack {
        client: open.origin.client.clone(),
        sequence: open.origin.sequence,
        session: open.origin.session,
        index,
        term_at: open.term,
        digest: open.digest,
        outcome,
        f: open.request,
    });
}
