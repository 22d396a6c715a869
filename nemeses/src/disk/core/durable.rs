//! Implements `fsync`, `fdatasync` and `sync`: which changes each makes durable under the disk's
//! durability rules.

use std::ffi::OsStr;
use std::io;

use super::{CrashSimulatingFs, files_to_flush_before};
use crate::disk::inode::Inode;
use crate::disk::names::{FsJournalEntry, Ino, ROOT};
use crate::disk::probe;
use crate::disk::rules::DurabilityRules;
use crate::disk::unsynced::FileUndoLog;

impl CrashSimulatingFs {
    /// Performs `fsync` or `fdatasync` on a file or directory.
    pub(in crate::disk) fn sync(&mut self, ino: Ino, is_fdatasync: bool) -> io::Result<()> {
        if self.ignores_syncs {
            return Ok(());
        }
        let is_directory = self.inode(ino)?.is_directory();
        self.unfinished_syncs.remove(&Some(ino));
        if self.rules == DurabilityRules::Ext4Ordered
            && self.sync_needs_journal_commit(ino, is_fdatasync)?
        {
            self.commit_journal()?;
        }
        if is_directory {
            if self.rules == DurabilityRules::PosixStrict {
                let done = self.names.commit_directory(ino);
                self.inode_mut(ino)?.durable_metadata = None;
                self.delete_inodes_unlinked_by(&done);
            }
            return Ok(());
        }
        if !is_fdatasync {
            self.inode_mut(ino)?.durable_metadata = None;
        }
        self.commit_data(ino)
    }

    /// Performs a sync by Squall's probe, which must make nothing of the node durable. The probe's
    /// names and sizes bypass the journal, so only the data of its file is left to sync.
    pub(in crate::disk) fn sync_for_probe(
        &mut self,
        ino: Ino,
        is_fdatasync: bool,
    ) -> io::Result<()> {
        match self.is_probe_inode(ino) {
            true if !self.ignores_syncs => self.commit_data(ino),
            _ if ino == ROOT => Ok(()),
            _ => self.sync(ino, is_fdatasync),
        }
    }

    /// Commits the journal if the sync of a file has begun and not finished.
    pub(in crate::disk) fn commit_journal_during_file_sync(&mut self) -> io::Result<()> {
        let mut syncing =
            self.unfinished_syncs.keys().flatten().filter_map(|it| self.inodes.get(it));
        let is_due = self.rules == DurabilityRules::Ext4Ordered
            && !self.ignores_syncs
            && syncing.any(|inode| !inode.is_directory());
        if is_due { self.commit_journal() } else { Ok(()) }
    }

    fn is_probe_inode(&self, ino: Ino) -> bool {
        self.names.get(ROOT, OsStr::new(probe::FILE)) == Some(ino)
    }

    /// Performs `sync` or `syncfs`, which makes all directory changes and file data durable. POSIX
    /// lets `sync` return early, but Linux waits. Skips the data of `probe_file`, which belongs to
    /// Squall and not to the node.
    pub(in crate::disk) fn sync_filesystem(&mut self, probe_file: &OsStr) -> io::Result<()> {
        if self.ignores_syncs {
            return Ok(());
        }
        self.unfinished_syncs.remove(&None);
        self.make_directory_changes_durable()?;
        for inode in self.inodes_except(probe_file) {
            inode.durable_metadata = None;
            inode.unsynced = inode
                .unsynced
                .take()
                .and_then(|unsynced| unsynced.apply_successful_fsync(inode.length));
        }
        Ok(())
    }

    /// Simulates a failed `sync`: drops the dirty pages of every file except `excluded`. Returns
    /// whether there were any.
    pub(in crate::disk) fn fail_filesystem_sync(&mut self, excluded: &OsStr) -> bool {
        let mut any = false;
        for unsynced in self.inodes_except(excluded).filter_map(|inode| inode.unsynced.as_mut()) {
            any |= unsynced.apply_failed_fsync();
        }
        any
    }

    fn inodes_except(&mut self, excluded: &OsStr) -> impl Iterator<Item = &mut Inode> {
        let excluded = self.names.get(ROOT, excluded);
        let inodes = self.inodes.iter_mut().filter(move |(ino, _)| Some(**ino) != excluded);
        inodes.map(|(_, inode)| inode)
    }

    pub(super) fn make_directory_changes_durable(&mut self) -> io::Result<()> {
        match self.rules {
            DurabilityRules::Ext4Ordered => self.commit_journal(),
            DurabilityRules::PosixStrict => {
                let done = self.names.commit_all();
                self.delete_inodes_unlinked_by(&done);
                Ok(())
            }
        }
    }

    /// Simulates a failed fsync: the file's dirty pages are dropped, so later syncs skip them.
    /// Returns `false` if there were none, in which case the fsync should succeed.
    pub(in crate::disk) fn simulate_failed_fsync(&mut self, ino: Ino) -> bool {
        let unsynced = self.inodes.get_mut(&ino).and_then(|inode| inode.unsynced.as_mut());
        unsynced.is_some_and(FileUndoLog::apply_failed_fsync)
    }

    /// Returns whether syncing `ino` forces a journal commit. ext4 waits only for the transaction
    /// that last changed the inode (`ext4_fsync_journal`).
    fn sync_needs_journal_commit(&self, ino: Ino, is_fdatasync: bool) -> io::Result<bool> {
        let inode = self.inode(ino)?;
        let unsynced = inode.unsynced.as_ref();
        let is_changed = match is_fdatasync && !inode.is_directory() {
            true => {
                unsynced.is_some_and(|unsynced| unsynced.has_unsynced_size_change(inode.length))
            }
            false => inode.last_change > self.committed || unsynced.is_some(),
        };
        Ok(is_changed || self.names.has_unsynced_changes(ino))
    }

    pub(super) fn commit_data(&mut self, ino: Ino) -> io::Result<()> {
        let inode = self.inode_mut(ino)?;
        inode.unsynced = inode
            .unsynced
            .take()
            .and_then(|unsynced| unsynced.apply_successful_fsync(inode.length));
        Ok(())
    }

    pub(super) fn commit_journal(&mut self) -> io::Result<()> {
        self.committed = self.sequence;
        let done = self.names.commit_all();
        let dependencies = files_to_flush_before(&done);
        for (ino, inode) in &mut self.inodes {
            inode.durable_metadata = None;
            let before = dependencies.get(ino).copied().unwrap_or(0);
            let concerned = before > 0
                || inode
                    .unsynced
                    .as_ref()
                    .is_some_and(|unsynced| unsynced.unsynced_resize_range().is_some());
            if concerned {
                inode.unsynced = inode
                    .unsynced
                    .take()
                    .and_then(|unsynced| unsynced.apply_journal_commit(inode.length, before));
            }
        }
        self.delete_inodes_unlinked_by(&done);
        Ok(())
    }

    /// Adds an empty journal entry that stands for a resize or metadata change, to order it among
    /// the directory changes. Only ext4's ordered mode needs this; otherwise it does nothing.
    pub(super) fn journal_metadata_change(&mut self, ino: Ino, sequence: u64) {
        if self.rules == DurabilityRules::Ext4Ordered && !self.is_probe_inode(ino) {
            self.names.apply(FsJournalEntry::new(sequence, Vec::new()));
        }
    }
}
