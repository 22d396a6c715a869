//! The part of `sync` interception that runs in the disk server: handles the intercepted calls.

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

/// Time to wait for a node's last process to exit after its init. Kernels before 5.9 do not signal
/// that.
const LAST_PROCESS_BOUND: Duration = Duration::from_secs(5);

/// The descriptors needed to handle a node's intercepted `sync` and `syncfs` calls.
pub struct Caught {
    /// The seccomp listener returned by [`super::intercept_syncs`].
    pub calls: OwnedFd,
    /// The peer of the socket passed to [`super::spawn_write_back_thread`].
    pub init: UnixStream,
}

impl Disk {
    /// Starts a thread that syncs the whole disk whenever the node calls `sync` or `syncfs`, until
    /// the node's last process exits. Call this once the mount is being served.
    ///
    /// # Errors
    /// If the thread cannot be started.
    pub fn heed_syncs(&self, caught: Caught) -> Result<()> {
        self.heed_calls(caught, None)
    }

    /// Handles syncs from a listener made by [`syscalls::intercept`](crate::syscalls::intercept),
    /// and sends all other calls to `forward`.
    ///
    /// # Errors
    /// If the thread cannot be started.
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
    /// The disk's power cycle at mount time.
    age: u64,
    calls: Listener,
    init: UnixStream,
    forward: Option<UnixStream>,
}

impl Heeder {
    fn run(mut self) {
        while self.waits_for_call() {
            // Receiving fails if the calling thread was killed meanwhile; just wait for the next
            // call.
            match self.calls.receive() {
                Ok(call) if [libc::SYS_sync, libc::SYS_syncfs].contains(&call.number) => {
                    self.heed(call)
                }
                Ok(call) => self.forward(call),
                Err(_) => {}
            }
        }
        // A dying init closes its files before the kernel kills its descendants. Keep `calls` open
        // until then, or a blocked `sync` would return and its program could acknowledge a write.
        let left = Timespec::try_from(LAST_PROCESS_BOUND).expect("some seconds");
        let _ = poll(&mut [PollFd::new(&self.calls, PollFlags::empty())], Some(&left));
    }

    /// Blocks until a call is pending; returns `false` once the node's init has exited.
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

    /// Forwards a call to the node's init, with the thread ID translated into the node's PID
    /// namespace.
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
            // The descriptor is invalid or belongs to another file system.
            return calls.pass_to_kernel(&call);
        }
        // If the init has exited, the caller is about to be killed too.
        let Some(written) = self.write_back() else { return };
        let (shared, age) = (Arc::clone(&self.shared), self.age);
        let sync = move || {
            let synced = written.and_then(|()| shared.sync_whole(age));
            // After a power cut, leave the caller blocked until it is killed. `sync` cannot fail,
            // so any response would imply that the data is durable.
            if synced.is_ok() || shared.age() == age {
                let error = synced.err().filter(|_| can_fail);
                let number = error.map(|error| error.raw_os_error().unwrap_or(libc::EIO));
                calls.answer(&call, number.map_or(Ok(0), Err));
            }
        };
        self.shared.when_synced(true, None, Box::new(sync));
    }

    /// Asks the node's init to write back dirty pages; returns `None` if the init has exited.
    fn write_back(&mut self) -> Option<io::Result<()>> {
        let (files, mut done) = (self.shared.core().open_files(), [0]);
        paths::send(&mut self.init, &files).ok()?;
        self.init.read_exact(&mut done).ok()?;
        Some(if done == [1] { Ok(()) } else { Err(errno(libc::EIO)) })
    }
}

/// Returns whether a process's descriptor is on the simulated disk. It compares mount IDs, because
/// querying the file would send a request to that disk.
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
    // On error, let the kernel handle the call: the process is gone or the descriptor is invalid.
    look().unwrap_or(false)
}

/// Returns whether `mountinfo` lists `mount_id` as one of Squall's simulated disks.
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
