//! Drives one client: takes a request from the generator, prepares it, records the invocation,
//! performs it and records the completion. The [`client`](crate::client) module decides how to
//! react to each outcome.

use std::sync::Arc;
use std::time::Duration;

use squall_workloads::{Ended, ErrorNote, Outcome, Request, Requests, Retry, StoreClient, Turn};
use tokio::sync::watch;
use tokio::time::timeout;

pub use crate::client::{BackOff, ClientReport, Seat, settle};
use crate::client::{Course, Next};
use crate::run::record::{RecorderGone, RecorderHandle};

/// An operation is not retried once this many operation timeouts have passed.
const PATIENCE_DEADLINES: u64 = 3;

/// Settings shared by all clients of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Timeout for preparing an operation, and separately for performing it.
    pub operation_timeout: Duration,
    /// Seed for the random back-off delays.
    pub seed: u64,
    /// The retry policy for operations that did not succeed.
    pub retry: Retry,
}

/// Executes one client's operations and records them in the history.
pub struct Driver {
    client: Box<dyn StoreClient>,
    history: RecorderHandle,
    operation_timeout: Duration,
    course: Course,
    /// Name of the node last contacted, shared by the history lines that mention it.
    node: Arc<str>,
}

impl Driver {
    /// Creates a driver that records the operations of `client` in `history`.
    pub fn new(
        client: Box<dyn StoreClient>,
        history: RecorderHandle,
        seat: Seat,
        settings: Settings,
    ) -> Driver {
        let node = Arc::from(client.node());
        let patience_ns = patience_ns(settings.operation_timeout);
        let course = Course::new(seat, settings.retry, patience_ns, settings.seed);
        Driver { client, history, operation_timeout: settings.operation_timeout, course, node }
    }

    /// Performs and records one operation. Each attempt takes at most two operation timeouts.
    ///
    /// # Errors
    /// If the recorder has stopped, in which case the operation was not sent.
    pub async fn attempt(&mut self, request: &Request) -> Result<Outcome, RecorderGone> {
        let prepared = self.prepare(request).await;
        self.carry_out(request, prepared).await
    }

    /// Returns the client's counters so far.
    pub fn report(&self) -> &ClientReport {
        self.course.report()
    }

    /// Starts a new operation and prepares its first attempt.
    async fn prepare(&mut self, request: &Request) -> Result<(), ErrorNote> {
        self.course.begin();
        self.prepare_attempt(request).await
    }

    async fn prepare_attempt(&mut self, request: &Request) -> Result<(), ErrorNote> {
        let (limit, stamp) = (self.operation_timeout, self.course.stamp());
        let prepared = timeout(limit, self.client.prepare(request, stamp, limit)).await;
        let prepared = prepared.unwrap_or_else(|_| {
            Err(ErrorNote::new(
                "unreachable",
                format!("no connection within {} ms", limit.as_millis()),
            ))
        });
        if prepared.is_err() {
            self.client.abandon();
        }
        if self.client.node() != &*self.node {
            self.node = Arc::from(self.client.node());
        }
        prepared
    }

    async fn carry_out(
        &mut self,
        request: &Request,
        mut prepared: Result<(), ErrorNote>,
    ) -> Result<Outcome, RecorderGone> {
        let history = self.history.clone();
        let mut open = history.reserve().await?.invoke(self.course.process(), request, &self.node);
        let first_ns = open.invoked_ns();
        loop {
            let was_prepared = prepared.is_ok();
            let ((outcome, seen), returned_ns) = self.perform(request, prepared).await;
            let elapsed_ns = returned_ns.saturating_sub(first_ns);
            match self.course.after(request, outcome, was_prepared, elapsed_ns) {
                Next::End { recorded, outcome } => {
                    open.complete_seen(returned_ns, recorded, seen);
                    return Ok(outcome);
                }
                Next::Again { pause_ns, recorded: None } => {
                    tokio::time::sleep(Duration::from_nanos(pause_ns)).await;
                    prepared = self.prepare_attempt(request).await;
                }
                Next::Again { pause_ns, recorded: Some(recorded) } => {
                    open.complete(returned_ns, recorded);
                    tokio::time::sleep(Duration::from_nanos(pause_ns)).await;
                    prepared = self.prepare_attempt(request).await;
                    let slot = history.reserve().await?;
                    open = slot.invoke(self.course.process(), request, &self.node);
                }
            }
        }
    }

    /// Performs one attempt. Returns its outcome with any values read, and the completion time.
    async fn perform(
        &mut self,
        request: &Request,
        prepared: Result<(), ErrorNote>,
    ) -> (Ended, u64) {
        let limit = self.operation_timeout;
        let outcome = match prepared {
            Ok(()) => timeout(limit, self.client.perform(request, limit)).await,
            Err(note) => Ok((Outcome::Failed(note), Vec::new())),
        };
        let returned_ns = self.history.clock().now_ns();
        let (outcome, seen) = outcome.unwrap_or_else(|_| {
            let message = format!("no reply within {} ms", limit.as_millis());
            (Outcome::Unknown(ErrorNote::new("timeout", message)), Vec::new())
        });
        if matches!(outcome, Outcome::Unknown(_)) {
            self.client.abandon();
        }
        ((outcome, seen), returned_ns)
    }
}

/// Returns how long an operation is retried: long enough to give up on a dead node and find its
/// successor.
pub(crate) fn patience_ns(operation_timeout: Duration) -> u64 {
    u64::try_from(operation_timeout.as_nanos())
        .unwrap_or(u64::MAX)
        .saturating_mul(PATIENCE_DEADLINES)
}

/// Drives one client until its requests run out, `stop` turns true or is closed, or the recorder
/// stops. An operation in flight runs until its timeout; any other wait ends at once.
///
/// Request times are relative to `load_began_ns` on the run's clock.
pub async fn drive(
    mut driver: Driver,
    mut requests: Box<dyn Requests>,
    load_began_ns: u64,
    mut stop: watch::Receiver<bool>,
) -> ClientReport {
    let mut last = None;
    while !is_stopped(&stop) {
        let now_ns = driver.history.clock().now_ns().saturating_sub(load_began_ns);
        let pause = match requests.next(now_ns, last.take().as_ref()) {
            Turn::Done => break,
            Turn::WaitUntil(due_ns) => Some(Duration::from_nanos(due_ns.saturating_sub(now_ns))),
            Turn::Ask(request) => {
                let prepared = tokio::select! {
                    biased;
                    prepared = driver.prepare(&request) => prepared,
                    () = stopped(&mut stop) => break,
                };
                match driver.carry_out(&request, prepared).await {
                    Ok(outcome) => last = Some(outcome),
                    Err(RecorderGone) => break,
                }
                driver.course.pause()
            }
        };
        if let Some(pause) = pause {
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = stopped(&mut stop) => break,
            }
        }
    }
    driver.client.abandon();
    driver.course.report().clone()
}

/// Returns whether the load must stop. A dropped sender counts, as it could never signal a stop.
fn is_stopped(stop: &watch::Receiver<bool>) -> bool {
    *stop.borrow() || stop.has_changed().is_err()
}

async fn stopped(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}

#[cfg(test)]
mod tests;
