//! Implements `fsync`, `fdatasync` and `sync`: which changes each makes durable under the disk's
//! durability rules.

use std::ffi::OsStr;
use std::io;

use super::{CrashableFs, data_dependencies};
use crate::disk::inode::Inode;
use crate::disk::names::{FsJournalEntry, Ino, ROOT};
use crate::disk::rules::DurabilityRules;
use crate::disk::unsynced::FileUndoLog;

impl CrashableFs {
    /// Performs `fsync` on a file or directory, or `fdatasync` if `only_data` is set.
    pub(in crate::disk) fn sync(&mut self, ino: Ino, only_data: bool) -> io::Result<()> {
        if self.ignores_syncs {
            return Ok(());
        }
        let is_directory = self.inode(ino)?.is_directory();
        if self.rules == DurabilityRules::Ext4Ordered
            && self.needs_journal_commit(ino, only_data)?
        {
            self.commit_journal()?;
        }
        if is_directory {
            if self.rules == DurabilityRules::PosixStrict {
                let done = self.names.commit_directory(ino);
                self.inode_mut(ino)?.durable_metadata = None;
                self.release_committed_inodes(&done);
            }
            return Ok(());
        }
        if !only_data {
            self.inode_mut(ino)?.durable_metadata = None;
        }
        self.commit_data(ino)
    }

    /// Performs `sync` or `syncfs`: makes every directory change and all file data durable, except
    /// that of the file `excluded`, which is not the node's. POSIX lets `sync` return early, but
    /// Linux waits.
    pub(in crate::disk) fn sync_filesystem(&mut self, excluded: &OsStr) -> io::Result<()> {
        if self.ignores_syncs {
            return Ok(());
        }
        self.commit_names()?;
        for inode in self.inodes_except(excluded) {
            inode.durable_metadata = None;
            inode.unsynced =
                inode.unsynced.take().and_then(|unsynced| unsynced.commit(inode.length));
        }
        Ok(())
    }

    /// Fails a `sync` for every file except `excluded`, as [`CrashableFs::fail_sync`] does for one.
    pub(in crate::disk) fn fail_filesystem_sync(&mut self, excluded: &OsStr) -> bool {
        let mut any = false;
        for unsynced in self.inodes_except(excluded).filter_map(|inode| inode.unsynced.as_mut()) {
            any |= unsynced.drop_pages();
        }
        any
    }

    fn inodes_except(&mut self, excluded: &OsStr) -> impl Iterator<Item = &mut Inode> {
        let excluded = self.names.get(ROOT, excluded);
        let inodes = self.inodes.iter_mut().filter(move |(ino, _)| Some(**ino) != excluded);
        inodes.map(|(_, inode)| inode)
    }

    /// Makes all directory changes durable.
    pub(super) fn commit_names(&mut self) -> io::Result<()> {
        match self.rules {
            DurabilityRules::Ext4Ordered => self.commit_journal(),
            DurabilityRules::PosixStrict => {
                let done = self.names.commit_all();
                self.release_committed_inodes(&done);
                Ok(())
            }
        }
    }

    /// Simulates a failed fsync: the file's dirty pages are dropped, so later syncs skip them.
    /// Returns `false` if there were none, in which case the fsync should succeed.
    pub(in crate::disk) fn fail_sync(&mut self, ino: Ino) -> bool {
        let unsynced = self.inodes.get_mut(&ino).and_then(|inode| inode.unsynced.as_mut());
        unsynced.is_some_and(FileUndoLog::drop_pages)
    }

    /// Returns whether syncing `ino` forces a journal commit. ext4 waits only for the transaction
    /// that last changed the inode (`ext4_fsync_journal`).
    fn needs_journal_commit(&self, ino: Ino, only_data: bool) -> io::Result<bool> {
        let inode = self.inode(ino)?;
        let unsynced = inode.unsynced.as_ref();
        let is_changed = match only_data && !inode.is_directory() {
            true => unsynced.is_some_and(|unsynced| unsynced.has_unsynced_length(inode.length)),
            false => inode.last_change > self.committed || unsynced.is_some(),
        };
        Ok(is_changed || self.names.has_unsynced_changes(ino))
    }

    pub(super) fn commit_data(&mut self, ino: Ino) -> io::Result<()> {
        let inode = self.inode_mut(ino)?;
        inode.unsynced = inode.unsynced.take().and_then(|unsynced| unsynced.commit(inode.length));
        Ok(())
    }

    pub(super) fn commit_journal(&mut self) -> io::Result<()> {
        self.committed = self.sequence;
        let done = self.names.commit_all();
        let dependencies = data_dependencies(&done);
        for (ino, inode) in &mut self.inodes {
            inode.durable_metadata = None;
            let before = dependencies.get(ino).copied().unwrap_or(0);
            let concerned = before > 0
                || inode
                    .unsynced
                    .as_ref()
                    .is_some_and(|unsynced| unsynced.resize_sequences().is_some());
            if concerned {
                inode.unsynced = inode
                    .unsynced
                    .take()
                    .and_then(|unsynced| unsynced.commit_journal(inode.length, before));
            }
        }
        self.release_committed_inodes(&done);
        Ok(())
    }

    /// Records a resize or metadata change in the journal. Only an ordered journal tracks these.
    pub(super) fn journal_metadata_change(&mut self, sequence: u64) {
        if self.rules == DurabilityRules::Ext4Ordered {
            self.names.apply(FsJournalEntry::new(sequence, Vec::new()));
        }
    }
}
