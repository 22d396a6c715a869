//! Verifies that a disk fault took effect or was healed, by running I/O on a probe file.
//!
//! The probe uses the node's own mount. It keeps the mount's root directory open, so that it can
//! finish even if the fault kills the node.

mod checks;

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read};
use std::num::NonZeroU64;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use self::checks::{Tried, checks, number, outcome, syncs_can_be_judged};
use super::{Disk, Flip, Lost, Rot, Trouble};
use crate::error::{Error, Result};

/// Name of the probe file in the root of a node's data directory.
pub const FILE: &str = ".squall-probe";
/// Size of a probe record: one sector, so that it is never torn.
const RECORD: usize = 512;
/// Offset of the record that is never synced, in a different block from the synced one.
const VOLATILE_AT: u64 = 4_096;
/// Offset of the record that tests whether fsync really makes data durable.
const SYNCED_AT: u64 = 512;
/// Maximum number of bytes read from the probe file, which grows by a record with each probe.
const PROBE_BYTES_MAX: usize = 1 << 20;
/// Maximum size of a timed read or write. It fits in one FUSE request of at most 128 KiB (fuse(4)),
/// so that the delay applies only once.
const TIMED_BYTES_MAX: u64 = 64 << 10;
/// Attempts to observe that a disk is fast again; other processes can delay any single one.
const ATTEMPTS: u32 = 20;
/// Attempts to observe that a disk is slow: more than one to rule out chance, but few as each is
/// slow.
const SLOW_ATTEMPTS: u32 = 2;

/// The result of probing a node's disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiskReport {
    /// Whether the disk behaved as its fault state requires.
    pub ok: bool,
    /// Name of the node that owns the disk.
    pub node: String,
    /// A one-line summary of the observations.
    pub said: String,
    /// The changes that a power cut discarded, if there was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<Lost>,
    /// The bits that were flipped in the node's data.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub flips: Vec<Flip>,
    /// Duration of the power cut or of the probe's operations, in microseconds.
    pub took_us: u64,
}

/// Tests the behaviour of one node's disk through its mount.
pub struct Probe {
    node: String,
    disk: Disk,
    /// The mount's root directory.
    folder: File,
    /// Distinguishes this probe's records from those of earlier probes.
    stamp: u64,
}

/// A probe that has written its synced and unsynced records, ready to verify a power cut.
pub struct Left {
    node: String,
    disk: Disk,
    stamp: u64,
}

impl DiskReport {
    /// Reports whether any of the node's own writes was misdirected. Probe writes always are, so
    /// they show only that the fault is active.
    #[must_use]
    pub fn of_strays(node: &str, disk: &Disk) -> DiskReport {
        let n_misplaced = disk.n_misplaced();
        DiskReport {
            ok: n_misplaced > 0,
            node: node.to_owned(),
            said: match n_misplaced {
                0 => "none of the node's writes was misdirected".into(),
                1 => "1 of the node's writes was misdirected".into(),
                _ => format!("{n_misplaced} of the node's writes were misdirected"),
            },
            lost: None,
            flips: Vec::new(),
            took_us: 0,
        }
    }
}

impl Probe {
    /// Opens the node's data directory as seen by its process `init_pid`.
    ///
    /// # Errors
    /// If the node is no longer running.
    pub fn open(node: &str, init_pid: u32, data: &Path, disk: &Disk, stamp: u64) -> Result<Probe> {
        let seen = Path::new("/proc")
            .join(init_pid.to_string())
            .join("root")
            .join(data.strip_prefix("/").unwrap_or(data));
        let folder = OpenOptions::new()
            .read(true)
            .custom_flags(libc::O_DIRECTORY | libc::O_CLOEXEC)
            .open(&seen);
        Ok(Probe {
            node: node.to_owned(),
            disk: disk.clone(),
            folder: folder.map_err(Error::system(format!("open the disk of {node}")))?,
            stamp,
        })
    }

