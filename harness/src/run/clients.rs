//! Drives one client: takes a request from the generator, prepares it, records the invocation,
//! performs it and records the completion. The [`client`](crate::stores::client) module decides how to
//! react to each outcome.

mod listing;

use std::sync::Arc;
use std::time::Duration;

use squall_checker::history::mark::{HarnessEvent, OperationId};
use squall_workloads::ClientProblem;
use squall_workloads::{
    ClientOutcome, OperationError, RequestGenerator, RequestResult, RequestStep, RetryPolicy,
    StoreRequest, TransactionPurpose,
};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::run::load_pause::LoadPause;
use crate::run::record::line::fits_in_line;
use crate::run::record::{RecorderGone, RecorderHandle};
use crate::stores::client::StoreClient;
pub(crate) use crate::stores::client::fail_indeterminate_read;
use crate::stores::client::raw_exchange::{RawExchange, cut_body_outcome};
use crate::stores::client::{AttemptDecision, ClientOperationTracker};
pub use crate::stores::client::{ClientIndex, ClientStats};

/// How long an operation may be retried, as a multiple of the operation timeout.
const RETRY_WINDOW_TIMEOUTS: u64 = 3;

/// Settings shared by all clients of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DriverSettings {
    /// Timeout for preparing an operation, and separately for performing it.
    pub operation_timeout: Duration,
    /// Seed for the random back-off delays.
    pub seed: u64,
    /// The retry policy for operations that did not succeed.
    pub retry: RetryPolicy,
}

/// Executes one client's operations and records them in the history.
pub struct ClientDriver {
    client: Box<dyn StoreClient>,
    history: RecorderHandle,
    operation_timeout: Duration,
    /// Replaces `operation_timeout` in the wait for a response.
    response_timeout: Option<Duration>,
    retry_state: ClientOperationTracker,
    /// The node at which the last attempt began, shared by the history lines that mention it.
    node: Arc<str>,
    /// The copy of the client program, and the process ID, of the last attempt.
    session: Option<(u64, u64)>,
    last_operation: OperationId,
}

impl ClientDriver {
    /// Creates a driver that records the operations of `client` in `history`.
    pub fn new(
        client: Box<dyn StoreClient>,
        history: RecorderHandle,
        client_index: ClientIndex,
        settings: DriverSettings,
    ) -> ClientDriver {
        let node = Arc::from(client.node());
        let window_ns = retry_window_ns(settings.operation_timeout);
        let retry_state =
            ClientOperationTracker::new(client_index, settings.retry, window_ns, settings.seed);
        ClientDriver {
            client,
            history,
            operation_timeout: settings.operation_timeout,
            response_timeout: None,
            retry_state,
            node,
            session: None,
            last_operation: (0, 0),
        }
    }

    /// Performs and records one operation. Each attempt takes at most two operation timeouts.
    ///
    /// # Errors
    /// If the recorder has stopped, in which case the operation was not sent.
    pub(crate) async fn attempt(
        &mut self,
        request: &StoreRequest,
    ) -> Result<ClientOutcome, RecorderGone> {
        match self.begin_operation(request).await {
            Err(error) if is_shortage(&error) => Ok(ClientOutcome::Failed(error)),
            prepared => self.execute_with_retries(request, prepared).await,
        }
    }

    /// Returns the first and the last node of the latest attempt, if a redirect made them differ.
    pub(super) fn last_redirect(&self) -> Option<(&str, &str)> {
        Some((&*self.node, self.client.node())).filter(|(first, last)| first != last)
    }

    /// Sends all further operations through `client`.
    pub(super) fn replace_client(&mut self, client: Box<dyn StoreClient>) {
        self.client = client;
    }

    /// Sets the timeout of all further operations.
    pub(super) fn set_timeout(&mut self, operation_timeout: Duration) {
        self.operation_timeout = operation_timeout;
    }

    /// Makes the client wait for `timeout` for each response, however long it may take to connect.
    pub(super) fn set_response_timeout(&mut self, timeout: Duration) {
        self.response_timeout = Some(timeout);
    }

    /// Returns the operation of the latest attempt that was recorded.
    pub(super) fn last_operation(&self) -> OperationId {
        self.last_operation
    }

    /// Returns the client's counters so far.
    pub fn report(&self) -> &ClientStats {
        self.retry_state.report()
    }

