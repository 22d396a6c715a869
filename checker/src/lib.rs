//! Squall's checker: takes a history and returns a verdict, with a witness for each violation.
//!
//! ```
//! use squall_checker::history::History;
//! use squall_checker::judge::{Traces, judge};
//! use squall_checker::verdict::Verdict;
//!
//! let lines = r#"{"time":1,"type":"invoke","process":0,"f":"write","key":"x","value":1}
//! {"time":2,"type":"ok","process":0,"f":"write","key":"x","value":1}
//! {"time":3,"type":"invoke","process":1,"f":"read","key":"x","value":null}
//! {"time":4,"type":"ok","process":1,"f":"read","key":"x","value":null}"#;
//! let history = History::read(lines.as_bytes()).expect("the lines are a history");
//! assert_eq!(judge(&history, Traces::Missing).verdict, Verdict::Invalid);
//! ```
//!
//! The crate is pure: it uses no clock, file system, network or randomness, so the same history
//! gives the same output on every machine. It is separate from the harness so that it cannot use
//! the state of a run (processes, pipes, timers). Everything that decides a verdict must be in the
//! history, and a saved file is therefore checked exactly like a live run.
#![forbid(unsafe_code)]

pub mod check;
mod compat;
pub mod escape;
mod feeds;
mod finding;
pub mod formats;
pub mod history;
pub mod invariants;
pub mod linearizability;
pub mod model;
mod model_detection;
pub mod online;
pub mod parallel;
mod scanner;
pub mod seconds;
pub mod siblings;
pub mod sorting;
pub mod staleness;
pub mod trace;
pub mod transactions;
pub mod verdict;

// Names from earlier releases.
#[doc(hidden)]
pub use self::check as judge;
