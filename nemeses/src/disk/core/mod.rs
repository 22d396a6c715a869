//! The file system of the simulated disk, independent of FUSE: its operations, their durability,
//! and the effect of a power cut.
//!
//! Every operation is applied to the backing store at once and logged as unsynced. A sync makes
//! part of the log durable, and a power cut undoes the rest. The backing store itself is never
//! synced, because the host does not lose power.
//!
//! - this file: the inode table, lookups and bookkeeping
//! - [`naming`], [`contents`]: operations on directory entries and on file contents
//! - [`durable`], [`power`]: syncs and power cuts
//! - [`damage`]: silent corruption

mod contents;
mod damage;
mod durable;
mod naming;
mod power;
mod xattrs;

pub use self::damage::BitFlip;
pub(in crate::disk) use self::damage::{StalePageCacheRange, WriteToMisdirect};
pub use self::power::LostFile;

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::fs::{DirEntryExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use crate::disk::hidden::is_probe_file;
use crate::disk::inode::{Inode, InodeKind, now};
use crate::disk::names::{DirEdit, DirSlot, DirectoryTree, FsJournalEntry, Ino, ROOT};
use crate::disk::rules::DurabilityRules;
use crate::disk::store::BackingStore;
use crate::ordered::CollectByInsertion;

/// Block size in bytes, the unit in which disk space is counted.
pub(in crate::disk) const BLOCK_BYTES: u64 = 4_096;
/// Maximum number of uncommitted journal entries. Beyond that they are made durable without a sync,
/// as the kernel's background writeback would do.
const JOURNAL_STEPS_MAX: usize = 8_192;

/// Counts of the unsynced changes that a power cut discarded or kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PowerCutLoss {
    /// Number of unsynced 512-byte sectors that were lost.
    pub sectors: u64,
    /// Number of directory changes (creations, removals, renames) that were lost.
    pub names: u64,
    /// Number of sectors and directory changes that survived the power cut although they were not
    /// synced. These simulate torn or reordered writes.
    pub survived: u64,
}

/// A file system that tracks unsynced changes, so that it can simulate a power cut.
#[derive(Debug)]
pub(in crate::disk) struct CrashSimulatingFs {
    store: BackingStore,
    rules: DurabilityRules,
    names: DirectoryTree,
    inodes: BTreeMap<Ino, Inode>,
    /// The parent directory and name of each directory.
    parents: BTreeMap<Ino, DirSlot>,
    next_ino: Ino,
    sequence: u64,
    /// Sequence number of the last journal entry that is durable.
    committed: u64,
    /// Whether syncs report success without making anything durable.
    pub(in crate::disk) ignores_syncs: bool,
    /// The node's files that the last power cut changed.
    pub(in crate::disk) lost_files: Vec<LostFile>,
    /// When the node last asked to sync an inode, or with `None` the whole disk, without success.
    pub(in crate::disk) unfinished_syncs:
        std::collections::BTreeMap<Option<Ino>, std::time::Instant>,
}

/// Converts an errno value into an `io::Error`.
pub(in crate::disk) fn errno(number: i32) -> io::Error {
    io::Error::from_raw_os_error(number)
}

impl CrashSimulatingFs {
    /// Opens a file system on `store`. The files already in the store's directory tree are imported
    /// as durable.
    pub(in crate::disk) fn open(
        store: BackingStore,
        rules: DurabilityRules,
    ) -> io::Result<CrashSimulatingFs> {
        let mut root = Inode::new(InodeKind::Directory, 0o755);
        root.mode = mode_bits(store.mirror_dir().metadata()?.permissions().mode());
        let mut core = CrashSimulatingFs {
            store,
            rules,
            names: DirectoryTree::new(),
            inodes: BTreeMap::from([(ROOT, root)]),
            parents: BTreeMap::new(),
            next_ino: ROOT + 1,
            sequence: 0,
            committed: 0,
            ignores_syncs: false,
            lost_files: Vec::new(),
            unfinished_syncs: Default::default(),
        };
        core.import_host_directory(ROOT, Path::new(""), &mut BTreeMap::new())?;
        Ok(core)
    }

