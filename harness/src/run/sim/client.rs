//! A simulated client: the state machine of [`client`](crate::stores::client) plus its in-flight request.

use std::collections::BTreeSet;
use std::sync::Arc;

use squall_workloads::{
    ClientOutcome, ObservedValue, OperationError, RequestGenerator, RequestStep, RetryPolicy,
    StoreRequest,
};

use crate::plan::NodeBinding;
use crate::run::final_reads::RETRY_DELAY;
use crate::stores::client::final_reads::{NodeFinalReads, OPTIONAL_READS_BUDGET};
use crate::stores::client::{
    AttemptDecision, ClientIndex, ClientOperationTracker, NextNode, NodeSelector, StoreSession,
};
use crate::stores::raft::SESSION_EXPIRED;

/// The operation that a simulated client is currently performing.
#[derive(Debug)]
pub(super) struct SimPendingOperation {
    pub(super) operation: StoreRequest,
    /// Index of the node for the current attempt.
    pub(super) node: usize,
    /// ID of the in-flight request; each attempt has a new one.
    pub(super) request_id: u64,
    /// Whether the request in flight is not the operation itself, but a preliminary request to open
    /// a client session.
    pub(super) opens_session: bool,
    /// When the operation was first invoked, in ns.
    first_ns: Option<u64>,
    /// The recorded invocation that still needs a completion.
    invocation: Option<RecordedInvocation>,
}

/// An invocation that has been recorded in the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RecordedInvocation {
    pub(super) process: u64,
    /// Index of the node at which the operation was invoked.
    pub(super) node: usize,
}

/// What to record and do next after an attempt ends.
#[derive(Debug)]
pub(super) struct SimAttemptResult {
    pub(super) operation: StoreRequest,
    /// The invocation to complete in the history, if any, and its outcome.
    pub(super) completed: Option<(RecordedInvocation, ClientOutcome)>,
    /// The values that a transaction's micro-operations observed.
    pub(super) observed: Vec<ObservedValue>,
    /// Whether the operation is retried. Otherwise the client moves on to its next operation.
    pub(super) will_retry: bool,
    /// Delay before the retry or the next operation.
    pub(super) pause_ns: u64,
}

/// The configuration of a simulated client.
#[derive(Debug, Clone, Copy)]
pub(super) struct SimClientConfig {
    pub(super) bind: NodeBinding,
    /// Index of the node that the client contacts first.
    pub(super) node: usize,
    pub(super) n_nodes: usize,
    pub(super) client_index: ClientIndex,
    pub(super) seed: u64,
    pub(super) retry: RetryPolicy,
    /// How long an operation is retried.
    pub(super) retry_timeout_ns: u64,
}

/// A client that sends its generator's requests to the simulated cluster.
pub(super) struct SimClient {
    requests: Box<dyn RequestGenerator>,
    choice: NodeSelector,
    state: ClientOperationTracker,
    pub(super) pending: Option<SimPendingOperation>,
    /// Number of requests sent, which is also the latest request ID.
    n_sent: u64,
    session: StoreSession,
    last: Option<ClientOutcome>,
    /// The values that the micro-operations observed in the last response.
    pub(super) observed: Vec<ObservedValue>,
    pub(super) is_done: bool,
    /// The key of the current or most recent operation.
    pub(super) key: Option<Arc<str>>,
}

impl SimClient {
    pub(super) fn new(requests: Box<dyn RequestGenerator>, config: SimClientConfig) -> SimClient {
        let mut choice = NodeSelector::new(config.bind, config.client_index.number, config.n_nodes);
        choice.switch_to(config.node);
        SimClient {
            requests,
            choice,
            state: ClientOperationTracker::new(
                config.client_index,
                config.retry,
                config.retry_timeout_ns,
                config.seed,
            ),
            pending: None,
            n_sent: 0,
            session: StoreSession::default(),
            last: None,
            observed: Vec::new(),
            is_done: false,
            key: None,
        }
    }

