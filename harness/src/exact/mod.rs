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

mod carry;
mod disk;
mod guest;
mod image;
mod kernel;
mod machine;
mod needs;
mod port;
mod recording;
mod saved;
mod watch;

use std::ffi::OsString;
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use sha2::{Digest, Sha256};

use self::guest::LOOK;
pub(crate) use self::guest::Orders;
use self::image::Image;
pub(crate) use self::machine::Interrupted;
use self::machine::{Log, Machine, PLACE, START, Setup};
pub(crate) use self::needs::image;
pub(crate) use self::recording::{Recording, said};
use self::recording::{files_of, unpack_log};
use self::saved::Saved;
use crate::codec;
use crate::exit::usage;
use crate::report::stdout;
use crate::results::RunFolder;
use crate::supervise::Signals;

/// Runs `job` in the VM and records it. Writes the result files and the recording to `run_dir`.
///
/// # Errors
/// A usage error if a prerequisite is missing; [`Interrupted`] if the user interrupted the run.
pub(crate) fn record(image: Image, orders: &Orders, folder: &RunFolder, out: &Path) -> Result<()> {
    let signals = Signals::take()?;
    let saved = Saved::with(image, out, &signals)?;
    record_from(&saved, orders, 0, folder, &signals)
}

/// Records an alternative continuation of a recorded run, starting at VM time `at_ms`. Each
/// `branch` number gives a different continuation.
///
/// # Errors
/// Those of [`record`] and of a replay.
pub(crate) fn branch(
    recording: &Recording,
    run: &RunFolder,
    out: &Path,
    at_ms: u64,
    branch: u32,
    folder: &RunFolder,
) -> Result<()> {
    let signals = Signals::take()?;
    let saved = Saved::at(recording, run, out, at_ms, &signals)?;
    record_from(&saved, &recording.orders, branch, folder, &signals)
}

fn record_from(
    saved: &Saved,
    orders: &Orders,
    branch: u32,
    folder: &RunFolder,
    signals: &Signals,
) -> Result<()> {
    let own = folder.exact();
    fs::create_dir(&own).with_context(|| format!("cannot create {}", own.display()))?;
    let went =
        go(Way { saved, own: &own, orders, branch, log: Log::Record, from: START }, signals)?;
    let files = files_of(&went.left)?;
    recording::unpack(&went.left, folder.root())?;
    let recording = Recording {
        machine: saved.about.clone(),
        orders: orders.clone(),
        branch,
        took_ms: went.took_ms,
        files,
    };
    recording.keep(&own)
}

/// Returns all files of a recorded run, including the nodes' data, as they were at VM time `at_ms`.
///
/// # Errors
/// Those of [`record_branch`].
pub(crate) fn look(
    recording: &Recording,
    run: &RunFolder,
    out: &Path,
    at_ms: u64,
) -> Result<Vec<(PathBuf, Vec<u8>)>> {
    let signals = Signals::take()?;
    let saved = Saved::at(recording, run, out, at_ms, &signals)?;
    let own = folder_beside(run)?;
    let orders = &recording.orders;
    let way = Way { saved: &saved, own: &own, orders, branch: LOOK, log: Log::Record, from: START };
    let went = go(way, &signals);
    let _ = fs::remove_dir_all(&own);
    recording::list(&went?.left)
}

/// Calls `pack` with the VM snapshot temporarily archived into the run directory. If the run was
/// not recorded or its snapshot is missing, calls `pack` without the snapshot.
///
/// # Errors
/// If the snapshot cannot be archived, or `pack` fails.
pub(crate) fn with_machine<R>(
    folder: &RunFolder,
    out: &Path,
    pack: impl FnOnce() -> Result<R>,
) -> Result<R> {
    let Some(recording) = Recording::of(folder)? else { return pack() };
    let saved = match Saved::of_run(&recording, folder, out) {
        Ok(saved) => saved,
        Err(why) => {
            stdout::note(&format!("the archive will not support exact replay: {why:#}"));
            return pack();
        }
    };
    let beside = saved::packed_in(folder);
    let packed = carry::pack(&saved.folder, &beside).and_then(|()| pack());
    // The snapshot is as large as the rest of the run, and the archive has a copy.
    let _ = fs::remove_file(&beside);
    packed
}

/// Checks that this host can record runs, and returns the QEMU and kernel versions.
///
/// # Errors
/// A usage error whose hint is the command that installs the missing part.
pub(crate) fn ready() -> Result<String> {
    Ok(format!("QEMU {}, Linux {}", machine::version()?, kernel::Kernel::find()?.release))
}

/// Result of comparing an exact replay with its recording.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Played {
    /// Number of files that the replay produced.
    pub(crate) files: usize,
    /// Names of the files that differ from the recording.
    pub(crate) other: Vec<String>,
}

