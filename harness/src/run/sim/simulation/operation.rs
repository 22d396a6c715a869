//! Executes a simulated client's operation: attempts, session set-up, timeouts and completion.

use squall_node::core::ClientRequestId;
use squall_node::message::{ReplyBody, RequestBody, RequestFrameHeader};
use squall_workloads::{ClientOutcome, RequestStep};

use super::{NS_PER_MS, SimPhase, SimRun, SimTimer, is_leader};
use crate::run::sim::client;
use crate::run::sim::store::SimStore;

impl<S: SimStore> SimRun<'_, S> {
    /// Asks an idle client's generator for its next step and carries it out.
    pub(super) fn step_client(&mut self, index: usize) {
        if self.clients[index].is_done || self.clients[index].pending.is_some() {
            return;
        }
        if self.phase == SimPhase::Stopping {
            return self.finish_client(index);
        }
        match self.clients[index].next_request_step(self.cluster.now_ns() - self.began_ns) {
            RequestStep::Done => self.finish_client(index),
            RequestStep::WaitUntil(due_ns) => {
                self.schedule(self.began_ns + due_ns, SimTimer::ClientTurn(index))
            }
            RequestStep::Ask(request) => {
                self.clients[index].begin_operation(request);
                self.attempt_operation(index);
            }
        }
    }

    /// Attempts a client's pending operation, first opening a session if it needs one.
    pub(super) fn attempt_operation(&mut self, index: usize) {
        let leader =
            || self.node_indices.iter().position(|at| is_leader(self.store, &self.cluster, *at));
        let node = self.clients[index].choose_node(&self.names, leader);
        let Some(pending) = &self.clients[index].pending else { return };
        let needs_session = self.store.has_sessions() && !pending.operation.is_read_only();
        if !self.cluster.is_up(self.node_indices[node]) {
            self.finish_operation_attempt(index, node, client::connection_refused(), false);
        } else if needs_session && self.clients[index].lacks_session() {
            self.send_request(index, node, RequestBody::Session {}, None, true);
        } else {
            self.send_operation(index, node, needs_session);
        }
    }

    /// Records the invocation of a client's pending operation and sends it.
    fn send_operation(&mut self, index: usize, node: usize, in_session: bool) {
        let session =
            if in_session { self.clients[index].session_id_for_write() } else { Ok(None) };
        match session {
            Err(outcome) => self.finish_operation_attempt(index, node, outcome, false),
            Ok(session) => {
                self.record_invocation(index, node);
                let Some(pending) = &self.clients[index].pending else { return };
                let body = self.store.encode_request(&pending.operation);
                self.send_request(index, node, body, session, false);
            }
        }
    }

    fn send_request(
        &mut self,
        client_index: usize,
        node: usize,
        body: RequestBody,
        session: Option<u64>,
        opens_session: bool,
    ) {
        let request = self.clients[client_index].assign_request_id(node, opens_session);
        let timeout_ms = self.plan.timing.operation_timeout_ms;
        let header = RequestFrameHeader {
            id: request,
            client: Some(self.client_names[client_index].clone()),
            seq: Some(if opens_session { 0 } else { self.clients[client_index].sequence_number() }),
            session,
            // As in a real run, the node's deadline is 10 % shorter than the client's.
            deadline_ms: Some(if opens_session { timeout_ms } else { timeout_ms * 9 / 10 }),
            lamport: None,
        };
        let reference = ClientRequestId { connection: client_index as u64, request };
        let now_ns = self.cluster.now_ns();
        // The caller has just checked that the node is up.
        self.cluster.request(self.node_indices[node], reference, header, body);
        // All requests have the same timeout, so appending keeps the queue sorted.
        let due_ns = now_ns + timeout_ms * NS_PER_MS;
        self.deadlines.push_back((due_ns, client_index, request));
        if self.deadlines.len() == 1 {
            self.schedule(due_ns, SimTimer::ClientTimeout);
        }
    }

    /// Times out all overdue client requests and schedules the next timeout.
    pub(super) fn time_out_overdue_requests(&mut self) {
        let now_ns = self.cluster.now_ns();
        while let Some((due_ns, index, request)) = self.deadlines.front().copied() {
            let is_pending = self.clients[index].is_waiting_for(request);
            if is_pending && due_ns > now_ns {
                return self.schedule(due_ns, SimTimer::ClientTimeout);
            }
            if is_pending {
                let timeout_ms = self.plan.timing.operation_timeout_ms;
                self.on_no_response(index, client::timed_out(timeout_ms));
            }
            self.deadlines.pop_front();
        }
    }

    /// Adds the invocation of a client's pending operation to the history. Does nothing on a retry,
    /// when it is already recorded.
    fn record_invocation(&mut self, client_index: usize, node: usize) {
        let now_ns = self.cluster.now_ns();
        if let Some((process, request)) = self.clients[client_index].begin_invocation(now_ns, node)
        {
            self.recorder.record_invocation(now_ns, process, request, &self.names[node]);
        }
    }

    /// Handles the response to a client's request.
    pub(super) fn on_response(&mut self, index: usize, response: ReplyBody) {
        let Some(pending) = &self.clients[index].pending else { return };
        let node = pending.node;
        match (pending.opens_session, response) {
            (true, ReplyBody::Session { id }) => {
                self.clients[index].set_session(id);
                self.send_operation(index, node, true);
            }
            (true, response) => {
                let outcome = match self.store.decode_response(&pending.operation, response).0 {
                    ClientOutcome::Failed(note) | ClientOutcome::Unknown(note) => {
                        ClientOutcome::Failed(note)
                    }
                    ClientOutcome::Ok(_) => client::connection_refused(),
                };
                self.finish_operation_attempt(index, node, outcome, false);
            }
            (false, response) => {
                let (outcome, observed) = self.store.decode_response(&pending.operation, response);
                self.clients[index].observed = observed;
                self.finish_operation_attempt(index, node, outcome, true);
            }
        }
    }

    /// Handles a client request that timed out or lost its connection.
    pub(super) fn on_no_response(&mut self, index: usize, outcome: ClientOutcome) {
        let Some(pending) = &self.clients[index].pending else { return };
        let node = pending.node;
        match (pending.opens_session, outcome) {
            // Only the session request was sent, so the operation itself definitely failed.
            (true, ClientOutcome::Unknown(note)) => {
                self.finish_operation_attempt(index, node, ClientOutcome::Failed(note), false)
            }
            (_, outcome) => self.finish_operation_attempt(index, node, outcome, true),
        }
    }

    /// Records the outcome of one attempt at a client's operation. The client then retries, or
    /// starts its next operation. If `node` was unreachable, the client waits first.
    fn finish_operation_attempt(
        &mut self,
        client_index: usize,
        node: usize,
        outcome: ClientOutcome,
        was_sent: bool,
    ) {
        self.record_invocation(client_index, node);
        let now_ns = self.cluster.now_ns();
        let Some(result) = self.clients[client_index].finish_attempt(outcome, was_sent, now_ns)
        else {
            return;
        };
        if let Some((invocation, outcome)) = &result.completed {
            let node = &self.names[invocation.node];
            let completion = (outcome, &result.observed[..]);
            self.recorder.record_completion(
                now_ns,
                invocation.process,
                &result.operation,
                node,
                completion,
            );
        }
        if was_sent && !result.will_retry && result.pause_ns == 0 {
            return self.step_client(client_index);
        }
        // Continue through a timer, so that a refusing node is not retried endlessly in one
        // instant.
        let next = if result.will_retry {
            SimTimer::Retry(client_index)
        } else {
            SimTimer::ClientTurn(client_index)
        };
        self.schedule(now_ns + result.pause_ns, next);
    }
}
