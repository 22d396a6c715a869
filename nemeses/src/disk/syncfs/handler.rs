//! The part of `sync` interception that runs in the disk server: handles the intercepted calls.

use std::fs;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use procfs::process::MountInfo;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::paths;
use crate::disk::core::errno;
use crate::disk::mount::FS_TYPE;
use crate::disk::serve::{SharedDiskState, SimulatedDisk};
use crate::error::{Error, Result};
use crate::process_table::read_status;
use crate::seccomp::{PendingSyscall, SeccompListener};

/// How long to wait for a node's remaining processes to exit once its init process has. A timeout
/// is needed because kernels before 5.9 do not report the last exit.
const LAST_PROCESS_TIMEOUT: Duration = Duration::from_secs(5);

/// The descriptors needed to handle a node's intercepted `sync` and `syncfs` calls.
pub struct SyncInterceptionFds {
    /// The seccomp listener that receives the calls.
    pub calls: OwnedFd,
    /// Socket for asking the node's init process to write back dirty pages. Its other end is passed
    /// to [`super::spawn_write_back_thread`].
    pub init: UnixStream,
}

impl SimulatedDisk {
    /// Starts a thread that receives the system calls intercepted by
    /// [`syscalls::start_intercepting_syscalls`](crate::syscalls::start_intercepting_syscalls). It
    /// handles `sync` and `syncfs` itself, and forwards the rest to `other_calls_socket`.
    ///
    /// # Errors
    /// If the thread cannot be started.
    pub fn spawn_syscall_handler(
        &self,
        channels: SyncInterceptionFds,
        other_calls_socket: Option<UnixStream>,
    ) -> Result<()> {
        let (shared, epoch) = (self.shared_state(), self.shared_state().epoch());
        let thread = std::thread::Builder::new().name("disk-syncs".into()).spawn(move || {
            SyncCallHandler {
                shared,
                epoch,
                calls: channels.calls.into(),
                init: channels.init,
                forward: other_calls_socket,
            }
            .run()
        });
        thread.map(drop).map_err(Error::wrap_os_error("start the thread that handles `sync`"))
    }
}

struct SyncCallHandler {
    shared: Arc<SharedDiskState>,
    /// The disk's power-cut counter when this mount was created. Syncs fail once the counter has
    /// changed.
    epoch: u64,
    calls: SeccompListener,
    init: UnixStream,
    forward: Option<UnixStream>,
}

impl SyncCallHandler {
    fn run(mut self) {
        while self.wait_for_call() {
            // Receiving fails if the calling thread was killed meanwhile; just wait for the next
            // call.
            match self.calls.receive() {
                Ok(call) if [libc::SYS_sync, libc::SYS_syncfs].contains(&call.number) => {
                    self.handle_sync(call)
                }
                Ok(call) => self.forward_to_init_process(call),
                Err(_) => {}
            }
        }
        // A dying init closes its files before the kernel kills its descendants. Keep `calls` open
        // until then, or a blocked `sync` would return and its program could acknowledge a write.
        let left =
            Timespec::try_from(LAST_PROCESS_TIMEOUT).expect("the timeout fits in a Timespec");
        let _ = poll(&mut [PollFd::new(&self.calls, PollFlags::empty())], Some(&left));
    }

    /// Blocks until a call is pending; returns `false` once the node's init has exited.
    fn wait_for_call(&self) -> bool {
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
    fn forward_to_init_process(&mut self, call: PendingSyscall) {
        let numbers = read_status(call.thread).and_then(|status| status.nspid).unwrap_or_default();
        let thread = numbers.get(1).map(|number| number.cast_unsigned());
        let bytes = PendingSyscall { thread: thread.unwrap_or(call.thread), ..call }.to_bytes();
        if self.forward.as_mut().is_none_or(|socket| socket.write_all(&bytes).is_err()) {
            self.calls.pass_to_kernel(&call);
        }
    }

    fn handle_sync(&mut self, call: PendingSyscall) {
        let (can_fail, calls) = (call.number == libc::SYS_syncfs, self.calls.clone());
        if can_fail && !is_fd_on_disk(call.thread, call.int_argument(0)) {
            // The descriptor is invalid or belongs to another file system.
            return calls.pass_to_kernel(&call);
        }
        // If the init has exited, the caller is about to be killed too.
        let Some(written) = self.request_dirty_page_flush() else { return };
        let (shared, epoch) = (Arc::clone(&self.shared), self.epoch);
        let sync = move || {
            let synced = written.and_then(|()| shared.sync_filesystem(epoch));
            // After a power cut, leave the caller blocked until it is killed. `sync` cannot fail,
            // so any response would imply that the data is durable.
            if synced.is_ok() || shared.epoch() == epoch {
                let error = synced.err().filter(|_| can_fail);
                let number = error.map(|error| error.raw_os_error().unwrap_or(libc::EIO));
                calls.respond(&call, number.map_or(Ok(0), Err));
            }
        };
        self.shared.schedule_sync(true, None, Box::new(sync));
    }

    /// Asks the node's init process (its PID 1) to write back the dirty pages of all open files.
    /// Returns `None` if that process has exited.
    fn request_dirty_page_flush(&mut self) -> Option<io::Result<()>> {
        let (files, mut done) = (self.shared.lock_fs().open_files(), [0]);
        paths::send_paths(&mut self.init, &files).ok()?;
        self.init.read_exact(&mut done).ok()?;
        Some(if done == [1] { Ok(()) } else { Err(errno(libc::EIO)) })
    }
}

/// Returns whether a process's descriptor is on the simulated disk. It compares mount IDs, because
/// querying the file would send a request to that disk.
fn is_fd_on_disk(pid: u32, descriptor: i32) -> bool {
    let check = || -> io::Result<bool> {
        let fdinfo = fs::read_to_string(format!("/proc/{pid}/fdinfo/{descriptor}"))?;
        let field = |name: &str| {
            let mut lines = fdinfo.lines().filter_map(|line| line.strip_prefix(name));
            lines.next().map(str::trim).ok_or_else(|| errno(libc::ENOENT))
        };
        let flags = i32::from_str_radix(field("flags:")?, 8).map_err(|_| errno(libc::EINVAL))?;
        let mounts = fs::read_to_string(format!("/proc/{pid}/mountinfo"))?;
        Ok(flags & libc::O_PATH == 0 && is_simulated_disk(&mounts, field("mnt_id:")?))
    };
    // On error, let the kernel handle the call: the process is gone or the descriptor is invalid.
    check().unwrap_or(false)
}

/// Returns whether `mountinfo` lists `mount_id` as one of Squall's simulated disks.
fn is_simulated_disk(mountinfo: &str, mount_id: &str) -> bool {
    let mut mounts = mountinfo.lines().filter_map(|line| MountInfo::from_line(line).ok());
    mounts.any(|mount| mount.fs_type == FS_TYPE && mount_id.parse() == Ok(mount.mnt_id))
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
            ["361", "36", "3", "61", ""].map(|number| is_simulated_disk(mounts, number)),
            [true, false, false, false, false]
        );
    }
}
