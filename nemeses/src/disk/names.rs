//! The directory tree of the simulated disk, with an ordered journal of its unsynced changes.
//!
//! A journal entry edits one or more directory entries and records their previous targets. Undoing
//! the lost journal entries, newest first, yields the tree after a power cut. Changes to the same
//! directory entry depend on each other in order. So do all directory moves, or a directory could
//! become its own ancestor.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};

use super::rules::DurabilityRules;
use super::survival::SurvivalRng;

/// An inode number.
pub(super) type Ino = u64;

/// The inode number of the root directory.
pub(super) const ROOT: Ino = 1;

/// The location of a directory entry: a directory and a name in it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DirSlot {
    pub(super) dir: Ino,
    pub(super) name: OsString,
}

impl DirSlot {
    pub(super) fn new(dir: Ino, name: &OsStr) -> DirSlot {
        DirSlot { dir, name: name.to_owned() }
    }
}

/// A change to one directory entry, with the inode that it named before and after.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DirEdit {
    pub(super) slot: DirSlot,
    pub(super) before: Option<Ino>,
    pub(super) after: Option<Ino>,
}

/// One atomic change in the file system's journal, such as a rename.
///
/// An entry with no `edits` stands for a change of a file's size or metadata. Such entries exist
/// only if the durability rules order these changes with directory changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FsJournalEntry {
    /// Position in the global order of file system operations.
    pub(super) sequence: u64,
    pub(super) edits: Vec<DirEdit>,
    /// Whether this change moves a directory.
    pub(super) moves_directory: bool,
    /// A file whose data must reach the disk before this entry does.
    pub(super) data_dependency: Option<Ino>,
}

impl FsJournalEntry {
    /// Creates an entry that moves no directory and depends on no file data.
    pub(super) fn new(sequence: u64, edits: Vec<DirEdit>) -> FsJournalEntry {
        FsJournalEntry { sequence, edits, moves_directory: false, data_dependency: None }
    }

    fn modifies_directory(&self, dir: Ino) -> bool {
        self.edits.iter().any(|edit| edit.slot.dir == dir)
    }

    fn refers_to(&self, ino: Ino) -> bool {
        self.edits.iter().any(|edit| edit.before == Some(ino) || edit.after == Some(ino))
    }
}

/// The current directory tree and the journal of its unsynced changes.
#[derive(Clone, Debug, Default)]
pub(super) struct DirectoryTree {
    directories: BTreeMap<Ino, BTreeMap<OsString, Ino>>,
    journal: Vec<FsJournalEntry>,
}

impl DirectoryTree {
    pub(super) fn new() -> DirectoryTree {
        DirectoryTree {
            directories: BTreeMap::from([(ROOT, BTreeMap::new())]),
            journal: Vec::new(),
        }
    }

    pub(super) fn get(&self, dir: Ino, name: &OsStr) -> Option<Ino> {
        self.directories.get(&dir)?.get(name).copied()
    }

    /// Returns the entries of `dir`; `None` if it is not a directory.
    pub(super) fn entries(&self, dir: Ino) -> Option<&BTreeMap<OsString, Ino>> {
        self.directories.get(&dir)
    }

    pub(super) fn journal(&self) -> &[FsJournalEntry] {
        &self.journal
    }

    /// Registers an empty directory that is not linked anywhere yet.
    pub(super) fn add_directory(&mut self, ino: Ino) {
        self.directories.insert(ino, BTreeMap::new());
    }

    /// Removes a directory that nothing refers to any more.
    pub(super) fn remove_directory(&mut self, ino: Ino) {
        self.directories.remove(&ino);
    }

    /// Adds a directory entry that is already durable, without journalling it.
    pub(super) fn add_durable_entry(&mut self, slot: &DirSlot, ino: Ino) {
        self.set(slot, Some(ino));
    }

    /// Applies a change to the tree and appends it to the journal.
    pub(super) fn apply(&mut self, entry: FsJournalEntry) {
        for edit in &entry.edits {
            self.set(&edit.slot, edit.after);
        }
        self.journal.push(entry);
    }

    /// Returns whether an unsynced journal entry links or unlinks this inode.
    pub(super) fn has_unsynced_link_change(&self, ino: Ino) -> bool {
        self.journal.iter().any(|entry| entry.refers_to(ino))
    }

    /// Returns whether an unsynced journal entry changes a link to this inode or an entry inside
    /// it.
    pub(super) fn has_unsynced_changes(&self, ino: Ino) -> bool {
        self.journal.iter().any(|entry| entry.refers_to(ino) || entry.modifies_directory(ino))
    }

