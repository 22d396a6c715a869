//! Checks histories of database operations for linearizability, transactional isolation and other
//! consistency models. A check returns a verdict, and a small counterexample (the *witness*) for
//! each violation.
//!
//! # Check a history
//!
//! [`formats::read`] detects the file format, such as Jepsen's EDN or Squall's JSON lines.
//! [`check::check_history`] infers the model from the operations, and runs every checker that
//! applies. In this history, a read misses a write that had already completed:
//!
//! ```
//! use squall_checker::check::{NodeTraceAvailability, check_history};
//! use squall_checker::formats::{self, ReadOptions};
//! use squall_checker::verdict::Verdict;
//!
//! let file = "{:process 0, :type :invoke, :f :write, :value 1}
//!             {:process 0, :type :ok,     :f :write, :value 1}
//!             {:process 1, :type :invoke, :f :read,  :value nil}
//!             {:process 1, :type :ok,     :f :read,  :value nil}";
//! let history = formats::read(file.as_bytes(), &ReadOptions::default())?.history;
//!
//! let result = check_history(&history, NodeTraceAvailability::Missing);
//! assert_eq!(result.verdict, Verdict::Invalid);
//! println!("{}", result.witness.expect("the violation has a witness").text());
//! # Ok::<(), squall_checker::history::error::HistoryReadError>(())
//! ```
//!
//! Only [`Verdict::Valid`](verdict::Verdict::Valid) is a pass: a check can also be inconclusive,
//! for example if its search budget runs out. To choose the model or the budget, call
//! [`check::check_history_with`].
//!
//! # Write a model
//!
//! A [`Model`](model::Model) is the sequential specification of an object. It converts each
//! recorded call to its own operation type, and says whether that operation is legal in a given
//! state. This model describes a register that keeps the largest value written to it:
//!
//! ```
//! use squall_checker::history::History;
//! use squall_checker::linearizability::general::{Options, check_custom_model};
//! use squall_checker::model::{Model, ModelCall, UnsupportedOperation};
//! use squall_checker::verdict::Verdict;
//!
//! struct MaxRegister;
//!
//! #[derive(Clone, PartialEq, Eq, Hash)]
//! enum Op {
//!     Write(i64),
//!     Read(i64),
//! }
//!
//! impl Model for MaxRegister {
//!     type Op = Op;
//!     type State = i64;
//!
//!     fn name(&self) -> &'static str {
//!         "max-register"
//!     }
//!
//!     fn read(&self, call: &ModelCall<'_>) -> Result<Option<Op>, UnsupportedOperation> {
//!         let op = match (call.f, &call.seen) {
//!             ("write", _) => call.argument.integer().map(Op::Write),
//!             ("read", Some(result)) => result.integer().map(Op::Read),
//!             // A read without a response neither changes nor observes the register.
//!             ("read", None) => return Ok(None),
//!             _ => None,
//!         };
//!         op.map(Some).ok_or(UnsupportedOperation)
//!     }
//!
//!     fn initial(&self) -> i64 {
//!         0
//!     }
//!
//!     fn step(&self, state: &i64, op: &Op) -> Option<i64> {
//!         match *op {
//!             Op::Write(value) => Some(value.max(*state)),
//!             Op::Read(value) => (value == *state).then_some(*state),
//!         }
//!     }
//! }
//!
//! // A plain register would allow this history, but a max-register must still return 5.
//! let file = r#"{"time":1,"type":"invoke","process":0,"f":"write","value":5}
//!               {"time":2,"type":"ok","process":0,"f":"write","value":5}
//!               {"time":3,"type":"invoke","process":0,"f":"write","value":3}
//!               {"time":4,"type":"ok","process":0,"f":"write","value":3}
//!               {"time":5,"type":"invoke","process":0,"f":"read"}
//!               {"time":6,"type":"ok","process":0,"f":"read","value":3}"#;
//! let history = History::read(file.as_bytes())?;
//!
//! // There is one result for each key.
//! let results = check_custom_model(&history, &MaxRegister, &Options::default());
//! assert_eq!(results[0].answer.verdict(), Verdict::Invalid);
//! # Ok::<(), squall_checker::history::error::HistoryReadError>(())
//! ```
//!
//! # Stability
//!
//! Only the items on this page, and the types in their signatures, keep working from one release to
//! the next. Everything else is public for the `squall` program, and may change in any release.
//!
//! # Determinism
//!
//! The crate uses no clock, file system, network or randomness, so the same history gives the same
//! result on every machine. Everything that decides a verdict must be in the history, and a saved
//! file is therefore checked exactly like a live run.
#![forbid(unsafe_code)]

pub mod check;
mod feeds;
pub mod files;
mod finding;
pub mod invariants;
pub mod linearizability;
pub mod model;
pub mod note;
pub mod online;
pub mod siblings;
pub mod staleness;
pub mod stored;
pub mod trace;
pub mod transactions;
pub mod verdict;

pub use squall_history as history;
use squall_history::scanner;
pub use squall_history::{escape, parallel, seconds, sorting};
pub use squall_import as formats;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct ReadmeExample;