    /// Verifies that the disk shows exactly `faults`, and no longer those in `before`. Call
    /// [`DiskProbe::prepare`] first, while the disk is healthy.
    ///
    /// # Errors
    /// If the probe cannot run at all.
    pub fn prove(&self, trouble: &Trouble, before: &Trouble) -> Result<DiskReport> {
        let began = Instant::now();
        let mut said = Vec::new();
        let mut ok = true;
        // If the disk is only slow, just time it: each further operation would delay the next
        // fault.
        let is_only_slow = trouble.is_only_slow();
        for check in checks(trouble).into_iter().filter(|_| !is_only_slow) {
            let seen = number(self.operate(check.operation));
            // The node may have freed space on a nearly full disk by deleting files.
            let has_room = || check.expected == Some(libc::ENOSPC) && self.disk.room() > Some(0);
            ok &= seen == check.expected || (seen.is_none() && has_room());
            said.push(format!("{} {}", check.operation.name(), outcome(seen)));
        }
        if !is_only_slow && syncs_can_be_judged(trouble) {
            let is_durable = self.sync_is_honest()?;
            ok &= is_durable == trouble.sync.is_none();
            said.push(
                if is_durable {
                    "synced bytes are durable"
                } else {
                    "synced bytes are not durable"
                }
                .into(),
            );
        }
        ok &= self.prove_speed(trouble, before, &mut said)?;
        if trouble.misdirects != before.misdirects && trouble.lets_write() {
            let landed = self.where_a_write_lands()?;
            ok &= landed
                == if trouble.misdirects.is_some() { Landed::Elsewhere } else { Landed::There };
            said.push(format!("a test write landed {}", landed.name()));
        }
        Ok(self.report(ok, &said.join(", "), began))
    }

    /// Verifies that I/O is as slow as `faults` requires, and faster than `before` if the slowdown
    /// was reduced. If writes may be rejected it times a read, which is delayed even when it fails.
    fn prove_speed(
        &self,
        trouble: &Trouble,
        before: &Trouble,
        said: &mut Vec<String>,
    ) -> Result<bool> {
        if !trouble.is_slow() && !before.is_slow() {
            return Ok(true);
        }
        let rates = [trouble.bytes_per_s, before.bytes_per_s];
        let bytes = rates.into_iter().flatten().min().map_or(RECORD, timed_bytes);
        let (least, was) = (trouble.least_time(bytes as u64), before.least_time(bytes as u64));
        let is_faster = was > least;
        let reads = trouble.refuses_writes();
        let mut fastest = Duration::MAX;
        for _ in 0..if is_faster { ATTEMPTS } else { SLOW_ATTEMPTS } {
            let took = if reads { self.time_of_a_read(bytes) } else { self.time_of_a_write(bytes) };
            fastest = fastest.min(took?);
            if fastest < if is_faster { was } else { least } {
                break;
            }
        }
        said.push(format!(
            "{} {}{} took {} us",
            if is_faster { "the fastest" } else { "a" },
            if reads { "read" } else { "write" },
            of_bytes(bytes),
            fastest.as_micros()
        ));
        Ok(fastest >= least && (!is_faster || fastest < was))
    }

    /// Injects bit rot, and verifies it by also flipping a bit of the probe file and reading that
    /// back. Call [`DiskProbe::prepare`] first.
    ///
    /// # Errors
    /// If the probe cannot run at all.
    pub fn rot(&self, rot: &Rot) -> Result<DiskReport> {
        let began = Instant::now();
        let own = Rot { seed: rot.seed, flips: 1, file: Some(FILE.into()) };
        let read = || -> Result<Vec<u8>> {
            // Read through the page cache, as nodes do.
            let bytes = self.file_to_read().and_then(|mut file| {
                let mut bytes = Vec::new();
                file.read_to_end(&mut bytes).map(|_| bytes)
            });
            bytes
                .map_err(Error::system(format!("read the probe file on the disk of {}", self.node)))
        };
        let before = read()?;
        self.disk.rot(&own)?;
        let flipped: u32 =
            read()?.iter().zip(&before).map(|(now, before)| (now ^ before).count_ones()).sum();
        let flips = self.disk.rot(rot)?;
        let ok = flipped == 1 && !flips.is_empty();
        let said = match flips.is_empty() {
            true => "the disk has no durable data in which to flip bits".to_owned(),
            false => format!(
                "flipped bits: {flipped} read back from the probe file, {} in the node's data",
                flips.len()
            ),
        };
        Ok(DiskReport { flips, ..self.report(ok, &said, began) })
    }

    /// Overwrites the probe file's first record and reports where the data ended up.
    fn where_a_write_lands(&self) -> Result<Landed> {
        let new = record(!self.stamp);
        let write = || -> io::Result<(Vec<u8>, Vec<u8>)> {
            let before = self.records()?;
            self.file()?.write_all_at(&new, 0)?;
            Ok((before, self.records()?))
        };
        let written = write()
            .map_err(Error::system(format!("write the probe file on the disk of {}", self.node)));
        let (before, after) = written?;
        let is_elsewhere = || after.chunks(RECORD).skip(1).any(|record| record == new);
        Ok(match () {
            () if stands(&after, 0, &new) => Landed::There,
            () if before.get(..RECORD) == after.get(..RECORD) && is_elsewhere() => {
                Landed::Elsewhere
            }
            () => Landed::Nowhere,
        })
    }

