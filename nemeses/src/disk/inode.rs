//! The inodes of the simulated disk: metadata and unsynced state, without directory entries.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use rustix::time::{ClockId, clock_gettime};

use super::unsynced::FileUndoLog;

/// The file type of an inode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum InodeKind {
    File,
    Directory,
    Symlink(OsString),
    /// A FIFO or socket, identified by the `S_IFMT` bits of its mode. It has no contents.
    Special(u32),
}

/// A user and group ID in the mount's user namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct InodeOwner {
    pub(super) uid: u32,
    pub(super) gid: u32,
}

impl InodeOwner {
    /// Returns the effective user and group ID of this process, which serves the FUSE mount. If a
    /// directory's owner were not mapped in the mount's user namespace, the kernel would refuse to
    /// create files in it.
    pub(super) fn current() -> InodeOwner {
        InodeOwner {
            uid: rustix::process::geteuid().as_raw(),
            gid: rustix::process::getegid().as_raw(),
        }
    }
}

/// Extended attributes by name.
pub(super) type Xattrs = BTreeMap<OsString, Vec<u8>>;

/// A file, directory, symlink or special file on the simulated disk.
#[derive(Debug)]
pub(super) struct Inode {
    pub(super) kind: InodeKind,
    /// Permission bits.
    pub(super) mode: u16,
    pub(super) owner: InodeOwner,
    pub(super) xattrs: Xattrs,
    /// The metadata to restore if a power cut loses the unsynced changes: the mode, the extended
    /// attributes, and the sequence number of the first such change. `None` if there are no such
    /// changes.
    pub(super) durable_metadata: Option<(u16, Xattrs, u64)>,
    /// Time of the inode's most recent creation, link or rename.
    pub(super) linked_at: Instant,
    /// File size in bytes.
    pub(super) length: u64,
    /// Number of hard links.
    pub(super) links: u32,
    /// Number of open handles.
    pub(super) n_handles: u32,
    /// The backing file, cached while the inode is open.
    pub(super) file: Option<Arc<File>>,
    /// Undo data for the unsynced changes to the contents.
    pub(super) unsynced: Option<FileUndoLog>,
    /// Sequence number of the last change to the contents, size, mode or timestamps.
    pub(super) last_change: u64,
    /// Whether the file was truncated to length zero since it was last closed. Under ext4's rules,
    /// closing it then adds a journal entry that depends on the file's data.
    pub(super) truncated: bool,
    pub(super) accessed: SystemTime,
    pub(super) modified: SystemTime,
    pub(super) changed: SystemTime,
}

impl Inode {
    pub(super) fn new(kind: InodeKind, mode: u16) -> Inode {
        let now = now();
        Inode {
            kind,
            mode,
            owner: InodeOwner::current(),
            xattrs: Xattrs::new(),
            durable_metadata: None,
            linked_at: Instant::now(),
            length: 0,
            links: 1,
            n_handles: 0,
            file: None,
            unsynced: None,
            last_change: 0,
            truncated: false,
            accessed: now,
            modified: now,
            changed: now,
        }
    }

    /// Saves the durable metadata. Call this before changing the mode or an extended attribute.
    pub(super) fn save_metadata_before_change(&mut self, sequence: u64) {
        self.last_change = sequence;
        self.changed = now();
        self.durable_metadata.get_or_insert_with(|| (self.mode, self.xattrs.clone(), sequence));
    }

    pub(super) fn is_directory(&self) -> bool {
        self.kind == InodeKind::Directory
    }
}

/// Returns the wall-clock time for file timestamps (stat(2)); never used to measure durations.
pub(super) fn now() -> SystemTime {
    let now = clock_gettime(ClockId::Realtime);
    let seconds = Duration::from_secs(u64::try_from(now.tv_sec).unwrap_or(0));
    SystemTime::UNIX_EPOCH + seconds + Duration::from_nanos(u64::try_from(now.tv_nsec).unwrap_or(0))
}
