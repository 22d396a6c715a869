//! System calls of a node that Squall answers in place of the kernel, by seccomp_unotify(2).
//!
//! | call | why | answered by |
//! |---|---|---|
//! | `sync`, `syncfs` | FUSE does not pass them to the disk | the disk's server ([`disk::whole`](crate::disk::whole)) |
//! | waits until a wall-clock time | the kernel compares the deadline with the true clock | the node's init |
//!
//! A process can have only one listener. If the node has a disk, the disk's server receives all calls
//! and forwards the others to the init.

mod waits;

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;

pub use self::waits::UNMOVED_WAIT;
use self::waits::Waits;
use crate::error::{Error, Result};
use crate::seccomp::{Call, Listener, Rule};

/// What the disk's server needs to answer a node's calls; see
/// [`Disk::heed_calls`](crate::disk::Disk::heed_calls).
#[derive(Debug)]
#[non_exhaustive]
pub struct DiskCalls {
    /// The listener at which all calls arrive.
    pub listener: OwnedFd,
    /// The socket through which the server forwards the calls that the init answers.
    pub forward: OwnedFd,
}

/// In a node's init: intercepts the calls of the processes that this thread starts from now on, and
/// answers them on threads of its own. `clock` is the node's clock page, if its clock can be moved.
/// With `has_disk`, the result must be given to the disk's server.
///
/// # Errors
/// If the kernel is older than 5.0, or if a container engine listens already.
pub fn intercept(clock: Option<&Path>, has_disk: bool) -> Result<Option<DiskCalls>> {
    let mut rules: Vec<Rule> = Vec::new();
    if has_disk {
        rules.extend(crate::disk::whole::rules());
    }
    if clock.is_some() {
        rules.extend(waits::rules());
    }
    if rules.is_empty() {
        return Ok(None);
    }
    let start = || -> io::Result<Option<DiskCalls>> {
        let page = clock.map(File::open).transpose()?;
        // A thread that sleeps in a held call must notice signals, and pauses.
        let listener = Listener::install(&rules, page.is_some())?;
        let waits = page.map(|page| Waits::start(listener.clone(), page)).transpose()?;
        let sockets = has_disk.then(UnixStream::pair).transpose()?;
        let (forwarded, forward) = sockets.unzip();
        let for_server = listener.try_clone_fd()?;
        let serve = move || serve(&listener, forwarded, waits.as_ref());
        std::thread::Builder::new().name("syscalls".into()).spawn(serve)?;
        Ok(forward.map(|forward| DiskCalls { listener: for_server, forward: forward.into() }))
    };
    start().map_err(|error| {
        if clock.is_some() {
            waits::report_unmoved("timed waits");
        }
        Error::system("intercept system calls")(error)
    })
}

/// Answers calls, which come from the listener or are `forwarded`, until the init ends.
fn serve(listener: &Listener, mut forwarded: Option<UnixStream>, waits: Option<&Waits>) {
    loop {
        let call = match &mut forwarded {
            Some(socket) => {
                let mut bytes = [0; Call::BYTES];
                let Ok(()) = socket.read_exact(&mut bytes) else { return };
                Call::from_bytes(&bytes)
            }
            None => match listener.receive() {
                Ok(call) => call,
                // Its thread was interrupted or killed meanwhile.
                Err(_) => continue,
            },
        };
        match waits {
            Some(waits) => waits.answer(&call),
            None => listener.pass_to_kernel(&call),
        }
    }
}
