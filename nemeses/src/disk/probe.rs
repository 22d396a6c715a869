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

use self::checks::{
    DiskProbeOp, allows_write_and_sync, describe_errno, expected_results, to_errno,
};
use super::{BitFlip, BitRot, DiskFaultState, PowerCutLoss, SimulatedDisk};
use crate::error::{Error, Result};

/// Name of the probe file in the root of a node's data directory.
pub const FILE: &str = ".squall-probe";
/// Size of a probe record: one sector, so that it is never torn.
const RECORD_BYTES: usize = 512;
/// Offset of the record that is never synced, in a different block from the synced one.
const UNSYNCED_OFFSET: u64 = 4_096;
/// Offset in the probe file of the record that is written and then synced, to test whether fsync
/// makes data durable.
const SYNCED_OFFSET: u64 = 512;
/// Maximum number of bytes to read from the probe file. A limit is needed because each probe makes
/// the file longer.
const PROBE_BYTES_MAX: usize = 1 << 20;
/// Maximum size of a timed read or write. It fits in one FUSE request of at most 128 KiB (fuse(4)),
/// so that the delay applies only once.
const TIMED_BYTES_MAX: u64 = 64 << 10;
/// Maximum number of timed operations when verifying that a disk is fast again. Many are allowed,
/// because other processes can delay any one of them.
const FAST_ATTEMPTS: u32 = 20;
/// Maximum number of timed operations when verifying that a disk is slow. One could be slow by
/// chance, and many would take too long.
const SLOW_ATTEMPTS: u32 = 2;

/// The result of probing a node's disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiskReport {
    /// Whether the disk behaved as its fault state requires.
    pub ok: bool,
    /// Name of the node that owns the disk.
    pub node: String,
    /// A one-line summary of the probe's results, for people to read.
    pub said: String,
    /// The changes that a power cut discarded, if there was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<PowerCutLoss>,
    /// The bits that were flipped in the node's data.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub flips: Vec<BitFlip>,
    /// Duration of the power cut or of the probe's operations, in microseconds.
    pub took_us: u64,
}

/// Tests the behaviour of one node's disk through its mount.
pub struct DiskProbe {
    node: String,
    disk: SimulatedDisk,
    /// The mount's root directory.
    root_dir: File,
    /// Distinguishes this probe's records from those of earlier probes.
    stamp: u64,
}

/// A probe that has written its synced and unsynced records, ready to verify a power cut.
pub struct PowerCutProbe {
    node: String,
    disk: SimulatedDisk,
    stamp: u64,
}

