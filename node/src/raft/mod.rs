//! The Raft store: a key-value state machine on one replicated log (Ongaro and Ousterhout 2014;
//! Ongaro's dissertation, 2014).
//!
//! | file | responsibility |
//! |---|---|
//! | `terms.rs` | handling a message's term before its content |
//! | `election.rs` | pre-vote, votes, the up-to-date check, leader stickiness |
//! | `leader.rs` | replication, commitment, stepping down |
//! | `follower.rs` | appending and truncating entries, fast log backtracking |
//! | `disk.rs` | persistence, and actions that wait for it |
//! | `apply.rs` | applying committed entries and replying |
//! | `clients.rs` | requests, their limits and deadlines, replies on stepping down |
//! | `reads.rs`, `forward.rs` | read-index, lease and local reads; follower reads |
//! | `change.rs`, `membership.rs` | joint-consensus membership changes, learners first |
//! | `transfer.rs` | leadership transfer |
//! | `snapshot.rs` | taking, sending and installing snapshots |
//! | `identity.rs` | preventing a member that lost its data from rejoining under its old ID |
//! | `machine.rs`, `session.rs` | the key-value state machine and exactly-once retries |
//! | `transaction.rs` | atomic multi-key transactions; `non_atomic.rs` has their planted bugs |
//! | `log.rs`, `entry.rs`, `record.rs`, `message.rs`, `hash.rs`, `config.rs`, `describe.rs` | data types and their trace events |
//!
//! The core is deterministic: it reads no clock, takes all randomness from its seed, uses no
//! unordered maps, and waits only for events.

mod apply;
mod change;
mod clients;
mod config;
mod core;
mod describe;
mod disk;
mod election;
mod entry;
mod follower;
mod forward;
mod hash;
mod identity;
mod leader;
mod log;
mod machine;
mod membership;
mod message;
mod non_atomic;
mod reads;
mod record;
mod session;
mod snapshot;
mod terms;
mod transaction;
mod transfer;

pub use config::{RaftConfig, RaftReadMode};
pub use core::RaftCore;
pub use message::RaftMessage;
