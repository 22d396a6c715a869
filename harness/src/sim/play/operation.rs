//! Executes a simulated client's operation: attempts, session set-up, timeouts and completion.

use squall_node::core::ClientRef;
use squall_node::message::{Outcome as Answer, RequestBody, RequestHeader};
use squall_workloads::{Outcome, Turn};

use super::{NS_PER_MS, Phase, Play, Timer, is_leader};
use crate::sim::client;
use crate::sim::store::Store;

impl<S: Store> Play<'_, S> {
    /// Asks an idle client's generator for its next step and carries it out.
    pub(super) fn turn(&mut self, place: usize) {
        if self.clients[place].is_done || self.clients[place].open.is_some() {
            return;
        }
        if self.phase == Phase::Stopping {
            return self.is_done(place);
        }
        match self.clients[place].next(self.cluster.now_ns() - self.began_ns) {
            Turn::Done => self.is_done(place),
            Turn::WaitUntil(due_ns) => self.call_at(self.began_ns + due_ns, Timer::Turn(place)),
            Turn::Ask(request) => {
                self.clients[place].begin(request);
                self.attempt(place);
            }
        }
    }

    /// Attempts a client's pending operation, first opening a session if it needs one.
    pub(super) fn attempt(&mut self, place: usize) {
        let leader = || self.places.iter().position(|at| is_leader(self.store, &self.cluster, *at));
        let node = self.clients[place].choose_node(&self.names, leader);
        let Some(open) = &self.clients[place].open else { return };
        let needs_session = self.store.has_sessions() && !open.asked.changes_nothing();
        if !self.cluster.is_up(self.places[node]) {
            self.conclude(place, node, client::refused(), false);
        } else if needs_session && self.clients[place].lacks_session() {
            self.send(place, node, RequestBody::Session {}, None, true);
        } else {
            self.ask(place, node, needs_session);
        }
    }

    /// Records the invocation of a client's pending operation and sends it.
    fn ask(&mut self, place: usize, node: usize, in_session: bool) {
        let session = if in_session { self.clients[place].session_for_change() } else { Ok(None) };
        match session {
            Err(outcome) => self.conclude(place, node, outcome, false),
            Ok(session) => {
                self.invoke(place, node);
                let Some(open) = &self.clients[place].open else { return };
                let body = self.store.request(&open.asked);
                self.send(place, node, body, session, false);
            }
        }
    }

    fn send(
        &mut self,
        place: usize,
        node: usize,
        body: RequestBody,
        session: Option<u64>,
        opens_session: bool,
    ) {
        let request = self.clients[place].number_request(node, opens_session);
        let timeout_ms = self.plan.timing.operation_timeout_ms;
        let header = RequestHeader {
            id: request,
            client: Some(self.client_names[place].clone()),
            seq: Some(if opens_session { 0 } else { self.clients[place].stamp() }),
            session,
            // As in a real run, the node's deadline is 10 % shorter than the client's.
            deadline_ms: Some(if opens_session { timeout_ms } else { timeout_ms * 9 / 10 }),
            lamport: None,
        };
        let reference = ClientRef { connection: place as u64, request };
        let now_ns = self.cluster.now_ns();
        // The caller has just checked that the node is up.
        self.cluster.request(self.places[node], reference, header, body);
        // All requests have the same timeout, so appending keeps the queue sorted.
        let due_ns = now_ns + timeout_ms * NS_PER_MS;
        self.deadlines.push_back((due_ns, place, request));
        if self.deadlines.len() == 1 {
            self.call_at(due_ns, Timer::Deadline);
        }
    }

    /// Times out all overdue client requests and schedules the next timeout.
    pub(super) fn give_up(&mut self) {
        let now_ns = self.cluster.now_ns();
        while let Some((due_ns, place, request)) = self.deadlines.front().copied() {
            let is_open = self.clients[place].waits_for(request);
            if is_open && due_ns > now_ns {
                return self.call_at(due_ns, Timer::Deadline);
            }
            if is_open {
                let timeout_ms = self.plan.timing.operation_timeout_ms;
                self.unanswered(place, client::timed_out(timeout_ms));
            }
            self.deadlines.pop_front();
        }
    }

    /// Records the invocation, unless an earlier attempt already did.
    fn invoke(&mut self, place: usize, node: usize) {
        let now_ns = self.cluster.now_ns();
        if let Some((process, request)) = self.clients[place].invoke(now_ns, node) {
            self.book.invoke(now_ns, process, request, &self.names[node]);
        }
    }

    /// Handles the response to a client's request.
    pub(super) fn answered(&mut self, place: usize, answer: Answer) {
        let Some(open) = &self.clients[place].open else { return };
        let node = open.node;
        match (open.opens_session, answer) {
            (true, Answer::Session { id }) => {
                self.clients[place].take_session(id);
                self.ask(place, node, true);
            }
            (true, answer) => {
                let outcome = match self.store.ended(&open.asked, answer).0 {
                    Outcome::Failed(note) | Outcome::Unknown(note) => Outcome::Failed(note),
                    Outcome::Ok(_) => client::refused(),
                };
                self.conclude(place, node, outcome, false);
            }
            (false, answer) => {
                let (outcome, seen) = self.store.ended(&open.asked, answer);
                self.clients[place].seen = seen;
                self.conclude(place, node, outcome, true);
            }
        }
    }

    /// Handles a client request that timed out or lost its connection.
    pub(super) fn unanswered(&mut self, place: usize, outcome: Outcome) {
        let Some(open) = &self.clients[place].open else { return };
        let node = open.node;
        match (open.opens_session, outcome) {
            // Only the session request was sent, so the operation itself definitely failed.
            (true, Outcome::Unknown(note)) => {
                self.conclude(place, node, Outcome::Failed(note), false)
            }
            (_, outcome) => self.conclude(place, node, outcome, true),
        }
    }

    /// Ends an attempt and records its outcome. The client then retries or moves on to its next
    /// operation, after a delay if its node was unreachable.
    fn conclude(&mut self, place: usize, node: usize, outcome: Outcome, was_prepared: bool) {
        self.invoke(place, node);
        let now_ns = self.cluster.now_ns();
        let Some(after) = self.clients[place].after(outcome, was_prepared, now_ns) else { return };
        if let Some((line, outcome)) = &after.completed {
            let node = &self.names[line.node];
            let ended = (outcome, &after.seen[..]);
            self.book.complete(now_ns, line.process, &after.asked, node, ended);
        }
        if was_prepared && !after.is_again && after.pause_ns == 0 {
            return self.turn(place);
        }
        // Continue through a timer, so that a refusing node is not retried endlessly in one
        // instant.
        let next = if after.is_again { Timer::Again(place) } else { Timer::Turn(place) };
        self.call_at(now_ns + after.pause_ns, next);
    }
}