/// Replays a recorded run, from VM time `at_ms` if given, and compares its files byte for byte.
///
/// # Errors
/// A usage error if the QEMU version or the snapshot differs from the recording.
pub(crate) fn play(
    recording: &Recording,
    folder: &RunFolder,
    out: &Path,
    at_ms: Option<u64>,
) -> Result<Played> {
    let signals = Signals::take()?;
    let (saved, from) = match at_ms {
        Some(at_ms) => (Saved::at(recording, folder, out, at_ms, &signals)?, PLACE),
        None => (Saved::of_run(recording, folder, out)?, START),
    };
    if at_ms.is_none() {
        recording.fits(&machine::version()?, &saved.about)?;
    }
    let own = folder_beside(folder)?;
    let played = (|| {
        unpack_log(&folder.exact(), &own.join("log"))?;
        let (orders, branch) = (&recording.orders, recording.branch);
        let way = Way { saved: &saved, own: &own, orders, branch, log: Log::Play, from };
        let files = files_of(&go(way, &signals)?.left)?;
        Ok(Played { files: files.len(), other: recording.other(&files) })
    })();
    // The work directory holds nothing beyond the returned result.
    let _ = fs::remove_dir_all(&own);
    played
}

/// Pauses a replay at VM time `at_ms` and serves gdb on `port` until the user interrupts it.
///
/// # Errors
/// Those of [`replay`].
pub(crate) fn hold(
    recording: &Recording,
    folder: &RunFolder,
    out: &Path,
    at_ms: u64,
    port: u16,
) -> Result<()> {
    let signals = Signals::take()?;
    let saved = Saved::at(recording, folder, out, at_ms, &signals)?;
    let own = folder_beside(folder)?;
    let held = (|| {
        unpack_log(&folder.exact(), &own.join("log"))?;
        let (orders, branch) = (&recording.orders, recording.branch);
        let way = Way { saved: &saved, own: &own, orders, branch, log: Log::Play, from: PLACE };
        let setup = Setup { gdb: Some(port), ..way.setup()? };
        let mut machine = Machine::start(&setup)?;
        machine.load(PLACE).context("cannot load the VM snapshot of the requested time")?;
        stdout::note(&format!(
            "the VM is paused; attach with `gdb -ex 'set remotetimeout 60' -ex 'target remote \
             127.0.0.1:{port}'`, or press ctrl-C to stop the VM"
        ));
        while signals.wait()? == 0 {
            machine.check()?;
        }
        Ok(())
    })();
    let _ = fs::remove_dir_all(&own);
    held
}

fn folder_beside(folder: &RunFolder) -> Result<PathBuf> {
    let own = folder.exact().join(format!("play-{}", std::process::id()));
    fs::create_dir(&own).with_context(|| format!("cannot create {}", own.display()))?;
    Ok(own)
}

/// Parameters for one recording or replay that starts from a VM snapshot.
#[derive(Clone, Copy)]
struct Way<'a> {
    saved: &'a Saved,
    /// Directory for the files that QEMU writes.
    own: &'a Path,
    orders: &'a Orders,
    branch: u32,
    log: Log,
    /// Name of the saved VM state to load first.
    from: &'static str,
}

impl<'a> Way<'a> {
    fn setup(&self) -> Result<Setup<'a>> {
        let Way { saved, own, orders, branch, log, .. } = *self;
        fs::write(own.join("orders"), codec::json(orders))
            .context("cannot write the run parameters")?;
        let (saved, seed) = (&*saved.folder, orders.seed);
        Ok(Setup { saved, own, image: None, seed, branch, gdb: None, log, keeps: false })
    }
}

struct Went {
    took_ms: u64,
    left: Vec<u8>,
}

fn go(way: Way<'_>, signals: &Signals) -> Result<Went> {
    let setup = way.setup()?;
    let what = if way.log == Log::Play { "played" } else { "recorded" };
    let mut machine = Machine::start(&setup)?;
    machine.load(way.from).context("cannot load the VM snapshot")?;
    let Some(stood) = machine.run(signals, what, None)? else {
        // A guest kernel panic also stops the VM.
        bail!("the VM stopped too early: {}", machine.last_words());
    };
    let left = machine.take(&stood)?;
    machine.end()?;
    for name in ["devices", "orders", "said", "errors"] {
        fs::remove_file(way.own.join(name)).with_context(|| format!("cannot remove {name}"))?;
    }
    Ok(Went { took_ms: u64::try_from(stood.took.as_millis()).unwrap_or(u64::MAX), left })
}

/// Implements `squall __exact`: acts as the guest's init, or execs QEMU so that it dies with its
/// parent.
///
/// # Errors
/// If `role` is unknown or a step fails.
pub(crate) fn hidden(what: &str, words: &[OsString]) -> Result<u8> {
    match what {
        "first" | "second" => guest::live(what == "second"),
        "emulate" => {
            crate::sandbox::enter::die_with_parent()?;
            Err(Command::new(machine::QEMU).args(words).exec()).context("cannot start QEMU")
        }
        _ => Err(usage(format!("unknown argument `{what}`"), "")),
    }
}

fn hash(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}
