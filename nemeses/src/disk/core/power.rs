//! Simulates a power cut: chooses which unsynced changes survive, and undoes the rest.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

use super::contents::read_full_at;
use super::{CrashSimulatingFs, PowerCutLoss, errno, files_to_flush_before};
use crate::disk::hidden::is_probe_file;
use crate::disk::inode::InodeKind;
use crate::disk::names::{DirSlot, FsJournalEntry, Ino, ROOT};
use crate::disk::rules::{DurabilityRules, PowerCut};
use crate::disk::survival::SurvivalRng;
use crate::disk::unsynced::{CrashConstraints, SECTOR_BYTES};

/// The data that one file lost in a power cut.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct LostFile {
    /// The file's path before the cut, relative to the mount point. A path that ends with `/` is that
    /// of a directory, and stands for all files in it.
    pub path: String,
    /// Number of bytes lost; the whole length if the directory entry was lost.
    pub bytes: u64,
    /// Age of the file's oldest unsynced change at the time of the cut, in milliseconds.
    pub age_ms: u64,
    /// Whether the directory entry was lost, rather than only data.
    pub lost_name: bool,
    /// Whether a sync that would have saved the change was blocked, failed or ignored.
    pub sync_thwarted: bool,
}

impl LostFile {
    fn new(
        path: &Path,
        lost_bytes: u64,
        unsynced_since: Instant,
        lost_dir_entry: bool,
        sync_requested: Option<&Instant>,
    ) -> LostFile {
        let age_ms = u64::try_from(unsynced_since.elapsed().as_millis()).unwrap_or(u64::MAX);
        LostFile {
            path: path.to_string_lossy().into_owned(),
            bytes: lost_bytes,
            age_ms,
            lost_name: lost_dir_entry,
            sync_thwarted: sync_requested.is_some_and(|requested| *requested >= unsynced_since),
        }
    }
}

