//! Intercepts some system calls of a node with seccomp_unotify(2) and handles them in user space.
//!
//! | system call | reason | handled by |
//! |---|---|---|
//! | `sync`, `syncfs` | FUSE does not pass them to the disk | the disk server ([`disk::syncfs`](crate::disk::syncfs)) |
//! | waits with a wall-clock deadline | the kernel compares the deadline with the real clock | the node's init process |
//! | socket calls, `open`, `uname` | without namespaces, all nodes share the host's network and names | the relay's process ([`relayed`]) |
//!
//! A process can have only one seccomp listener. If the node has a simulated disk, the disk server
//! receives all calls and forwards the timed waits to the init process.

pub mod relayed;
mod timed_waits;

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;

use self::timed_waits::TimedWaitHandler;
pub use self::timed_waits::UNMOVED_WAIT;
use crate::error::{Error, Result};
use crate::seccomp::{PendingSyscall, SeccompListener, SeccompRule};

/// The descriptors that the disk server needs to handle a node's intercepted system calls; see
/// [`SimulatedDisk::spawn_syscall_handler`](crate::disk::SimulatedDisk::spawn_syscall_handler).
#[derive(Debug)]
pub struct DiskSyscallFds {
    /// The seccomp listener that receives all intercepted calls.
    pub listener: OwnedFd,
    /// The socket on which the disk server forwards calls to the node's init process.
    pub forward: OwnedFd,
}

/// Installs a seccomp filter for all processes that this thread starts from now on. Background
/// threads handle the intercepted system calls. Must be called in the node's init process.
///
/// `clock_page` is the shared-memory file that controls the node's clock, if clock faults are
/// enabled. If `has_simulated_disk` is set, the returned descriptors must be passed to the process
/// that serves that disk.
///
/// # Errors
/// If the kernel is older than 5.0, or a container engine has already installed a seccomp listener.
pub fn start_intercepting_syscalls(
    clock_page: Option<&Path>,
    has_simulated_disk: bool,
) -> Result<Option<DiskSyscallFds>> {
    let mut rules: Vec<SeccompRule> = Vec::new();
    if has_simulated_disk {
        rules.extend(crate::disk::syncfs::sync_rules());
    }
    if clock_page.is_some() {
        rules.extend(timed_waits::seccomp_rules());
    }
    if rules.is_empty() {
        return Ok(None);
    }
    let start = || -> io::Result<Option<DiskSyscallFds>> {
        let page = clock_page.map(File::open).transpose()?;
        // A thread that is blocked in a timed wait must still react to signals and pauses.
        let listener = SeccompListener::install(&rules, page.is_some())?;
        let waits = page.map(|page| TimedWaitHandler::start(listener.clone(), page)).transpose()?;
        let sockets = has_simulated_disk.then(UnixStream::pair).transpose()?;
        let (forwarded, forward) = sockets.unzip();
        let for_server = listener.try_clone_fd()?;
        let serve = move || handle_intercepted_syscalls(&listener, forwarded, waits.as_ref());
        std::thread::Builder::new().name("syscalls".into()).spawn(serve)?;
        Ok(forward.map(|forward| DiskSyscallFds { listener: for_server, forward: forward.into() }))
    };
    start().map_err(|error| {
        if clock_page.is_some() {
            timed_waits::warn_wait_ignores_clock_faults("timed waits");
        }
        Error::wrap_os_error("intercept system calls")(error)
    })
}

/// Handles a node's intercepted system calls until its init process exits. If the node has a
/// simulated disk, the disk server receives the calls first and forwards them over
/// `from_disk_server`. Otherwise they come directly from `listener`.
fn handle_intercepted_syscalls(
    listener: &SeccompListener,
    mut from_disk_server: Option<UnixStream>,
    timed_wait_handler: Option<&TimedWaitHandler>,
) {
    loop {
        let call = match &mut from_disk_server {
            Some(socket) => {
                let mut bytes = [0; PendingSyscall::ENCODED_BYTES];
                let Ok(()) = socket.read_exact(&mut bytes) else { return };
                PendingSyscall::from_bytes(&bytes)
            }
            None => match listener.receive() {
                Ok(call) => call,
                // The calling thread was interrupted or killed in the meantime.
                Err(_) => continue,
            },
        };
        match timed_wait_handler {
            Some(timed_wait_handler) => timed_wait_handler.handle_syscall(&call),
            None => listener.pass_to_kernel(&call),
        }
    }
}

/// Checks that this process could install a seccomp listener. It then has one that intercepts nothing.
///
/// # Errors
/// If the kernel lacks listeners, as gVisor does, or another program has the only one.
pub fn try_interception() -> io::Result<()> {
    nix::sys::prctl::set_no_new_privs()?;
    SeccompListener::install(&[], true).map(drop)
}
