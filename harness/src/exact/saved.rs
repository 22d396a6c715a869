//! Creates and caches VM snapshots. A VM is booted once and saved before its first run; every run
//! then loads that snapshot.

use std::fs::{self, File};
use std::io::BufWriter;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use nix::sys::statvfs::statvfs;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::image::Image;
use super::kernel::Kernel;
use super::machine::{Log, MEMORY_MIB, Machine, PLACE, START, Setup, version};
use super::recording::unpack_log;
use super::{Recording, carry, disk, guest};
use crate::codec;
use crate::exit::usage;
use crate::report::stdout;
use crate::results::{RunFolder, stored};
use crate::supervise::Signals;

/// Name of the format version field in `machine.json`.
const FORMAT: &str = "squall_exact_machine";

/// Directory of all VM snapshots, next to the run directories.
const FOLDER: &str = ".exact";

/// Free disk space required to create a snapshot, mostly for the VM's RAM.
const SPACE_MIB: u64 = 2048;

/// Identity of a VM snapshot, as stored in `machine.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct About {
    /// Hash of all inputs from which the snapshot was built.
    pub(super) name: String,
    /// QEMU version, which must be the same for recording and replay.
    pub(super) qemu: String,
    /// Release of the guest kernel.
    pub(super) kernel: String,
    /// Build ID of the Squall executable in the guest.
    pub(super) squall: String,
}

/// A VM snapshot on the local disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Saved {
    pub(super) about: About,
    pub(super) folder: PathBuf,
}

impl Saved {
    /// Returns the snapshot called `name` in the results directory `out`, if it exists.
    pub(super) fn find(out: &Path, name: &str) -> Option<Saved> {
        let folder = out.join(FOLDER).join(name);
        let about = stored::read(&folder.join("machine.json"), FORMAT).ok()??;
        Some(Saved { about, folder })
    }

    /// Returns the snapshot of a recorded run: from `out`, from next to the run, or unpacked from
    /// the run directory.
    ///
    /// # Errors
    /// A usage error if the snapshot is missing or corrupt.
    pub(super) fn of_run(recording: &Recording, run: &RunFolder, out: &Path) -> Result<Saved> {
        let name = &recording.machine.name;
        let beside = || Saved::find(&run.root().join(".."), name);
        if let Some(saved) = Saved::find(out, name).or_else(beside) {
            return Ok(saved);
        }
        let packed = packed_in(run);
        if !packed.is_file() {
            return Err(usage(
                format!("the VM snapshot {name} that this run needs is missing"),
                "run `squall pack RUN` on the machine that recorded the run; the archive includes \
                 the snapshot",
            ));
        }
        let folder = out.join(FOLDER);
        let beside = folder.join(format!(".{name}-{}", std::process::id()));
        let unpacked =
            carry::unpack(&packed, &beside).and_then(|()| keep(&beside, &folder.join(name)));
        if let Err(error) = unpacked {
            let _ = fs::remove_dir_all(&beside);
            return Err(usage(
                format!("{}: {error:#}", packed.display()),
                "copy the run's archive again",
            ));
        }
        Saved::find(out, name).context("cannot read the VM snapshot")
    }

    /// Returns a snapshot of a recorded run at VM time `at_ms`, replaying up to there unless it is
    /// cached.
    ///
    /// # Errors
    /// If the replay fails.
    pub(super) fn at(
        recording: &Recording,
        run: &RunFolder,
        out: &Path,
        at_ms: u64,
        signals: &Signals,
    ) -> Result<Saved> {
        let first = Saved::of_run(recording, run, out)?;
        recording.fits(&version()?, &first.about)?;
        let hash = Sha256::digest(format!("{}\n{:?}\n{at_ms}", first.about.name, recording.files));
        let name: String = hash.iter().take(8).map(|byte| format!("{byte:02x}")).collect();
        if let Some(saved) = Saved::find(out, &name) {
            return Ok(saved);
        }
        let folder = out.join(FOLDER);
        need_space(&folder)?;
        let beside = folder.join(format!(".{name}-{}", std::process::id()));
        let about = About { name: name.clone(), ..first.about.clone() };
        let there = folder.join(&name);
        let made = make_at(&beside, &first, recording, run, at_ms, signals).and_then(|()| {
            stored::write(&beside.join("machine.json"), FORMAT, &about)
                .context("cannot write the VM snapshot's machine.json")?;
            keep(&beside, &there)
        });
        if made.is_err() {
            let _ = fs::remove_dir_all(&beside);
        }
        made.map(|()| Saved { about, folder: there })
    }

