//! Unifies single operations and transactions as requests, with one generator trait and one client
//! trait for both.
//!
//! [`Client`](crate::Client) and [`TransactionClient`](crate::TransactionClient) are narrower
//! traits, for programs that drive only one kind of client.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::client::{BoxFuture, ErrorNote, Function, Operation, Outcome, Seen, Stamp};
use crate::generator::{Generator, Step};
use crate::transaction::Transaction;
use crate::transactions::{TransactionStep, TransactionStream};

/// A single operation or a transaction. Cloning is cheap, because the keys are shared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// An operation on one object.
    Operation(Operation),
    /// Micro-operations that execute atomically.
    Transaction(Transaction),
}

impl From<Operation> for Request {
    fn from(operation: Operation) -> Request {
        Request::Operation(operation)
    }
}

impl From<Transaction> for Request {
    fn from(transaction: Transaction) -> Request {
        Request::Transaction(transaction)
    }
}

impl From<&Operation> for Request {
    fn from(operation: &Operation) -> Request {
        Request::Operation(operation.clone())
    }
}

impl From<&Request> for Request {
    fn from(request: &Request) -> Request {
        request.clone()
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Request::Operation(operation) => operation.fmt(f),
            Request::Transaction(transaction) => transaction.fmt(f),
        }
    }
}

impl Request {
    /// Returns whether the request leaves the store unchanged, whatever its outcome.
    pub fn changes_nothing(&self) -> bool {
        match self {
            Request::Operation(operation) => operation.f.changes_nothing(),
            Request::Transaction(transaction) => transaction.changes_nothing(),
        }
    }

    /// Returns the request's first key, or `None` for an empty transaction.
    pub fn key(&self) -> Option<&Arc<str>> {
        match self {
            Request::Operation(operation) => Some(&operation.key),
            Request::Transaction(transaction) => transaction.micros().first().map(|it| it.key()),
        }
    }

    /// Iterates over the keys that the request writes.
    pub fn written(&self) -> impl Iterator<Item = &Arc<str>> {
        let (operation, transaction) = match self {
            Request::Operation(operation) => (Some(operation), None),
            Request::Transaction(transaction) => (None, Some(transaction)),
        };
        let one = operation.filter(|it| !it.f.changes_nothing()).map(|it| &it.key);
        one.into_iter().chain(transaction.into_iter().flat_map(Transaction::written))
    }

    /// Returns a copy of the request with `prefix` prepended to every key.
    pub fn prefixed(&self, prefix: &str) -> Request {
        match self {
            Request::Operation(operation) => Request::Operation(Operation {
                key: format!("{prefix}{}", operation.key).into(),
                ..operation.clone()
            }),
            Request::Transaction(transaction) => Request::Transaction(transaction.prefixed(prefix)),
        }
    }

    /// Returns whether the history records each attempt as a separate operation when the store
    /// cannot deduplicate retries.
    pub fn has_attempts_apart(&self) -> bool {
        match self {
            Request::Operation(operation) => matches!(operation.f, Function::Write | Function::Cas),
            Request::Transaction(_) => true,
        }
    }

    /// Returns the request as a single operation.
    ///
    /// # Errors
    /// Returns an `unsupported` error for a transaction, as a store without transactions would.
    pub fn operation(&self) -> Result<&Operation, ErrorNote> {
        match self {
            Request::Operation(operation) => Ok(operation),
            Request::Transaction(_) => {
                Err(ErrorNote::new("unsupported", "the store does not support transactions"))
            }
        }
    }
}

/// The outcome of a request and, for a transaction, the value that each micro-operation observed.
pub type Ended = (Outcome, Vec<Seen>);

/// A connection that issues requests one at a time.
///
/// A request has two phases, and only `perform` is timed in the history: connecting and encoding
/// would widen the interval, which hides violations. A client never resends a request on its own,
/// because a resent write takes effect twice. To retry, the caller repeats both phases, with the
/// same [`Stamp`] if the store should deduplicate.
///
/// Dropping a returned future abandons the request; the runner then calls [`StoreClient::abandon`].
pub trait StoreClient: Send {
    /// Connects if necessary and encodes the request, within `deadline`.
    ///
    /// # Errors
    /// An error is a definite failure: nothing was sent.
    fn prepare<'a>(
        &'a mut self,
        request: &'a Request,
        stamp: Stamp,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<(), ErrorNote>>;

    /// Sends the prepared request and awaits its reply. The runner reads the clock immediately
    /// before and after.
    ///
    /// Return `Failed` only if the request certainly had no effect. Once any byte of a write may
    /// have been sent, the write is `Unknown` until a reply says otherwise. A read may be `Unknown`
    /// too: the runner knows that it changed nothing.
    fn perform<'a>(&'a mut self, request: &'a Request, deadline: Duration) -> BoxFuture<'a, Ended>;

    /// Returns the name of the connected node. Called between `prepare` and `perform`.
    fn node(&self) -> &str;

    /// Drops the connection, so that a late reply cannot be mistaken for the next request's. Called
    /// after an unknown outcome, a timeout or a dropped future.
    fn abandon(&mut self);
}

/// The next action that a request generator gives its client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Turn {
    /// Send this request.
    Ask(Request),
    /// Wait until this time, in ns since the workload started.
    WaitUntil(u64),
    /// The client has no more requests.
    Done,
}

/// One client's stream of requests.
pub trait Requests: Send {
    /// Returns the client's next step. `now_ns` is the time since the workload started. `last` is
    /// the outcome of the previous step's request, or `None` at the start and after a wait.
    fn next(&mut self, now_ns: u64, last: Option<&Outcome>) -> Turn;
}

impl Requests for Box<dyn Generator> {
    fn next(&mut self, now_ns: u64, last: Option<&Outcome>) -> Turn {
        match (**self).next(now_ns, last) {
            Step::Invoke(operation) => Turn::Ask(operation.into()),
            Step::WaitUntil(due_ns) => Turn::WaitUntil(due_ns),
            Step::Done => Turn::Done,
        }
    }
}

impl Requests for TransactionStream {
    fn next(&mut self, now_ns: u64, last: Option<&Outcome>) -> Turn {
        last.into_iter().for_each(|last| self.learn(last));
        match TransactionStream::next(self, now_ns) {
            TransactionStep::Invoke(transaction) => Turn::Ask(transaction.into()),
            TransactionStep::WaitUntil(due_ns) => Turn::WaitUntil(due_ns),
        }
    }
}