    /// Asks the request generator what to do next: send a request, wait or stop. `now_ns` is the
    /// time since the workload started.
    pub(super) fn next_request_step(&mut self, now_ns: u64) -> RequestStep {
        self.requests.next(now_ns, self.last.take().as_ref())
    }

    /// Starts an operation without making its first attempt.
    pub(super) fn begin_operation(&mut self, operation: StoreRequest) {
        self.state.begin_operation();
        self.key = operation.key().cloned();
        self.pending = Some(SimPendingOperation {
            operation,
            node: self.choice.current_node(),
            request_id: 0,
            opens_session: false,
            first_ns: None,
            invocation: None,
        });
    }

    /// Returns the index in `names` of the node for the next attempt. `leader` finds the node that
    /// claims to be the leader.
    pub(super) fn choose_node(
        &mut self,
        names: &[String],
        leader: impl FnOnce() -> Option<usize>,
    ) -> usize {
        match self.choice.next_node(|wanted| names.iter().position(|name| name == wanted)) {
            None => {}
            Some(NextNode::Node(index)) => self.choice.switch_to(index),
            Some(NextNode::LeaderOr(index)) => self.choice.switch_to(leader().unwrap_or(index)),
        }
        self.choice.current_node()
    }

    /// Returns a new ID for the request that the client is about to send to `node`.
    /// `is_session_request` is set if that request only opens a session for the current operation.
    pub(super) fn assign_request_id(&mut self, node: usize, is_session_request: bool) -> u64 {
        self.n_sent += 1;
        if let Some(pending) = &mut self.pending {
            (pending.node, pending.request_id, pending.opens_session) =
                (node, self.n_sent, is_session_request);
        }
        self.n_sent
    }

    /// Returns whether the client is still waiting for a response to `request_id`.
    pub(super) fn is_waiting_for(&self, request_id: u64) -> bool {
        self.pending.as_ref().is_some_and(|pending| pending.request_id == request_id)
    }

    /// Returns whether a session must be opened before a write can be attempted.
    pub(super) fn lacks_session(&self) -> bool {
        !self.session.is_open()
    }

    pub(super) fn set_session(&mut self, id: u64) {
        self.session.open(id);
    }

    /// Returns the session to use for the current write.
    ///
    /// # Errors
    /// As for [`StoreSession::session_id_for`]; the request must then not be sent.
    pub(super) fn session_id_for_write(&mut self) -> Result<Option<u64>, ClientOutcome> {
        self.session.session_id_for(self.state.idempotency_key()).map_err(ClientOutcome::Failed)
    }

    /// Returns the current operation's sequence number within this client.
    pub(super) fn sequence_number(&self) -> u64 {
        self.state.idempotency_key().0
    }

    /// Marks the pending operation as invoked and returns the process and request to record.
    /// Returns `None` if the invocation has already been recorded.
    pub(super) fn begin_invocation(
        &mut self,
        now_ns: u64,
        node: usize,
    ) -> Option<(u64, &StoreRequest)> {
        let pending = self.pending.as_mut().filter(|pending| pending.invocation.is_none())?;
        let process = self.state.process();
        pending.invocation = Some(RecordedInvocation { process, node });
        pending.first_ns.get_or_insert(now_ns);
        Some((process, &pending.operation))
    }

    /// Returns the keys that were, or may have been, written.
    pub(super) fn written_keys(&self) -> &BTreeSet<Arc<str>> {
        &self.state.report().written
    }

    /// Returns the number of operations that succeeded after a retry.
    pub(super) fn n_succeeded_after_retry(&self) -> u64 {
        self.state.report().succeeded_after_retry
    }

