//! A simulated disk for each node: a FUSE file system that can lose power and roll back to its
//! durable state.
//!
//! ```text
//!  node ─ kernel ─ /dev/fuse ─► serve ─► core ─► store (contents by inode, mirror of the tree)
//!                                │        ├─ names      the tree and its unsynced changes
//!      fault_state, gate ────────┘        └─ unsynced   each file's undo log
//! ```
//!
//! The design is an undo log. Operations are applied at once, and the data needed to undo them is
//! kept until a sync makes them durable. Reads therefore have no overhead, appends record only a
//! length, and a power cut undoes what is left according to the [`DurabilityRules`]. A write-back
//! cache (LazyFS, "When Amnesia Strikes", VLDB 2024) would make every read check two places, and
//! would hold all unsynced data in memory.
//!
//! Corruption (bit flips and misdirected writes) bypasses the undo log, so no power cut reverts it.
//!
//! The disk knows nothing about the programs that use it, and never syncs the backing file system,
//! because the host does not lose power. Timestamps and owners are not part of the crash state.

mod core;
mod delay;
mod dispatch;
mod fault_state;
mod hidden;
mod inode;
mod invalidate;
mod mount;
mod names;
pub mod probe;
mod replies;
mod requests;
mod rules;
mod serve;
mod store;
mod survival;
pub mod syncfs;
mod unsynced;
mod write;

#[cfg(test)]
mod tests;

pub use self::core::BitFlip;
pub use self::core::LostFile;
pub use self::core::PowerCutLoss;
pub use delay::FileAction;
pub use fault_state::{BitRot, DiskFaultState, DiskOperation, MisdirectedWritesFault, SyncFault};
pub use mount::{mount, open_device, unmount};
pub use rules::{DurabilityRules, PowerCut};
pub use serve::{FuseServerHandle, SimulatedDisk, WriteCaching};
