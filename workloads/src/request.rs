//! What a client asks a store for, whatever kind of object it is about; the stream that says what is
//! next, and the interface through which all of it is asked.
//!
//! [`Client`](crate::Client) and [`TransactionClient`](crate::TransactionClient) are narrower: they
//! are for programs that drive one kind of client themselves.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::client::{BoxFuture, ErrorNote, Function, Operation, Outcome, Seen, Stamp};
use crate::generator::{Generator, Step};
use crate::transaction::Transaction;
use crate::transactions::{TransactionStep, TransactionStream};

/// One request. Cloning it copies no text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// An operation on one object.
    Operation(Operation),
    /// Steps that happen together.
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
    /// Whether the store is the same afterwards, whatever the outcome was.
    pub fn changes_nothing(&self) -> bool {
        match self {
            Request::Operation(operation) => operation.f.changes_nothing(),
            Request::Transaction(transaction) => transaction.changes_nothing(),
        }
    }

    /// A key that it acts on, if there is one.
    pub fn key(&self) -> Option<&Arc<str>> {
        match self {
            Request::Operation(operation) => Some(&operation.key),
            Request::Transaction(transaction) => transaction.micros().first().map(|it| it.key()),
        }
    }

    /// The keys that it changes.
    pub fn written(&self) -> impl Iterator<Item = &Arc<str>> {
        let (operation, transaction) = match self {
            Request::Operation(operation) => (Some(operation), None),
            Request::Transaction(transaction) => (None, Some(transaction)),
        };
        let one = operation.filter(|it| !it.f.changes_nothing()).map(|it| &it.key);
        one.into_iter().chain(transaction.into_iter().flat_map(Transaction::written))
    }

    /// The same request for objects whose names begin with `prefix`.
    pub fn prefixed(&self, prefix: &str) -> Request {
        match self {
            Request::Operation(operation) => Request::Operation(Operation {
                key: format!("{prefix}{}", operation.key).into(),
                ..operation.clone()
            }),
            Request::Transaction(transaction) => Request::Transaction(transaction.prefixed(prefix)),
        }
    }

    /// Whether each attempt is an operation of its own in the history, if the store cannot know a
    /// retry again.
    pub fn has_attempts_apart(&self) -> bool {
        match self {
            Request::Operation(operation) => matches!(operation.f, Function::Write | Function::Cas),
            Request::Transaction(_) => true,
        }
    }

    /// The operation on one object.
    ///
    /// # Errors
    /// For a transaction, as a store without any refuses it.
    pub fn operation(&self) -> Result<&Operation, ErrorNote> {
        match self {
            Request::Operation(operation) => Ok(operation),
            Request::Transaction(_) => {
                Err(ErrorNote::new("unsupported", "the store does not support transactions"))
            }
        }
    }
}

/// How a request ended, and what each step of a transaction saw.
pub type Ended = (Outcome, Vec<Seen>);

/// A connection that issues requests one at a time.
///
/// A request is asked for in two steps, because only the second may be in the recorded interval:
/// connecting and encoding would widen it, and a wider interval hides violations. Nothing is ever sent
/// twice: a write sent again writes its value twice. A caller that wants a request tried again asks
/// again, with the same [`Stamp`] if the store is to know it again.
///
/// Dropping a returned future abandons the request; the runner then calls [`StoreClient::abandon`].
pub trait StoreClient: Send {
    /// Connects if need be and encodes the request, within `deadline`.
    ///
    /// # Errors
    /// Definite: nothing was sent.
    fn prepare<'a>(
        &'a mut self,
        request: &'a Request,
        stamp: Stamp,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<(), ErrorNote>>;

    /// Hands the prepared request to the socket and awaits its reply. The runner reads the clock
    /// right before and right after.
    ///
    /// `Failed` is only for what certainly did not happen. A write of which one byte may have left
    /// is `Unknown` until its reply says otherwise. A read may be left `Unknown`, too: the runner
    /// knows that it changed nothing.
    fn perform<'a>(&'a mut self, request: &'a Request, deadline: Duration) -> BoxFuture<'a, Ended>;

    /// The node it talks to now; asked between `prepare` and `perform`.
    fn node(&self) -> &str;

    /// Drops the connection: after every unknown outcome, after every timeout, and when a dropped
    /// future left it half-way. A late reply must never be taken for the next request's.
    fn abandon(&mut self);
}

/// What a client does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Turn {
    /// It asks the store.
    Ask(Request),
    /// It waits until this time, in nanoseconds since the load began.
    WaitUntil(u64),
    /// It has nothing left to do.
    Done,
}

/// One client's stream of requests.
pub trait Requests: Send {
    /// What the client does next. `now_ns` is the time since the load began; `last` is the outcome
    /// of the request that the previous turn asked for, `None` after a wait and in the beginning.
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