    /// Handles the outcome of an attempt, and returns what to record and do next. `was_sent` is
    /// `false` if the request never left the client.
    pub(super) fn finish_attempt(
        &mut self,
        outcome: ClientOutcome,
        was_sent: bool,
        now_ns: u64,
    ) -> Option<SimAttemptResult> {
        self.choice.record_outcome(&outcome, was_sent);
        if matches!(&outcome, ClientOutcome::Unknown(note) if note.kind == SESSION_EXPIRED) {
            self.session.expire();
        }
        let observed = std::mem::take(&mut self.observed);
        let pending = self.pending.as_mut()?;
        let elapsed_ns = now_ns - pending.first_ns?;
        pending.request_id = 0;
        match self.state.record_attempt(&pending.operation, outcome, was_sent, elapsed_ns) {
            AttemptDecision::Retry { pause_ns, recorded } => Some(SimAttemptResult {
                operation: pending.operation.clone(),
                observed,
                completed: recorded.and_then(|recorded| {
                    pending.invocation.take().map(|invocation| (invocation, recorded))
                }),
                will_retry: true,
                pause_ns,
            }),
            AttemptDecision::Complete { recorded, outcome } => {
                let SimPendingOperation { operation, invocation, .. } = self.pending.take()?;
                self.last = Some(outcome);
                let pause = self.state.back_off_delay().unwrap_or_default();
                Some(SimAttemptResult {
                    operation,
                    observed,
                    completed: invocation.map(|invocation| (invocation, recorded)),
                    will_retry: false,
                    pause_ns: u64::try_from(pause.as_nanos()).unwrap_or(u64::MAX),
                })
            }
        }
    }
}

/// Returns the outcome of a request to a node that is down.
pub(super) fn connection_refused() -> ClientOutcome {
    ClientOutcome::Failed(OperationError::new("unreachable", "connection refused"))
}

/// Returns the outcome of a request whose node died before responding.
pub(super) fn connection_lost() -> ClientOutcome {
    ClientOutcome::Unknown(OperationError::new("connection-lost", "connection reset by peer"))
}

/// Returns the outcome of a request that got no response in time.
pub(super) fn timed_out(timeout_ms: u64) -> ClientOutcome {
    ClientOutcome::Unknown(OperationError::new(
        "timeout",
        format!("no reply within {timeout_ms} ms"),
    ))
}

/// Generates the reads that one node serves at the end of a simulated run, as `run/final_reads.rs`
/// does for real runs. Times are relative to the start of the workload.
pub(super) struct SimFinalReads {
    /// Reads that are retried until they succeed, in reverse order.
    required: Vec<StoreRequest>,
    deadline_ns: u64,
    /// Reads that are tried once if time permits, in reverse order.
    optional: Vec<StoreRequest>,
    optional_until_ns: u64,
}

impl SimFinalReads {
    pub(super) fn new(reads: NodeFinalReads, start_ns: u64, timeout_ns: u64) -> SimFinalReads {
        let required = reads.required.into_iter().rev().collect();
        let optional = reads.optional.into_iter().rev().collect();
        let more_ns = u64::try_from(OPTIONAL_READS_BUDGET.as_nanos())
            .expect("the read budget in nanoseconds fits in u64");
        SimFinalReads {
            required,
            deadline_ns: start_ns + timeout_ns,
            optional,
            optional_until_ns: start_ns + more_ns,
        }
    }
}

impl RequestGenerator for SimFinalReads {
    fn next(&mut self, now_ns: u64, last: Option<&ClientOutcome>) -> RequestStep {
        let pause_ns = u64::try_from(RETRY_DELAY.as_nanos())
            .expect("the retry delay in nanoseconds fits in u64");
        match last {
            // The last read was optional, so its outcome does not matter.
            Some(_) if self.required.is_empty() => {}
            Some(ClientOutcome::Ok(_)) => {
                self.required.pop();
            }
            Some(_) if now_ns >= self.deadline_ns => return RequestStep::Done,
            Some(_) => return RequestStep::WaitUntil(now_ns + pause_ns),
            // This is the first call, or a wait has ended.
            None => {}
        }
        if let Some(read) = self.required.last() {
            return RequestStep::Ask(read.clone());
        }
        let more = self.optional.pop().filter(|_| now_ns < self.optional_until_ns);
        more.map_or(RequestStep::Done, RequestStep::Ask)
    }
}
