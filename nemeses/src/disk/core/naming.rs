//! Directory operations. Each is applied to the tree and its mirror at once, and journalled as
//! unsynced.

use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Instant;

use super::{CrashSimulatingFs, errno, mode_bits};
use crate::disk::inode::{Inode, InodeKind};
use crate::disk::names::{DirEdit, DirSlot, Ino, ROOT};

impl CrashSimulatingFs {
    /// Creates an inode of the given kind and links it into `dir` as `name`.
    pub(in crate::disk) fn create(
        &mut self,
        dir: Ino,
        name: &OsStr,
        kind: InodeKind,
        mode: u32,
    ) -> io::Result<Ino> {
        let slot = self.vacant_entry(dir, name)?;
        let ino = self.insert_inode(Inode::new(kind.clone(), mode_bits(mode)));
        let at = self.relative_path(&slot)?;
        let made = match &kind {
            InodeKind::File => self
                .store
                .create(ino)
                .and_then(|_| self.store.set_mode(ino, mode_bits(mode)))
                .and_then(|()| self.store.mirror_file(ino, &at)),
            InodeKind::Directory => self.store.mirror_directory(&at),
            InodeKind::Symlink(target) => self.store.mirror_symlink(Path::new(target), &at),
            InodeKind::Special(_) => Ok(()),
        };
        if let Err(error) = made {
            self.inodes.remove(&ino);
            return Err(error);
        }
        if kind == InodeKind::Directory {
            self.names.add_directory(ino);
            self.parents.insert(ino, slot.clone());
        }
        self.apply_and_journal_edits(
            vec![DirEdit { slot, before: None, after: Some(ino) }],
            false,
            None,
        )?;
        self.set_mtime_and_ctime_to_now(dir, name);
        Ok(ino)
    }

    /// Creates an unnamed file (`O_TMPFILE`). The caller must open it immediately.
    pub(in crate::disk) fn create_unnamed(&mut self, mode: u32) -> io::Result<Ino> {
        let inode = Inode { links: 0, ..Inode::new(InodeKind::File, mode_bits(mode)) };
        let ino = self.insert_inode(inode);
        self.store.create(ino).inspect_err(|_| drop(self.inodes.remove(&ino)))?;
        Ok(ino)
    }

    /// Creates a hard link to a regular file.
    pub(in crate::disk) fn link(&mut self, ino: Ino, dir: Ino, name: &OsStr) -> io::Result<()> {
        let slot = self.vacant_entry(dir, name)?;
        if self.inode(ino)?.kind != InodeKind::File {
            return Err(errno(libc::EPERM));
        }
        self.store.mirror_file(ino, &self.relative_path(&slot)?)?;
        self.apply_and_journal_edits(
            vec![DirEdit { slot, before: None, after: Some(ino) }],
            false,
            None,
        )?;
        let inode = self.inode_mut(ino)?;
        (inode.links, inode.linked_at) = (inode.links + 1, Instant::now());
        self.set_mtime_and_ctime_to_now(dir, name);
        Ok(())
    }

    /// Removes a directory entry, as `rmdir` does if `is_directory` is set and as `unlink` does
    /// otherwise.
    pub(in crate::disk) fn remove(
        &mut self,
        dir: Ino,
        name: &OsStr,
        is_directory: bool,
    ) -> io::Result<()> {
        let ino = self.lookup(dir, name)?;
        self.check_removable(ino, is_directory)?;
        let slot = DirSlot::new(dir, name);
        if self.appears_in_host_directory(ino)? {
            self.store.remove_from_mirror(&self.relative_path(&slot)?, is_directory)?;
        }
        self.apply_and_journal_edits(
            vec![DirEdit { slot, before: Some(ino), after: None }],
            false,
            None,
        )?;
        self.inode_mut(ino)?.links -= 1;
        self.set_mtime_and_ctime_to_now(dir, name);
        self.delete_if_unused(ino);
        Ok(())
    }

    /// Renames an entry, replacing an existing target only if `may_replace` is set.
    pub(in crate::disk) fn rename(
        &mut self,
        from: (Ino, &OsStr),
        to: (Ino, &OsStr),
        may_replace: bool,
    ) -> io::Result<()> {
        let ino = self.lookup(from.0, from.1)?;
        let replaced = self.names.get(to.0, to.1);
        if replaced.is_some() && !may_replace {
            return Err(errno(libc::EEXIST));
        }
        if replaced == Some(ino) {
            return Ok(()); // two names of one file: rename(2) does nothing
        }
        let (from, to) = (DirSlot::new(from.0, from.1), DirSlot::new(to.0, to.1));
        let is_directory = self.inode(ino)?.is_directory();
        if let Some(old) = replaced {
            self.check_removable(old, is_directory)?;
        }
        if is_directory && self.is_within(to.dir, ino) {
            return Err(errno(libc::EINVAL));
        }
        match (self.appears_in_host_directory(ino)?, replaced) {
            (true, _) => self
                .store
                .rename_in_mirror(&self.relative_path(&from)?, &self.relative_path(&to)?)?,
            (false, Some(old)) if self.appears_in_host_directory(old)? => {
                self.store.remove_from_mirror(&self.relative_path(&to)?, false)?
            }
            (false, _) => {}
        }
        if is_directory {
            self.parents.insert(ino, to.clone());
        }
        let edits = vec![
            DirEdit { slot: from.clone(), before: Some(ino), after: None },
            DirEdit { slot: to.clone(), before: replaced, after: Some(ino) },
        ];
        self.apply_and_journal_edits(edits, is_directory, replaced.map(|_| ino))?;
        self.inode_mut(ino)?.linked_at = Instant::now();
        if let Some(old) = replaced {
            self.inode_mut(old)?.links -= 1;
            self.delete_if_unused(old);
        }
        self.set_mtime_and_ctime_to_now(from.dir, &from.name);
        self.set_mtime_and_ctime_to_now(to.dir, &to.name);
        Ok(())
    }

