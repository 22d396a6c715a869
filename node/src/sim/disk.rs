//! Simulates a disk in memory. It holds the log's real bytes and loses an arbitrary part of the
//! unsynced ones in a crash.
//!
//! An fsync takes time, so it has two halves: [`WalStorage::sync`] starts it, and the simulator
//! completes it with [`SimDisk::complete_sync`]. A crash in between keeps none, all or some sectors
//! of the unsynced tail (Pillai et al., OSDI 2014, §3: appends are neither atomic nor ordered
//! within a file).

use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use super::rng::SimRng;
use crate::wal::WalStorage;

/// The unit of atomic writes.
const SECTOR_BYTES: usize = 512;

#[derive(Debug, Default)]
struct SimDiskState {
    bytes: Vec<u8>,
    /// Number of leading bytes that are durable. A crash keeps them, unless it rolls back a
    /// replacement of the whole file that was not yet synced.
    durable_len: usize,
    /// The file's previous content, kept until its replacement is durable.
    replaced_content: Option<Vec<u8>>,
}

/// A handle to one node's simulated disk. Clones share the disk, which outlives the node's
/// processes.
#[derive(Clone, Debug, Default)]
pub struct SimDisk {
    // The mutex is never contended; it exists only because `WalStorage` requires `Send`.
    state: Arc<Mutex<SimDiskState>>,
}

impl SimDisk {
    fn lock_state(&self) -> MutexGuard<'_, SimDiskState> {
        self.state.lock().expect("no holder of this lock panics")
    }

    /// Completes the pending fsync, making all written bytes durable.
    pub fn complete_sync(&self) {
        let mut state = self.lock_state();
        state.durable_len = state.bytes.len();
        state.replaced_content = None;
    }

    /// Returns the number of bytes that are written but not yet durable.
    #[cfg(test)]
    pub(crate) fn unsynced_bytes(&self) -> usize {
        let state = self.lock_state();
        state.bytes.len() - state.durable_len
    }

    /// Simulates a power failure. An unsynced replacement of the file is rolled back half of the
    /// time. The unsynced bytes at the end then meet one of three equally likely fates:
    ///
    /// - all are lost
    /// - all survive
    /// - they are cut off at a random offset, and random sectors are zeroed
    pub fn crash(&self, rng: &mut SimRng) {
        let mut state = self.lock_state();
        if let Some(before) = state.replaced_content.take()
            && rng.bool_per_mille(500)
        {
            state.durable_len = before.len();
            state.bytes = before;
        }
        let (durable, written) = (state.durable_len, state.bytes.len());
        if durable == written {
            return;
        }
        match rng.below(3) {
            0 => state.bytes.truncate(durable),
            1 => {}
            _ => {
                let kept = durable
                    + usize::try_from(rng.below((written - durable) as u64 + 1))
                        .expect("the length is at most the size of an in-memory buffer");
                state.bytes.truncate(kept);
                let mut begin = durable;
                while begin < kept {
                    let end = ((begin / SECTOR_BYTES + 1) * SECTOR_BYTES).min(kept);
                    if rng.bool_per_mille(300) {
                        state.bytes[begin..end].fill(0);
                    }
                    begin = end;
                }
            }
        }
    }
}

impl WalStorage for SimDisk {
    fn length(&self) -> io::Result<u64> {
        Ok(self.lock_state().bytes.len() as u64)
    }

