//! Runs that come again with the same bytes: the whole cluster, its clients and Squall run inside one
//! emulated machine, whose clock counts instructions.
//!
//! Main decision: unchanged QEMU records what comes from outside, which is nearly nothing, and plays
//! it again. The decision not taken was a machine of our own: every program would have to be taught
//! to it.
//!
//! ```text
//! squall run --exact             draws the plan, starts QEMU, judges what comes out
//!  └ qemu                        loads the saved machine, records or plays        (machine.rs, saved.rs)
//!     └ squall __exact           first process inside: takes orders, ends it all  (guest.rs)
//!        └ squall run            an ordinary run, which knows nothing of all this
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

/// Runs something in the emulated machine and records it. What it leaves goes into the folder of the
/// run, and the recording beside it.
///
/// # Errors
/// A usage error, if something is missing here; [`Interrupted`], if a person ended it.
pub(crate) fn record(image: Image, orders: &Orders, folder: &RunFolder, out: &Path) -> Result<()> {
    let signals = Signals::take()?;
    let saved = Saved::with(image, out, &signals)?;
    record_from(&saved, orders, 0, folder, &signals)
}

/// Records another future of a recorded run from a moment on: `at_ms` of its own clock. Each branch is
/// another one.
///
/// # Errors
/// As [`record`], and those of a replay.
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

/// All files of a recorded run as they were at a moment, those of the nodes' data among them: an
/// archive.
///
/// # Errors
/// As [`branch`].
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

/// Puts the saved machine of a recorded run into its folder while `pack` packs it. A run that was not
/// recorded is packed as it is.
///
/// # Errors
/// If the machine is missing, or the disk is full; otherwise those of `pack`.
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
    // It is as large as everything else together, and stands in the archive now.
    let _ = fs::remove_file(&beside);
    packed
}

/// Whether this computer can record runs: with what, or what is missing.
///
/// # Errors
/// A usage error whose hint is the command that helps.
pub(crate) fn ready() -> Result<String> {
    Ok(format!("QEMU {}, Linux {}", machine::version()?, kernel::Kernel::find()?.release))
}

/// How a recorded run went when it was played.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Played {
    /// Files that it left.
    pub(crate) files: usize,
    /// Those that are not as they were recorded.
    pub(crate) other: Vec<String>,
}

/// Plays a recorded run and compares all that it leaves, byte for byte. From a moment on if there is
/// one: `at_ms` of its own clock.
///
/// # Errors
/// A usage error, if something differs here so that it cannot be the same.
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
    // Nothing in it is worth more than what is said.
    let _ = fs::remove_dir_all(&own);
    played
}

/// Holds a recorded run at a moment for a debugger on this port, until a person ends it.
///
/// # Errors
/// As [`play`].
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

/// One way through a saved machine.
#[derive(Clone, Copy)]
struct Way<'a> {
    saved: &'a Saved,
    /// Folder for what QEMU writes.
    own: &'a Path,
    orders: &'a Orders,
    branch: u32,
    log: Log,
    /// The state that it begins with.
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
        // A kernel that has lost its way stops the machine, too.
        bail!("the VM stopped too early: {}", machine.last_words());
    };
    let left = machine.take(&stood)?;
    machine.end()?;
    for name in ["devices", "orders", "said", "errors"] {
        fs::remove_file(way.own.join(name)).with_context(|| format!("cannot remove {name}"))?;
    }
    Ok(Went { took_ms: u64::try_from(stood.took.as_millis()).unwrap_or(u64::MAX), left })
}

/// `squall __exact`: the first process of the machine, or QEMU itself, which ends with us.
///
/// # Errors
/// If the words are unknown, or a step fails.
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
