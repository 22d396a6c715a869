//! Simulates a whole cluster of cores deterministically, in one thread and in virtual time.
//!
//! A [`SimCluster`] replaces the [`driver`](crate::driver) and the kernel. It provides the
//! guarantees listed in [`core`](crate::core) **and nothing more**. Messages are lost, duplicated,
//! delayed and reordered. Links are cut in one or both directions. An fsync takes time, and a crash
//! keeps an arbitrary part of the unsynced data. A paused node resumes with late timers and a full
//! inbox. Wall clocks are skewed. The write-ahead log is the real one ([`wal`](crate::wal)): it is
//! encoded, torn and replayed through [`StoreCore::load`](crate::core::StoreCore::load).
//!
//! The caller shares the simulator's event queue. It sets timers and receives replies, timers and
//! node exits, one [`SimNotification`] at a time, in virtual-time order. Clients and faults
//! therefore live in the caller, and the simulator knows nothing of operations, histories or
//! schedules. Simulating sockets and disks below the real driver would test the driver too, but the
//! async runtime would decide the task order and a run would cost a hundred times as much.
//!
//! | Module | Purpose |
//! |---|---|
//! | `cluster` | The public interface and the event loop |
//! | `environment` | Delay, loss and clock skew parameters |
//! | `network` | Message delivery |
//! | `disk` | Crash behaviour of storage |
//! | `process` | One incarnation of a node: core, log and clocks |
//! | `panics` | Capture of panics in cores |
//! | `trace` | In-memory traces, printed on demand |
//! | `queue`, `rng`, `digest` | The event queue, named random streams and the hash of a run |
//!
//! The simulator uses no real clock, no threads and no randomness other than the seed.

mod cluster;
mod digest;
mod disk;
mod environment;
mod network;
mod panics;
mod process;
mod queue;
mod rng;
#[cfg(test)]
mod tests;
mod trace;

pub use cluster::{SimCluster, SimCounters, SimNotification, SimulatedCore};
pub use digest::RunDigest;
pub use environment::{DelayDistribution, SimEnvironment};
pub use rng::SimRng;
pub use trace::{SimTraceEntry, SimTraceLog};
