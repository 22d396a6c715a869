//! Operations on file contents, sizes, modes and timestamps. Each is applied to the store at once,
//! and records what is needed to undo it.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::SystemTime;

use super::{CrashSimulatingFs, errno, mode_bits};
use crate::disk::inode::{InodeKind, InodeOwner, now};
use crate::disk::names::{FsJournalEntry, Ino};
use crate::disk::rules::DurabilityRules;
use crate::disk::unsynced::FileUndoLog;

/// Limit on the old contents saved for one file so that a power cut can undo its writes. Beyond
/// that the file is flushed, as the kernel's background writeback would do.
const UNDO_BYTES_MAX: usize = 64 << 20;

const SETGID_BIT: u16 = 0o2000;

impl CrashSimulatingFs {
    /// Opens a file or a directory; to be closed by [`CrashSimulatingFs::close`].
    pub(in crate::disk) fn open_inode(&mut self, ino: Ino) -> io::Result<()> {
        self.inode_mut(ino)?.n_handles += 1;
        let opened = self.backing_file(ino).map(drop);
        if opened.is_err() {
            self.close(ino);
        }
        opened
    }

    /// Closes one handle of `ino`, and releases the inode's resources if it was the last.
    pub(in crate::disk) fn close(&mut self, ino: Ino) {
        let Some(inode) = self.inodes.get_mut(&ino) else { return };
        inode.n_handles = inode.n_handles.saturating_sub(1);
        if inode.n_handles > 0 {
            return;
        }
        inode.file = None;
        if std::mem::take(&mut inode.truncated) && self.rules == DurabilityRules::Ext4Ordered {
            let sequence = self.next_sequence();
            self.names.apply(FsJournalEntry {
                data_dependency: Some(ino),
                ..FsJournalEntry::new(sequence, Vec::new())
            });
        }
        self.delete_if_unused(ino);
    }

    /// Returns the backing file of a regular file; `None` for other kinds of inode.
    pub(in crate::disk) fn backing_file(&mut self, ino: Ino) -> io::Result<Option<Arc<File>>> {
        let inode = self.inodes.get_mut(&ino).ok_or_else(|| errno(libc::ENOENT))?;
        if inode.kind != InodeKind::File {
            return Ok(None);
        }
        if let Some(file) = &inode.file {
            return Ok(Some(Arc::clone(file)));
        }
        let file = Arc::new(self.store.open(ino)?);
        if inode.n_handles > 0 {
            inode.file = Some(Arc::clone(&file));
        }
        Ok(Some(file))
    }

    pub(in crate::disk) fn read(
        &mut self,
        ino: Ino,
        offset: u64,
        buffer: &mut [u8],
    ) -> io::Result<usize> {
        let file = self.backing_file(ino)?.ok_or_else(|| errno(libc::EINVAL))?;
        let inode = self.inode_mut(ino)?;
        if let Some(unsynced) = &mut inode.unsynced {
            for (at, bytes) in
                unsynced.evict_pages_lost_by_failed_fsync(offset, buffer.len() as u64, inode.length)
            {
                file.write_all_at(&bytes, at)?;
            }
        }
        read_full_at(&file, offset, buffer)
    }

    pub(in crate::disk) fn write(&mut self, ino: Ino, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let file = self.save_undo_data_before_write(ino, offset, bytes.len() as u64)?;
        file.write_all_at(bytes, offset)?;
        self.finish_write(ino, offset + bytes.len() as u64)
    }

    fn save_undo_data_before_write(
        &mut self,
        ino: Ino,
        offset: u64,
        len: u64,
    ) -> io::Result<Arc<File>> {
        let file = self.backing_file(ino)?.ok_or_else(|| errno(libc::EINVAL))?;
        let sequence = self.next_sequence();
        let inode = self.inode_mut(ino)?;
        inode.last_change = sequence;
        let unsynced = inode.unsynced.get_or_insert_with(|| FileUndoLog::new(inode.length));
        if len > 0
            && unsynced.before_write(&file, offset, len, sequence)? > 0
            && unsynced.undo_bytes() > UNDO_BYTES_MAX
        {
            self.write_back(ino)?;
            return self.save_undo_data_before_write(ino, offset, len);
        }
        Ok(file)
    }

    /// Flushes a file without a sync, as the kernel does when too much data is dirty.
    fn write_back(&mut self, ino: Ino) -> io::Result<()> {
        if self.rules == DurabilityRules::Ext4Ordered {
            self.commit_journal()?;
        }
        self.commit_data(ino)
    }

    fn finish_write(&mut self, ino: Ino, end: u64) -> io::Result<()> {
        let inode = self.inode_mut(ino)?;
        inode.length = inode.length.max(end);
        inode.modified = now();
        inode.changed = inode.modified;
        Ok(())
    }

