//! Defines Squall's workloads: operation generators, final reads, the model for each workload, and
//! the traits through which a client talks to a store.
//!
//! ```
//! use squall_workloads::{Kind, Options, Workload};
//!
//! let options = || Options { seed: 7, ..Options::default() };
//! let workload = Workload::new(Kind::Register, options()).expect("the defaults go together");
//! // The hundredth operation of client 3 is the same in every run with this seed.
//! let again = Workload::new(Kind::Register, options()).expect("the defaults go together");
//! assert_eq!(workload.operation(3, 100), again.operation(3, 100));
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

mod chance;
mod client;
mod generator;
mod options;
mod pace;
mod request;
mod retry;
mod rotation;
mod stream;
mod transaction;
mod transactions;
mod workload;

pub use client::{
    Argument, BoxFuture, Client, ErrorNote, Function, MISMATCH, Operation, Outcome, Seen, Stamp,
};
pub use generator::{FinalRead, Generator, Step, final_reads};
pub use options::Options;
pub use request::{Ended, Request, Requests, StoreClient, Turn};
pub use retry::{Attempts, Next, Retry};
pub use transaction::{
    CONFLICT, Micro, OVERDRAWN, Purpose, Transaction, TransactionClient, TransactionOutcome,
};
pub use transactions::{
    TRANSACTION_WORKLOADS, TransactionKind, TransactionStep, TransactionStream, Transactions,
};
pub use workload::{Kind, WORKLOADS, Workload, WorkloadInfo};
