//! Simulates a disk in memory. It holds the log's real bytes and loses an arbitrary part of the
//! unsynced ones in a crash.
//!
//! An fsync takes time, so it has two halves: [`Storage::sync`] starts it, and the simulator
//! completes it with [`SimDisk::sync_ends`]. A crash in between keeps none, all or some sectors of
//! the unsynced tail (Pillai et al., OSDI 2014, §3: appends are neither atomic nor ordered within a
//! file).

use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use super::chance::Chance;
use crate::wal::Storage;

/// The unit of atomic writes.
const SECTOR_BYTES: usize = 512;

#[derive(Debug, Default)]
struct Platter {
    bytes: Vec<u8>,
    /// Length of the prefix that survives a crash, unless the crash undoes a replacement of the
    /// file.
    durable: usize,
    /// The file's previous content, kept until its replacement is durable.
    before: Option<Vec<u8>>,
}

/// A handle to one node's simulated disk. Clones share the disk, which outlives the node's
/// processes.
#[derive(Clone, Debug, Default)]
pub struct SimDisk {
    // The mutex is never contended; it exists only because `Storage` requires `Send`.
    platter: Arc<Mutex<Platter>>,
}

impl SimDisk {
    fn platter(&self) -> MutexGuard<'_, Platter> {
        self.platter.lock().expect("no holder of this lock panics")
    }

    /// Completes the pending fsync, making all written bytes durable.
    pub fn sync_ends(&self) {
        let mut platter = self.platter();
        platter.durable = platter.bytes.len();
        platter.before = None;
    }

    /// Returns the number of bytes that are written but not yet durable.
    pub fn unsynced(&self) -> usize {
        let platter = self.platter();
        platter.bytes.len() - platter.durable
    }

    /// Simulates a crash. A pending file replacement is undone half of the time. With equal
    /// probability, the unsynced tail is then dropped, kept, or truncated at a random offset with
    /// random sectors zeroed.
    pub fn crash(&self, chance: &mut Chance) {
        let mut platter = self.platter();
        if let Some(before) = platter.before.take()
            && chance.happens(500)
        {
            platter.durable = before.len();
            platter.bytes = before;
        }
        let (durable, written) = (platter.durable, platter.bytes.len());
        if durable == written {
            return;
        }
        match chance.below(3) {
            0 => platter.bytes.truncate(durable),
            1 => {}
            _ => {
                let kept = durable
                    + usize::try_from(chance.below((written - durable) as u64 + 1))
                        .expect("no more than is in memory");
                platter.bytes.truncate(kept);
                let mut begin = durable;
                while begin < kept {
                    let end = ((begin / SECTOR_BYTES + 1) * SECTOR_BYTES).min(kept);
                    if chance.happens(300) {
                        platter.bytes[begin..end].fill(0);
                    }
                    begin = end;
                }
            }
        }
    }
}

impl Storage for SimDisk {
    fn length(&self) -> io::Result<u64> {
        Ok(self.platter().bytes.len() as u64)
    }

    fn settle(&mut self) -> io::Result<()> {
        self.sync_ends();
        Ok(())
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        let platter = self.platter();
        let rest = usize::try_from(offset)
            .ok()
            .and_then(|offset| platter.bytes.get(offset..))
            .unwrap_or_default();
        let count = rest.len().min(into.len());
        into[..count].copy_from_slice(&rest[..count]);
        Ok(count)
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.platter().bytes.extend_from_slice(bytes);
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn cut(&mut self, length: u64) -> io::Result<()> {
        let mut platter = self.platter();
        let length = usize::try_from(length).map_err(io::Error::other)?;
        platter.bytes.truncate(length);
        platter.durable = platter.bytes.len();
        Ok(())
    }

    /// Starts the replacement: until [`SimDisk::sync_ends`], a crash may restore the old content.
    /// The log is never replaced during an fsync, so all of the old content is durable.
    fn replace(&mut self, content: &[u8]) -> io::Result<()> {
        let mut platter = self.platter();
        let before = std::mem::replace(&mut platter.bytes, content.to_vec());
        platter.durable = platter.bytes.len();
        platter.before = Some(before);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::wal::{Batch, Wal};

    /// Writes these records as one batch without completing the fsync.
    fn commit(wal: &mut Wal<SimDisk>, records: &[&str]) {
        let mut batch = Batch::default();
        records.iter().for_each(|record| batch.push(record.as_bytes()));
        wal.commit(&mut batch).unwrap();
    }

    fn records(disk: &SimDisk) -> Vec<String> {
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
            disk.sync_ends();
            let long = "x".repeat(2000);
            commit(&mut wal, &["c", &long]);
            disk.crash(&mut Chance::new(seed, "sim.disk"));
            match records(&disk).len() {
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
            disk.sync_ends();
            wal.replace(&[b"snapshot".to_vec()]).unwrap();
            commit(&mut wal, &["c"]);
            disk.crash(&mut Chance::new(seed, "sim.disk"));
            let found = records(&disk);
            assert!(
                found == ["a", "b"] || found == ["snapshot"] || found == ["snapshot", "c"],
                "{found:?}"
            );
            n_new += usize::from(found[0] == "snapshot");
            wal.replace(&[b"later".to_vec()]).unwrap();
            disk.sync_ends();
            disk.crash(&mut Chance::new(seed, "sim.disk"));
            assert_eq!(records(&disk), ["later"]);
        }
        assert!((20..80).contains(&n_new), "{n_new} of 100 kept the new one");
    }

    #[test]
    fn what_a_restarted_node_has_read_is_durable() {
        let disk = SimDisk::default();
        let (mut wal, _) = Wal::recover(disk.clone(), Path::new("sim"), &mut |_| Ok(())).unwrap();
        commit(&mut wal, &["a"]);
        assert!(disk.unsynced() > 0);
        assert_eq!(records(&disk), ["a"]);
        for seed in 0..50 {
            disk.crash(&mut Chance::new(seed, "sim.disk"));
            assert_eq!(records(&disk), ["a"]);
        }
    }
}
