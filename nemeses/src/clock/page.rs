//! The clock parameters of a node, in a small file that all its processes map.
//!
//! The file holds two slots and a sequence number that selects the active one, like the kernel's
//! `seqcount_latch`. The writer fills the inactive slot and then increments the number; a reader
//! that sees the number change retries. Readers therefore never block, even if the writer dies
//! half-way.
//!
//! The harness writes with `pwrite`, which reaches the same memory as the mappings without unsafe
//! code. x86-64 makes stores visible in program order.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Instant;

use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use super::course::Course;
use super::skew::Skew;
use super::slot::{SLOT_BYTES, Slot};
use crate::{Error, Result};

/// Size of a memory page on x86-64.
pub(super) const PAGE_BYTES: u64 = 4096;
const MAGIC: &[u8; 8] = b"sqclock1";
const INDEX_AT: u64 = 8;
const SLOTS_AT: u64 = 64;

/// The writer's handle to the shared file that controls a node's wall clock.
#[derive(Debug)]
pub struct Page {
    file: File,
    path: PathBuf,
    index: u32,
    course: Course,
}

/// The record of one change to a node's clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Set {
    /// The skew in effect after the change.
    pub skew: Skew,
    /// Time taken to apply the change, in nanoseconds.
    pub duration_ns: u64,
}

impl Page {
    /// Creates the file with no skew. Prefer a tmpfs: on a real disk the page is subject to
    /// writeback.
    ///
    /// # Errors
    /// If the file exists or cannot be created.
    pub fn create(path: &Path) -> Result<Page> {
        let fail = || format!("create the shared clock file {}", path.display());
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create_new(true)
            // Nodes must be able to read the file under any user ID.
            .mode(0o644)
            .open(path)
            .map_err(Error::system(fail()))?;
        file.set_len(PAGE_BYTES).map_err(Error::system(fail()))?;
        file.write_all_at(MAGIC, 0).map_err(Error::system(fail()))?;
        Ok(Page { file, path: path.to_owned(), index: 0, course: Course::default() })
    }

    /// Returns the path of the shared file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the skew currently in effect.
    #[must_use]
    pub fn skew(&self) -> &Skew {
        self.course.skew()
    }

    /// Applies `skew` atomically to all processes of the node, continuing from the previous skew as
    /// [`ClockTrajectory::with_skew`] does.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn set(&mut self, skew: &Skew) -> Result<Set> {
        let start = Instant::now();
        let course = self.course.set(skew, true_ns());
        let index = self.index.wrapping_add(1);
        self.write(&course.slot().bytes(), slot_at(index))?;
        self.write(&index.to_le_bytes(), INDEX_AT)?;
        let duration_ns = u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX);
        (self.index, self.course) = (index, course);
        Ok(Set { skew: skew.clone(), duration_ns })
    }

    /// Returns the clock parameters currently in effect.
    #[must_use]
    pub fn slot(&self) -> Slot {
        self.course.slot()
    }

    /// Returns the node's time at true time `true_ns`, both in ns since the Unix epoch.
    #[must_use]
    pub fn shows(&self, true_ns: i64) -> i64 {
        self.course.slot().shows(true_ns)
    }

    fn write(&self, bytes: &[u8], at: u64) -> Result<()> {
        let fail = || format!("write the shared clock file {}", self.path.display());
        self.file.write_all_at(bytes, at).map_err(Error::system(fail()))
    }
}

/// Reads the active parameters from a clock page file, retrying if they change meanwhile.
pub(crate) fn read_slot(page: &File) -> Option<Slot> {
    let index = || {
        let mut bytes = [0; 4];
        page.read_exact_at(&mut bytes, INDEX_AT).ok().map(|()| u32::from_le_bytes(bytes))
    };
    loop {
        let (before, mut slot) = (index()?, [0; SLOT_BYTES]);
        page.read_exact_at(&mut slot, slot_at(before)).ok()?;
        if index()? == before {
            return Some(Slot::parse(&slot));
        }
    }
}

fn slot_at(index: u32) -> u64 {
    SLOTS_AT + u64::from(index % 2) * SLOT_BYTES as u64
}

/// Returns the true time in ns since the Unix epoch. The caller's own clock must not be redirected.
#[must_use]
pub fn true_ns() -> i64 {
    let now = clock_gettime(ClockId::Realtime);
    now.tv_sec * 1_000_000_000 + now.tv_nsec
}

#[cfg(test)]
mod tests {
    use super::*;

    fn jump(offset_ms: i64) -> Skew {
        Skew { offset_ms, ..Skew::default() }
    }

    fn in_force(path: &Path) -> Slot {
        let bytes = std::fs::read(path).unwrap();
        assert_eq!(&bytes[..8], MAGIC);
        let index = u32::from_le_bytes(bytes[8..12].try_into().unwrap());
        let at = usize::try_from(slot_at(index)).unwrap();
        Slot::parse(bytes[at..at + SLOT_BYTES].try_into().unwrap())
    }

    #[test]
    fn a_set_fills_the_other_slot_before_it_counts() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("n1");
        let mut page = Page::create(&path).unwrap();
        assert_eq!(in_force(&path), Slot::default());
        for offset_ms in [5, -7, 9] {
            let before = in_force(&path);
            let set = page.set(&jump(offset_ms)).unwrap();
            assert_eq!((set.skew, page.skew()), (jump(offset_ms), &jump(offset_ms)));
            assert_eq!(in_force(&path).offset_ns, offset_ms * 1_000_000);
            let bytes = std::fs::read(&path).unwrap();
            let other = usize::try_from(slot_at(page.index + 1)).unwrap();
            assert_eq!(
                Slot::parse(bytes[other..other + SLOT_BYTES].try_into().unwrap()),
                before,
                "who reads the old slot still finds it whole"
            );
        }
        page.set(&Skew::default()).unwrap();
        assert_eq!(page.shows(1_234), 1_234);
        assert_eq!(in_force(&path), Slot { base_ns: in_force(&path).base_ns, ..Slot::default() });
    }

    #[test]
    fn an_existing_page_is_not_taken_for_ones_own() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("n1");
        let _page = Page::create(&path).unwrap();
        let error = Page::create(&path).unwrap_err().to_string();
        assert!(error.contains("create the shared clock file") && error.contains("n1"), "{error}");
    }
}