    /// Returns the snapshot of a VM with this initramfs, booting and saving one unless it is
    /// cached.
    ///
    /// # Errors
    /// A usage error if QEMU, a kernel or disk space is missing.
    pub(super) fn with(mut image: Image, out: &Path, signals: &Signals) -> Result<Saved> {
        let (qemu, kernel) = (version()?, Kernel::find()?);
        let modules = kernel.modules()?;
        image.folder("/squall");
        image.folder(guest::MODULES);
        let own = format!("{qemu}\n{kernel:?}\n{MEMORY_MIB}\n{}\n", crate::build::ID);
        let hash = Sha256::digest(own + &image.describe());
        let name: String = hash.iter().take(8).map(|byte| format!("{byte:02x}")).collect();
        if let Some(saved) = Saved::find(out, &name) {
            return Ok(saved);
        }
        for (number, (name, bytes)) in modules.into_iter().enumerate() {
            image.make(&format!("{}/{number:03}-{name}.ko", guest::MODULES), bytes, 0o644);
        }
        let (release, squall) = (kernel.release.clone(), crate::build::ID.into());
        let about = About { name: name.clone(), qemu, kernel: release, squall };
        let folder = out.join(FOLDER);
        fs::create_dir_all(&folder)
            .with_context(|| format!("cannot create {}", folder.display()))?;
        need_space(&folder)?;
        stdout::note("booting the VM for the first time with these programs");
        // Build in a private directory, since another process may be creating the same snapshot.
        let beside = folder.join(format!(".{name}-{}", std::process::id()));
        let made = make(&beside, &image, &kernel, &about, signals);
        let there = folder.join(&name);
        let moved = made.and_then(|()| keep(&beside, &there));
        if moved.is_err() {
            // Ignore a cleanup failure, so that the original error is reported.
            let _ = fs::remove_dir_all(&beside);
        }
        moved.map(|()| Saved { about, folder: there })
    }
}

/// Returns the path of the snapshot archive inside a packed run.
pub(super) fn packed_in(run: &RunFolder) -> PathBuf {
    run.exact().join("machine.tar.gz")
}

/// Moves a finished snapshot into place, or discards it if another process created it first.
fn keep(beside: &Path, there: &Path) -> Result<()> {
    let named = fs::rename(beside, there).or_else(|error| match there.is_dir() {
        true => fs::remove_dir_all(beside),
        false => Err(error),
    });
    named.with_context(|| format!("cannot move the VM snapshot to {}", there.display()))
}

fn need_space(folder: &Path) -> Result<()> {
    let space = statvfs(folder)
        .with_context(|| format!("cannot determine the free disk space in {}", folder.display()))?;
    let free_mib = (space.blocks_available() * space.fragment_size()) >> 20;
    if free_mib >= SPACE_MIB {
        return Ok(());
    }
    Err(usage(
        format!(
            "the VM needs {SPACE_MIB} MB of disk space, but {} has only {free_mib} MB free",
            folder.display()
        ),
        "free some disk space, or choose a directory on another disk with `--out DIR`",
    ))
}

