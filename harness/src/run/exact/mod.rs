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
mod placeholders;
mod port;
mod recording;
mod replay_state;
mod snapshot;
mod snapshot_archive;
mod watchdog;

use std::ffi::OsString;
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use self::guest::COLLECT_BRANCH;
pub(crate) use self::guest::GuestJob;
pub(crate) use self::guest_files::build_initramfs;
use self::initramfs::Initramfs;
pub(crate) use self::machine::VmInterrupted;
use self::machine::{QemuVm, ReplayMode, SEEK_STATE, START_STATE, VmConfig};
pub(crate) use self::placeholders::WithheldFilesOpened;
use self::placeholders::{OPENED_LIST, decode_paths};
pub(crate) use self::recording::{VmRecording, guest_output};
use self::recording::{hash_result_files, unpack_log};
use self::snapshot::VmSnapshot;
use crate::host::supervise::SignalReceiver;
use crate::results::RunDirectory;
use crate::support::codec;
use crate::support::console::stdout;
use crate::support::exit::usage;

/// Runs `job` in the VM and records it. Writes the result files and the recording to `run_dir`.
///
/// # Errors
/// A usage error if a prerequisite is missing; [`VmInterrupted`] if the user interrupted the run;
/// [`WithheldFilesOpened`] if the run needs more files.
pub(crate) fn record_run_in_vm(
    image: Initramfs,
    job: &GuestJob,
    run_dir: &RunDirectory,
    out_dir: &Path,
) -> Result<()> {
    let signals = SignalReceiver::install()?;
    let cluster_files = image.cluster_files.clone();
    let snapshot = VmSnapshot::find_or_create(image, out_dir, &signals)?;
    record_from_snapshot(&snapshot, cluster_files, job, 0, run_dir, &signals)
}

/// Replays a recorded run up to VM time `at_ms`, and then lets it continue differently. The new run
/// is recorded into `new_run_dir`. Each `divergence_seed` gives a different continuation.
///
/// # Errors
/// If the replay or the new recording fails or is interrupted.
pub(crate) fn record_divergent_run(
    recording: &VmRecording,
    original_run: &RunDirectory,
    out_dir: &Path,
    at_ms: u64,
    divergence_seed: u32,
    new_run_dir: &RunDirectory,
) -> Result<()> {
    let signals = SignalReceiver::install()?;
    // Refuse an unknown format before the replay up to `at_ms`, which takes long.
    let base = VmSnapshot::find_for_recorded_run(recording, original_run, out_dir)?;
    replay_state::check_format(&base.devices_file())?;
    let snapshot = VmSnapshot::at_time(recording, original_run, out_dir, at_ms, &signals)?;
    replay_state::clear_pending_event(&snapshot.devices_file())?;
    let (cluster_files, job) = (recording.cluster_files.clone(), &recording.orders);
    record_from_snapshot(&snapshot, cluster_files, job, divergence_seed, new_run_dir, &signals)
}

