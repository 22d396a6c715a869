//! Defines Squall's workloads: operation generators, final reads and the model for each workload.
//!
//! ```
//! use squall_workloads::{Options, Workload, WorkloadKind};
//!
//! let options = || Options { seed: 7, ..Options::default() };
//! let workload = Workload::new(WorkloadKind::Register, options())?;
//! // The hundredth operation of client 3 is the same in every run with this seed.
//! let again = Workload::new(WorkloadKind::Register, options())?;
//! assert_eq!(workload.operation(3, 100), again.operation(3, 100));
//! # Ok::<(), String>(())
//! ```
//!
//! A generator is a pure state machine. Given the time and the last outcome, it returns an
//! operation, a wait or the end, so the runner, tests and the simulator all drive it the same way.
//! An operation is a function of (seed, client, count) alone. Jepsen instead shares one generator
//! among whichever clients are free, so arrival order decides the operations and runs cannot be
//! repeated.
//!
//! The crate uses no sockets, processes, faults, clocks or async runtime.
#![forbid(unsafe_code)]

mod client;
mod generator;
mod options;
mod pace;
mod request;
mod retry;
mod rng;
mod rotation;
mod sql;
mod stream;
mod transaction;
mod transactions;
mod workload;

pub use client::{
    BoxFuture, ClientFunction, ClientOperation, ClientOutcome, ClientProblem, IdempotencyKey,
    MISMATCH, ObservedValue, OperationArgument, OperationError, PADDED_BYTES, PADDED_KEY,
};
pub use generator::{GeneratorStep, OperationGenerator, final_reads};
pub use options::Options;
pub use request::{RequestGenerator, RequestResult, RequestStep, StoreRequest};
pub use retry::{RetryDecision, RetryPolicy, RetryTracker};
pub use sql::{
    SqlAnswer, SqlColumn, SqlIndex, SqlPlanner, SqlPrimaryKey, SqlRow, SqlShape, SqlStatement,
    SqlStatementKind,
};
pub use transaction::{CONFLICT, ClientMicroOp, ClientTransaction, OVERDRAWN, TransactionPurpose};
pub use transactions::{TRANSACTION_WORKLOADS, TransactionWorkload, TransactionWorkloadKind};
pub use workload::{WORKLOADS, Workload, WorkloadInfo, WorkloadKind};
