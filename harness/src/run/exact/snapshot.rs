//! Creates and caches VM snapshots. A VM is booted once and saved before its first run; every run
//! then loads that snapshot.

use std::fs::{self, File};
use std::io::BufWriter;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use nix::sys::statvfs::statvfs;
use serde::{Deserialize, Serialize};

use super::initramfs::Initramfs;
use super::kernel::GuestKernel;
use super::machine::{
    MEMORY_MIB, QemuVm, ReplayMode, SEEK_STATE, START_STATE, VmConfig, qemu_version,
};
use super::recording::unpack_log;
use super::{VmRecording, disk, guest, snapshot_archive};
use crate::host::supervise::SignalReceiver;
use crate::results::{RunDirectory, versioned_json};
use crate::support::codec;
use crate::support::console::stdout;
use crate::support::exit::usage;
use crate::support::hash::sha256_hex;

/// Name of the format version field in `machine.json`.
const FORMAT_FIELD: &str = "squall_exact_machine";

/// Directory of all VM snapshots, next to the run directories.
const SNAPSHOTS_DIR: &str = ".exact";

/// Free disk space required to create a snapshot, mostly for the VM's RAM.
const REQUIRED_SPACE_MIB: u64 = 2048;

/// The name of a VM snapshot and the software versions that it was made with, as stored in
/// `machine.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VmSnapshotInfo {
    /// Hash of all inputs from which the snapshot was built.
    pub(super) name: String,
    /// QEMU version, which must be the same for recording and replay.
    pub(super) qemu: String,
    /// Release of the guest kernel.
    pub(super) kernel: String,
    /// Build ID of the Squall executable inside the VM.
    pub(super) squall: String,
}

/// A VM snapshot on the local disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct VmSnapshot {
    pub(super) info: VmSnapshotInfo,
    pub(super) dir: PathBuf,
}

impl VmSnapshot {
    /// Returns the snapshot called `name` in the results directory `out`, if it exists.
    pub(super) fn find(out: &Path, name: &str) -> Option<VmSnapshot> {
        let dir = out.join(SNAPSHOTS_DIR).join(name);
        let info = versioned_json::read(&dir.join("machine.json"), FORMAT_FIELD).ok()??;
        Some(VmSnapshot { info, dir })
    }

    /// Returns the path of the file in which QEMU saved the state of the CPU and the devices.
    pub(super) fn devices_file(&self) -> PathBuf {
        self.dir.join("devices")
    }

    /// Finds the VM snapshot from which a recorded run started. Looks in the results directory
    /// `out`, then in the run's parent directory, and finally unpacks the archive that
    /// `squall pack` stored with the run.
    ///
    /// # Errors
    /// A usage error if the snapshot is missing or corrupt.
    pub(super) fn find_for_recorded_run(
        recording: &VmRecording,
        run: &RunDirectory,
        out: &Path,
    ) -> Result<VmSnapshot> {
        let name = &recording.machine.name;
        let temp_dir = || VmSnapshot::find(&run.root().join(".."), name);
        if let Some(snapshot) = VmSnapshot::find(out, name).or_else(temp_dir) {
            return Ok(snapshot);
        }
        let packed = snapshot_archive_path(run);
        if !packed.is_file() {
            return Err(usage(
                format!("the VM snapshot {name} that this run needs is missing"),
                "pack the run on the machine that recorded it; the archive includes the snapshot",
            ));
        }
        let dir = out.join(SNAPSHOTS_DIR);
        let temp_dir = dir.join(format!(".{name}-{}", std::process::id()));
        let unpacked = snapshot_archive::unpack_snapshot(&packed, &temp_dir)
            .and_then(|()| commit_snapshot(&temp_dir, &dir.join(name)));
        if let Err(error) = unpacked {
            let _ = fs::remove_dir_all(&temp_dir);
            return Err(usage(
                format!("{}: {error:#}", packed.display()),
                "copy the run's archive again",
            ));
        }
        VmSnapshot::find(out, name).context("cannot read the VM snapshot")
    }

