//! Records and replays runs deterministically (`--exact`). The cluster, its clients and Squall all
//! run inside one emulated VM whose clock counts instructions.
//!
//! Unmodified QEMU records the few external inputs and replays them. A custom simulator would
//! instead need support for every program under test.
//!
//! ```text
//! squall run --exact      generates the plan, starts QEMU, checks the results
//!  └ qemu                 loads the snapshot, records or replays  (machine.rs, snapshot.rs)
//!     └ squall __exact    the guest's init: runs the job, stops the VM  (guest.rs)
//!        └ squall run     an ordinary run, unaware of the VM
//! ```

mod disk;
mod guest;
mod guest_files;
mod initramfs;
mod kernel;
mod machine;
mod port;
mod recording;
mod snapshot;
mod snapshot_archive;
mod watchdog;

use std::ffi::OsString;
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use sha2::{Digest, Sha256};

use self::guest::COLLECT_BRANCH;
pub(crate) use self::guest::GuestJob;
pub(crate) use self::guest_files::build_initramfs;
use self::initramfs::Initramfs;
pub(crate) use self::machine::VmInterrupted;
use self::machine::{QemuVm, ReplayMode, SEEK_STATE, START_STATE, VmConfig};
pub(crate) use self::recording::{ExactRecording, guest_output};
use self::recording::{hash_result_files, unpack_log};
use self::snapshot::VmSnapshot;
use crate::codec;
use crate::exit::usage;
use crate::report::stdout;
use crate::results::RunDirectory;
use crate::supervise::SignalReceiver;

/// Runs `job` in the VM and records it. Writes the result files and the recording to `run_dir`.
///
/// # Errors
/// A usage error if a prerequisite is missing; [`VmInterrupted`] if the user interrupted the run.
pub(crate) fn record(
    image: Initramfs,
    job: &GuestJob,
    run_dir: &RunDirectory,
    out: &Path,
) -> Result<()> {
    let signals = SignalReceiver::install()?;
    let snapshot = VmSnapshot::find_or_create(image, out, &signals)?;
    record_from_snapshot(&snapshot, job, 0, run_dir, &signals)
}

/// Records an alternative continuation of a recorded run, starting at VM time `at_ms`. Each
/// `branch` number gives a different continuation.
///
/// # Errors
/// Those of [`record`] and of a replay.
pub(crate) fn record_branch(
    recording: &ExactRecording,
    run: &RunDirectory,
    out: &Path,
    at_ms: u64,
    branch: u32,
    run_dir: &RunDirectory,
) -> Result<()> {
    let signals = SignalReceiver::install()?;
    let snapshot = VmSnapshot::at_time(recording, run, out, at_ms, &signals)?;
    record_from_snapshot(&snapshot, &recording.orders, branch, run_dir, &signals)
}

fn record_from_snapshot(
    snapshot: &VmSnapshot,
    job: &GuestJob,
    branch: u32,
    run_dir: &RunDirectory,
    signals: &SignalReceiver,
) -> Result<()> {
    let work_dir = run_dir.recording_dir();
    fs::create_dir(&work_dir).with_context(|| format!("cannot create {}", work_dir.display()))?;
    let output = execute_in_vm(
        VmExecution {
            snapshot,
            work_dir: &work_dir,
            job,
            branch,
            mode: ReplayMode::Record,
            start_state: START_STATE,
        },
        signals,
    )?;
    let files = hash_result_files(&output.archive)?;
    recording::extract_results(&output.archive, run_dir.root())?;
    let recording = ExactRecording {
        machine: snapshot.info.clone(),
        orders: job.clone(),
        branch,
        took_ms: output.took_ms,
        files,
    };
    recording.save(&work_dir)
}

/// Returns all files of a recorded run, including the nodes' data, as they were at VM time `at_ms`.
///
/// # Errors
/// Those of [`record_branch`].
pub(crate) fn collect_files_at(
    recording: &ExactRecording,
    run: &RunDirectory,
    out: &Path,
    at_ms: u64,
) -> Result<Vec<(PathBuf, Vec<u8>)>> {
    let signals = SignalReceiver::install()?;
    let snapshot = VmSnapshot::at_time(recording, run, out, at_ms, &signals)?;
    let work_dir = create_work_dir(run)?;
    let job = &recording.orders;
    let execution = VmExecution {
        snapshot: &snapshot,
        work_dir: &work_dir,
        job,
        branch: COLLECT_BRANCH,
        mode: ReplayMode::Record,
        start_state: START_STATE,
    };
    let output = execute_in_vm(execution, &signals);
    let _ = fs::remove_dir_all(&work_dir);
    recording::read_result_files(&output?.archive)
}

