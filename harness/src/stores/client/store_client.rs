//! The interface of every client of a store.

use std::time::Duration;

use squall_workloads::{BoxFuture, IdempotencyKey, OperationError, RequestResult, StoreRequest};

use super::raw_exchange::RawExchange;

/// A connection that issues requests one at a time.
///
/// A request has two phases, and only `perform` is timed in the history: connecting and encoding
/// would widen the interval, which hides violations. A client never resends a request on its own,
/// because a resent write takes effect twice. To retry, the caller repeats both phases, with the
/// same [`IdempotencyKey`] if the store should deduplicate.
///
/// Dropping a returned future abandons the request; the runner then calls [`StoreClient::abandon`].
pub trait StoreClient: Send {
    /// Connects if necessary and encodes the request, within `deadline`.
    ///
    /// # Errors
    /// An error is a definite failure: nothing was sent.
    fn prepare<'a>(
        &'a mut self,
        request: &'a StoreRequest,
        stamp: IdempotencyKey,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<(), OperationError>>;

    /// Sends the prepared request and awaits its reply. The runner reads the clock immediately
    /// before and after.
    ///
    /// Return `Failed` only if the request certainly had no effect. Once any byte of a write may
    /// have been sent, the write is `Unknown` until a reply says otherwise. A read may be `Unknown`
    /// too: the runner knows that it changed nothing.
    fn perform<'a>(
        &'a mut self,
        request: &'a StoreRequest,
        deadline: Duration,
    ) -> BoxFuture<'a, RequestResult>;

    /// Returns the name of the connected node. Called between `prepare` and `perform`.
    fn node(&self) -> &str;

    /// Drops the connection, so that a late reply cannot be mistaken for the next request's. Called
    /// after an unknown outcome, a timeout or a dropped future.
    fn abandon(&mut self);

    /// Identifies the running copy of a client program, which keeps its own sessions for as long as
    /// it lives. Called between `prepare` and `perform`.
    fn program_serial(&self) -> Option<u64> {
        None
    }

    /// Removes and returns the text of the last request and its response, as far as the client has
    /// them. Called after `perform`. A client that wraps another must pass this call on.
    fn take_exchange(&mut self) -> RawExchange {
        RawExchange::default()
    }
}