    /// Resets the retry state for a new operation, and gets the client ready to send `request`, for
    /// example by connecting.
    async fn begin_operation(&mut self, request: &StoreRequest) -> Result<(), OperationError> {
        self.retry_state.begin_operation();
        self.prepare_to_send(request).await
    }

    /// Like [`ClientDriver::begin_operation`], but waits for as long as the client has no process.
    async fn begin_when_able(&mut self, request: &StoreRequest) -> Result<(), OperationError> {
        loop {
            match self.begin_operation(request).await {
                Err(error) if is_shortage(&error) => {}
                prepared => return prepared,
            }
        }
    }

    async fn prepare_to_send(&mut self, request: &StoreRequest) -> Result<(), OperationError> {
        let (limit, stamp) = (self.operation_timeout, self.retry_state.idempotency_key());
        let prepared = timeout(limit, self.client.prepare(request, stamp, limit)).await;
        let prepared = prepared.unwrap_or_else(|_| {
            Err(OperationError::new(
                "unreachable",
                format!("no connection within {} ms", limit.as_millis()),
            ))
        });
        if prepared.as_ref().is_err_and(is_shortage) {
            let process = self.retry_state.process();
            self.history.record(HarnessEvent::ClientShortage { process });
        }
        if prepared.is_err() {
            self.client.abandon();
        }
        if self.client.node() != &*self.node {
            self.node = Arc::from(self.client.node());
        }
        self.record_session();
        prepared
    }

    /// A session lasts as long as its copy of the client program. This records where that differs
    /// from its process ID: the copy was kept after a write of unknown outcome, or replaced after
    /// a read.
    fn record_session(&mut self) {
        let Some(serial) = self.client.program_serial() else { return };
        let process = self.retry_state.process();
        if let Some((last_serial, last_process)) = self.session.replace((serial, process))
            && (serial == last_serial) != (process == last_process)
        {
            let continues = (serial == last_serial).then_some(last_process);
            self.history.record(HarnessEvent::Session { process, continues });
        }
    }

    async fn execute_with_retries(
        &mut self,
        request: &StoreRequest,
        mut prepared: Result<(), OperationError>,
    ) -> Result<ClientOutcome, RecorderGone> {
        if let StoreRequest::Transaction(listing) = request
            && *listing.purpose() == TransactionPurpose::Listing
        {
            return Box::pin(self.execute_listing((request, listing), prepared)).await;
        }
        let history = self.history.clone();
        let mut pending =
            history.reserve().await?.invoke(self.retry_state.process(), request, &self.node);
        let first_ns = pending.invoked_ns();
        loop {
            let was_prepared = prepared.is_ok();
            let ((mut outcome, observed), returned_ns) = self.send_once(request, prepared).await;
            let raw =
                if was_prepared { self.client.take_exchange() } else { RawExchange::default() };
            if raw.may_be_cut && history.may_have_killed_since(pending.invoked_ns()) {
                outcome = cut_body_outcome();
            }
            let operation = (self.retry_state.process(), pending.invoked_ns());
            self.last_operation = operation;
            history.count_response(operation, request, &outcome, &raw);
            raw.response.inspect(|it| pending.save_response(self.client.node(), it.to_string()));
            if self.last_redirect().is_some() || matches!(outcome, ClientOutcome::Ok(_)) {
                pending.set_answering_node(self.client.node());
            }
            if let Some((from, to)) = self.last_redirect() {
                history.record(HarnessEvent::Redirect {
                    operation,
                    from: from.to_string(),
                    to: to.to_string(),
                });
            }
            if let ClientOutcome::Unknown(error) | ClientOutcome::Failed(error) = &outcome
                && error.client_problem == Some(ClientProblem::Ended)
            {
                let process = self.retry_state.process();
                history.record(HarnessEvent::ClientCrash { process });
            }
            let elapsed_ns = returned_ns.saturating_sub(first_ns);
            match self.retry_state.record_attempt(request, outcome, was_prepared, elapsed_ns) {
                AttemptDecision::Complete { recorded, outcome } => {
                    pending.complete_with_reads(returned_ns, recorded, observed);
                    return Ok(outcome);
                }
                AttemptDecision::Retry { pause_ns, recorded: None } => {
                    tokio::time::sleep(Duration::from_nanos(pause_ns)).await;
                    prepared = self.prepare_to_send(request).await;
                }
                AttemptDecision::Retry { pause_ns, recorded: Some(recorded) } => {
                    pending.complete(returned_ns, recorded);
                    tokio::time::sleep(Duration::from_nanos(pause_ns)).await;
                    prepared = self.prepare_to_send(request).await;
                    let slot = history.reserve().await?;
                    pending = slot.invoke(self.retry_state.process(), request, &self.node);
                }
            }
        }
    }

