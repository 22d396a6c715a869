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

use super::skew::ClockSkew;
use super::slot::{ClockParams, SLOT_BYTES};
use super::trajectory::ClockTrajectory;
use crate::{Error, Result};

/// Size of a memory page on x86-64.
pub(super) const PAGE_BYTES: u64 = 4096;
const MAGIC: &[u8; 8] = b"sqclock1";
const INDEX_OFFSET: u64 = 8;
const SLOTS_OFFSET: u64 = 64;

/// The writer's handle to the shared file that controls a node's wall clock.
#[derive(Debug)]
pub struct ClockPage {
    file: File,
    path: PathBuf,
    index: u32,
    trajectory: ClockTrajectory,
}

/// The record of one change to a node's clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClockChange {
    /// The skew in effect after the change.
    pub skew: ClockSkew,
    /// Time taken to apply the change, in nanoseconds.
    pub duration_ns: u64,
}

impl ClockPage {
    /// Creates the file with no skew. Prefer a tmpfs: on a real disk the page is subject to
    /// writeback.
    ///
    /// # Errors
    /// If the file exists or cannot be created.
    pub fn create(path: &Path) -> Result<ClockPage> {
        let fail = || format!("create the shared clock file {}", path.display());
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create_new(true)
            // Nodes must be able to read the file under any user ID.
            .mode(0o644)
            .open(path)
            .map_err(Error::wrap_os_error(fail()))?;
        file.set_len(PAGE_BYTES).map_err(Error::wrap_os_error(fail()))?;
        file.write_all_at(MAGIC, 0).map_err(Error::wrap_os_error(fail()))?;
        Ok(ClockPage {
            file,
            path: path.to_owned(),
            index: 0,
            trajectory: ClockTrajectory::default(),
        })
    }

    /// Returns the path of the shared file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the skew currently in effect.
    #[must_use]
    pub fn skew(&self) -> &ClockSkew {
        self.trajectory.skew()
    }

    /// Changes the clock skew of all the node's processes at once. [`ClockTrajectory::with_skew`]
    /// describes how the new skew combines with the previous one.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn set(&mut self, skew: &ClockSkew) -> Result<ClockChange> {
        let start = Instant::now();
        let trajectory = self.trajectory.with_skew(skew, true_time_ns());
        let index = self.index.wrapping_add(1);
        self.write(&trajectory.params().encode(), params_offset_in_file(index))?;
        self.write(&index.to_le_bytes(), INDEX_OFFSET)?;
        let duration_ns = u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX);
        (self.index, self.trajectory) = (index, trajectory);
        Ok(ClockChange { skew: skew.clone(), duration_ns })
    }

    /// Returns the clock parameters currently in effect.
    #[must_use]
    pub fn params(&self) -> ClockParams {
        self.trajectory.params()
    }

    /// Returns the node's time at the true time `true_ns`, both in nanoseconds since the Unix
    /// epoch.
    #[must_use]
    pub fn skewed_time_ns(&self, true_ns: i64) -> i64 {
        self.trajectory.params().skewed_time_ns(true_ns)
    }

    fn write(&self, bytes: &[u8], at: u64) -> Result<()> {
        let fail = || format!("write the shared clock file {}", self.path.display());
        self.file.write_all_at(bytes, at).map_err(Error::wrap_os_error(fail()))
    }
}

/// Reads the active parameters from a clock page file, retrying if they change meanwhile.
pub(crate) fn read_active_params(page: &File) -> Option<ClockParams> {
    let index = || {
        let mut bytes = [0; 4];
        page.read_exact_at(&mut bytes, INDEX_OFFSET).ok().map(|()| u32::from_le_bytes(bytes))
    };
    loop {
        let (before, mut slot) = (index()?, [0; SLOT_BYTES]);
        page.read_exact_at(&mut slot, params_offset_in_file(before)).ok()?;
        if index()? == before {
            return Some(ClockParams::from_bytes(&slot));
        }
    }
}

fn params_offset_in_file(update_number: u32) -> u64 {
    SLOTS_OFFSET + u64::from(update_number % 2) * SLOT_BYTES as u64
}

/// Returns the real, unskewed time in nanoseconds since the Unix epoch. Do not call it from a
/// process that is subject to a clock fault.
#[must_use]
pub fn true_time_ns() -> i64 {
    let now = clock_gettime(ClockId::Realtime);
    now.tv_sec * 1_000_000_000 + now.tv_nsec
}

#[cfg(test)]
mod tests {
    use super::*;

    fn jump(offset_ms: i64) -> ClockSkew {
        ClockSkew { offset_ms, ..ClockSkew::default() }
    }

    fn active_params(path: &Path) -> ClockParams {
        let bytes = std::fs::read(path).unwrap();
        assert_eq!(&bytes[..8], MAGIC);
        let index = u32::from_le_bytes(bytes[8..12].try_into().unwrap());
        let at = usize::try_from(params_offset_in_file(index)).unwrap();
        ClockParams::from_bytes(bytes[at..at + SLOT_BYTES].try_into().unwrap())
    }

    #[test]
    fn a_change_fills_the_inactive_slot_before_activating_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("n1");
        let mut page = ClockPage::create(&path).unwrap();
        assert_eq!(active_params(&path), ClockParams::default());
        for offset_ms in [5, -7, 9] {
            let before = active_params(&path);
            let set = page.set(&jump(offset_ms)).unwrap();
            assert_eq!((set.skew, page.skew()), (jump(offset_ms), &jump(offset_ms)));
            assert_eq!(active_params(&path).offset_ns, offset_ms * 1_000_000);
            let bytes = std::fs::read(&path).unwrap();
            let other = usize::try_from(params_offset_in_file(page.index + 1)).unwrap();
            assert_eq!(
                ClockParams::from_bytes(bytes[other..other + SLOT_BYTES].try_into().unwrap()),
                before,
                "who reads the old slot still finds it whole"
            );
        }
        page.set(&ClockSkew::default()).unwrap();
        assert_eq!(page.skewed_time_ns(1_234), 1_234);
        assert_eq!(
            active_params(&path),
            ClockParams { base_ns: active_params(&path).base_ns, ..ClockParams::default() }
        );
    }

    #[test]
    fn creating_a_page_fails_if_the_file_exists() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("n1");
        let _page = ClockPage::create(&path).unwrap();
        let error = ClockPage::create(&path).unwrap_err().to_string();
        assert!(error.contains("create the shared clock file") && error.contains("n1"), "{error}");
    }
}