    /// Reads the probe file with `O_DIRECT`; the page cache may still show the intended write.
    fn records(&self) -> io::Result<Vec<u8>> {
        let direct =
            OpenOptions::new().read(true).custom_flags(libc::O_DIRECT).open(self.path(FILE))?;
        let length = usize::try_from(direct.metadata()?.len()).unwrap_or(usize::MAX);
        let mut bytes = vec![0; length.min(PROBE_BYTES_MAX)];
        let count = direct.read_at(&mut bytes, 0)?;
        bytes.truncate(count);
        Ok(bytes)
    }

    /// Creates and syncs the probe file. Call this while the disk is healthy.
    ///
    /// # Errors
    /// If a disk operation fails.
    pub fn prepare(&self) -> Result<()> {
        let make = || -> io::Result<()> {
            let file = self.file()?;
            // Write everything that is overwritten later, because a full disk lets no file grow.
            file.write_all_at(&self.record(), 0)?;
            file.write_all_at(&self.record(), SYNCED_AT)?;
            // Make the file long enough for timed reads, which are used if the disk rejects writes.
            if file.metadata()?.len() < TIMED_BYTES_MAX {
                file.set_len(TIMED_BYTES_MAX)?;
            }
            file.sync_all()?;
            self.folder.sync_all()
        };
        make().map_err(Error::system(format!("write the probe file on the disk of {}", self.node)))
    }

    /// Makes everything that the node has written so far durable, as `sync` does.
    ///
    /// # Errors
    /// If the sync fails.
    pub fn flush(&self) -> Result<()> {
        let shared = self.disk.shared();
        let open_files = shared.core().open_files();
        // Closing a file writes back the node's changes to its memory mappings.
        open_files.iter().for_each(|file| drop(File::open(self.path("").join(file))));
        let flushed = shared.sync_whole(shared.age());
        flushed.map_err(Error::system(format!("flush the disk of {}", self.node)))
    }

    /// Writes a synced record that a power cut must keep and an unsynced one that it should lose,
    /// then releases the mount.
    ///
    /// # Errors
    /// If a disk operation fails.
    pub fn leave(self) -> Result<Left> {
        self.prepare()?;
        let write = self.file().and_then(|file| {
            file.set_len(VOLATILE_AT)?;
            file.sync_all()?;
            file.write_all_at(&record(!self.stamp), VOLATILE_AT)
        });
        write
            .map_err(Error::system(format!("write the probe file on the disk of {}", self.node)))?;
        Ok(Left { stamp: self.stamp, node: self.node, disk: self.disk })
    }

    fn operate(&self, operation: Tried) -> io::Result<()> {
        match operation {
            Tried::Read => {
                // Bypass the page cache.
                let direct = OpenOptions::new()
                    .read(true)
                    .custom_flags(libc::O_DIRECT)
                    .open(self.path(FILE))?;
                direct.read_at(&mut [0; RECORD], 0).map(drop)
            }
            Tried::Overwrite => self.file()?.write_all_at(&self.record(), 0),
            Tried::Grow => {
                let file = self.file()?;
                file.write_all_at(&self.record(), file.metadata()?.len())
            }
            Tried::Sync => self.file_to_read()?.sync_all(),
            Tried::Create => {
                let path = self.path(&format!("{FILE}.new"));
                OpenOptions::new().write(true).create_new(true).open(&path)?;
                fs::remove_file(path)
            }
            Tried::Rename => {
                let (from, to) = (self.path(FILE), self.path(&format!("{FILE}.renamed")));
                fs::rename(&from, &to)?;
                fs::rename(&to, &from)
            }
        }
    }

    /// Returns whether data that was just synced would survive a power cut.
    fn sync_is_honest(&self) -> Result<bool> {
        // Use a record that differs from the one already there.
        let bytes = record(!self.stamp);
        let sync = || -> io::Result<()> {
            let file = self.file()?;
            file.write_all_at(&bytes, SYNCED_AT)?;
            file.sync_data()?;
            // Sync the directory too: a sync by the node may have committed only one of the probe's
            // renames.
            self.folder.sync_all()
        };
        sync()
            .map_err(Error::system(format!("sync the probe file on the disk of {}", self.node)))?;
        Ok(self
            .disk
            .durable_bytes(Path::new(FILE))?
            .is_some_and(|durable| stands(&durable, SYNCED_AT, &bytes)))
    }