    /// Sends `request` once, without retrying, unless its preparation failed. Returns the result
    /// and the completion time in nanoseconds.
    async fn send_once(
        &mut self,
        request: &StoreRequest,
        preparation_result: Result<(), OperationError>,
    ) -> (RequestResult, u64) {
        let limit = self.response_timeout.unwrap_or(self.operation_timeout);
        let outcome = match preparation_result {
            Ok(()) => timeout(limit, self.client.perform(request, limit)).await,
            Err(note) => Ok((ClientOutcome::Failed(note), Vec::new())),
        };
        let returned_ns = self.history.clock().now_ns();
        let (mut outcome, mut observed) = outcome.unwrap_or_else(|_| {
            let message = format!("no reply within {} ms", limit.as_millis());
            (ClientOutcome::Unknown(OperationError::new("timeout", message)), Vec::new())
        });
        if !fits_in_line(&outcome, &observed) {
            let why = "the result does not fit into a line of the history, which has 16 MiB";
            outcome = ClientOutcome::Unknown(OperationError::new("too-large", why));
            observed.clear();
        }
        if matches!(outcome, ClientOutcome::Unknown(_)) {
            self.client.abandon();
        }
        ((outcome, observed), returned_ns)
    }
}

/// Returns whether Squall itself was unable to send an operation. The history omits such an
/// operation, because its failure says nothing about the store.
pub(super) fn is_shortage(error: &OperationError) -> bool {
    error.client_problem == Some(ClientProblem::NoProcess)
}

/// Returns how long an operation is retried: long enough to give up on a dead node and find its
/// successor.
pub(crate) fn retry_window_ns(operation_timeout: Duration) -> u64 {
    u64::try_from(operation_timeout.as_nanos())
        .unwrap_or(u64::MAX)
        .saturating_mul(RETRY_WINDOW_TIMEOUTS)
}

/// Drives one client until its requests run out, `stop` turns true or is closed, or the recorder
/// stops. An operation in flight runs until its timeout; any other wait ends at once.
///
/// Request times are relative to `load_began_ns` on the run's clock.
pub async fn drive(
    driver: ClientDriver,
    requests: Box<dyn RequestGenerator>,
    load_began_ns: u64,
    stop: watch::Receiver<bool>,
) -> ClientStats {
    drive_with_pauses(&LoadPause::default(), driver, requests, load_began_ns, stop).await
}

/// Like [`drive`], for a load that can be paused.
pub(super) async fn drive_with_pauses(
    load_pause: &LoadPause,
    mut driver: ClientDriver,
    mut requests: Box<dyn RequestGenerator>,
    load_began_ns: u64,
    mut stop: watch::Receiver<bool>,
) -> ClientStats {
    let mut last = None;
    while !is_stopped(&stop) {
        let now_ns = driver.history.clock().now_ns().saturating_sub(load_began_ns);
        let pause = match requests.next(now_ns, last.take().as_ref()) {
            RequestStep::Done => break,
            RequestStep::WaitUntil(due_ns) => {
                Some(Duration::from_nanos(due_ns.saturating_sub(now_ns)))
            }
            RequestStep::Ask(request) => {
                let Some(_permit) = load_pause.enter(&request, &mut stop).await else { break };
                let prepared = tokio::select! {
                    biased;
                    prepared = driver.begin_when_able(&request) => prepared,
                    () = wait_for_stop(&mut stop) => break,
                };
                match driver.execute_with_retries(&request, prepared).await {
                    Ok(outcome) => last = Some(outcome),
                    Err(RecorderGone) => break,
                }
                driver.retry_state.back_off_delay()
            }
        };
        if let Some(pause) = pause {
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = wait_for_stop(&mut stop) => break,
            }
        }
    }
    driver.client.abandon();
    driver.retry_state.report().clone()
}

/// Returns whether the load must stop. A dropped sender counts, as it could never signal a stop.
pub(super) fn is_stopped(stop: &watch::Receiver<bool>) -> bool {
    *stop.borrow() || stop.has_changed().is_err()
}

pub(super) async fn wait_for_stop(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}

#[cfg(test)]
mod tests;
