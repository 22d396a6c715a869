//! Finds, kills and pauses the processes of a node.
//!
//! A node is a PID namespace with Squall's init as PID 1. When PID 1 dies, the kernel kills the
//! whole namespace, so one signal kills a node with any number of processes. No process can leave
//! the namespace, so all of them can be found. Without the sandbox, init is a child subreaper
//! instead, and the node consists of its descendants.
//!
//! - [`mod@kill`]: kills the whole namespace and verifies that it is dead
//! - [`mod@pause`]: stops all processes except init and verifies that they are stopped
//! - `program`: does the same to one of several programs on a node
//! - `terminate`: lets a node shut down

pub mod kill;
pub mod pause;
pub mod program;
pub mod terminate;

pub use kill::{KillReport, kill, kill_with_callback};
pub use pause::{PauseReport, is_paused, pause, pause_with_callback, resume};

use crate::Result;
use crate::pidfd::Pidfd;
pub use crate::process_table::namespace_pids;

/// A signal that the harness can send to a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// SIGKILL.
    Kill,
    /// SIGTERM.
    Terminate,
}

/// Sends a signal to `pid`; returns `false` if the process does not exist.
///
/// # Errors
/// If the caller is not permitted to signal the process.
pub fn signal(pid: u32, signal: Signal) -> Result<bool> {
    let signal = match signal {
        Signal::Kill => rustix::process::Signal::KILL,
        Signal::Terminate => rustix::process::Signal::TERM,
    };
    Pidfd::open(pid)?.map_or(Ok(false), |process| process.signal(signal))
}