    /// Returns a snapshot of a recorded run at VM time `at_ms`, replaying up to there unless it is
    /// cached.
    ///
    /// # Errors
    /// If the replay fails.
    pub(super) fn at_time(
        recording: &VmRecording,
        run: &RunDirectory,
        out: &Path,
        at_ms: u64,
        signals: &SignalReceiver,
    ) -> Result<VmSnapshot> {
        let base = VmSnapshot::find_for_recorded_run(recording, run, out)?;
        recording.check_compatible(&qemu_version()?, &base.info)?;
        let hash = sha256_hex(format!("{}\n{:?}\n{at_ms}", base.info.name, recording.files));
        let name = hash[..16].to_owned();
        if let Some(snapshot) = VmSnapshot::find(out, &name) {
            return Ok(snapshot);
        }
        let dir = out.join(SNAPSHOTS_DIR);
        check_free_space(&dir)?;
        let temp_dir = dir.join(format!(".{name}-{}", std::process::id()));
        let info = VmSnapshotInfo { name: name.clone(), ..base.info.clone() };
        let final_dir = dir.join(&name);
        let made =
            replay_and_snapshot(&temp_dir, &base, recording, run, at_ms, signals).and_then(|()| {
                versioned_json::write(&temp_dir.join("machine.json"), FORMAT_FIELD, &info)
                    .context("cannot write the VM snapshot's machine.json")?;
                commit_snapshot(&temp_dir, &final_dir)
            });
        if made.is_err() {
            let _ = fs::remove_dir_all(&temp_dir);
        }
        made.map(|()| VmSnapshot { info, dir: final_dir })
    }

    /// Returns the snapshot of a freshly booted VM with this initramfs. If none is cached, boots
    /// the VM and saves one.
    ///
    /// # Errors
    /// A usage error if QEMU, a kernel or disk space is missing.
    pub(super) fn find_or_create(
        mut initramfs: Initramfs,
        out: &Path,
        signals: &SignalReceiver,
    ) -> Result<VmSnapshot> {
        let (qemu, kernel) = (qemu_version()?, GuestKernel::find()?);
        let modules = kernel.read_modules()?;
        initramfs.add_dir("/squall");
        initramfs.add_dir(guest::MODULES_DIR);
        let environment =
            format!("{qemu}\n{kernel:?}\n{MEMORY_MIB}\n{}\n", crate::support::build::ID);
        let hash = sha256_hex(environment + &initramfs.fingerprint());
        let name = hash[..16].to_owned();
        if let Some(snapshot) = VmSnapshot::find(out, &name) {
            return Ok(snapshot);
        }
        for (number, (name, bytes)) in modules.into_iter().enumerate() {
            initramfs.add_generated_file(
                &format!("{}/{number:03}-{name}.ko", guest::MODULES_DIR),
                bytes,
                0o644,
            );
        }
        let (release, squall) = (kernel.release.clone(), crate::support::build::ID.into());
        let info = VmSnapshotInfo { name: name.clone(), qemu, kernel: release, squall };
        let dir = out.join(SNAPSHOTS_DIR);
        fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        check_free_space(&dir)?;
        stdout::print_note("booting the VM for the first time with these programs");
        // Build in a private directory, since another process may be creating the same snapshot.
        let temp_dir = dir.join(format!(".{name}-{}", std::process::id()));
        let made = boot_and_snapshot(&temp_dir, &initramfs, &kernel, &info, signals);
        let final_dir = dir.join(&name);
        let moved = made.and_then(|()| commit_snapshot(&temp_dir, &final_dir));
        if moved.is_err() {
            // Ignore a cleanup failure, so that the original error is reported.
            let _ = fs::remove_dir_all(&temp_dir);
        }
        moved.map(|()| VmSnapshot { info, dir: final_dir })
    }
}

/// Returns the path at which `squall pack` stores the VM snapshot within a run directory.
pub(super) fn snapshot_archive_path(run: &RunDirectory) -> PathBuf {
    run.replay_recording_dir().join("machine.tar.gz")
}

/// Moves a finished snapshot into place, or discards it if another process created it first.
fn commit_snapshot(temp_dir: &Path, final_dir: &Path) -> Result<()> {
    let renamed = fs::rename(temp_dir, final_dir).or_else(|error| match final_dir.is_dir() {
        true => fs::remove_dir_all(temp_dir),
        false => Err(error),
    });
    renamed.with_context(|| format!("cannot move the VM snapshot to {}", final_dir.display()))
}