    /// Truncates or extends a file to `to` bytes.
    pub(in crate::disk) fn resize(&mut self, ino: Ino, to: u64) -> io::Result<()> {
        let file = self.backing_file(ino)?.ok_or_else(|| errno(libc::EINVAL))?;
        let from = self.inode(ino)?.length;
        if to == from {
            return Ok(());
        }
        let sequence = self.next_sequence();
        let inode = self.inode_mut(ino)?;
        inode.last_change = sequence;
        let unsynced = inode.unsynced.get_or_insert_with(|| FileUndoLog::new(from));
        unsynced.before_resize(&file, from, to, sequence)?;
        file.set_len(to)?;
        inode.length = to;
        inode.truncated |= to == 0;
        inode.modified = now();
        inode.changed = inode.modified;
        self.journal_metadata_change(ino, sequence);
        Ok(())
    }

    /// Implements `fallocate(2)`: preallocation, zeroing a range, or punching a hole.
    pub(in crate::disk) fn allocate(
        &mut self,
        ino: Ino,
        offset: u64,
        len: u64,
        mode: i32,
    ) -> io::Result<()> {
        let end = offset.checked_add(len).ok_or_else(|| errno(libc::EFBIG))?;
        let length = self.inode(ino)?.length;
        let keeps_size = mode & libc::FALLOC_FL_KEEP_SIZE != 0;
        match mode & !libc::FALLOC_FL_KEEP_SIZE {
            0 => {}
            libc::FALLOC_FL_ZERO_RANGE | libc::FALLOC_FL_PUNCH_HOLE => {
                self.write_zeros(ino, offset, end.min(length))?
            }
            _ => return Err(errno(libc::EOPNOTSUPP)),
        }
        if end > length && !keeps_size {
            self.resize(ino, end)?;
        }
        Ok(())
    }

    fn write_zeros(&mut self, ino: Ino, from: u64, to: u64) -> io::Result<()> {
        let zeros = vec![0; 1 << 16];
        let mut offset = from;
        while offset < to {
            let count = usize::try_from(to - offset).unwrap_or(usize::MAX).min(zeros.len());
            self.write(ino, offset, &zeros[..count])?;
            offset += count as u64;
        }
        Ok(())
    }

    pub(in crate::disk) fn set_mode(&mut self, ino: Ino, mode: u32) -> io::Result<()> {
        let sequence = self.next_sequence();
        let inode = self.inode_mut(ino)?;
        inode.save_metadata_before_change(sequence);
        inode.mode = mode_bits(mode);
        if inode.kind == InodeKind::File {
            let mode = inode.mode;
            self.store.set_mode(ino, mode)?;
        }
        self.journal_metadata_change(ino, sequence);
        Ok(())
    }

    /// Sets the owner of a new inode. In a set-group-ID directory it inherits the directory's
    /// group, and a subdirectory inherits the bit too (inode(7)).
    pub(in crate::disk) fn init_owner(
        &mut self,
        ino: Ino,
        parent_dir: Ino,
        owner: InodeOwner,
    ) -> io::Result<()> {
        let parent = self.inode(parent_dir)?;
        let group = (parent.mode & SETGID_BIT != 0).then_some(parent.owner.gid);
        let inode = self.inode_mut(ino)?;
        inode.owner = InodeOwner { gid: group.unwrap_or(owner.gid), ..owner };
        if group.is_some() && inode.is_directory() {
            inode.mode |= SETGID_BIT;
        }
        Ok(())
    }

    /// Changes the user or group ID, where given. A power cut does not revert ownership.
    pub(in crate::disk) fn set_owner(
        &mut self,
        ino: Ino,
        uid: Option<u32>,
        gid: Option<u32>,
    ) -> io::Result<()> {
        let owner = &mut self.inode_mut(ino)?.owner;
        *owner = InodeOwner { uid: uid.unwrap_or(owner.uid), gid: gid.unwrap_or(owner.gid) };
        Ok(())
    }

    /// Changes the access or modification time, where given. A power cut does not revert
    /// timestamps.
    pub(in crate::disk) fn set_times(
        &mut self,
        ino: Ino,
        accessed: Option<SystemTime>,
        modified: Option<SystemTime>,
    ) -> io::Result<()> {
        let sequence = self.next_sequence();
        let inode = self.inode_mut(ino)?;
        inode.last_change = sequence;
        inode.accessed = accessed.unwrap_or(inode.accessed);
        inode.modified = modified.unwrap_or(inode.modified);
        Ok(())
    }
}

/// Reads until `buffer` is full or the file ends, and returns the number of bytes read.
pub(in crate::disk) fn read_full_at(
    file: &File,
    offset: u64,
    buffer: &mut [u8],
) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match file.read_at(&mut buffer[filled..], offset + filled as u64)? {
            0 => break,
            count => filled += count,
        }
    }
    Ok(filled)
}
