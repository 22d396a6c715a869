//! Planted bugs of transactions: each does in several steps what must be done in one.
//!
//! Real stores get it wrong in these ways: they compute from what they read before they have the
//! right to write, they guard what they write and not what they read, or they apply or read key by
//! key. Nothing of this happens unless a bug is switched on.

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

/// What is left of a transaction whose present step is in the log.
#[derive(Clone, Debug, Default)]
pub(super) struct Torn {
    header: RequestHeader,
    /// What the steps before have seen.
    seen: Vec<Option<Text>>,
    /// What the present step has to see is known already.
    is_seen: bool,
    /// The parts of later steps.
    rest: Vec<Part>,
    /// The keys that the present step writes.
    written: BTreeSet<Text>,
}

impl RaftCore {
    /// Whether a planted bug takes transactions apart.
    pub(super) fn tears_transactions(&self) -> bool {
        [Bug::R40, Bug::R41, Bug::R42, Bug::R43].into_iter().any(|bug| self.has(bug))
    }

    /// Begins a transaction in the way of the planted bug.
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

    /// Reads and computes at once, and lets the log do no more than write the results.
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

    /// Puts as many parts into the log as the planted bug takes at once.
    fn begin_next(&mut self, step: &mut Step<'_>, client: ClientRef, mut torn: Torn) {
        let count = match self.has(Bug::R43) {
            // One read, or all that comes from the first write on.
            true if torn.rest.first().is_some_and(Part::reads) => 1,
            true => torn.rest.len(),
            // All up to the first write.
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
        // In a session the second step would count as the first one, sent again.
        let command = Command::Write {
            client: header.client.clone(),
            sequence: None,
            session: None,
            operation: Operation::Transaction { parts },
        };
        let waiting = Waiting { client, torn: Some(Box::new(torn)) };
        self.begin_command_of(step, waiting, &header, command);
    }

    /// A step was applied: goes on with the next, or answers.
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