impl CrashSimulatingFs {
    /// Cuts the power: discards unsynced changes as `cut` specifies, and drops all open handles.
    pub(in crate::disk) fn lose_power(&mut self, cut: PowerCut) -> io::Result<PowerCutLoss> {
        let mut rng = SurvivalRng::new(cut);
        let mut kept = self.names.choose_entries_surviving_power_cut(self.rules, &mut rng);
        self.move_cut_to_restorable_state(&mut kept);
        let journal_ends = first_lost_sequence_number(self.names.journal(), &kept);
        let surviving: Vec<FsJournalEntry> = self
            .names
            .journal()
            .iter()
            .zip(&kept)
            .filter(|(_, kept)| **kept)
            .map(|(step, _)| step.clone())
            .collect();
        let dependencies = if self.rules == DurabilityRules::Ext4Ordered {
            files_to_flush_before(&surviving)
        } else {
            BTreeMap::new()
        };
        let mut lost = PowerCutLoss {
            sectors: 0,
            names: self
                .names
                .journal()
                .iter()
                .zip(&kept)
                .filter(|(step, kept)| !**kept && !step.edits.is_empty())
                .count() as u64,
            survived: surviving.iter().filter(|step| !step.edits.is_empty()).count() as u64,
        };
        let (files, syncs) =
            (self.files_written_by_node(), std::mem::take(&mut self.unfinished_syncs));
        let dirs = self.directories();
        let reached = self.names.roll_back(&kept);
        let remaining_dirs = self.directories();
        let mut lost_names: BTreeMap<PathBuf, (Ino, u64)> = BTreeMap::new();
        // Report each file once: as a lost directory entry, or else as lost data.
        let (remaining, mut lost_files, mut paths) =
            (self.files_written_by_node(), Vec::new(), BTreeMap::new());
        for (path, ino) in files {
            let inode = self.inode(ino)?;
            if remaining.get(&path) == Some(&ino) {
                paths.insert(ino, path);
            } else {
                // The entry of a file in a lost directory may have been synced.
                let lost_dirs = path.ancestors().filter_map(|dir| dirs.get_key_value(dir));
                let top =
                    lost_dirs.filter(|(dir, ino)| remaining_dirs.get(*dir) != Some(ino)).last();
                let (name, ino) = top.map_or((path, ino), |(dir, ino)| (dir.join(""), *ino));
                lost_names.entry(name).or_insert((ino, 0)).1 += inode.length;
            }
        }
        for (path, (ino, bytes)) in lost_names {
            let linked_at = self.inode(ino)?.linked_at;
            lost_files.push(LostFile::new(&path, bytes, linked_at, true, syncs.values().max()));
        }
        let gone: Vec<Ino> =
            self.inodes.keys().filter(|ino| !reached.contains_key(ino)).copied().collect();
        for ino in gone {
            self.delete(ino);
        }
        for (&ino, inode) in &mut self.inodes {
            inode.links = reached.get(&ino).copied().unwrap_or(0);
            (inode.n_handles, inode.file, inode.truncated) = (0, None, false);
            if let Some((mode, xattrs, first)) = inode.durable_metadata.take() {
                let keeps = if self.rules == DurabilityRules::Ext4Ordered {
                    first < journal_ends
                } else {
                    rng.survives()
                };
                if !keeps {
                    (inode.mode, inode.xattrs) = (mode, xattrs);
                }
            }
            let Some(unsynced) = inode.unsynced.take() else { continue };
            let constraints = CrashConstraints {
                keeps_resizes: (self.rules == DurabilityRules::Ext4Ordered).then(|| {
                    unsynced.unsynced_resize_range().is_some_and(|(_, last)| last < journal_ends)
                }),
                durable_before: dependencies.get(&ino).copied().unwrap_or(0),
                journal_end: journal_ends,
                rules: self.rules,
            };
            let image = rng.prefer_torn(
                |rng| unsynced.compute_power_cut_rollback(inode.length, &constraints, rng),
                |image| (1..unsynced.written_sectors()).contains(&image.sectors_lost),
            );
            // Count whole sectors, except where the file only lost its tail.
            let overwritten = image.writes.iter().map(|(offset, bytes)| {
                image.length.min(inode.length).saturating_sub(*offset).min(bytes.len() as u64)
            });
            let bytes = match inode.length.saturating_sub(image.length) {
                0 => overwritten.sum(),
                cut_off => {
                    cut_off + overwritten.filter(|bytes| *bytes >= SECTOR_BYTES).sum::<u64>()
                }
            };
            let path = paths.get(&ino).filter(|_| bytes > 0);
            let sync = syncs.get(&Some(ino)).max(syncs.get(&None));
            lost_files
                .extend(path.map(|path| LostFile::new(path, bytes, unsynced.since, false, sync)));
            lost.sectors += image.sectors_lost;
            lost.survived +=
                unsynced.written_sectors() - image.sectors_lost.min(unsynced.written_sectors());
            let file = self.store.open(ino)?;
            for (offset, bytes) in &image.writes {
                file.write_all_at(bytes, *offset)?;
            }
            file.set_len(image.length)?;
            inode.length = image.length;
        }
        // Everything that remains is durable, so no journal commit is pending.
        self.committed = self.sequence;
        self.rebuild_host_directory()?;
        lost_files.sort_by_key(|file| std::cmp::Reverse(file.age_ms));
        self.lost_files = lost_files;
        Ok(lost)
    }

    /// Returns whether a power cut could now keep a part of what some file has not synced.
    pub(in crate::disk) fn has_tearable_write(&self) -> bool {
        let files = self.files_written_by_node().into_values();
        let mut unsynced = files.filter_map(|ino| self.inodes.get(&ino)?.unsynced.as_ref());
        unsynced.any(|it| it.is_tearable(self.rules))
    }

    /// Returns all directories below the root, by path.
    fn directories(&self) -> BTreeMap<PathBuf, Ino> {
        self.find_paths(|kind, _| matches!(kind, InodeKind::Directory)).into_iter().collect()
    }

