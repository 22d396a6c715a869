//! Applies the same operations to a disk and its reference model, and compares them after a power
//! cut.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use super::model::{DiskModel, ModelEntry, ModelTree, UNIT, UnitContents};
use crate::disk::core::CrashSimulatingFs;
use crate::disk::inode::InodeKind;
use crate::disk::names::ROOT;
use crate::disk::store::BackingStore;
use crate::disk::{DurabilityRules, PowerCut};

/// A disk and its reference model, with a log of the operations for failure messages.
pub(super) struct DiskAndModel {
    pub(super) disk: CrashSimulatingFs,
    pub(super) model: DiskModel,
    pub(super) log: Vec<String>,
    mirror: PathBuf,
    _dir: tempfile::TempDir,
}

impl DiskAndModel {
    pub(super) fn new(rules: DurabilityRules) -> DiskAndModel {
        let dir = tempfile::tempdir().unwrap();
        let mirror = dir.path().join("mirror");
        let store = BackingStore::new(&dir.path().join("objects"), &mirror).unwrap();
        DiskAndModel {
            disk: CrashSimulatingFs::open(store, rules).unwrap(),
            model: DiskModel::new(rules),
            log: Vec::new(),
            mirror,
            _dir: dir,
        }
    }

    pub(super) fn create(&mut self, entry: ModelEntry) -> u64 {
        self.log.push(format!("create {entry:?}"));
        let ino = self.disk.create(entry.0, OsStr::new(entry.1), InodeKind::File, 0o644).unwrap();
        self.model.create(entry, ino);
        ino
    }

    pub(super) fn make_directory(&mut self, entry: ModelEntry) -> u64 {
        self.log.push(format!("mkdir {entry:?}"));
        let ino =
            self.disk.create(entry.0, OsStr::new(entry.1), InodeKind::Directory, 0o755).unwrap();
        self.model.make_directory(entry, ino);
        ino
    }

    pub(super) fn link(&mut self, ino: u64, entry: ModelEntry) {
        self.log.push(format!("link {ino} {entry:?}"));
        self.disk.link(ino, entry.0, OsStr::new(entry.1)).unwrap();
        self.model.link(ino, entry);
    }

    pub(super) fn unlink(&mut self, entry: ModelEntry) {
        self.log.push(format!("unlink {entry:?}"));
        self.disk.remove(entry.0, OsStr::new(entry.1), false).unwrap();
        self.model.unlink(entry);
    }

    pub(super) fn rename(&mut self, from: ModelEntry, to: ModelEntry) {
        self.log.push(format!("rename {from:?} {to:?}"));
        self.disk.rename((from.0, OsStr::new(from.1)), (to.0, OsStr::new(to.1)), true).unwrap();
        self.model.rename(from, to);
    }

    /// Fills `count` units from unit `at` with `byte`. A unit is `UNIT` bytes long.
    pub(super) fn write(&mut self, ino: u64, at: usize, count: usize, byte: u8) {
        self.log.push(format!("write {ino} {at}+{count}={byte}"));
        self.disk.write(ino, at as u64 * UNIT, &vec![byte; count * UNIT as usize]).unwrap();
        self.model.write(ino, at, count, byte);
    }

    pub(super) fn resize(&mut self, ino: u64, to: usize) {
        self.log.push(format!("resize {ino} {to}"));
        self.disk.resize(ino, to as u64 * UNIT).unwrap();
        self.model.resize(ino, to);
    }

    pub(super) fn sync_file(&mut self, ino: u64) {
        self.log.push(format!("fsync {ino}"));
        self.disk.sync(ino, false).unwrap();
        self.model.sync_file(ino);
    }

    pub(super) fn sync_directory(&mut self, dir: u64) {
        self.log.push(format!("fsync directory {dir}"));
        self.disk.sync(dir, false).unwrap();
        self.model.sync_directory(dir);
    }

    pub(super) fn sync_all(&mut self) {
        self.log.push("sync".into());
        self.disk.sync_filesystem("apart".as_ref()).unwrap();
        self.model.sync_all();
    }

    /// Cuts the power, asserts that the model allows the resulting state, and returns that state.
    pub(super) fn cut_power(mut self, cut: PowerCut) -> (ModelTree, BTreeMap<u64, UnitContents>) {
        self.disk.lose_power(cut).unwrap();
        let (tree, contents) = self.observe();
        let describe =
            || format!("{cut:?} after\n{}\nleft {tree:?} {contents:?}", self.log.join("\n"));
        assert!(
            self.model.allows(&tree, &contents),
            "a state that no power cut may leave: {}",
            describe()
        );
        if cut == PowerCut::Clean {
            let (durable, bytes) = self.model.durable_state();
            let durable: ModelTree = durable
                .into_iter()
                .filter(|(entry, _)| tree.contains_key(entry) || entry.0 == ROOT)
                .collect();
            assert_eq!(tree, durable, "{}", describe());
            for (ino, content) in &contents {
                assert_eq!(content, &bytes[ino], "{}", describe());
            }
        }
        (tree, contents)
    }

    /// Returns the disk's names and file contents, and asserts that the mirror directory matches.
    pub(super) fn observe(&mut self) -> (ModelTree, BTreeMap<u64, UnitContents>) {
        let (mut tree, mut contents) = (ModelTree::new(), BTreeMap::new());
        let mut queue = vec![(ROOT, PathBuf::new())];
        let mut n_entries = 0;
        while let Some((dir, at)) = queue.pop() {
            for (ino, name) in self.disk.entries(dir).unwrap().into_iter().skip(2) {
                let path = at.join(&name);
                n_entries += 1;
                let known = ["a", "b", "c", "d"]
                    .into_iter()
                    .find(|known| OsStr::new(known) == name)
                    .unwrap();
                tree.insert((dir, known), ino);
                if self.disk.inode(ino).unwrap().is_directory() {
                    queue.push((ino, path));
                } else {
                    let content = self.read(ino);
                    assert_eq!(
                        to_units(&std::fs::read(self.mirror.join(&path)).unwrap()),
                        content,
                        "the mirror of {}",
                        path.display()
                    );
                    contents.insert(ino, content);
                }
            }
        }
        assert_eq!(count_entries(&self.mirror), n_entries, "the mirror has other names");
        (tree, contents)
    }

    pub(super) fn read(&mut self, ino: u64) -> UnitContents {
        let mut bytes = vec![0; usize::try_from(self.disk.inode(ino).unwrap().length).unwrap()];
        assert_eq!(self.disk.read(ino, 0, &mut bytes).unwrap(), bytes.len());
        to_units(&bytes)
    }
}

/// Reduces each unit to one byte, asserting that all bytes of the unit are equal.
fn to_units(bytes: &[u8]) -> UnitContents {
    assert_eq!(bytes.len() % UNIT as usize, 0, "a length that nothing made");
    let unit = |unit: &[u8]| {
        assert!(unit.iter().all(|byte| *byte == unit[0]), "a unit that nothing wrote");
        unit[0]
    };
    bytes.chunks(UNIT as usize).map(unit).collect()
}

fn count_entries(dir: &Path) -> usize {
    let entries = std::fs::read_dir(dir).unwrap().map(Result::unwrap);
    entries
        .map(|entry| {
            1 + if entry.file_type().unwrap().is_dir() { count_entries(&entry.path()) } else { 0 }
        })
        .sum()
}
