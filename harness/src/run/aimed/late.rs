//! Keeps a request to a paused or cut-off node open until after the heal. Only then may an old leader
//! acknowledge a write that it has lost.

use std::sync::Arc;
use std::time::Duration;

use squall_workloads::{
    BoxFuture, ClientOutcome, IdempotencyKey, OperationError, RequestResult, StoreRequest,
};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::plan::AimedRequest;
use crate::plan::schedule::episode::pace::StorePace;
use crate::run::client_pool::ClientPool;
use crate::run::clients::{is_shortage, is_stopped};
use crate::run::faults::activity::ClientActivity;
use crate::stores::client::StoreClient;
use crate::stores::client::raw_exchange::RawExchange;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// An outage rarely lasts longer than this many slow failovers.
const FAILOVERS_PER_OUTAGE: u64 = 3;

/// A node gets this many operation timeouts to respond after the heal. TCP may need one to reconnect.
const TIMEOUTS_AFTER_HEAL: u32 = 2;

impl ClientPool {
    /// Returns the timeout of the requests that wait for a heal, if the plan has such requests.
    pub(in crate::run) fn late_timeout(&self) -> Option<Duration> {
        let outage = Duration::from_millis(
            StorePace::from_plan(&self.plan).patience_ms * FAILOVERS_PER_OUTAGE,
        );
        self.plan
            .aimed_requests
            .contains(&AimedRequest::Late)
            .then(|| outage + self.operation_timeout() * TIMEOUTS_AFTER_HEAL)
    }
}

/// A client that uses a long timeout only for as long as a fault can explain the silence of its node.
pub(super) struct PatientClient {
    pub(super) inner: Box<dyn StoreClient>,
    pub(super) activity: Arc<ClientActivity>,
    pub(super) operation_timeout: Duration,
    pub(super) stop: watch::Receiver<bool>,
}

impl StoreClient for PatientClient {
    fn prepare<'a>(
        &'a mut self,
        request: &'a StoreRequest,
        stamp: IdempotencyKey,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        let (limit, began) = (deadline.min(self.operation_timeout), Instant::now());
        Box::pin(async move {
            // A fault uses up the spare client programs just when this request needs one.
            let prepared = loop {
                match timeout(limit, self.inner.prepare(request, stamp, limit)).await {
                    Ok(Err(error))
                        if is_shortage(&error)
                            && began.elapsed() + limit < deadline
                            && !is_stopped(&self.stop)
                            && self.activity.cues.is_stranded(self.inner.node()) => {}
                    prepared => break prepared,
                }
            };
            let message = || format!("no connection within {} ms", limit.as_millis());
            prepared.unwrap_or_else(|_| Err(OperationError::new("unreachable", message())))
        })
    }

    fn perform<'a>(
        &'a mut self,
        request: &'a StoreRequest,
        deadline: Duration,
    ) -> BoxFuture<'a, RequestResult> {
        let PatientClient { inner, activity, operation_timeout, stop } = self;
        let node = inner.node().to_owned();
        let patience = async move {
            let mut since = Instant::now();
            while since.elapsed()
                < *operation_timeout * if is_stopped(stop) { 1 } else { TIMEOUTS_AFTER_HEAL }
            {
                sleep(POLL_INTERVAL).await;
                if activity.cues.is_stranded(&node) && !is_stopped(stop) {
                    since = Instant::now();
                }
            }
            (
                ClientOutcome::Unknown(OperationError::new(
                    "timeout",
                    "no reply within an extended timeout",
                )),
                Vec::new(),
            )
        };
        Box::pin(async move {
            tokio::select! {
                result = inner.perform(request, deadline) => result,
                timed_out = patience => timed_out,
            }
        })
    }

    fn node(&self) -> &str {
        self.inner.node()
    }

    fn program_serial(&self) -> Option<u64> {
        self.inner.program_serial()
    }

    fn abandon(&mut self) {
        self.inner.abandon();
    }

    fn take_exchange(&mut self) -> RawExchange {
        self.inner.take_exchange()
    }
}
