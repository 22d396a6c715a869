//! The quorum store: multi-writer registers after Attiya, Bar-Noy and Dolev (JACM 1995) and Lynch
//! and Shvartsman (1997). It has Dynamo's parameters (N, R, W), so that a user can make the store
//! incorrect and watch the checkers detect it.
//!
//! - **Put**: reads versions from a majority of the key's N home replicas, assigns a higher
//!   version, sends the value to all N, and waits for W durable acknowledgements.
//! - **Delete**: puts a tombstone. The `reaper` module decides when a tombstone can be purged.
//! - **Get**: queries all N replicas and takes the newest of the first R replies. It writes that
//!   value back to W replicas before returning, unless so many replies had it that no later
//!   operation can miss it ([`QuorumConfig::min_replicas_to_skip_write_back`]). Digest reads fetch
//!   the value from only one replica.
//! - **Maintenance**: a coordinator later resends writes that a home replica did not acknowledge
//!   (`hints`), and home replicas compare their data (`anti_entropy`). Neither counts towards W or
//!   R.
//!
//! The store is linearizable if R + W > N, W + majority > N, gets write back, and versions come
//! from a quorum (or from synchronised clocks). With version vectors a key can hold several values,
//! and every later get returns each acknowledged value or one that supersedes it.
//!
//! By design, there are no sloppy quorums and no membership changes. A put is never retried under a
//! new version, which would write the value twice, and a replica never exposes data that is not yet
//! durable.

mod anti_entropy;
mod cell;
mod config;
mod coordinator;
mod core;
mod get;
mod hints;
mod hybrid_clock;
mod log;
mod message;
mod outgoing;
mod pushes;
mod put;
mod reaper;
mod record;
mod replica;
mod version_source;
mod work;

pub use config::{MaintenanceConfig, QuorumConfig, TombstonePolicy, VersioningScheme};
pub use core::QuorumCore;
pub use message::{OpId, QuorumMessage};
