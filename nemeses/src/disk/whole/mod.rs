//! `sync` and `syncfs`: a disk hears of neither, since Linux tells a FUSE file system of both only
//! if it is virtiofs (`fuse_sync_fs` in `fs/fuse/inode.c`). A store that relies on them would lose
//! data in a power failure which a real disk keeps.
//!
//! ```text
//!  node: sync() ─► seccomp holds the call ─► the disk's server ─► "write back" ─► a thread of the node's init
//!            ◄── the answer ── everything is durable ◄─────────────────── done ──┘
//! ```
//!
//! What programs changed in mapped memory is still in the kernel. The node's init writes it back
//! and not the server: a server that waits for its own mount could not be killed.

mod catch;
mod hear;
mod paths;

pub(crate) use catch::rules;
pub use catch::{catch, write_back_when_asked};
pub use hear::Caught;