/// Calls `pack` with the VM snapshot temporarily archived into the run directory. If the run was
/// not recorded or its snapshot is missing, calls `pack` without the snapshot.
///
/// # Errors
/// If the snapshot cannot be archived, or `pack` fails.
pub(crate) fn with_packed_snapshot<R>(
    run_dir: &RunDirectory,
    out: &Path,
    pack: impl FnOnce() -> Result<R>,
) -> Result<R> {
    let Some(recording) = ExactRecording::load(run_dir)? else { return pack() };
    let snapshot = match VmSnapshot::for_recording(&recording, run_dir, out) {
        Ok(snapshot) => snapshot,
        Err(why) => {
            stdout::print_note(&format!("the archive will not support exact replay: {why:#}"));
            return pack();
        }
    };
    let snapshot_archive = snapshot::snapshot_archive_path(run_dir);
    let packed =
        snapshot_archive::pack_snapshot(&snapshot.dir, &snapshot_archive).and_then(|()| pack());
    // The snapshot is as large as the rest of the run, and the archive has a copy.
    let _ = fs::remove_file(&snapshot_archive);
    packed
}

/// Checks that this host can record runs, and returns the QEMU and kernel versions.
///
/// # Errors
/// A usage error whose hint is the command that installs the missing part.
pub(crate) fn check_prerequisites() -> Result<String> {
    Ok(format!("QEMU {}, Linux {}", machine::qemu_version()?, kernel::GuestKernel::find()?.release))
}

/// Result of comparing an exact replay with its recording.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ReplayComparison {
    /// Number of files that the replay produced.
    pub(crate) n_files: usize,
    /// Names of the files that differ from the recording.
    pub(crate) differing: Vec<String>,
}

/// Replays a recorded run, from VM time `at_ms` if given, and compares its files byte for byte.
///
/// # Errors
/// A usage error if the QEMU version or the snapshot differs from the recording.
pub(crate) fn replay(
    recording: &ExactRecording,
    run_dir: &RunDirectory,
    out: &Path,
    at_ms: Option<u64>,
) -> Result<ReplayComparison> {
    let signals = SignalReceiver::install()?;
    let (snapshot, from) = match at_ms {
        Some(at_ms) => (VmSnapshot::at_time(recording, run_dir, out, at_ms, &signals)?, SEEK_STATE),
        None => (VmSnapshot::for_recording(recording, run_dir, out)?, START_STATE),
    };
    if at_ms.is_none() {
        recording.check_compatible(&machine::qemu_version()?, &snapshot.info)?;
    }
    let work_dir = create_work_dir(run_dir)?;
    let comparison = (|| {
        unpack_log(&run_dir.recording_dir(), &work_dir.join("log"))?;
        let (job, branch) = (&recording.orders, recording.branch);
        let execution = VmExecution {
            snapshot: &snapshot,
            work_dir: &work_dir,
            job,
            branch,
            mode: ReplayMode::Replay,
            start_state: from,
        };
        let files = hash_result_files(&execute_in_vm(execution, &signals)?.archive)?;
        Ok(ReplayComparison { n_files: files.len(), differing: recording.differing_files(&files) })
    })();
    // The work directory holds nothing beyond the returned result.
    let _ = fs::remove_dir_all(&work_dir);
    comparison
}