impl DiskReport {
    /// Builds a report on whether the disk has misdirected any of the node's own writes to a wrong
    /// offset. The probe's writes are not counted: they are always misdirected, so they show only
    /// that the fault is active.
    #[must_use]
    pub fn from_misdirected_writes(node: &str, disk: &SimulatedDisk) -> DiskReport {
        let n_misplaced = disk.n_misdirected_writes();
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

impl DiskProbe {
    /// Opens the node's data directory as seen by its process `init_pid`.
    ///
    /// # Errors
    /// If the node is no longer running.
    pub fn open(
        node: &str,
        init_pid: u32,
        data: &Path,
        disk: &SimulatedDisk,
        stamp: u64,
    ) -> Result<DiskProbe> {
        let mount_path = Path::new("/proc")
            .join(init_pid.to_string())
            .join("root")
            .join(data.strip_prefix("/").unwrap_or(data));
        let root_dir = OpenOptions::new()
            .read(true)
            .custom_flags(libc::O_DIRECTORY | libc::O_CLOEXEC)
            .open(&mount_path);
        Ok(DiskProbe {
            node: node.to_owned(),
            disk: disk.clone(),
            root_dir: root_dir.map_err(Error::wrap_os_error(format!("open the disk of {node}")))?,
            stamp,
        })
    }

    /// Tests that the disk behaves as `faults` require, and that any other faults in
    /// `previous_faults` are gone. Call [`DiskProbe::prepare`] first, while the disk is healthy.
    ///
    /// # Errors
    /// If the probe cannot run at all.
    pub fn verify_faults(
        &self,
        faults: &DiskFaultState,
        previous_faults: &DiskFaultState,
    ) -> Result<DiskReport> {
        let began = Instant::now();
        let mut findings = Vec::new();
        let mut ok = true;
        // If the disk is only slow, just time it: each further operation would delay the next
        // fault.
        let is_only_slow = faults.is_only_slow();
        for check in expected_results(faults).into_iter().filter(|_| !is_only_slow) {
            let actual = to_errno(self.perform(check.operation));
            // The node may have freed space on a nearly full disk by deleting files.
            let has_room =
                || check.expected == Some(libc::ENOSPC) && self.disk.free_bytes() > Some(0);
            ok &= actual == check.expected || (actual.is_none() && has_room());
            findings.push(format!("{} {}", check.operation.name(), describe_errno(actual)));
        }
        if !is_only_slow && allows_write_and_sync(faults) {
            let is_durable = self.test_sync_durability()?;
            ok &= is_durable == faults.sync.is_none();
            findings.push(
                if is_durable {
                    "synced bytes are durable"
                } else {
                    "synced bytes are not durable"
                }
                .into(),
            );
        }
        ok &= self.verify_speed(faults, previous_faults, &mut findings)?;
        if faults.misdirects != previous_faults.misdirects && faults.allows_overwrites() {
            let landed = self.locate_test_write()?;
            ok &= landed
                == if faults.misdirects.is_some() {
                    WriteLocation::Misdirected
                } else {
                    WriteLocation::Intended
                };
            findings.push(format!("a test write landed {}", landed.name()));
        }
        Ok(self.report(ok, &findings.join(", "), began))
    }

    /// Times an operation, and returns whether the disk is as slow as `faults` require. If
    /// `previous_faults` made it slower, it must also be faster than it was then.
    ///
    /// The operation is normally a write. If the disk may reject writes, it is a read, which is
    /// delayed even when it fails.
    fn verify_speed(
        &self,
        faults: &DiskFaultState,
        previous_faults: &DiskFaultState,
        findings: &mut Vec<String>,
    ) -> Result<bool> {
        if !faults.is_slow() && !previous_faults.is_slow() {
            return Ok(true);
        }
        let rates = [faults.bytes_per_s, previous_faults.bytes_per_s];
        let bytes = rates.into_iter().flatten().min().map_or(RECORD_BYTES, speed_test_size_bytes);
        let (least, previous) =
            (faults.min_latency(bytes as u64), previous_faults.min_latency(bytes as u64));
        let is_faster = previous > least;
        let reads = faults.refuses_writes();
        let mut fastest = Duration::MAX;
        for _ in 0..if is_faster { FAST_ATTEMPTS } else { SLOW_ATTEMPTS } {
            let took = if reads { self.time_read(bytes) } else { self.time_write(bytes) };
            fastest = fastest.min(took?);
            if fastest < if is_faster { previous } else { least } {
                break;
            }
        }
        findings.push(format!(
            "{} {}{} took {} us",
            if is_faster { "the fastest" } else { "a" },
            if reads { "read" } else { "write" },
            format_size_suffix(bytes),
            fastest.as_micros()
        ));
        Ok(fastest >= least && (!is_faster || fastest < previous))
    }

    /// Injects bit rot, and verifies it by also flipping a bit of the probe file and reading that
    /// back. Call [`DiskProbe::prepare`] first.
    ///
    /// # Errors
    /// If the probe cannot run at all.
    pub fn inject_bit_rot(&self, rot: &BitRot) -> Result<DiskReport> {
        let began = Instant::now();
        let own = BitRot { seed: rot.seed, flips: 1, file: Some(FILE.into()) };
        let read = || -> Result<Vec<u8>> {
            // Read through the page cache, as nodes do.
            let bytes = self.open_for_read().and_then(|mut file| {
                let mut bytes = Vec::new();
                file.read_to_end(&mut bytes).map(|_| bytes)
            });
            bytes.map_err(Error::wrap_os_error(format!(
                "read the probe file on the disk of {}",
                self.node
            )))
        };
        let before = read()?;
        self.disk.flip_bits(&own)?;
        let flipped: u32 =
            read()?.iter().zip(&before).map(|(now, before)| (now ^ before).count_ones()).sum();
        let flips = self.disk.flip_bits(rot)?;
        let ok = flipped == 1 && !flips.is_empty();
        let summary = match flips.is_empty() {
            true => "the disk has no durable data in which to flip bits".to_owned(),
            false => format!(
                "flipped bits: {flipped} read back from the probe file, {} in the node's data",
                flips.len()
            ),
        };
        Ok(DiskReport { flips, ..self.report(ok, &summary, began) })
    }

    /// Overwrites the probe file's first record and reports where the data ended up.
    fn locate_test_write(&self) -> Result<WriteLocation> {
        let new = build_probe_record(!self.stamp);
        let write = || -> io::Result<(Vec<u8>, Vec<u8>)> {
            let before = self.read_direct()?;
            self.open_for_write()?.write_all_at(&new, 0)?;
            Ok((before, self.read_direct()?))
        };
        let written = write().map_err(Error::wrap_os_error(format!(
            "write the probe file on the disk of {}",
            self.node
        )));
        let (before, after) = written?;
        let is_elsewhere = || after.chunks(RECORD_BYTES).skip(1).any(|record| record == new);
        Ok(match () {
            () if has_record_at(&after, 0, &new) => WriteLocation::Intended,
            () if before.get(..RECORD_BYTES) == after.get(..RECORD_BYTES) && is_elsewhere() => {
                WriteLocation::Misdirected
            }
            () => WriteLocation::Lost,
        })
    }

    /// Reads the probe file with `O_DIRECT`. A cached read could return the data that was written
    /// even though the disk corrupted or misplaced it.
    fn read_direct(&self) -> io::Result<Vec<u8>> {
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
            let file = self.open_for_write()?;
            // Write everything that is overwritten later, because a full disk lets no file grow.
            file.write_all_at(&self.record_to_write(), 0)?;
            file.write_all_at(&self.record_to_write(), SYNCED_OFFSET)?;
            // Make the file long enough for timed reads, which are used if the disk rejects writes.
            if file.metadata()?.len() < TIMED_BYTES_MAX {
                file.set_len(TIMED_BYTES_MAX)?;
            }
            file.sync_all()?;
            self.root_dir.sync_all()
        };
        make().map_err(Error::wrap_os_error(format!(
            "write the probe file on the disk of {}",
            self.node
        )))
    }

    /// Makes everything that the node has written so far durable, as `sync` does.
    ///
    /// # Errors
    /// If the sync fails.
    pub fn flush(&self) -> Result<()> {
        let shared = self.disk.shared_state();
        let open_files = shared.lock_fs().open_files();
        // Closing a file writes back the node's changes to its memory mappings.
        open_files.iter().for_each(|file| drop(File::open(self.path("").join(file))));
        let flushed = shared.sync_filesystem(shared.epoch());
        flushed.map_err(Error::wrap_os_error(format!("flush the disk of {}", self.node)))
    }

    /// Writes two records to the probe file, and syncs only the first. A power cut must keep that
    /// one and should lose the other. Consumes the probe, so that it no longer keeps the mount
    /// open.
    ///
    /// # Errors
    /// If a disk operation fails.
    pub fn prepare_power_cut(self) -> Result<PowerCutProbe> {
        self.prepare()?;
        let write = self.open_for_write().and_then(|file| {
            file.write_all_at(&self.record_to_write(), UNSYNCED_OFFSET)?;
            file.sync_all()?;
            file.write_all_at(&build_probe_record(!self.stamp), UNSYNCED_OFFSET)
        });
        write.map_err(Error::wrap_os_error(format!(
            "write the probe file on the disk of {}",
            self.node
        )))?;
        Ok(PowerCutProbe { stamp: self.stamp, node: self.node, disk: self.disk })
    }

    fn perform(&self, operation: DiskProbeOp) -> io::Result<()> {
        match operation {
            DiskProbeOp::Read => {
                // Bypass the page cache.
                let direct = OpenOptions::new()
                    .read(true)
                    .custom_flags(libc::O_DIRECT)
                    .open(self.path(FILE))?;
                direct.read_at(&mut [0; RECORD_BYTES], 0).map(drop)
            }
            DiskProbeOp::Overwrite => {
                self.open_for_write()?.write_all_at(&self.record_to_write(), 0)
            }
            DiskProbeOp::Append => {
                let file = self.open_for_write()?;
                file.write_all_at(&self.record_to_write(), file.metadata()?.len())
            }
            DiskProbeOp::Sync => self.open_for_read()?.sync_all(),
            DiskProbeOp::Create => {
                let path = self.path(&format!("{FILE}.new"));
                OpenOptions::new().write(true).create_new(true).open(&path)?;
                fs::remove_file(path)
            }
            DiskProbeOp::Rename => {
                let (from, to) = (self.path(FILE), self.path(&format!("{FILE}.renamed")));
                fs::rename(&from, &to)?;
                fs::rename(&to, &from)
            }
        }
    }

    /// Returns whether data that was just synced would survive a power cut.
    fn test_sync_durability(&self) -> Result<bool> {
        // Use a record that differs from the one already there.
        let bytes = build_probe_record(!self.stamp);
        let sync = || -> io::Result<()> {
            let file = self.open_for_write()?;
            file.write_all_at(&bytes, SYNCED_OFFSET)?;
            file.sync_data()?;
            // Sync the directory too: a sync by the node may have committed only one of the probe's
            // renames.
            self.root_dir.sync_all()
        };
        sync().map_err(Error::wrap_os_error(format!(
            "sync the probe file on the disk of {}",
            self.node
        )))?;
        Ok(self
            .disk
            .durable_bytes(Path::new(FILE))?
            .is_some_and(|durable| has_record_at(&durable, SYNCED_OFFSET, &bytes)))
    }

    fn time_write(&self, bytes: usize) -> Result<Duration> {
        let file = self.open_for_write().map_err(Error::wrap_os_error(format!(
            "open the probe file on the disk of {}",
            self.node
        )))?;
        let bytes = self.record_to_write().repeat(bytes.div_ceil(RECORD_BYTES));
        let (took, done) = self.time_operation(|| file.write_all_at(&bytes, 0));
        done.map_err(Error::wrap_os_error(format!(
            "write the probe file on the disk of {}",
            self.node
        )))?;
        Ok(took)
    }

    /// Returns how long an `O_DIRECT` read of `bytes` bytes takes, whether or not it succeeds. A
    /// separate check verifies the outcome of reads.
    fn time_read(&self, bytes: usize) -> Result<Duration> {
        let direct =
            OpenOptions::new().read(true).custom_flags(libc::O_DIRECT).open(self.path(FILE));
        let direct = direct.map_err(Error::wrap_os_error(format!(
            "open the probe file on the disk of {}",
            self.node
        )))?;
        let mut bytes = vec![0; bytes];
        Ok(self.time_operation(|| direct.read_at(&mut bytes, 0)).0)
    }

    /// Times `operation`, excluding the time that it spends queued behind the node's I/O.
    fn time_operation<T>(&self, operation: impl FnOnce() -> T) -> (Duration, T) {
        self.disk.take_probe_wait_time();
        let began = Instant::now();
        let done = operation();
        let took = began.elapsed();
        (took.saturating_sub(self.disk.take_probe_wait_time()), done)
    }

    fn open_for_write(&self) -> io::Result<File> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        options.open(self.path(FILE))
    }

