//! Implements the planted transaction bugs, each of which splits an atomic transaction into steps.
//!
//! They mimic mistakes of real stores: computing from values read before the right to write is
//! held, locking the write set but not the read set, and applying or reading key by key. This code
//! runs only if one of these bugs is enabled.

use std::collections::BTreeSet;

use super::clients::Waiting;
use super::core::{RaftCore, Step};
use super::entry::{Command, Operation};
use super::machine::{Answer, Applied};
use super::transaction::{Draft, Refusal};
use crate::bugs::Bug;
use crate::core::ClientRef;
use crate::members::Text;
use crate::message::{Outcome, Part, RequestHeader};

/// The progress of a transaction that a planted bug has split into several log entries.
#[derive(Clone, Debug, Default)]
pub(super) struct Torn {
    header: RequestHeader,
    /// Values read by the earlier steps.
    seen: Vec<Option<Text>>,
    /// True if `reads` already includes the results of the current step.
    is_seen: bool,
    /// Micro-operations left for later steps.
    rest: Vec<Part>,
    /// Keys that the current step writes.
    written: BTreeSet<Text>,
}

impl RaftCore {
    /// Returns whether an enabled planted bug makes transactions non-atomic.
    pub(super) fn tears_transactions(&self) -> bool {
        [Bug::R40, Bug::R41, Bug::R42, Bug::R43].into_iter().any(|bug| self.has(bug))
    }

    /// Starts a transaction non-atomically, as the enabled planted bug dictates.
    pub(super) fn begin_torn(
        &mut self,
        step: &mut Step<'_>,
        client: ClientRef,
        header: RequestHeader,
        parts: Vec<Part>,
    ) {
        if let Some(refusal) = self.refusal() {
            return step.reply(client, refusal);
        }
        if self.has(Bug::R40) || self.has(Bug::R41) {
            return self.begin_computed(step, client, header, &parts);
        }
        self.begin_next(step, client, Torn { header, rest: parts, ..Torn::default() });
    }

    /// Evaluates the transaction immediately, outside the log, and proposes only the resulting
    /// writes.
    fn begin_computed(
        &mut self,
        step: &mut Step<'_>,
        client: ClientRef,
        header: RequestHeader,
        parts: &[Part],
    ) {
        let Draft { seen, written } = match self.machine.draft(parts) {
            Ok(draft) => draft,
            Err(Refusal::Number) => {
                return step.reply(
                    client,
                    Outcome::failed(
                        "refused",
                        "an `add` step in the transaction would not produce a valid non-negative \
                         integer",
                    ),
                );
            }
            Err(Refusal::TooLarge) => {
                return step.reply(client, Outcome::failed("too-large", "the values are too long"));
            }
        };
        let guards = self.has(Bug::R41);
        let is_locked = |key: &Text| self.pending.torn().any(|other| other.written.contains(key));
        if guards && (!self.has_committed_in_its_term() || written.keys().any(is_locked)) {
            let message = "another transaction writes the same key";
            return step.reply(client, Outcome::failed("conflict", message));
        }
        let keys = written.keys().cloned().collect();
        let parts = written.into_iter().map(|(key, value)| Part::Put { key, value }).collect();
        let torn = Torn { header, seen, is_seen: true, rest: Vec::new(), written: keys };
        self.propose_step(step, client, parts, torn);
    }

    /// Proposes as many of the remaining micro-operations as the planted bug puts in one entry.
    fn begin_next(&mut self, step: &mut Step<'_>, client: ClientRef, mut torn: Torn) {
        let count = match self.has(Bug::R43) {
            // Take a single read, or everything from the first write onwards.
            true if torn.rest.first().is_some_and(Part::reads) => 1,
            true => torn.rest.len(),
            // Take everything up to and including the first write.
            false => torn.rest.iter().take_while(|part| part.reads()).count() + 1,
        };
        let later = torn.rest.split_off(count.min(torn.rest.len()));
        let parts = std::mem::replace(&mut torn.rest, later);
        self.propose_step(step, client, parts, torn);
    }

    fn propose_step(
        &mut self,
        step: &mut Step<'_>,
        client: ClientRef,
        parts: Vec<Part>,
        torn: Torn,
    ) {
        let header = torn.header.clone();
        // Use no session: it would treat the second step as a retry of the first.
        let command = Command::Write {
            client: header.client.clone(),
            sequence: None,
            session: None,
            operation: Operation::Transaction { parts },
        };
        let waiting = Waiting { client, torn: Some(Box::new(torn)) };
        self.begin_command_of(step, waiting, &header, command);
    }

    /// Proposes the next step after one was applied, or replies to the client after the last.
    pub(super) fn go_on(
        &mut self,
        step: &mut Step<'_>,
        client: ClientRef,
        mut torn: Torn,
        applied: &Applied,
    ) {
        let Answer::Transaction { committed: true, seen, at } = &applied.answer else {
            return step.reply(client, applied.answer.outcome());
        };
        if !torn.is_seen {
            torn.seen.extend(seen.iter().cloned());
        }
        if torn.rest.is_empty() {
            let answer = Answer::Transaction { committed: true, seen: torn.seen, at: *at };
            return step.reply(client, answer.outcome());
        }
        match self.refusal() {
            None => self.begin_next(step, client, torn),
            Some(_) => {
                let message =
                    "this node is no longer the leader, and the transaction was partially applied";
                step.reply(client, Outcome::unknown("leader-changed", message));
            }
        }
    }
}