/// Pauses a replay at VM time `at_ms` and serves gdb on `port` until the user interrupts it.
///
/// # Errors
/// Those of [`replay`].
pub(crate) fn debug_at(
    recording: &ExactRecording,
    run_dir: &RunDirectory,
    out: &Path,
    at_ms: u64,
    port: u16,
) -> Result<()> {
    let signals = SignalReceiver::install()?;
    let snapshot = VmSnapshot::at_time(recording, run_dir, out, at_ms, &signals)?;
    let work_dir = create_work_dir(run_dir)?;
    let result = (|| {
        unpack_log(&run_dir.recording_dir(), &work_dir.join("log"))?;
        let (job, branch) = (&recording.orders, recording.branch);
        let execution = VmExecution {
            snapshot: &snapshot,
            work_dir: &work_dir,
            job,
            branch,
            mode: ReplayMode::Replay,
            start_state: SEEK_STATE,
        };
        let setup = VmConfig { gdb_port: Some(port), ..execution.prepare_config()? };
        let mut machine = QemuVm::start(&setup)?;
        machine
            .load_state(SEEK_STATE)
            .context("cannot load the VM snapshot of the requested time")?;
        stdout::print_note(&format!(
            "the VM is paused; attach with `gdb -ex 'set remotetimeout 60' -ex 'target remote \
             127.0.0.1:{port}'`, or press ctrl-C to stop the VM"
        ));
        while signals.wait()? == 0 {
            machine.check_alive()?;
        }
        Ok(())
    })();
    let _ = fs::remove_dir_all(&work_dir);
    result
}

fn create_work_dir(run_dir: &RunDirectory) -> Result<PathBuf> {
    let work_dir = run_dir.recording_dir().join(format!("play-{}", std::process::id()));
    fs::create_dir(&work_dir).with_context(|| format!("cannot create {}", work_dir.display()))?;
    Ok(work_dir)
}

/// Parameters for one recording or replay that starts from a VM snapshot.
#[derive(Clone, Copy)]
struct VmExecution<'a> {
    snapshot: &'a VmSnapshot,
    /// Directory for the files that QEMU writes.
    work_dir: &'a Path,
    job: &'a GuestJob,
    branch: u32,
    mode: ReplayMode,
    /// Name of the saved VM state to load first.
    start_state: &'static str,
}

impl<'a> VmExecution<'a> {
    fn prepare_config(&self) -> Result<VmConfig<'a>> {
        let VmExecution { snapshot, work_dir, job, branch, mode: log, .. } = *self;
        fs::write(work_dir.join("orders"), codec::to_json(job))
            .context("cannot write the run parameters")?;
        let (snapshot, seed) = (&*snapshot.dir, job.seed);
        Ok(VmConfig {
            snapshot_dir: snapshot,
            work_dir,
            initramfs: None,
            seed,
            branch,
            gdb_port: None,
            mode: log,
            writes_snapshot: false,
        })
    }
}

struct VmOutput {
    took_ms: u64,
    archive: Vec<u8>,
}

fn execute_in_vm(execution: VmExecution<'_>, signals: &SignalReceiver) -> Result<VmOutput> {
    let setup = execution.prepare_config()?;
    let label = if execution.mode == ReplayMode::Replay { "played" } else { "recorded" };
    let mut machine = QemuVm::start(&setup)?;
    machine.load_state(execution.start_state).context("cannot load the VM snapshot")?;
    let Some(location) = machine.run(signals, label, None)? else {
        // A guest kernel panic also stops the VM.
        bail!("the VM stopped too early: {}", machine.describe_stop());
    };
    let archive = machine.read_results(&location)?;
    machine.shut_down()?;
    for name in ["devices", "orders", "said", "errors"] {
        fs::remove_file(execution.work_dir.join(name))
            .with_context(|| format!("cannot remove {name}"))?;
    }
    Ok(VmOutput { took_ms: u64::try_from(location.took.as_millis()).unwrap_or(u64::MAX), archive })
}

/// Implements `squall __exact`: acts as the guest's init, or execs QEMU so that it dies with its
/// parent.
///
/// # Errors
/// If `role` is unknown or a step fails.
pub(crate) fn run_hidden_command(role: &str, args: &[OsString]) -> Result<u8> {
    match role {
        "first" | "second" => guest::run_init(role == "second"),
        "emulate" => {
            crate::sandbox::enter::die_with_parent()?;
            Err(Command::new(machine::QEMU).args(args).exec()).context("cannot start QEMU")
        }
        _ => Err(usage(format!("unknown argument `{role}`"), "")),
    }
}

fn sha256_hex(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}