fn check_free_space(dir: &Path) -> Result<()> {
    let space = statvfs(dir)
        .with_context(|| format!("cannot determine the free disk space in {}", dir.display()))?;
    let free_mib = (space.blocks_available() * space.fragment_size()) >> 20;
    if free_mib >= REQUIRED_SPACE_MIB {
        return Ok(());
    }
    Err(usage(
        format!(
            "the VM needs {REQUIRED_SPACE_MIB} MB of disk space, but {} has only {free_mib} MB free",
            dir.display()
        ),
        "free some disk space, or choose a directory on another disk with `--out DIR`",
    ))
}

fn boot_and_snapshot(
    dir: &Path,
    initramfs: &Initramfs,
    kernel: &GuestKernel,
    info: &VmSnapshotInfo,
    signals: &SignalReceiver,
) -> Result<()> {
    let cannot_write = || format!("cannot write to {}", dir.display());
    fs::create_dir(dir).with_context(cannot_write)?;
    let files = dir.join("files");
    initramfs.write_cpio(&mut BufWriter::new(File::create(&files).with_context(cannot_write)?))?;
    fs::copy(&kernel.image, dir.join("kernel")).context("cannot copy the kernel image")?;
    disk::write_empty_qcow2(&dir.join("devices")).with_context(cannot_write)?;
    for name in ["orders", "nothing"] {
        fs::write(dir.join(name), "-").with_context(cannot_write)?;
    }
    let first = VmConfig {
        snapshot_dir: dir,
        work_dir: dir,
        initramfs: Some(&files),
        seed: 0,
        schedule_variant: 0,
        gdb_port: None,
        mode: ReplayMode::Record,
        writes_snapshot: true,
    };
    let mut vm = QemuVm::start(&first)?;
    vm.run(signals, "first boot", None)?;
    vm.save_state(START_STATE)?;
    vm.shut_down()?;
    // A saved state records its log offset. Load and save it again to reset that to the start.
    let again = VmConfig { initramfs: None, ..first };
    let mut vm = QemuVm::start(&again)?;
    vm.load_state(START_STATE)?;
    vm.save_state(START_STATE)?;
    vm.shut_down()?;
    for name in ["files", "log", "orders", "said", "console", "errors"] {
        fs::remove_file(dir.join(name)).with_context(cannot_write)?;
    }
    versioned_json::write(&dir.join("machine.json"), FORMAT_FIELD, info).with_context(cannot_write)
}

/// Replays a recorded run up to VM time `at_ms` and saves the VM's state in `dir`. Two copies are
/// saved: one to resume the replay from, and one from which new, diverging runs can be recorded.
fn replay_and_snapshot(
    dir: &Path,
    base: &VmSnapshot,
    recording: &VmRecording,
    run: &RunDirectory,
    at_ms: u64,
    signals: &SignalReceiver,
) -> Result<()> {
    fs::create_dir(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    snapshot_archive::copy_snapshot(&base.dir, dir)?;
    unpack_log(&run.replay_recording_dir(), &dir.join("log"))?;
    fs::write(dir.join("orders"), codec::to_json(&recording.orders))
        .context("cannot write the run parameters")?;
    let replay = VmConfig {
        snapshot_dir: dir,
        work_dir: dir,
        initramfs: None,
        seed: recording.orders.seed,
        schedule_variant: recording.branch,
        gdb_port: None,
        mode: ReplayMode::Replay,
        writes_snapshot: true,
    };
    let mut vm = QemuVm::start(&replay)?;
    vm.load_state(START_STATE)?;
    if vm.run(signals, "replaying up to the requested time", Some(at_ms))?.is_some() {
        return Err(usage(
            "the run ends before the requested time",
            format!(
                "choose an earlier time, measured from the first operation; the run lasts {:.1} s",
                recording.took_ms as f64 / 1e3
            ),
        ));
    }
    vm.save_state(SEEK_STATE)?;
    vm.shut_down()?;
    let again = VmConfig { mode: ReplayMode::Record, ..replay };
    let mut vm = QemuVm::start(&again)?;
    vm.load_state(SEEK_STATE)?;
    vm.save_state(START_STATE)?;
    vm.shut_down()?;
    for name in ["log", "orders", "said", "console", "errors"] {
        fs::remove_file(dir.join(name)).with_context(|| format!("cannot remove {name}"))?;
    }
    Ok(())
}
