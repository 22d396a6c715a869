//! The judge: history in, verdict and witness out.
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
//! Main decision: the crate is pure. It takes bytes and slices, returns values, and knows neither
//! clock, file system, network nor chance, so the same history gives the same bytes on every
//! machine. The decision not taken was to judge inside the harness, where the state of the run
//! (processes, pipes, timers) is at hand: whatever decides a verdict must stand in the history
//! instead, so that a saved file and a live run are judged alike.
#![forbid(unsafe_code)]

pub mod escape;
mod feeds;
mod finding;
pub mod formats;
pub mod history;
pub mod invariants;
pub mod judge;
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