    fn open_for_read(&self) -> io::Result<File> {
        File::open(self.path(FILE))
    }

    fn path(&self, name: &str) -> PathBuf {
        Path::new("/proc/self/fd").join(self.root_dir.as_raw_fd().to_string()).join(name)
    }

    fn record_to_write(&self) -> [u8; RECORD_BYTES] {
        build_probe_record(self.stamp)
    }

    fn report(&self, ok: bool, summary: &str, began: Instant) -> DiskReport {
        DiskReport {
            ok,
            node: self.node.clone(),
            said: summary.to_owned(),
            lost: None,
            flips: Vec::new(),
            took_us: u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX),
        }
    }
}

impl PowerCutProbe {
    /// Simulates a power cut, and checks that the right records of the probe file survived.
    /// `syncs_ignored` says that a fault made the disk ignore fsyncs, so that even the synced
    /// record may be lost.
    ///
    /// # Errors
    /// If the backing store fails.
    pub fn cut_power(self, cut: super::PowerCut, syncs_ignored: bool) -> Result<DiskReport> {
        let began = Instant::now();
        let lost = self.disk.cut_power(cut)?;
        let took_us = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
        let bytes = self.disk.durable_bytes(Path::new(FILE))?.unwrap_or_default();
        let kept = has_record_at(&bytes, 0, &build_probe_record(self.stamp));
        let survived = has_record_at(&bytes, UNSYNCED_OFFSET, &build_probe_record(!self.stamp));
        let may_survive = matches!(cut, super::PowerCut::Torn(_));
        let summary = format!(
            "synced bytes are {}, unsynced bytes are {}",
            if kept { "intact" } else { "lost" },
            if survived { "intact" } else { "lost" }
        );
        Ok(DiskReport {
            // If syncs were ignored, a torn cut may keep or lose either record.
            ok: (kept || syncs_ignored)
                && (!survived || may_survive)
                && (!syncs_ignored || may_survive || !kept),
            node: self.node,
            said: summary,
            lost: Some(lost),
            flips: Vec::new(),
            took_us,
        })
    }
}