fn make(
    folder: &Path,
    image: &Image,
    kernel: &Kernel,
    about: &About,
    signals: &Signals,
) -> Result<()> {
    let cannot_write = || format!("cannot write to {}", folder.display());
    fs::create_dir(folder).with_context(cannot_write)?;
    let files = folder.join("files");
    image.write(&mut BufWriter::new(File::create(&files).with_context(cannot_write)?))?;
    fs::copy(&kernel.image, folder.join("kernel")).context("cannot copy the kernel image")?;
    disk::write(&folder.join("devices")).with_context(cannot_write)?;
    for name in ["orders", "nothing"] {
        fs::write(folder.join(name), "-").with_context(cannot_write)?;
    }
    let first = Setup {
        saved: folder,
        own: folder,
        image: Some(&files),
        seed: 0,
        branch: 0,
        gdb: None,
        log: Log::Record,
        keeps: true,
    };
    let mut machine = Machine::start(&first)?;
    machine.run(signals, "first boot", None)?;
    machine.save(START)?;
    machine.end()?;
    // A saved state records its log offset. Load and save it again to reset that to the start.
    let again = Setup { image: None, ..first };
    let mut machine = Machine::start(&again)?;
    machine.load(START)?;
    machine.save(START)?;
    machine.end()?;
    for name in ["files", "log", "orders", "said", "console", "errors"] {
        fs::remove_file(folder.join(name)).with_context(cannot_write)?;
    }
    stored::write(&folder.join("machine.json"), FORMAT, about).with_context(cannot_write)
}

/// Replays a run up to `at_ms` and saves two states: one to resume its replay log, and one to start
/// new logs.
fn make_at(
    folder: &Path,
    first: &Saved,
    recording: &Recording,
    run: &RunFolder,
    at_ms: u64,
    signals: &Signals,
) -> Result<()> {
    fs::create_dir(folder).with_context(|| format!("cannot create {}", folder.display()))?;
    carry::copy(&first.folder, folder)?;
    unpack_log(&run.exact(), &folder.join("log"))?;
    fs::write(folder.join("orders"), codec::json(&recording.orders))
        .context("cannot write the run parameters")?;
    let play = Setup {
        saved: folder,
        own: folder,
        image: None,
        seed: recording.orders.seed,
        branch: recording.branch,
        gdb: None,
        log: Log::Play,
        keeps: true,
    };
    let mut machine = Machine::start(&play)?;
    machine.load(START)?;
    if machine.run(signals, "replaying up to the requested time", Some(at_ms))?.is_some() {
        return Err(usage(
            "the run ends before the requested time",
            format!(
                "choose an earlier time, measured from the first operation; the run lasts {:.1} s",
                recording.took_ms as f64 / 1e3
            ),
        ));
    }
    machine.save(PLACE)?;
    machine.end()?;
    let again = Setup { log: Log::Record, ..play };
    let mut machine = Machine::start(&again)?;
    machine.load(PLACE)?;
    machine.save(START)?;
    machine.end()?;
    forget_log(&folder.join("devices"))
        .context("cannot start a new replay log at the requested time")?;
    for name in ["log", "orders", "said", "console", "errors"] {
        fs::remove_file(folder.join(name)).with_context(|| format!("cannot remove {name}"))?;
    }
    Ok(())
}

/// Clears the flag for an event already read, which is set in a state saved during a replay, in the
/// state that starts new logs (qemu/replay/replay-snapshot.c, `vmstate_replay`).
fn forget_log(devices: &Path) -> Result<()> {
    /// Length-prefixed section name, which is followed by the instance number and the version.
    const SECTION: &[u8] = b"\x06replay";
    const VERSION: usize = SECTION.len() + 4;
    /// Offset of the flag, after two clocks, two instruction counts and the event kind.
    const WAS_READ: usize = VERSION + 4 + 16 + 8 + 4 + 4;
    let mut bytes = fs::read(devices)?;
    let sections = bytes.windows(SECTION.len()).enumerate().filter(|(_, part)| *part == SECTION);
    let places = sections.filter_map(|(place, _)| {
        let version = bytes.get(place + VERSION..place + VERSION + 4)?;
        let from = place + WAS_READ;
        // The flag has four bytes before version 3, and one byte from then on.
        let to = from + if version < &[0, 0, 0, 3][..] { 4 } else { 1 };
        let offset = u64::from_be_bytes(bytes.get(to..to + 8)?.try_into().ok()?);
        Some((offset, from..to))
    });
    // Pick the state with the lowest log offset; the other one is in the middle of the replayed
    // log.
    let (_, first) = places
        .min_by_key(|(offset, _)| *offset)
        .context("cannot find the replay log offset in the VM snapshot")?;
    bytes[first].fill(0);
    fs::write(devices, bytes)?;
    Ok(())
}
