//! Intercepts some system calls of a node with seccomp_unotify(2) and handles them in user space.
//!
//! | system call | reason | handled by |
//! |---|---|---|
//! | `sync`, `syncfs` | FUSE does not pass them to the disk | the disk server ([`disk::syncfs`](crate::disk::syncfs)) |
//! | waits with a wall-clock deadline | the kernel compares the deadline with the real clock | the node's init process |
//!
//! A process can have only one seccomp listener. If the node has a simulated disk, the disk server
//! receives all calls and forwards the timed waits to the init process.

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
/// [`SimulatedDisk::handle_syscalls`](crate::disk::DurabilityTracker::handle_syscalls).
#[derive(Debug)]
#[non_exhaustive]
pub struct DiskSyscallFds {
    /// The seccomp listener that receives all intercepted calls.
    pub listener: OwnedFd,
    /// The socket on which the disk server forwards calls to the node's init process.
    pub forward: OwnedFd,
}

/// Intercepts the system calls of the processes that this thread starts from now on, and handles
/// them on background threads. Must be called in the node's init process.
///
/// `clock_page` is the node's clock page, if clock faults are enabled. With `has_disk`, the result
/// must be passed to the disk server.
///
/// # Errors
/// If the kernel is older than 5.0, or a container engine has already installed a listener.
pub fn intercept(clock_page: Option<&Path>, has_disk: bool) -> Result<Option<DiskSyscallFds>> {
    let mut rules: Vec<SeccompRule> = Vec::new();
    if has_disk {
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
        let sockets = has_disk.then(UnixStream::pair).transpose()?;
        let (forwarded, forward) = sockets.unzip();
        let for_server = listener.try_clone_fd()?;
        let serve = move || serve_syscalls(&listener, forwarded, waits.as_ref());
        std::thread::Builder::new().name("syscalls".into()).spawn(serve)?;
        Ok(forward.map(|forward| DiskSyscallFds { listener: for_server, forward: forward.into() }))
    };
    start().map_err(|error| {
        if clock_page.is_some() {
            timed_waits::report_unskewed_wait("timed waits");
        }
        Error::system("intercept system calls")(error)
    })
}

/// Handles system calls until the init process exits. Reads them from `forwarded` if it is given,
/// otherwise from the listener.
fn serve_syscalls(
    listener: &SeccompListener,
    mut forwarded: Option<UnixStream>,
    waits: Option<&TimedWaitHandler>,
) {
    loop {
        let call = match &mut forwarded {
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
        match waits {
            Some(waits) => waits.handle_syscall(&call),
            None => listener.pass_to_kernel(&call),
        }
    }
}