/// Returns whether `file_contents` contains `record` at `offset`.
fn has_record_at(file_contents: &[u8], offset: u64, record: &[u8; RECORD_BYTES]) -> bool {
    let offset = usize::try_from(offset).expect("probe offsets fit in usize");
    file_contents.get(offset..offset + RECORD_BYTES) == Some(&record[..])
}

fn build_probe_record(probe_id: u64) -> [u8; RECORD_BYTES] {
    let mut record = [0x5a; RECORD_BYTES];
    record[..8].copy_from_slice(&probe_id.to_be_bytes());
    record
}

/// The location at which the probe's test write ended up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriteLocation {
    Intended,
    Misdirected,
    Lost,
}

impl WriteLocation {
    fn name(self) -> &'static str {
        match self {
            WriteLocation::Intended => "at the correct offset",
            WriteLocation::Misdirected => "at a wrong offset",
            WriteLocation::Lost => "nowhere",
        }
    }
}

/// Returns an I/O size that takes about 50 ms at `bytes_per_s`, between one record and 64 KiB.
fn speed_test_size_bytes(bytes_per_s: NonZeroU64) -> usize {
    let bytes = (bytes_per_s.get() / 20).clamp(RECORD_BYTES as u64, TIMED_BYTES_MAX);
    usize::try_from(bytes).expect("the size is at most 64 KiB").next_multiple_of(RECORD_BYTES)
}

/// Returns the suffix " of N bytes" for a report, or an empty string for a single record.
fn format_size_suffix(n_bytes: usize) -> String {
    match n_bytes {
        RECORD_BYTES => String::new(),
        _ => format!(" of {n_bytes} bytes"),
    }
}