    fn time_of_a_write(&self, bytes: usize) -> Result<Duration> {
        let file = self
            .file()
            .map_err(Error::system(format!("open the probe file on the disk of {}", self.node)))?;
        let bytes = self.record().repeat(bytes.div_ceil(RECORD));
        let (took, done) = self.time(|| file.write_all_at(&bytes, 0));
        done.map_err(Error::system(format!("write the probe file on the disk of {}", self.node)))?;
        Ok(took)
    }

    /// Times an `O_DIRECT` read. Its result is ignored here, because another check covers that.
    fn time_of_a_read(&self, bytes: usize) -> Result<Duration> {
        let direct =
            OpenOptions::new().read(true).custom_flags(libc::O_DIRECT).open(self.path(FILE));
        let direct = direct
            .map_err(Error::system(format!("open the probe file on the disk of {}", self.node)))?;
        let mut bytes = vec![0; bytes];
        Ok(self.time(|| direct.read_at(&mut bytes, 0)).0)
    }

    /// Times `operation`, excluding the time that it spends queued behind the node's I/O.
    fn time<T>(&self, operation: impl FnOnce() -> T) -> (Duration, T) {
        self.disk.take_queued();
        let began = Instant::now();
        let done = operation();
        let took = began.elapsed();
        (took.saturating_sub(self.disk.take_queued()), done)
    }

    fn file(&self) -> io::Result<File> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        options.open(self.path(FILE))
    }

    fn file_to_read(&self) -> io::Result<File> {
        File::open(self.path(FILE))
    }

    fn path(&self, name: &str) -> PathBuf {
        Path::new("/proc/self/fd").join(self.folder.as_raw_fd().to_string()).join(name)
    }

    fn record(&self) -> [u8; RECORD] {
        record(self.stamp)
    }

    fn report(&self, ok: bool, said: &str, began: Instant) -> DiskReport {
        DiskReport {
            ok,
            node: self.node.clone(),
            said: said.to_owned(),
            lost: None,
            flips: Vec::new(),
            took_us: u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX),
        }
    }
}

impl Left {
    /// Cuts the power and checks which probe records survived. `syncs_ignored` says whether the
    /// disk was ignoring syncs.
    ///
    /// # Errors
    /// If the backing store fails.
    pub fn cut_power(self, cut: super::Cut, lies: bool) -> Result<DiskReport> {
        let began = Instant::now();
        let lost = self.disk.cut_power(cut)?;
        let took_us = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
        let bytes = self.disk.durable_bytes(Path::new(FILE))?.unwrap_or_default();
        let kept = stands(&bytes, 0, &record(self.stamp));
        let survived = stands(&bytes, VOLATILE_AT, &record(!self.stamp));
        let may_survive = matches!(cut, super::Cut::Torn(_));
        let said = format!(
            "synced bytes are {}, unsynced bytes are {}",
            if kept { "intact" } else { "lost" },
            if survived { "intact" } else { "lost" }
        );
        Ok(DiskReport {
            // If syncs were ignored, a torn cut may keep or lose either record.
            ok: (kept || lies) && (!survived || may_survive) && (!lies || may_survive || !kept),
            node: self.node,
            said,
            lost: Some(lost),
            flips: Vec::new(),
            took_us,
        })
    }
}

/// Returns whether `bytes` contains `record` at `offset`.
fn stands(bytes: &[u8], at: u64, record: &[u8; RECORD]) -> bool {
    let at = usize::try_from(at).expect("places are small");
    bytes.get(at..at + RECORD) == Some(&record[..])
}

fn record(stamp: u64) -> [u8; RECORD] {
    let mut record = [0x5a; RECORD];
    record[..8].copy_from_slice(&stamp.to_be_bytes());
    record
}

/// The location at which the probe's test write ended up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Landed {
    There,
    Elsewhere,
    Nowhere,
}

impl Landed {
    fn name(self) -> &'static str {
        match self {
            Landed::There => "at the correct offset",
            Landed::Elsewhere => "at a wrong offset",
            Landed::Nowhere => "nowhere",
        }
    }
}

/// Returns an I/O size that takes about 50 ms at `rate`, between one record and 64 KiB.
fn timed_bytes(rate: NonZeroU64) -> usize {
    let bytes = (rate.get() / 20).clamp(RECORD as u64, TIMED_BYTES_MAX);
    usize::try_from(bytes).expect("at most 64 KiB").next_multiple_of(RECORD)
}

/// Returns the suffix " of N bytes" for a report, or an empty string for a single record.
fn of_bytes(bytes: usize) -> String {
    match bytes {
        RECORD => String::new(),
        _ => format!(" of {bytes} bytes"),
    }
}