    fn settle(&mut self) -> io::Result<()> {
        self.complete_sync();
        Ok(())
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        let state = self.lock_state();
        let rest = usize::try_from(offset)
            .ok()
            .and_then(|offset| state.bytes.get(offset..))
            .unwrap_or_default();
        let count = rest.len().min(into.len());
        into[..count].copy_from_slice(&rest[..count]);
        Ok(count)
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.lock_state().bytes.extend_from_slice(bytes);
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn cut(&mut self, length: u64) -> io::Result<()> {
        let mut state = self.lock_state();
        let length = usize::try_from(length).map_err(io::Error::other)?;
        state.bytes.truncate(length);
        state.durable_len = state.bytes.len();
        Ok(())
    }

    /// Replaces the file's content. Until [`SimDisk::complete_sync`], a crash may bring back the
    /// old content. The old content is fully durable, because the log is never replaced during an
    /// fsync.
    fn replace(&mut self, content: &[u8]) -> io::Result<()> {
        let mut state = self.lock_state();
        let before = std::mem::replace(&mut state.bytes, content.to_vec());
        state.durable_len = state.bytes.len();
        state.replaced_content = Some(before);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::wal::{Wal, WalBatch};

    /// Writes these records as one batch without completing the fsync.
    fn commit(wal: &mut Wal<SimDisk>, records: &[&str]) {
        let mut batch = WalBatch::default();
        records.iter().for_each(|record| batch.push(record.as_bytes()));
        wal.commit(&mut batch).unwrap();
    }

    fn recover_records(disk: &SimDisk) -> Vec<String> {
        let mut found = Vec::new();
        let mut load = |record: &[u8]| {
            found.push(String::from_utf8(record.to_vec()).unwrap());
            Ok(())
        };
        Wal::recover(disk.clone(), Path::new("sim"), &mut load).unwrap();
        found
    }

    #[test]
    fn a_crash_loses_only_what_was_not_synced_and_never_a_part_of_a_batch() {
        let mut lost = 0;
        for seed in 0..300 {
            let disk = SimDisk::default();
            let (mut wal, _) =
                Wal::recover(disk.clone(), Path::new("sim"), &mut |_| Ok(())).unwrap();
            commit(&mut wal, &["a", "b"]);
            disk.complete_sync();
            let long = "x".repeat(2000);
            commit(&mut wal, &["c", &long]);
            disk.crash(&mut SimRng::new(seed, "sim.disk"));
            match recover_records(&disk).len() {
                2 => lost += 1,
                4 => {}
                other => panic!("seed {seed}: {other} records"),
            }
        }
        assert!((100..280).contains(&lost), "{lost} of 300 lost the batch");
    }

    #[test]
    fn a_crash_under_a_replacement_leaves_the_old_log_or_the_new_one() {
        let mut n_new = 0;
        for seed in 0..100 {
            let disk = SimDisk::default();
            let (mut wal, _) =
                Wal::recover(disk.clone(), Path::new("sim"), &mut |_| Ok(())).unwrap();
            commit(&mut wal, &["a", "b"]);
            disk.complete_sync();
            wal.replace(&[b"snapshot".to_vec()]).unwrap();
            commit(&mut wal, &["c"]);
            disk.crash(&mut SimRng::new(seed, "sim.disk"));
            let found = recover_records(&disk);
            assert!(
                found == ["a", "b"] || found == ["snapshot"] || found == ["snapshot", "c"],
                "{found:?}"
            );
            n_new += usize::from(found[0] == "snapshot");
            wal.replace(&[b"later".to_vec()]).unwrap();
            disk.complete_sync();
            disk.crash(&mut SimRng::new(seed, "sim.disk"));
            assert_eq!(recover_records(&disk), ["later"]);
        }
        assert!((20..80).contains(&n_new), "{n_new} of 100 kept the new one");
    }

    #[test]
    fn recovered_records_are_durable() {
        let disk = SimDisk::default();
        let (mut wal, _) = Wal::recover(disk.clone(), Path::new("sim"), &mut |_| Ok(())).unwrap();
        commit(&mut wal, &["a"]);
        assert!(disk.unsynced_bytes() > 0);
        assert_eq!(recover_records(&disk), ["a"]);
        for seed in 0..50 {
            disk.crash(&mut SimRng::new(seed, "sim.disk"));
            assert_eq!(recover_records(&disk), ["a"]);
        }
    }
}
