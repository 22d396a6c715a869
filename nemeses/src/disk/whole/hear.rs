//! In the disk's server: answers the calls that were caught.

use std::fs;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::paths;
use crate::disk::core::errno;
use crate::disk::mount::KIND;
use crate::disk::serve::{Disk, Shared};
use crate::error::{Error, Result};
use crate::seccomp::{Call, Listener};

/// How long the last process of a node may take to end after its init. Kernels before 5.9 do not
/// say when it has.
const LAST_PROCESS_BOUND: Duration = Duration::from_secs(5);

/// Where a node's calls of `sync` and `syncfs` wait for an answer.
pub struct Caught {
    /// What [`super::catch`] returned.
    pub calls: OwnedFd,
    /// The other end of what [`super::write_back_when_asked`] was given.
    pub init: UnixStream,
}

impl Disk {
    /// Makes the whole disk durable whenever a program of the node asks for it, on a thread of its
    /// own, until the node's last process ends. To be called when its mount is served.
    ///
    /// # Errors
    /// If there are no more threads.
    pub fn heed_syncs(&self, caught: Caught) -> Result<()> {
        self.heed_calls(caught, None)
    }

    /// The same for a listener from [`syscalls::intercept`](crate::syscalls::intercept). All calls
    /// other than `sync` and `syncfs` are sent to `forward`.
    ///
    /// # Errors
    /// If there are no more threads.
    pub fn heed_calls(&self, caught: Caught, forward: Option<UnixStream>) -> Result<()> {
        let (shared, age) = (self.shared(), self.shared().age());
        let thread = std::thread::Builder::new().name("disk-syncs".into()).spawn(move || {
            Heeder { shared, age, calls: caught.calls.into(), init: caught.init, forward }.run()
        });
        thread.map(drop).map_err(Error::system("start the thread that handles `sync`"))
    }
}

struct Heeder {
    shared: Arc<Shared>,
    /// The age of the disk in which the mount began.
    age: u64,
    calls: Listener,
    init: UnixStream,
    forward: Option<UnixStream>,
}

impl Heeder {
    fn run(mut self) {
        while self.waits_for_call() {
            // A call whose thread was killed meanwhile is gone: the next one, then.
            match self.calls.receive() {
                Ok(call) if [libc::SYS_sync, libc::SYS_syncfs].contains(&call.number) => {
                    self.heed(call)
                }
                Ok(call) => self.forward(call),
                Err(_) => {}
            }
        }
        // A dying init closes its files before the kernel kills what is below it. Were `calls`
        // closed by then, a waiting `sync` would return, and its program could answer a client.
        let left = Timespec::try_from(LAST_PROCESS_BOUND).expect("some seconds");
        let _ = poll(&mut [PollFd::new(&self.calls, PollFlags::empty())], Some(&left));
    }

    /// `false` once the node's init is gone.
    fn waits_for_call(&self) -> bool {
        loop {
            let mut ends = [
                PollFd::new(&self.calls, PollFlags::IN),
                PollFd::new(&self.init, PollFlags::empty()),
            ];
            match poll(&mut ends, None) {
                Err(rustix::io::Errno::INTR) => {}
                Err(_) => return false,
                Ok(_) => {
                    return ends[1].revents().is_empty()
                        && ends[0].revents().contains(PollFlags::IN);
                }
            }
        }
    }

    /// Sends a call to the node's init, with the thread's number in the node's pid namespace.
    fn forward(&mut self, call: Call) {
        let status =
            fs::read_to_string(format!("/proc/{}/status", call.thread)).unwrap_or_default();
        let numbers =
            status.lines().find_map(|line| line.strip_prefix("NSpid:")).unwrap_or_default();
        let thread = numbers.split_whitespace().nth(1).and_then(|number| number.parse().ok());
        let bytes = Call { thread: thread.unwrap_or(call.thread), ..call }.to_bytes();
        if self.forward.as_mut().is_none_or(|socket| socket.write_all(&bytes).is_err()) {
            self.calls.pass_to_kernel(&call);
        }
    }

    fn heed(&mut self, call: Call) {
        let (can_fail, calls) = (call.number == libc::SYS_syncfs, self.calls.clone());
        if can_fail && !is_of_disk(call.thread, call.int(0)) {
            // Another file system is meant, or none.
            return calls.pass_to_kernel(&call);
        }
        // With its init the program ends, too.
        let Some(written) = self.write_back() else { return };
        let (shared, age) = (Arc::clone(&self.shared), self.age);
        let sync = move || {
            let synced = written.and_then(|()| shared.sync_whole(age));
            // A program without power is never answered: `sync` cannot fail, so that it would
            // take any answer for a promise. It waits until it is killed.
            if synced.is_ok() || shared.age() == age {
                let error = synced.err().filter(|_| can_fail);
                let number = error.map(|error| error.raw_os_error().unwrap_or(libc::EIO));
                calls.answer(&call, number.map_or(Ok(0), Err));
            }
        };
        self.shared.when_synced(true, None, Box::new(sync));
    }

    /// Has the node's init write back what the kernel holds; `None` if it is gone.
    fn write_back(&mut self) -> Option<io::Result<()>> {
        let (files, mut done) = (self.shared.core().open_files(), [0]);
        paths::send(&mut self.init, &files).ok()?;
        self.init.read_exact(&mut done).ok()?;
        Some(if done == [1] { Ok(()) } else { Err(errno(libc::EIO)) })
    }
}

/// Whether a descriptor of a process leads to the node's disk. Looked up by the mount's number, as
/// asking the file itself would be a request to the disk.
fn is_of_disk(pid: u32, descriptor: i32) -> bool {
    let look = || -> io::Result<bool> {
        let about = fs::read_to_string(format!("/proc/{pid}/fdinfo/{descriptor}"))?;
        let field = |name: &str| {
            let mut lines = about.lines().filter_map(|line| line.strip_prefix(name));
            lines.next().map(str::trim).ok_or_else(|| errno(libc::ENOENT))
        };
        let flags = i32::from_str_radix(field("flags:")?, 8).map_err(|_| errno(libc::EINVAL))?;
        let mounts = fs::read_to_string(format!("/proc/{pid}/mountinfo"))?;
        Ok(flags & libc::O_PATH == 0 && is_disk(&mounts, field("mnt_id:")?))
    };
    // A process that is gone needs no answer, and the kernel knows what it says of others.
    look().unwrap_or(false)
}

/// Whether `mountinfo` says that the mount with this number is a disk of Squall's.
fn is_disk(mountinfo: &str, number: &str) -> bool {
    let mount = mountinfo.lines().find(|mount| mount.split(' ').next() == Some(number));
    mount
        .and_then(|mount| mount.split_once(" - "))
        .is_some_and(|(_, kind)| kind.split(' ').next() == Some(KIND))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_known_by_the_number_of_its_mount() {
        let mounts = "36 25 0:31 / /run rw,nosuid shared:5 - tmpfs tmpfs rw\n\
                      361 25 0:52 / /work/n1/data rw,nosuid - fuse.squall squall rw,user_id=0\n\
                      3 25 8:1 /a\\040-\\040b / rw - ext4 /dev/sda1 rw\n";
        assert_eq!(
            ["361", "36", "3", "61", ""].map(|number| is_disk(mounts, number)),
            [true, false, false, false, false]
        );
    }
}
