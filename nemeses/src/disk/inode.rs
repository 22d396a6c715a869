//! One file, directory or link, without its names.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use rustix::time::{ClockId, clock_gettime};

use super::unsynced::Unsynced;

/// What an inode is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    File,
    Directory,
    Link(OsString),
    /// A pipe or a socket, by the type bits of its mode: a name without bytes.
    Special(u32),
}

/// A user and a group, as the mount's user namespace numbers them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Owner {
    pub(super) uid: u32,
    pub(super) gid: u32,
}

impl Owner {
    /// Whoever serves the disk. An id that is not mapped where the disk is mounted would make the
    /// kernel refuse to create in a folder.
    pub(super) fn ours() -> Owner {
        Owner { uid: rustix::process::geteuid().as_raw(), gid: rustix::process::getegid().as_raw() }
    }
}

/// Extended attributes by name.
pub(super) type Xattrs = BTreeMap<OsString, Vec<u8>>;

/// One inode.
#[derive(Debug)]
pub(super) struct Inode {
    pub(super) kind: Kind,
    /// Permission bits.
    pub(super) mode: u16,
    /// Whose it is.
    pub(super) owner: Owner,
    /// Its extended attributes.
    pub(super) xattrs: Xattrs,
    /// The mode and the extended attributes that a power cut leaves, and the sequence of the first
    /// change since; `None` if they are the same.
    pub(super) durable_metadata: Option<(u16, Xattrs, u64)>,
    /// When it got its last name.
    pub(super) named: Instant,
    /// Length of a file, in bytes.
    pub(super) length: u64,
    /// How many names it has.
    pub(super) links: u32,
    /// How many open handles.
    pub(super) open: u32,
    /// Its bytes, while it is open.
    pub(super) file: Option<Arc<File>>,
    /// What of its bytes is not durable.
    pub(super) unsynced: Option<Unsynced>,
    /// Sequence of the last change of its bytes, length, mode or times.
    pub(super) touched: u64,
    /// It was truncated to nothing since it was last closed.
    pub(super) truncated: bool,
    pub(super) accessed: SystemTime,
    pub(super) modified: SystemTime,
    pub(super) changed: SystemTime,
}

impl Inode {
    pub(super) fn new(kind: Kind, mode: u16) -> Inode {
        let now = now();
        Inode {
            kind,
            mode,
            owner: Owner::ours(),
            xattrs: Xattrs::new(),
            durable_metadata: None,
            named: Instant::now(),
            length: 0,
            links: 1,
            open: 0,
            file: None,
            unsynced: None,
            touched: 0,
            truncated: false,
            accessed: now,
            modified: now,
            changed: now,
        }
    }

    /// To be called before the mode or an extended attribute changes.
    pub(super) fn before_metadata_change(&mut self, sequence: u64) {
        self.touched = sequence;
        self.changed = now();
        self.durable_metadata.get_or_insert_with(|| (self.mode, self.xattrs.clone(), sequence));
    }

    pub(super) fn is_directory(&self) -> bool {
        self.kind == Kind::Directory
    }
}

/// The wall clock, which file times are in (stat(2)). Nothing is measured by it.
pub(super) fn now() -> SystemTime {
    let now = clock_gettime(ClockId::Realtime);
    let seconds = Duration::from_secs(u64::try_from(now.tv_sec).unwrap_or(0));
    SystemTime::UNIX_EPOCH + seconds + Duration::from_nanos(u64::try_from(now.tv_nsec).unwrap_or(0))
}