    /// Returns the inode that the directory entry `slot` would refer to if all unsynced changes
    /// were lost.
    pub(super) fn durable_inode_at(&self, slot: &DirSlot) -> Option<Ino> {
        let first =
            self.journal.iter().flat_map(|entry| &entry.edits).find(|edit| edit.slot == *slot);
        first.map_or_else(|| self.get(slot.dir, &slot.name), |edit| edit.before)
    }

    /// Marks the whole journal as durable and returns its entries.
    pub(super) fn commit_all(&mut self) -> Vec<FsJournalEntry> {
        std::mem::take(&mut self.journal)
    }

    /// Commits and returns the newest journal entry, which must not depend on any other.
    pub(super) fn commit_last(&mut self) -> Option<FsJournalEntry> {
        self.journal.pop()
    }

    /// Commits and returns the journal entries that modify `dir`, with those that they depend on.
    pub(super) fn commit_directory(&mut self, dir: Ino) -> Vec<FsJournalEntry> {
        let mut needed: BTreeSet<DirSlot> = BTreeSet::new();
        let mut moves = false;
        let mut committed = vec![false; self.journal.len()];
        for (index, entry) in self.journal.iter().enumerate().rev() {
            let shared = entry.edits.iter().any(|edit| needed.contains(&edit.slot));
            if entry.modifies_directory(dir) || shared || (moves && entry.moves_directory) {
                committed[index] = true;
                moves |= entry.moves_directory;
                needed.extend(entry.edits.iter().map(|edit| edit.slot.clone()));
            }
        }
        let (done, left): (Vec<_>, Vec<_>) = std::mem::take(&mut self.journal)
            .into_iter()
            .zip(committed)
            .partition(|(_, committed)| *committed);
        self.journal = left.into_iter().map(|(entry, _)| entry).collect();
        done.into_iter().map(|(entry, _)| entry).collect()
    }

    /// Randomly chooses which journal entries survive a power cut, as far as `rules` permit.
    /// Returns one flag per entry, which is `true` if it survives.
    pub(super) fn choose_entries_surviving_power_cut(
        &self,
        rules: DurabilityRules,
        rng: &mut SurvivalRng,
    ) -> Vec<bool> {
        if rules == DurabilityRules::Ext4Ordered {
            let n_kept = rng.surviving_prefix_len(self.journal.len());
            return (0..self.journal.len()).map(|index| index < n_kept).collect();
        }
        let mut lost: BTreeSet<&DirSlot> = BTreeSet::new();
        let mut lost_a_move = false;
        let keep = |entry: &FsJournalEntry, lost: &BTreeSet<&DirSlot>, lost_a_move: bool| {
            let depends = entry.edits.iter().any(|edit| lost.contains(&edit.slot))
                || (lost_a_move && entry.moves_directory);
            !depends
        };
        self.journal
            .iter()
            .map(|entry| {
                let kept = keep(entry, &lost, lost_a_move) && rng.survives();
                if !kept {
                    lost_a_move |= entry.moves_directory;
                    lost.extend(entry.edits.iter().map(|edit| &edit.slot));
                }
                kept
            })
            .collect()
    }

    /// Undoes the journal entries that are not `kept` and clears the journal. Returns the link
    /// count of each inode that is still reachable.
    pub(super) fn roll_back(&mut self, kept: &[bool]) -> BTreeMap<Ino, u32> {
        let journal = std::mem::take(&mut self.journal);
        for (entry, _) in journal.iter().zip(kept).rev().filter(|(_, kept)| !**kept) {
            for edit in &entry.edits {
                self.set(&edit.slot, edit.before);
            }
        }
        let mut reached = BTreeMap::from([(ROOT, 1)]);
        let mut queue = vec![ROOT];
        while let Some(dir) = queue.pop() {
            for &ino in self.directories.get(&dir).into_iter().flat_map(BTreeMap::values) {
                *reached.entry(ino).or_insert(0) += 1;
                if self.directories.contains_key(&ino) {
                    queue.push(ino);
                }
            }
        }
        self.directories.retain(|ino, _| reached.contains_key(ino));
        reached
    }

    fn set(&mut self, slot: &DirSlot, ino: Option<Ino>) {
        let entries = self.directories.entry(slot.dir).or_default();
        match ino {
            Some(ino) => entries.insert(slot.name.clone(), ino),
            None => entries.remove(&slot.name),
        };
    }
}
