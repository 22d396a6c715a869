//! Unifies single operations and transactions as requests, with one generator trait for both.

use std::fmt;
use std::sync::Arc;

use crate::client::{
    ClientFunction, ClientOperation, ClientOutcome, ObservedValue, OperationError,
};
use crate::generator::{GeneratorStep, OperationGenerator};
use crate::transaction::ClientTransaction;
use crate::transactions::{TransactionStep, TransactionStream};

/// A single operation or a transaction. Cloning is cheap, because the keys are shared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreRequest {
    /// An operation on one object.
    Operation(ClientOperation),
    /// Micro-operations that execute atomically.
    Transaction(ClientTransaction),
}

impl From<ClientOperation> for StoreRequest {
    fn from(operation: ClientOperation) -> StoreRequest {
        StoreRequest::Operation(operation)
    }
}

impl From<ClientTransaction> for StoreRequest {
    fn from(transaction: ClientTransaction) -> StoreRequest {
        StoreRequest::Transaction(transaction)
    }
}

impl From<&ClientOperation> for StoreRequest {
    fn from(operation: &ClientOperation) -> StoreRequest {
        StoreRequest::Operation(operation.clone())
    }
}

impl From<&StoreRequest> for StoreRequest {
    fn from(request: &StoreRequest) -> StoreRequest {
        request.clone()
    }
}

impl fmt::Display for StoreRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StoreRequest::Operation(operation) => operation.fmt(f),
            StoreRequest::Transaction(transaction) => transaction.fmt(f),
        }
    }
}

impl StoreRequest {
    /// Returns whether the request leaves the store unchanged, whatever its outcome.
    pub fn is_read_only(&self) -> bool {
        match self {
            StoreRequest::Operation(operation) => operation.f.is_read_only(),
            StoreRequest::Transaction(transaction) => transaction.is_read_only(),
        }
    }

    /// Returns the request's first key, or `None` for an empty transaction.
    pub fn key(&self) -> Option<&Arc<str>> {
        match self {
            StoreRequest::Operation(operation) => Some(&operation.key),
            StoreRequest::Transaction(transaction) => {
                transaction.micro_ops().first().map(|it| it.key())
            }
        }
    }

    /// Iterates over the keys that the request writes.
    pub fn written_keys(&self) -> impl Iterator<Item = &Arc<str>> {
        let (operation, transaction) = match self {
            StoreRequest::Operation(operation) => (Some(operation), None),
            StoreRequest::Transaction(transaction) => (None, Some(transaction)),
        };
        let operation_key = operation.filter(|it| !it.f.is_read_only()).map(|it| &it.key);
        operation_key
            .into_iter()
            .chain(transaction.into_iter().flat_map(ClientTransaction::written_keys))
    }

    /// Returns a copy of the request with `prefix` prepended to every key.
    pub fn prefixed(&self, prefix: &str) -> StoreRequest {
        match self {
            StoreRequest::Operation(operation) => StoreRequest::Operation(ClientOperation {
                key: format!("{prefix}{}", operation.key).into(),
                ..operation.clone()
            }),
            StoreRequest::Transaction(transaction) => {
                StoreRequest::Transaction(transaction.prefixed(prefix))
            }
        }
    }

    /// Returns whether each retry of this request appears in the history as an operation of its
    /// own. This matters only for stores that cannot deduplicate retries. It is true for writes,
    /// compare-and-sets and transactions.
    pub fn are_retries_recorded_separately(&self) -> bool {
        match self {
            StoreRequest::Operation(operation) => {
                matches!(operation.f, ClientFunction::Write | ClientFunction::Cas)
            }
            StoreRequest::Transaction(_) => true,
        }
    }

    /// Returns the request as a single operation.
    ///
    /// # Errors
    /// Returns an `unsupported` error for a transaction, as a store without transactions would.
    pub fn operation(&self) -> Result<&ClientOperation, OperationError> {
        match self {
            StoreRequest::Operation(operation) => Ok(operation),
            StoreRequest::Transaction(_) => {
                Err(OperationError::new("unsupported", "the store does not support transactions"))
            }
        }
    }
}

/// The outcome of a request and, for a transaction, the value that each micro-operation observed.
pub type RequestResult = (ClientOutcome, Vec<ObservedValue>);

/// The next action that a request generator gives its client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestStep {
    /// The client should send this request now.
    Ask(StoreRequest),
    /// Wait until this time, in ns since the workload started.
    WaitUntil(u64),
    /// The client has no more requests.
    Done,
}

/// One client's stream of requests.
pub trait RequestGenerator: Send {
    /// Returns the client's next step. `now_ns` is the time since the workload started. `last` is
    /// the outcome of the previous step's request, or `None` at the start and after a wait.
    fn next(&mut self, now_ns: u64, last: Option<&ClientOutcome>) -> RequestStep;
}

impl RequestGenerator for Box<dyn OperationGenerator> {
    fn next(&mut self, now_ns: u64, last: Option<&ClientOutcome>) -> RequestStep {
        match (**self).next(now_ns, last) {
            GeneratorStep::Invoke(operation) => RequestStep::Ask(operation.into()),
            GeneratorStep::WaitUntil(due_ns) => RequestStep::WaitUntil(due_ns),
            GeneratorStep::Done => RequestStep::Done,
        }
    }
}

impl RequestGenerator for TransactionStream {
    fn next(&mut self, now_ns: u64, last: Option<&ClientOutcome>) -> RequestStep {
        last.into_iter().for_each(|last| self.record_outcome(last));
        match TransactionStream::next(self, now_ns) {
            TransactionStep::Invoke(transaction) => RequestStep::Ask(transaction.into()),
            TransactionStep::WaitUntil(due_ns) => RequestStep::WaitUntil(due_ns),
        }
    }
}
