//! Implements `fsync`, `fdatasync` and `sync`: which changes each makes durable under the disk's
//! durability rules.

use std::ffi::OsStr;
use std::io;

use super::{Core, bytes_first};
use crate::disk::inode::Inode;
use crate::disk::names::{Ino, ROOT, Step};
use crate::disk::rules::Rules;
use crate::disk::unsynced::Unsynced;

impl Core {
    /// Performs `fsync` on a file or directory, or `fdatasync` if `only_data` is set.
    pub(in crate::disk) fn sync(&mut self, ino: Ino, only_data: bool) -> io::Result<()> {
        if self.lies {
            return Ok(());
        }
        let is_directory = self.inode(ino)?.is_directory();
        if self.rules == Rules::Ext4Ordered && self.reaches_journal(ino, only_data)? {
            self.commit_journal()?;
        }
        if is_directory {
            if self.rules == Rules::PosixStrict {
                let done = self.names.commit_directory(ino);
                self.inode_mut(ino)?.durable_metadata = None;
                self.forget_steps(&done);
            }
            return Ok(());
        }
        if !only_data {
            self.inode_mut(ino)?.durable_metadata = None;
        }
        self.commit_bytes(ino)
    }

    /// Performs `sync` or `syncfs`: makes every directory change and all file data durable, except
    /// that of the file `excluded`, which is not the node's. POSIX lets `sync` return early, but
    /// Linux waits.
    pub(in crate::disk) fn sync_whole(&mut self, apart: &OsStr) -> io::Result<()> {
        if self.lies {
            return Ok(());
        }
        self.commit_names()?;
        for inode in self.inodes_but(apart) {
            inode.durable_metadata = None;
            inode.unsynced =
                inode.unsynced.take().and_then(|unsynced| unsynced.commit(inode.length));
        }
        Ok(())
    }

    /// Fails a `sync` for every file except `excluded`, as [`CrashableFs::fail_sync`] does for one.
    pub(in crate::disk) fn fail_whole_sync(&mut self, apart: &OsStr) -> bool {
        let mut any = false;
        for unsynced in self.inodes_but(apart).filter_map(|inode| inode.unsynced.as_mut()) {
            any |= unsynced.drop_pages();
        }
        any
    }

    fn inodes_but(&mut self, apart: &OsStr) -> impl Iterator<Item = &mut Inode> {
        let apart = self.names.get(ROOT, apart);
        let inodes = self.inodes.iter_mut().filter(move |(ino, _)| Some(**ino) != apart);
        inodes.map(|(_, inode)| inode)
    }

    /// Makes all directory changes durable.
    pub(super) fn commit_names(&mut self) -> io::Result<()> {
        match self.rules {
            Rules::Ext4Ordered => self.commit_journal(),
            Rules::PosixStrict => {
                let done = self.names.commit_all();
                self.forget_steps(&done);
                Ok(())
            }
        }
    }

    /// Simulates a failed fsync: the file's dirty pages are dropped, so later syncs skip them.
    /// Returns `false` if there were none, in which case the fsync should succeed.
    pub(in crate::disk) fn fail_sync(&mut self, ino: Ino) -> bool {
        let unsynced = self.inodes.get_mut(&ino).and_then(|inode| inode.unsynced.as_mut());
        unsynced.is_some_and(Unsynced::drop_pages)
    }

    /// Returns whether syncing `ino` forces a journal commit. ext4 waits only for the transaction
    /// that last changed the inode (`ext4_fsync_journal`).
    fn reaches_journal(&self, ino: Ino, only_data: bool) -> io::Result<bool> {
        let inode = self.inode(ino)?;
        let unsynced = inode.unsynced.as_ref();
        let is_changed = match only_data && !inode.is_directory() {
            true => unsynced.is_some_and(|unsynced| unsynced.length_differs(inode.length)),
            false => inode.touched > self.committed || unsynced.is_some(),
        };
        Ok(is_changed || self.names.concerns(ino))
    }

    pub(super) fn commit_bytes(&mut self, ino: Ino) -> io::Result<()> {
        let inode = self.inode_mut(ino)?;
        inode.unsynced = inode.unsynced.take().and_then(|unsynced| unsynced.commit(inode.length));
        Ok(())
    }

    pub(super) fn commit_journal(&mut self) -> io::Result<()> {
        self.committed = self.sequence;
        let done = self.names.commit_all();
        let bytes_first = bytes_first(&done);
        for (ino, inode) in &mut self.inodes {
            inode.durable_metadata = None;
            let before = bytes_first.get(ino).copied().unwrap_or(0);
            let concerned = before > 0
                || inode.unsynced.as_ref().is_some_and(|unsynced| unsynced.resized().is_some());
            if concerned {
                inode.unsynced = inode
                    .unsynced
                    .take()
                    .and_then(|unsynced| unsynced.commit_journal(inode.length, before));
            }
        }
        self.forget_steps(&done);
        Ok(())
    }

    /// Records a resize or metadata change in the journal. Only an ordered journal tracks these.
    pub(super) fn note_in_journal(&mut self, sequence: u64) {
        if self.rules == Rules::Ext4Ordered {
            self.names.apply(Step::edits(sequence, Vec::new()));
        }
    }
}
