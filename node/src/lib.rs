//! The built-in stores under test: a quorum store and a Raft store that run as real processes with
//! real sockets and disks.
//!
//! ```
//! use squall_node::members::MemberTable;
//! use squall_node::ring::HashRing;
//!
//! // A key's replicas depend only on the key and the members, so no lookup is needed.
//! let members = MemberTable::new(["n1", "n2", "n3", "n4", "n5"]).expect("five names");
//! let homes = HashRing::new(&members, 64).home_replicas("cart", 3);
//! assert_eq!(homes.len(), 3);
//! assert_eq!(homes, HashRing::new(&members, 64).home_replicas("cart", 3));
//! ```
//!
//! Each store is a sans-IO core ([`core::StoreCore`]): a pure state machine,
//! `step(now, event) -> effects`, without sockets, files, clocks or randomness. One [`driver`]
//! provides those for every core. The simulator drives the same cores, thousands in one thread, and
//! can repeat a run exactly. Async code that awaits replies and fsyncs would be easier to read, but
//! the scheduler would decide its order of events. No seed could reproduce that order, and the
//! trace's guarantee (an event is written before anything that depends on it) would have to be
//! proved at every await.
//!
//! | module | purpose |
//! |---|---|
//! | `cli` | the command line, shared with `squall node` |
//! | `bugs` | bugs from other stores, planted to test the harness |
//! | [`core`] | the core interface: events, effects and the driver's guarantees |
//! | [`quorum`] | the quorum store: puts, gets, replicas |
//! | [`raft`] | the Raft store: elections, log replication, snapshots, membership, sessions |
//! | [`driver`] | sockets, disk, clocks and randomness |
//! | [`sim`] | the simulator: network, disks, clocks and crashes for many cores in one thread |
//! | [`frame`], [`message`] | the wire protocol; `PROTOCOL.md` specifies it for other languages |
//! | [`wal`], [`incarnation`], [`disk`] | durable state |
//! | [`ring`], [`members`] | key placement, membership |
//! | [`trace`], [`lamport`], [`status`] | the event trace and status reports |
//!
//! This crate does not depend on the harness. The trace is its only concession to being tested.

#![forbid(unsafe_code)]

pub mod bugs;
pub mod cli;
pub mod core;
pub mod disk;
pub mod driver;
pub mod error;
pub mod frame;
pub mod incarnation;
pub mod lamport;
pub mod members;
pub mod message;
pub mod quorum;
pub mod raft;
pub mod ring;
pub mod sim;
pub mod status;
pub mod trace;
pub mod wal;

// The fixtures name this crate as the scripted tests do.
#[cfg(test)]
extern crate self as squall_node;
#[cfg(test)]
#[path = "../tests/fixtures/mod.rs"]
mod fixtures;
