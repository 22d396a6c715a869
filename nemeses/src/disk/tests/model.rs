//! A reference model of a disk that enumerates every state a power cut may leave.
//!
//! The model lists the changes since the last sync and tries every subset that the rules allow.
//! Lengths and offsets are in units of 128 bytes, and the content of a unit is one byte, so that a
//! set of thousands of contents stays small.

use std::collections::{BTreeMap, BTreeSet};

use crate::disk::DurabilityRules;

pub(super) const UNIT: u64 = 128;
const UNITS_PER_SECTOR: usize = 4;
const UNITS_PER_BLOCK: usize = 32;

/// The inode number of a directory, and a name in that directory.
pub(super) type ModelEntry = (u64, &'static str);
/// The inode number of each directory entry.
pub(super) type ModelTree = BTreeMap<ModelEntry, u64>;
pub(super) type UnitContents = Vec<u8>;

#[derive(Clone, Debug)]
enum ModelFileChange {
    /// Fills `count` units from offset `at` with `byte`.
    Write {
        at: usize,
        count: usize,
        byte: u8,
    },
    Resize {
        to: usize,
    },
}

#[derive(Clone, Debug, Default)]
struct ModelFile {
    durable: UnitContents,
    current: UnitContents,
    /// Unsynced changes with their sequence numbers.
    pending: Vec<(u64, ModelFileChange)>,
    /// Sequence number of the file's last change.
    last_change: u64,
}

#[derive(Clone, Debug)]
struct ModelDirChange {
    sequence: u64,
    edits: Vec<(ModelEntry, Option<u64>, Option<u64>)>,
    /// Inode of the renamed file, if this is a rename that replaces another file.
    renamed_over: Option<u64>,
}

/// The reference model: current names and contents, and the changes that are not yet durable.
#[derive(Clone, Debug)]
pub(super) struct DiskModel {
    rules: DurabilityRules,
    pub(super) tree: ModelTree,
    dir_changes: Vec<ModelDirChange>,
    files: BTreeMap<u64, ModelFile>,
    sequence: u64,
    /// Sequence number of the last journal commit.
    committed: u64,
}

impl DiskModel {
    pub(super) fn new(rules: DurabilityRules) -> DiskModel {
        DiskModel {
            rules,
            tree: ModelTree::new(),
            dir_changes: Vec::new(),
            files: BTreeMap::new(),
            sequence: 0,
            committed: 0,
        }
    }

    fn next_sequence(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }

    fn record_dir_change(
        &mut self,
        edits: Vec<(ModelEntry, Option<u64>, Option<u64>)>,
        renamed_over: Option<u64>,
    ) {
        for (entry, _, after) in &edits {
            match after {
                Some(ino) => self.tree.insert(*entry, *ino),
                None => self.tree.remove(entry),
            };
        }
        let sequence = self.next_sequence();
        self.dir_changes.push(ModelDirChange { sequence, edits, renamed_over });
    }

    pub(super) fn create(&mut self, entry: ModelEntry, ino: u64) {
        self.files.insert(ino, ModelFile::default());
        self.record_dir_change(vec![(entry, None, Some(ino))], None);
    }

    pub(super) fn make_directory(&mut self, entry: ModelEntry, ino: u64) {
        self.record_dir_change(vec![(entry, None, Some(ino))], None);
    }

    pub(super) fn link(&mut self, ino: u64, entry: ModelEntry) {
        self.record_dir_change(vec![(entry, None, Some(ino))], None);
    }

    pub(super) fn unlink(&mut self, entry: ModelEntry) {
        let before = self.tree[&entry];
        self.record_dir_change(vec![(entry, Some(before), None)], None);
    }

    pub(super) fn rename(&mut self, from: ModelEntry, to: ModelEntry) {
        let ino = self.tree[&from];
        let replaced = self.tree.get(&to).copied();
        if replaced != Some(ino) {
            self.record_dir_change(
                vec![(from, Some(ino), None), (to, replaced, Some(ino))],
                replaced.map(|_| ino),
            );
        }
    }

    pub(super) fn write(&mut self, ino: u64, at: usize, count: usize, byte: u8) {
        let sequence = self.next_sequence();
        let file = self.files.get_mut(&ino).unwrap();
        let change = ModelFileChange::Write { at, count, byte };
        apply(&mut file.current, &change);
        file.pending.push((sequence, change));
        file.last_change = sequence;
    }

    pub(super) fn resize(&mut self, ino: u64, to: usize) {
        if self.files[&ino].current.len() == to {
            return;
        }
        let sequence = self.next_sequence();
        let file = self.files.get_mut(&ino).unwrap();
        file.current.resize(to, 0);
        file.pending.push((sequence, ModelFileChange::Resize { to }));
        file.last_change = sequence;
    }

    pub(super) fn sync_file(&mut self, ino: u64) {
        if self.rules == DurabilityRules::Ext4Ordered && self.is_changed(ino) {
            self.commit_journal();
        }
        let file = self.files.get_mut(&ino).unwrap();
        file.durable = file.current.clone();
        file.pending.clear();
    }

    /// Models `sync`, which makes every change durable.
    pub(super) fn sync_all(&mut self) {
        self.committed = self.sequence;
        self.dir_changes.clear();
        for file in self.files.values_mut() {
            file.durable = file.current.clone();
            file.pending.clear();
        }
    }

    pub(super) fn sync_directory(&mut self, dir: u64) {
        if self.rules == DurabilityRules::Ext4Ordered {
            if self.is_changed(dir) {
                self.commit_journal();
            }
            return;
        }
        // Collect this directory's changes and, transitively, earlier changes to the same entries.
        let mut done: BTreeSet<u64> = self
            .dir_changes
            .iter()
            .filter(|step| step.edits.iter().any(|edit| edit.0.0 == dir))
            .map(|step| step.sequence)
            .collect();
        // One pass from newest to oldest suffices, because a change depends only on older ones.
        for later in self.dir_changes.iter().rev() {
            if done.contains(&later.sequence) {
                let earlier = self
                    .dir_changes
                    .iter()
                    .filter(|step| step.sequence < later.sequence && touch_same_entry(step, later));
                done.extend(earlier.map(|step| step.sequence));
            }
        }
        self.dir_changes.retain(|step| !done.contains(&step.sequence));
    }

    /// Returns whether this file or directory has changed since the last journal commit.
    fn is_changed(&self, ino: u64) -> bool {
        let edits = self.dir_changes.iter().flat_map(|step| &step.edits);
        let is_named = edits
            .into_iter()
            .any(|(entry, before, after)| entry.0 == ino || [*before, *after].contains(&Some(ino)));
        let is_written =
            |file: &ModelFile| file.last_change > self.committed || !file.pending.is_empty();
        is_named || self.files.get(&ino).is_some_and(is_written)
    }

    /// Makes all metadata durable, and the data written to a file before it was renamed over
    /// another.
    fn commit_journal(&mut self) {
        self.committed = self.sequence;
        let steps = std::mem::take(&mut self.dir_changes);
        for (ino, file) in &mut self.files {
            let forced = steps
                .iter()
                .filter(|step| step.renamed_over == Some(*ino))
                .map(|step| step.sequence)
                .max()
                .unwrap_or(0);
            let mut base = file.durable.clone();
            // A block is written back with its current contents, including later writes.
            let blocks: BTreeSet<usize> = blocks_written_before(&file.pending, forced);
            let mut left = Vec::new();
            for (sequence, change) in std::mem::take(&mut file.pending) {
                match change {
                    ModelFileChange::Resize { to } => {
                        apply(&mut base, &change);
                        left = left
                            .into_iter()
                            .filter_map(|(sequence, change)| {
                                Some((sequence, clip_write(change, to)?))
                            })
                            .collect();
                    }
                    ModelFileChange::Write { at, count, byte } => {
                        for part in split_by_sector(at, count) {
                            let change = ModelFileChange::Write { at: part.0, count: part.1, byte };
                            if blocks.contains(&(part.0 / UNITS_PER_BLOCK)) {
                                apply(&mut base, &change);
                            } else {
                                left.push((sequence, change));
                            }
                        }
                    }
                }
            }
            file.durable = base;
            file.pending = left;
        }
    }

    /// Returns the only state that a clean power cut can leave.
    pub(super) fn durable_state(&self) -> (ModelTree, BTreeMap<u64, UnitContents>) {
        let mut tree = self.tree.clone();
        for step in self.dir_changes.iter().rev() {
            undo(&mut tree, step);
        }
        (tree, self.files.iter().map(|(ino, file)| (*ino, file.durable.clone())).collect())
    }

    /// Returns whether a power cut may leave these names and contents.
    pub(super) fn allows(&self, tree: &ModelTree, contents: &BTreeMap<u64, UnitContents>) -> bool {
        match self.rules {
            DurabilityRules::PosixStrict => {
                self.possible_trees().iter().any(|possible| reachable(possible) == *tree)
                    && contents.iter().all(|(ino, content)| {
                        self.files[ino].possible_posix_contents().contains(content)
                    })
            }
            DurabilityRules::Ext4Ordered => (0..=self.sequence + 1).any(|end| {
                let mut possible = self.tree.clone();
                for step in self.dir_changes.iter().rev().filter(|step| step.sequence >= end) {
                    undo(&mut possible, step);
                }
                reachable(&possible) == *tree
                    && contents.iter().all(|(ino, content)| {
                        let kept = self
                            .dir_changes
                            .iter()
                            .filter(|step| step.sequence < end && step.renamed_over == Some(*ino));
                        let forced = kept.map(|step| step.sequence).max().unwrap_or(0);
                        self.files[ino].possible_ext4_contents(end, forced).contains(content)
                    })
            }),
        }
    }

    /// Returns the tree for every subset of the directory changes that is closed under
    /// dependencies.
    fn possible_trees(&self) -> Vec<ModelTree> {
        let mut trees = Vec::new();
        for bits in 0..1u32 << self.dir_changes.len() {
            let kept = |index: usize| bits & 1 << index != 0;
            let closed = (0..self.dir_changes.len()).all(|later| {
                !kept(later)
                    || (0..later).all(|earlier| {
                        kept(earlier)
                            || !touch_same_entry(
                                &self.dir_changes[earlier],
                                &self.dir_changes[later],
                            )
                    })
            });
            if closed {
                let mut tree = self.tree.clone();
                for index in (0..self.dir_changes.len()).rev().filter(|index| !kept(*index)) {
                    undo(&mut tree, &self.dir_changes[index]);
                }
                trees.push(tree);
            }
        }
        trees
    }
}

impl ModelFile {
    /// Returns the contents that POSIX allows after a power cut. Any subset of the changes may
    /// persist, sector by sector, except that changes after a truncation require it. A longer
    /// length may also persist without its data.
    fn possible_posix_contents(&self) -> BTreeSet<UnitContents> {
        // Each state is the contents, and whether a truncation was lost.
        let mut states: BTreeSet<(UnitContents, bool)> =
            BTreeSet::from([(self.durable.clone(), false)]);
        let mut length = self.durable.len();
        for (_, change) in &self.pending {
            match change {
                ModelFileChange::Resize { to } => {
                    let shrinks = *to < length;
                    length = *to;
                    let kept: Vec<_> = states
                        .iter()
                        .filter(|state| !state.1)
                        .map(|state| with_change(state, change))
                        .collect();
                    if shrinks {
                        states = states.into_iter().map(|(content, _)| (content, true)).collect();
                    }
                    states.extend(kept);
                }
                ModelFileChange::Write { at, count, byte } => {
                    length = length.max(at + count);
                    for (at, count) in split_by_sector(*at, *count) {
                        let kept: Vec<_> = states
                            .iter()
                            .filter(|state| !state.1)
                            .map(|state| {
                                with_change(
                                    state,
                                    &ModelFileChange::Write { at, count, byte: *byte },
                                )
                            })
                            .collect();
                        states.extend(kept);
                    }
                }
            }
        }
        let longer: Vec<_> = states
            .iter()
            .filter(|state| !state.1 && state.0.len() < self.current.len())
            .map(|state| with_change(state, &ModelFileChange::Resize { to: self.current.len() }))
            .collect();
        states.into_iter().chain(longer).map(|state| state.0).collect()
    }

    /// Returns the contents that ext4 allows if its journal is durable up to sequence number `end`:
    /// - exactly the resizes before `end` persist;
    /// - overwrites persist in any subset of sectors;
    /// - a new block persists whole or not at all, and only if it was last written before `end`;
    /// - blocks that were written before `forced` always persist.
    fn possible_ext4_contents(&self, end: u64, forced: u64) -> BTreeSet<UnitContents> {
        let forced = blocks_written_before(&self.pending, forced);
        let mut journaled_length = self.durable.len();
        for (_, change) in self.pending.iter().filter(|(sequence, _)| *sequence < end) {
            if let ModelFileChange::Resize { to } = change {
                journaled_length = *to;
            }
        }
        // Clip each write by the later resizes that persist.
        let mut writes: Vec<(u64, ModelFileChange)> = Vec::new();
        for (sequence, change) in &self.pending {
            match change {
                ModelFileChange::Resize { to } if *sequence < end => {
                    writes = writes
                        .into_iter()
                        .filter_map(|(sequence, change)| Some((sequence, clip_write(change, *to)?)))
                        .collect();
                }
                ModelFileChange::Resize { .. } => {}
                ModelFileChange::Write { .. } => writes.push((*sequence, change.clone())),
            }
        }
        let mut last_write: BTreeMap<usize, u64> = BTreeMap::new();
        let mut is_new: BTreeSet<usize> = BTreeSet::new();
        for (sequence, change) in &writes {
            let ModelFileChange::Write { at, count, .. } = change else { continue };
            for (at, count) in split_by_sector(*at, *count) {
                last_write.insert(at / UNITS_PER_BLOCK, *sequence);
                if at + count > journaled_length {
                    is_new.insert(at / UNITS_PER_BLOCK);
                }
            }
        }
        if forced.iter().any(|block| last_write.get(block).is_some_and(|last| *last >= end)) {
            return BTreeSet::new(); // what the block holds is newer than the journal's end
        }
        // Choose which new blocks persist, then which of the other sectors.
        let free: Vec<usize> = is_new
            .iter()
            .filter(|block| !forced.contains(block) && last_write[block] < end)
            .copied()
            .collect();
        let mut contents = BTreeSet::new();
        for bits in 0..1u32 << free.len() {
            let whole: BTreeSet<usize> = free
                .iter()
                .enumerate()
                .filter(|(index, _)| bits & 1 << index != 0)
                .map(|(_, block)| *block)
                .chain(forced.iter().copied())
                .collect();
            contents.extend(self.contents_with_blocks(end, &whole, &is_new, journaled_length));
        }
        contents
    }

    fn contents_with_blocks(
        &self,
        end: u64,
        persisted_blocks: &BTreeSet<usize>,
        is_new: &BTreeSet<usize>,
        journaled_length: usize,
    ) -> BTreeSet<UnitContents> {
        let mut states = BTreeSet::from([self.durable.clone()]);
        for (sequence, change) in &self.pending {
            match change {
                ModelFileChange::Resize { .. } if *sequence < end => {
                    states = states
                        .iter()
                        .map(|content| with_change(&(content.clone(), false), change).0)
                        .collect()
                }
                ModelFileChange::Resize { .. } => {}
                ModelFileChange::Write { at, count, byte } => {
                    for (at, count) in split_by_sector(*at, *count) {
                        let change = ModelFileChange::Write { at, count, byte: *byte };
                        let kept = states
                            .iter()
                            .map(|content| with_change(&(content.clone(), false), &change).0)
                            .collect();
                        let block = at / UNITS_PER_BLOCK;
                        if persisted_blocks.contains(&block) {
                            states = kept;
                        } else if !is_new.contains(&block) || at < journaled_length {
                            states.extend(kept);
                        }
                    }
                }
            }
        }
        // A torn sector at the old end of the file never extends the file.
        let longest = |content: &UnitContents| {
            let blocks = persisted_blocks
                .iter()
                .next_back()
                .map_or(0, |block| (block + 1) * UNITS_PER_BLOCK);
            content
                .len()
                .min(journaled_length.max(blocks))
                .min(self.current.len().max(journaled_length))
        };
        states.iter().map(|content| content[..longest(content)].to_vec()).collect()
    }
}

/// Returns the blocks that were written before sequence number `moment`.
fn blocks_written_before(pending: &[(u64, ModelFileChange)], moment: u64) -> BTreeSet<usize> {
    let mut blocks = BTreeSet::new();
    for (_, change) in pending.iter().filter(|(sequence, _)| *sequence < moment) {
        if let ModelFileChange::Write { at, count, .. } = change {
            blocks.extend(
                split_by_sector(*at, *count).into_iter().map(|(at, _)| at / UNITS_PER_BLOCK),
            );
        }
    }
    blocks
}

/// Returns the part of a write that survives a later truncation to length `to`.
fn clip_write(change: ModelFileChange, to: usize) -> Option<ModelFileChange> {
    match change {
        ModelFileChange::Write { at, count, byte } if at < to => {
            Some(ModelFileChange::Write { at, count: count.min(to - at), byte })
        }
        _ => None,
    }
}

fn touch_same_entry(one: &ModelDirChange, other: &ModelDirChange) -> bool {
    one.edits.iter().any(|edit| other.edits.iter().any(|with| edit.0 == with.0))
}

fn undo(tree: &mut ModelTree, step: &ModelDirChange) {
    for (entry, before, _) in &step.edits {
        match before {
            Some(ino) => tree.insert(*entry, *ino),
            None => tree.remove(entry),
        };
    }
}

/// Returns the entries that are reachable from the root directory, inode 1.
fn reachable(tree: &ModelTree) -> ModelTree {
    let mut directories = BTreeSet::from([1]);
    loop {
        let reached: ModelTree = tree
            .iter()
            .filter(|((dir, _), _)| directories.contains(dir))
            .map(|(entry, ino)| (*entry, *ino))
            .collect();
        let before = directories.len();
        directories.extend(reached.values());
        if directories.len() == before {
            return reached;
        }
    }
}

/// Splits a range of units at sector boundaries into `(offset, count)` pairs.
fn split_by_sector(at: usize, count: usize) -> Vec<(usize, usize)> {
    let mut parts = Vec::new();
    let mut from = at;
    while from < at + count {
        let to = (from / UNITS_PER_SECTOR + 1) * UNITS_PER_SECTOR;
        parts.push((from, to.min(at + count) - from));
        from = to;
    }
    parts
}

fn apply(content: &mut UnitContents, change: &ModelFileChange) {
    match change {
        ModelFileChange::Resize { to } => content.resize(*to, 0),
        ModelFileChange::Write { at, count, byte } => {
            let end = at + count;
            content.resize(content.len().max(end), 0);
            content[*at..end].fill(*byte);
        }
    }
}

fn with_change(state: &(UnitContents, bool), change: &ModelFileChange) -> (UnitContents, bool) {
    let mut content = state.0.clone();
    apply(&mut content, change);
    (content, state.1)
}