fn record_from_snapshot(
    snapshot: &VmSnapshot,
    cluster_files: Option<Vec<String>>,
    job: &GuestJob,
    branch: u32,
    run_dir: &RunDirectory,
    signals: &SignalReceiver,
) -> Result<()> {
    let work_dir = run_dir.replay_recording_dir();
    fs::create_dir(&work_dir).with_context(|| format!("cannot create {}", work_dir.display()))?;
    let output = execute_in_vm(
        VmRunParams {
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
    if files.len() == 1
        && let [(name, list)] = &recording::read_result_files(&output.archive)?[..]
        && name.ends_with(OPENED_LIST)
    {
        return Err(WithheldFilesOpened(decode_paths(list)).into());
    }
    recording::extract_results(&output.archive, run_dir.root())?;
    let recording = VmRecording {
        machine: snapshot.info.clone(),
        orders: job.clone(),
        branch,
        took_ms: output.took_ms,
        files,
        cluster_files,
    };
    recording.save(&work_dir)
}

/// Returns all files of a recorded run, including the nodes' data, as they were at VM time `at_ms`.
///
/// # Errors
/// If the replay fails or is interrupted.
pub(crate) fn replay_and_collect_files_at(
    recording: &VmRecording,
    run: &RunDirectory,
    out_dir: &Path,
    at_ms: u64,
) -> Result<Vec<(PathBuf, Vec<u8>)>> {
    let signals = SignalReceiver::install()?;
    let snapshot = VmSnapshot::at_time(recording, run, out_dir, at_ms, &signals)?;
    let work_dir = create_work_dir(run)?;
    let job = &recording.orders;
    let execution = VmRunParams {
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

/// Puts a copy of the run's VM snapshot into `run_dir`, calls `archive_run`, and removes the copy.
/// The run's archive then has everything needed for a replay. If the run has no VM recording or its
/// snapshot is missing, only calls `archive_run`. Its argument says whether the copy is there.
///
/// # Errors
/// If the snapshot cannot be archived, or `archive_run` fails.
pub(crate) fn with_snapshot_in_run_dir<R>(
    run_dir: &RunDirectory,
    out_dir: &Path,
    archive_run: impl FnOnce(bool) -> Result<R>,
) -> Result<R> {
    let Some(recording) = VmRecording::load(run_dir)? else { return archive_run(false) };
    let snapshot = match VmSnapshot::find_for_recorded_run(&recording, run_dir, out_dir) {
        Ok(snapshot) => snapshot,
        Err(why) => {
            stdout::print_note(&format!("the archive will not support exact replay: {why:#}"));
            return archive_run(false);
        }
    };
    let snapshot_archive = snapshot::snapshot_archive_path(run_dir);
    let packed = snapshot_archive::pack_snapshot(&snapshot.dir, &snapshot_archive)
        .and_then(|()| archive_run(true));
    // The snapshot is as large as the rest of the run, and the archive has a copy.
    let _ = fs::remove_file(&snapshot_archive);
    packed
}

/// Checks that QEMU and a guest kernel are available, as deterministic recording needs both.
/// Returns their versions as text.
///
/// # Errors
/// If either is missing. The error's hint is the command that installs it.
pub(crate) fn check_prerequisites() -> Result<String> {
    Ok(format!("QEMU {}, Linux {}", machine::qemu_version()?, kernel::GuestKernel::find()?.release))
}

/// Result of comparing an exact replay with its recording.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ReplayFileDiff {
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
    recording: &VmRecording,
    run_dir: &RunDirectory,
    out: &Path,
    at_ms: Option<u64>,
) -> Result<ReplayFileDiff> {
    let signals = SignalReceiver::install()?;
    let (snapshot, from) = match at_ms {
        Some(at_ms) => (VmSnapshot::at_time(recording, run_dir, out, at_ms, &signals)?, SEEK_STATE),
        None => (VmSnapshot::find_for_recorded_run(recording, run_dir, out)?, START_STATE),
    };
    if at_ms.is_none() {
        recording.check_compatible(&machine::qemu_version()?, &snapshot.info)?;
    }
    with_replay_params(recording, run_dir, &snapshot, from, &mut |execution| {
        let files = hash_result_files(&execute_in_vm(execution, &signals)?.archive)?;
        Ok(ReplayFileDiff { n_files: files.len(), differing: recording.differing_files(&files) })
    })
}

/// Pauses a replay at VM time `at_ms` and serves gdb on `port` until the user interrupts it.
///
/// # Errors
/// Those of [`replay`].
pub(crate) fn replay_and_serve_gdb(
    recording: &VmRecording,
    run_dir: &RunDirectory,
    out_dir: &Path,
    at_ms: u64,
    port: u16,
) -> Result<()> {
    let signals = SignalReceiver::install()?;
    let snapshot = VmSnapshot::at_time(recording, run_dir, out_dir, at_ms, &signals)?;
    with_replay_params(recording, run_dir, &snapshot, SEEK_STATE, &mut |execution| {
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
    })
}

/// Unpacks the recording into a temporary directory, and calls `replay` with the parameters of a VM
/// that replays it from `start_state`.
fn with_replay_params<T>(
    recording: &VmRecording,
    run_dir: &RunDirectory,
    snapshot: &VmSnapshot,
    start_state: &'static str,
    replay: &mut dyn FnMut(VmRunParams<'_>) -> Result<T>,
) -> Result<T> {
    let work_dir = create_work_dir(run_dir)?;
    let params = VmRunParams {
        snapshot,
        work_dir: &work_dir,
        job: &recording.orders,
        branch: recording.branch,
        mode: ReplayMode::Replay,
        start_state,
    };
    let unpacked = unpack_log(&run_dir.replay_recording_dir(), &work_dir.join("log"));
    let result = unpacked.and_then(|()| replay(params));
    let _ = fs::remove_dir_all(&work_dir);
    result
}

fn create_work_dir(run_dir: &RunDirectory) -> Result<PathBuf> {
    let work_dir = run_dir.replay_recording_dir().join(format!("play-{}", std::process::id()));
    fs::create_dir(&work_dir).with_context(|| format!("cannot create {}", work_dir.display()))?;
    Ok(work_dir)
}

/// Parameters for one recording or replay that starts from a VM snapshot.
#[derive(Clone, Copy)]
struct VmRunParams<'a> {
    snapshot: &'a VmSnapshot,
    /// Directory for the files that QEMU writes.
    work_dir: &'a Path,
    job: &'a GuestJob,
    branch: u32,
    mode: ReplayMode,
    /// Name of the saved VM state to load first.
    start_state: &'static str,
}

impl<'a> VmRunParams<'a> {
    fn prepare_config(&self) -> Result<VmConfig<'a>> {
        let VmRunParams { snapshot, work_dir, job, branch, mode: log, .. } = *self;
        fs::write(work_dir.join("orders"), codec::to_json(job))
            .context("cannot write the run parameters")?;
        let (snapshot, seed) = (&*snapshot.dir, job.seed);
        Ok(VmConfig {
            snapshot_dir: snapshot,
            work_dir,
            initramfs: None,
            seed,
            schedule_variant: branch,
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

fn execute_in_vm(execution: VmRunParams<'_>, signals: &SignalReceiver) -> Result<VmOutput> {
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
pub(crate) fn run_internal_subcommand(role: &str, args: &[OsString]) -> Result<u8> {
    match role {
        "first" | "second" => guest::run_init(role == "second"),
        "emulate" => {
            crate::host::sandbox::enter::die_with_parent()?;
            Err(Command::new(machine::QEMU).args(args).exec()).context("cannot start QEMU")
        }
        _ => Err(usage(format!("unknown argument `{role}`"), "")),
    }
}
