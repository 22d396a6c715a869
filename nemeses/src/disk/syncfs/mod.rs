//! Intercepts `sync` and `syncfs` with seccomp, because Linux forwards them to a FUSE file system
//! only if it is virtiofs (`fuse_sync_fs` in `fs/fuse/inode.c`). Otherwise a store that relies on
//! them would lose data in a power cut that a real disk keeps.
//!
//! ```text
//!  node: sync() ─► seccomp holds the call ─► the disk's server ─► "write back" ─► a thread of the node's init
//!            ◄── the answer ── everything is durable ◄─────────────────── done ──┘
//! ```
//!
//! Changes to memory-mapped files are still in the kernel's page cache. The node's init writes them
//! back, because a server that blocks on its own mount could not be killed.

mod handler;
mod intercept;
mod paths;

pub use handler::SyncInterceptionFds;
pub use intercept::spawn_write_back_thread;
pub(crate) use intercept::sync_rules;