    /// Returns all non-empty files by path, except those that Squall writes to verify disk faults.
    fn files_written_by_node(&self) -> BTreeMap<PathBuf, Ino> {
        self.nonempty_files()
            .into_iter()
            .filter(|(path, _)| !is_probe_file(path.as_os_str()))
            .collect()
    }

    /// Marks more journal entries as surviving a power cut, until the resulting state can be
    /// restored.
    ///
    /// If a page or a file's length changed twice since the last sync, the state between the two
    /// changes is not stored. The cut is therefore moved past the second change, which a real disk
    /// could also have written.
    fn move_cut_to_restorable_state(&self, survives: &mut [bool]) {
        if self.rules != DurabilityRules::Ext4Ordered {
            return;
        }
        let journal = self.names.journal();
        let mut moved = true;
        while moved {
            let end = first_lost_sequence_number(journal, survives);
            let dependencies =
                files_to_flush_before(journal.iter().filter(|step| step.sequence < end));
            let unsynced =
                self.inodes.iter().filter_map(|(ino, inode)| Some((ino, inode.unsynced.as_ref()?)));
            let versions = unsynced.flat_map(|(ino, unsynced)| {
                let resize = unsynced
                    .unsynced_resize_range()
                    .filter(|(first, _)| *first < end)
                    .map(|(_, last)| last);
                let page = dependencies
                    .get(ino)
                    .and_then(|before| unsynced.last_write_flushed_with_older_writes(*before));
                [resize, page].into_iter().flatten()
            });
            let last = versions.max().unwrap_or(0);
            moved = end <= last;
            for (step, survives) in journal.iter().zip(survives.iter_mut()) {
                *survives |= step.sequence <= last;
            }
        }
    }

    /// Rebuilds the host's copy of the directory tree, through which users can inspect the files.
    fn rebuild_host_directory(&mut self) -> io::Result<()> {
        self.store.empty_mirror_dir()?;
        self.parents.clear();
        let mut queue = vec![(ROOT, PathBuf::new())];
        while let Some((dir, at)) = queue.pop() {
            let entries: Vec<(OsString, Ino)> = self
                .names
                .entries(dir)
                .into_iter()
                .flatten()
                .map(|(name, ino)| (name.clone(), *ino))
                .collect();
            for (name, ino) in entries {
                let path = at.join(&name);
                match &self.inode(ino)?.kind {
                    InodeKind::File => self.store.mirror_file(ino, &path)?,
                    InodeKind::Symlink(target) => {
                        self.store.mirror_symlink(Path::new(target), &path)?
                    }
                    InodeKind::Special(_) => {}
                    InodeKind::Directory => {
                        self.store.mirror_directory(&path)?;
                        self.parents.insert(ino, DirSlot { dir, name });
                        queue.push((ino, path));
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the contents that the file at `path` would have if all unsynced changes were lost;
    /// `None` if it would not exist.
    pub(in crate::disk) fn durable_bytes(&mut self, path: &Path) -> io::Result<Option<Vec<u8>>> {
        let mut at = ROOT;
        for name in path.iter() {
            let Some(next) = self.names.durable_inode_at(&DirSlot::new(at, name)) else {
                return Ok(None);
            };
            at = next;
        }
        let mut bytes =
            vec![0; usize::try_from(self.inode(at)?.length).map_err(|_| errno(libc::EFBIG))?];
        // Read the backing file directly, because `read` would evict dropped pages.
        let file = self.backing_file(at)?.ok_or_else(|| errno(libc::EISDIR))?;
        read_full_at(&file, 0, &mut bytes)?;
        Ok(Some(match &self.inode(at)?.unsynced {
            Some(unsynced) => unsynced.durable_bytes(&bytes),
            None => bytes,
        }))
    }
}

/// Returns the sequence number of the first lost journal entry, or `u64::MAX` if none is lost.
fn first_lost_sequence_number(journal: &[FsJournalEntry], survives: &[bool]) -> u64 {
    let first_lost = journal.iter().zip(survives).find(|(_, survives)| !**survives);
    first_lost.map_or(u64::MAX, |(step, _)| step.sequence)
}