    /// Swaps two directory entries atomically (`RENAME_EXCHANGE`).
    pub(in crate::disk) fn exchange(
        &mut self,
        one: (Ino, &OsStr),
        other: (Ino, &OsStr),
    ) -> io::Result<()> {
        let (a, b) = (self.lookup(one.0, one.1)?, self.lookup(other.0, other.1)?);
        let (one, other) = (DirSlot::new(one.0, one.1), DirSlot::new(other.0, other.1));
        let into_itself =
            |ino: Ino, dir: Ino| self.parents.contains_key(&ino) && self.is_within(dir, ino);
        if into_itself(a, other.dir)
            || into_itself(b, one.dir)
            || !self.appears_in_host_directory(a)?
            || !self.appears_in_host_directory(b)?
        {
            return Err(errno(libc::EINVAL));
        }
        let (at, with) = (
            self.store.mirror_dir().join(self.relative_path(&one)?),
            self.store.mirror_dir().join(self.relative_path(&other)?),
        );
        rustix::fs::renameat_with(
            rustix::fs::CWD,
            &at,
            rustix::fs::CWD,
            &with,
            rustix::fs::RenameFlags::EXCHANGE,
        )?;
        for (ino, slot) in [(a, &other), (b, &one)] {
            if self.parents.contains_key(&ino) {
                self.parents.insert(ino, slot.clone());
            }
        }
        let moves_directory = self.inode(a)?.is_directory() || self.inode(b)?.is_directory();
        let edits = vec![
            DirEdit { slot: one, before: Some(a), after: Some(b) },
            DirEdit { slot: other, before: Some(b), after: Some(a) },
        ];
        self.apply_and_journal_edits(edits, moves_directory, None)
    }

    /// Returns whether `dir` is `ancestor` or one of its descendants.
    fn is_within(&self, dir: Ino, ancestor: Ino) -> bool {
        let parent = |dir: &Ino| self.parents.get(dir).map(|slot| slot.dir);
        std::iter::successors(Some(dir), parent).any(|dir| dir == ancestor)
    }

    /// Returns whether the inode appears in the host's copy of the directory tree; FIFOs and
    /// sockets do not.
    fn appears_in_host_directory(&self, ino: Ino) -> io::Result<bool> {
        Ok(!matches!(self.inode(ino)?.kind, InodeKind::Special(_)))
    }

    fn vacant_entry(&self, dir: Ino, name: &OsStr) -> io::Result<DirSlot> {
        let entries = self.names.entries(dir).ok_or_else(|| errno(libc::ENOTDIR))?;
        match entries.contains_key(name) {
            true => Err(errno(libc::EEXIST)),
            false if name.len() > 255 => Err(errno(libc::ENAMETOOLONG)),
            // No entries can be created in a directory that was removed while still in use.
            false if dir != ROOT && self.inode(dir)?.links == 0 => Err(errno(libc::ENOENT)),
            false => Ok(DirSlot::new(dir, name)),
        }
    }

    fn check_removable(&self, ino: Ino, as_directory: bool) -> io::Result<()> {
        match (self.names.entries(ino), as_directory) {
            (Some(_), false) => Err(errno(libc::EISDIR)),
            (None, true) => Err(errno(libc::ENOTDIR)),
            (Some(entries), true) if !entries.is_empty() => Err(errno(libc::ENOTEMPTY)),
            _ => Ok(()),
        }
    }

    /// Returns the path of a directory entry relative to the root, which is also its path in the
    /// host's copy of the tree.
    fn relative_path(&self, entry: &DirSlot) -> io::Result<PathBuf> {
        let mut names = vec![entry.name.as_os_str()];
        let mut dir = entry.dir;
        while dir != ROOT {
            let parent = self.parents.get(&dir).ok_or_else(|| errno(libc::ENOENT))?;
            names.push(&parent.name);
            dir = parent.dir;
        }
        Ok(names.into_iter().rev().collect())
    }
}