    /// Removes all files. Inode numbers are not reused, as the kernel may still release old ones.
    pub(in crate::disk) fn erase(&mut self) -> io::Result<()> {
        let empty = CrashSimulatingFs::open(self.store.emptied()?, self.rules)?;
        *self = CrashSimulatingFs { next_ino: self.next_ino, ..empty };
        Ok(())
    }

    fn import_host_directory(
        &mut self,
        dir: Ino,
        relative_path: &Path,
        inodes_by_host_ino: &mut BTreeMap<u64, Ino>,
    ) -> io::Result<()> {
        let mut entries = std::fs::read_dir(self.store.mirror_dir().join(relative_path))?
            .collect::<io::Result<Vec<_>>>()?;
        entries.sort_by_key(std::fs::DirEntry::file_name);
        for entry in entries {
            let (path, slot) =
                (relative_path.join(entry.file_name()), DirSlot::new(dir, &entry.file_name()));
            if let Some(&known) = inodes_by_host_ino.get(&entry.ino()) {
                self.names.add_durable_entry(&slot, known);
                self.inode_mut(known)?.links += 1;
                continue;
            }
            let data = entry.metadata()?;
            let kind = match data.file_type() {
                kind if kind.is_dir() => InodeKind::Directory,
                kind if kind.is_symlink() => {
                    InodeKind::Symlink(std::fs::read_link(entry.path())?.into())
                }
                kind if kind.is_file() => InodeKind::File,
                _ => continue,
            };
            let ino = self.insert_inode(Inode::new(kind.clone(), mode_bits(data.mode())));
            inodes_by_host_ino.insert(entry.ino(), ino);
            self.names.add_durable_entry(&slot, ino);
            match kind {
                InodeKind::Directory => {
                    self.names.add_directory(ino);
                    self.parents.insert(ino, slot);
                    self.import_host_directory(ino, &path, inodes_by_host_ino)?;
                }
                InodeKind::File => {
                    self.inode_mut(ino)?.length = data.len();
                    self.store.register_existing_file(ino, &path)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    pub(in crate::disk) fn inode(&self, ino: Ino) -> io::Result<&Inode> {
        self.inodes.get(&ino).ok_or_else(|| errno(libc::ENOENT))
    }

    /// Returns the `statvfs` figures of the backing file system.
    pub(in crate::disk) fn backing_statvfs(&self) -> io::Result<rustix::fs::StatVfs> {
        Ok(rustix::fs::statvfs(self.store.mirror_dir())?)
    }

    /// Returns the space that files and inodes occupy, rounded up to whole blocks.
    pub(in crate::disk) fn used_bytes(&self) -> u64 {
        let blocks = self.inodes.values().map(|inode| 1 + inode.length.div_ceil(BLOCK_BYTES));
        blocks.sum::<u64>() * BLOCK_BYTES
    }

    fn inode_mut(&mut self, ino: Ino) -> io::Result<&mut Inode> {
        self.inodes.get_mut(&ino).ok_or_else(|| errno(libc::ENOENT))
    }

    pub(in crate::disk) fn lookup(&self, dir: Ino, name: &OsStr) -> io::Result<Ino> {
        self.names.get(dir, name).ok_or_else(|| errno(libc::ENOENT))
    }

    /// Returns a directory's entries: `.`, `..`, and then all names in sorted order.
    pub(in crate::disk) fn entries(&self, dir: Ino) -> io::Result<Vec<(Ino, OsString)>> {
        let entries = self.names.entries(dir).ok_or_else(|| errno(libc::ENOTDIR))?;
        let parent = self.parents.get(&dir).map_or(ROOT, |slot| slot.dir);
        let own = [(dir, OsString::from(".")), (parent, OsString::from(".."))];
        Ok(own.into_iter().chain(entries.iter().map(|(name, ino)| (*ino, name.clone()))).collect())
    }

    /// Returns the paths of all open files, including memory-mapped ones.
    pub(in crate::disk) fn open_files(&self) -> Vec<PathBuf> {
        let (mut found, mut pending) = (Vec::new(), vec![(ROOT, PathBuf::new())]);
        while let Some((dir, at)) = pending.pop() {
            for (name, ino) in self.names.entries(dir).into_iter().flatten() {
                match self.inodes.get(ino) {
                    Some(inode) if inode.is_directory() => pending.push((*ino, at.join(name))),
                    Some(inode) if inode.kind == InodeKind::File && inode.n_handles > 0 => {
                        found.push(at.join(name));
                    }
                    _ => {}
                }
            }
        }
        found
    }

    /// Returns a path of `ino` relative to the mount point (`.` for the root); `None` if it is
    /// unlinked.
    pub(in crate::disk) fn path_of(&self, ino: Ino) -> Option<PathBuf> {
        if ino == ROOT {
            return Some(PathBuf::from("."));
        }
        let mut pending = vec![(ROOT, PathBuf::new())];
        while let Some((dir, at)) = pending.pop() {
            for (name, child) in self.names.entries(dir).into_iter().flatten() {
                if *child == ino {
                    return Some(at.join(name));
                }
                if self.inodes.get(child).is_some_and(Inode::is_directory) {
                    pending.push((*child, at.join(name)));
                }
            }
        }
        None
    }

    /// Returns an inode's link count. For a directory, that is 2 plus its number of subdirectories.
    pub(in crate::disk) fn link_count(&self, ino: Ino) -> u32 {
        match self.names.entries(ino) {
            None => self.inodes.get(&ino).map_or(0, |inode| inode.links),
            Some(entries) => {
                let below =
                    entries.values().filter(|child| self.names.entries(**child).is_some()).count();
                2 + u32::try_from(below).unwrap_or(u32::MAX - 2)
            }
        }
    }

    fn insert_inode(&mut self, inode: Inode) -> Ino {
        let ino = self.next_ino;
        self.next_ino += 1;
        self.inodes.insert(ino, inode);
        ino
    }

    fn apply_and_journal_edits(
        &mut self,
        edits: Vec<DirEdit>,
        moves_directory: bool,
        file_to_flush_first: Option<Ino>,
    ) -> io::Result<()> {
        let sequence = self.next_sequence();
        let is_of_probe = edits.iter().all(|edit| is_probe_file(&edit.slot.name));
        self.names.apply(FsJournalEntry {
            sequence,
            edits,
            moves_directory,
            data_dependency: file_to_flush_first,
        });
        // In the journal, the probe's names would change what the node's syncs and a power cut do.
        if is_of_probe {
            let done = self.names.commit_last();
            self.delete_inodes_unlinked_by(done.as_slice());
        }
        if self.names.journal().len() <= JOURNAL_STEPS_MAX {
            return Ok(());
        }
        self.make_directory_changes_durable()
    }

    fn next_sequence(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }

    /// Records that the entry `name` of `dir` has changed, unless it is hidden from the node.
    fn set_mtime_and_ctime_to_now(&mut self, dir: Ino, name: &OsStr) {
        if let Some(inode) = self.inodes.get_mut(&dir).filter(|_| !is_probe_file(name)) {
            inode.modified = now();
            inode.changed = inode.modified;
        }
    }

    fn delete_inodes_unlinked_by(&mut self, committed_entries: &[FsJournalEntry]) {
        let mentioned =
            committed_entries.iter().flat_map(|step| &step.edits).filter_map(|edit| edit.before);
        for ino in mentioned {
            self.delete_if_unused(ino);
        }
    }

    /// Deletes the inode if no link, open handle or journal entry refers to it.
    fn delete_if_unused(&mut self, ino: Ino) {
        let unused =
            self.inodes.get(&ino).is_some_and(|inode| inode.links == 0 && inode.n_handles == 0);
        if unused && !self.names.has_unsynced_link_change(ino) {
            self.names.remove_directory(ino);
            self.delete(ino);
        }
    }

    fn delete(&mut self, ino: Ino) {
        self.parents.remove(&ino);
        if self.inodes.remove(&ino).is_some_and(|inode| inode.kind == InodeKind::File) {
            // Ignore errors: a leftover file is removed with the run directory.
            let _ = self.store.delete(ino);
        }
    }
}

fn mode_bits(mode: u32) -> u16 {
    u16::try_from(mode & 0o7777).expect("twelve mode bits fit in u16")
}

/// Returns the files whose data must be on disk before `entries` can commit. Each file maps to the
/// sequence number of the last entry that depends on it.
fn files_to_flush_before<'a>(
    entries: impl IntoIterator<Item = &'a FsJournalEntry>,
) -> BTreeMap<Ino, u64> {
    let waiting =
        entries.into_iter().filter_map(|step| Some((step.data_dependency?, step.sequence)));
    waiting.collect_btree()
}
