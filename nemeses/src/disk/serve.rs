//! The control interface of a simulated disk (faults, power cuts, held syncs), and the thread that
//! serves its FUSE mount.

use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use fuser::{Config, Session, SessionACL};

use super::asked::Requests;
use super::core::{Astray, Core, Flip, Lost, LostFile, errno};
use super::forget::Forgets;
use super::gate::{Act, Gate, Job, Later, Wants};
use super::names::ROOT;
use super::probe::FILE as PROBE;
use super::rules::{Cut, Rules};
use super::store::Store;
use super::trouble::{Operation, Rot, SyncTrouble, Trouble, time_of};
use crate::awake::keep_awake;
use crate::error::{Error, Result};

/// The kernel's caching mode for writes that have not been synced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Caching {
    /// Write-through: each write reaches the simulated disk at once and reports its own error.
    #[default]
    Through,
    /// Write-back: the kernel caches writes and loses them in a power cut. Small writes cost a
    /// tenth as much, but a full disk shows only at the next sync, and a torn cut can keep only
    /// data that was already written back.
    Back,
}

/// A handle to a FUSE-backed disk that can lose power and suffer I/O faults.
#[derive(Clone)]
pub struct Disk(Arc<Shared>);

/// A handle to the thread that serves a mount, which exits when the mount is gone.
pub struct Served {
    thread: JoinHandle<io::Result<()>>,
}

pub(super) struct Shared {
    core: Mutex<Core>,
    trouble: Mutex<Trouble>,
    /// True if no fault is active, so that requests need not lock `faults`.
    is_well: AtomicBool,
    /// Incremented at each power cut. Requests from a mount of an earlier epoch fail.
    age: AtomicU64,
    /// Number of the node's operations that failed because of a fault.
    failures: AtomicU64,
    /// Whether the node's data was permanently corrupted.
    damaged: AtomicBool,
    /// Number of the node's writes since the misdirection fault began.
    writes: AtomicU64,
    misplaced: AtomicU64,
    /// Capacity in bytes while the `packed` fault is active.
    limit: AtomicU64,
    /// Time at which all queued I/O completes on a rate-limited disk.
    busy_until: Mutex<Option<Instant>>,
    /// Time that probe operations spent queued behind other I/O.
    queued_ns: AtomicU64,
    /// Whether a request has come from a probe outside the node's PID namespace.
    pub(super) has_outside_probe: AtomicBool,
    gate: Gate,
    later: Later,
    forgets: Forgets,
}

impl Disk {
    /// Opens a disk that stores file contents in `objects` and mirrors its tree in `mirror`. Both
    /// directories must be on one file system. Existing files in `mirror` are the initial content.
    ///
    /// # Errors
    /// If the directories cannot be created or read.
    pub fn open(objects: &Path, mirror: &Path, rules: Rules) -> Result<Disk> {
        let open = || -> io::Result<Shared> {
            Ok(Shared {
                core: Mutex::new(Core::open(Store::new(objects, mirror)?, rules)?),
                trouble: Mutex::default(),
                is_well: AtomicBool::new(true),
                age: AtomicU64::new(0),
                failures: AtomicU64::new(0),
                damaged: AtomicBool::new(false),
                writes: AtomicU64::new(0),
                misplaced: AtomicU64::new(0),
                limit: AtomicU64::new(u64::MAX),
                busy_until: Mutex::default(),
                queued_ns: AtomicU64::new(0),
                has_outside_probe: AtomicBool::new(false),
                gate: Gate::default(),
                later: Later::start()?,
                forgets: Forgets::start()?,
            })
        };
        let shared =
            open().map_err(Error::system(format!("open a FUSE disk in {}", objects.display())))?;
        Ok(Disk(Arc::new(shared)))
    }

    /// Serves a mounted FUSE device on a new thread until it is unmounted.
    ///
    /// # Errors
    /// If the FUSE handshake fails or the thread cannot start.
    pub fn serve(&self, device: OwnedFd, caching: Caching) -> Result<Served> {
        let requests = Requests::new(Arc::clone(&self.0), caching);
        let session = Session::from_fd(requests, device, SessionACL::All, Config::default())
            .map_err(Error::system("serve a FUSE disk"))?;
        let shared = Arc::clone(&self.0);
        shared.forgets.serve(Some(session.notifier()));
        let thread = std::thread::Builder::new().name("disk".into()).spawn(move || {
            let _awake = keep_awake();
            let ended = session.run();
            // Drop the notifier: it holds the device open, which would leave requests waiting.
            shared.forgets.serve(None);
            ended
        });
        Ok(Served { thread: thread.map_err(Error::system("start the thread of a FUSE disk"))? })
    }

    pub(super) fn shared(&self) -> Arc<Shared> {
        Arc::clone(&self.0)
    }

    /// Replaces the disk's active faults. This does not cut the power; [`SimulatedDisk::cut_power`]
    /// does.
    pub fn set_trouble(&self, trouble: Trouble) {
        let mut before = self.0.trouble.lock().unwrap_or_else(PoisonError::into_inner);
        {
            let mut core = self.0.core();
            core.lies = trouble.sync == Some(SyncTrouble::Lies);
            if trouble.packed && !before.packed {
                self.0.limit.store(core.used_bytes(), Ordering::Release);
            }
        }
        if trouble.misdirects != before.misdirects {
            self.0.writes.store(0, Ordering::Release);
        }
        let is_well = trouble == Trouble::default();
        let is_as_slow = trouble.is_as_slow_as(&before);
        *before = trouble;
        drop(before);
        self.0.is_well.store(is_well, Ordering::Release);
        if !is_as_slow {
            self.0.hurry();
        }
    }

    /// Returns the disk's active faults.
    #[must_use]
    pub fn trouble(&self) -> Trouble {
        self.0.trouble().unwrap_or_default()
    }

    /// Permanently flips bits of durable data and returns their locations, which are fewer than
    /// requested if nothing is durable. The probe file is corrupted only if `rot` names it.
    ///
    /// # Errors
    /// If the backing store fails.
    pub fn rot(&self, rot: &Rot) -> Result<Vec<Flip>> {
        let rotten = self.0.core().rot(rot, Path::new(PROBE));
        let (flips, stale) = rotten.map_err(Error::system("flip bits on a disk"))?;
        if !flips.is_empty() && rot.file.as_deref() != Some(PROBE) {
            self.0.damaged.store(true, Ordering::Release);
        }
        // Invalidate outside the file system lock, because the kernel may be waiting for a reply.
        self.0.forgets.now(&stale);
        Ok(flips)
    }

    /// Returns whether the node's data was ever corrupted, so that it may rightly refuse to use it.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        self.0.damaged.load(Ordering::Acquire)
    }

    /// Returns how many of the node's writes were misdirected since
    /// [`SimulatedDisk::take_misplaced`].
    #[must_use]
    pub fn n_misplaced(&self) -> u64 {
        self.0.misplaced.load(Ordering::Acquire)
    }

    /// Returns and resets the number of the node's writes that were misdirected.
    pub fn take_misplaced(&self) -> u64 {
        self.0.misplaced.swap(0, Ordering::AcqRel)
    }

    /// Returns and resets the time that probe operations spent queued on a rate-limited disk.
    pub(super) fn take_queued(&self) -> Duration {
        Duration::from_nanos(self.0.queued_ns.swap(0, Ordering::AcqRel))
    }

    /// Returns the free space in bytes while the `packed` fault is active; `None` otherwise.
    #[must_use]
    pub fn room(&self) -> Option<u64> {
        self.0.trouble().filter(|trouble| trouble.packed).map(|_| self.0.room())
    }

    /// Disconnects the current mounts: their held and future requests fail with `EIO` and have no
    /// effect. Unsynced data remains until [`SimulatedDisk::cut_power`].
    pub fn turn_off(&self) {
        let _core = self.0.core();
        self.0.age.fetch_add(1, Ordering::AcqRel);
        self.0.gate.abandon();
    }

    /// Cuts the power, discarding unsynced data as `cut` specifies. The current mounts then fail
    /// every request with `EIO`. Kill the node first, as no process survives a real power cut.
    ///
    /// # Errors
    /// If the backing store fails.
    pub fn cut_power(&self, cut: Cut) -> Result<Lost> {
        let mut core = self.0.core();
        self.0.age.fetch_add(1, Ordering::AcqRel);
        self.0.gate.abandon();
        core.lose_power(cut).map_err(Error::system("discard the data that was not synced"))
    }

    /// Takes the list of the node's files that lost data in the last power cut, oldest loss first.
    pub fn take_lost_files(&self) -> Vec<LostFile> {
        std::mem::take(&mut self.0.core().lost_files)
    }

    /// Holds the `nth` fsync from now (1 is the next) and all later ones until
    /// [`SimulatedDisk::release`].
    pub fn hold_fsync(&self, nth: u64) {
        self.0.gate.hold(nth);
    }

    /// Calls `predicate` before each of the node's fsyncs. Once it returns true, that fsync and all
    /// later ones are held until [`SimulatedDisk::release`]. It runs on the disk's thread, so it
    /// must not block or use the disk.
    pub fn ask_before_fsync(&self, asker: impl Fn() -> bool + Send + Sync + 'static) {
        self.0.gate.ask(Arc::new(move |_, _| asker()), Wants::Syncs);
    }

    /// Like [`SimulatedDisk::hold_fsync_if`], but passes the file's path relative to the mount
    /// point. The path is empty for a sync of the whole disk.
    pub fn ask_before_fsync_of(&self, asker: impl Fn(&Path) -> bool + Send + Sync + 'static) {
        self.0.gate.ask(Arc::new(move |_, file| asker(file)), Wants::Names);
    }

    /// Like [`SimulatedDisk::hold_fsync_if_path`], but also covers writes, renames and unlinks.
    pub fn ask_before_acts(&self, asker: impl Fn(Act, &Path) -> bool + Send + Sync + 'static) {
        self.0.gate.ask(Arc::new(asker), Wants::Acts);
    }

    /// Waits up to `timeout` for an operation to be held, and returns whether one is.
    pub fn wait_held(&self, bound: Duration) -> bool {
        self.0.gate.wait_held(bound)
    }

    /// Returns whether a rename, an unlink or an fsync of the root directory is held. The kernel
    /// keeps the directory locked meanwhile, so a probe would block.
    pub fn holds_folder(&self) -> bool {
        self.0.gate.locks_folder()
    }

    /// Runs the held operations and returns their number.
    pub fn release(&self) -> usize {
        self.0.gate.release()
    }

    /// Releases the hold after the node was killed: held fsyncs run, other operations are
    /// discarded.
    pub fn release_killed(&self) {
        self.0.gate.release_syncs();
    }

    /// Returns the number of fsyncs that the node has requested.
    pub fn fsyncs(&self) -> u64 {
        self.0.gate.seen()
    }

    /// Returns and resets the number of the node's operations that failed because of a fault.
    pub fn take_failures(&self) -> u64 {
        self.0.failures.swap(0, Ordering::AcqRel)
    }

    /// Returns the contents that a file would have after a clean power cut; `None` if it would not
    /// exist. `path` is relative to the mount point.
    ///
    /// # Errors
    /// If the backing store fails.
    pub fn durable_bytes(&self, path: &Path) -> Result<Option<Vec<u8>>> {
        let bytes = self.0.core().durable_bytes(path);
        bytes.map_err(Error::system(format!("read the durable contents of {}", path.display())))
    }
}

impl Served {
    /// Returns whether the serving thread has exited because the mount is gone.
    pub fn is_over(&self) -> bool {
        self.thread.is_finished()
    }

    /// Waits until the mount is gone.
    ///
    /// # Errors
    /// If the serving thread failed or panicked.
    pub fn join(self) -> Result<()> {
        match self.thread.join() {
            // Unmounting with a request in flight aborts the connection, which is not an error.
            Ok(Err(error)) if error.raw_os_error() == Some(libc::ECONNABORTED) => Ok(()),
            Ok(ended) => ended.map_err(Error::system("serve a FUSE disk")),
            Err(_) => Err(Error::Unusable("the thread of a FUSE disk panicked".into())),
        }
    }
}

impl Shared {
    pub(super) fn core(&self) -> MutexGuard<'_, Core> {
        self.core.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn age(&self) -> u64 {
        self.age.load(Ordering::Acquire)
    }

    /// Locks the file system for a mount of `epoch`; fails with `EIO` if the power was cut since.
    pub(super) fn core_of(&self, age: u64) -> io::Result<MutexGuard<'_, Core>> {
        let core = self.core();
        // Compare under the lock, because a power cut changes the epoch while holding it.
        if self.age() == age { Ok(core) } else { Err(errno(libc::EIO)) }
    }

    /// Returns the active faults; `None` if the disk is healthy.
    pub(super) fn trouble(&self) -> Option<Trouble> {
        if self.is_well.load(Ordering::Acquire) {
            return None;
        }
        Some(self.trouble.lock().unwrap_or_else(PoisonError::into_inner).clone())
    }

    /// Runs an operation of `bytes` bytes now, or after a delay if the disk is slow.
    pub(super) fn schedule(&self, trouble: Option<&Trouble>, bytes: u64, of_node: bool, job: Job) {
        match trouble.map_or(Duration::ZERO, |trouble| self.wait_of(trouble, bytes, of_node)) {
            Duration::ZERO => job(),
            wait => {
                self.later.after(wait, job);
                // The slowdown may have been healed since `faults` was read.
                let now = self.trouble().unwrap_or_default();
                if trouble.is_some_and(|trouble| !trouble.is_as_slow_as(&now)) {
                    self.hurry();
                }
            }
        }
    }

    /// Runs all delayed operations now that the slowdown has changed. At 1 KiB/s, one of them could
    /// otherwise wait for another minute.
    fn hurry(&self) {
        *self.busy_until.lock().unwrap_or_else(PoisonError::into_inner) = None;
        self.later.hurry();
    }

    /// Reserves time for an operation and returns its delay. A rate limit serialises operations.
    fn wait_of(&self, trouble: &Trouble, bytes: u64, of_node: bool) -> Duration {
        let delay = Duration::from_micros(trouble.delay_us);
        let Some(rate) = trouble.bytes_per_s.filter(|_| bytes > 0) else {
            return delay;
        };
        let now = Instant::now();
        let mut busy_until = self.busy_until.lock().unwrap_or_else(PoisonError::into_inner);
        let turn = busy_until.map_or(now, |until| until.max(now));
        let done = turn + time_of(bytes, rate);
        *busy_until = Some(done);
        if !of_node {
            let queued_ns = u64::try_from((turn - now).as_nanos()).unwrap_or(u64::MAX);
            self.queued_ns.fetch_add(queued_ns, Ordering::AcqRel);
        }
        delay + (done - now)
    }

    /// Returns the free space under the `packed` fault.
    pub(super) fn room(&self) -> u64 {
        self.limit().saturating_sub(self.core().used_bytes())
    }

    /// Returns the disk's capacity in bytes under the `packed` fault.
    pub(super) fn limit(&self) -> u64 {
        self.limit.load(Ordering::Acquire)
    }

    /// Returns a seed if this write is to be misdirected. Under that fault, every probe write is.
    pub(super) fn goes_astray(&self, trouble: &Trouble, of_node: bool) -> Option<u64> {
        let misdirects = trouble.misdirects?;
        if !of_node {
            return Some(misdirects.seed);
        }
        let place = self.writes.fetch_add(1, Ordering::AcqRel);
        let is_due = place.is_multiple_of(u64::from(misdirects.every.get()));
        is_due.then(|| misdirects.seed.wrapping_add(place))
    }

    /// Applies a write at a wrong location; returns `false` if no such location exists.
    pub(super) fn misdirect(
        &self,
        core: &mut Core,
        write: &Astray<'_>,
        seed: u64,
        of_node: bool,
    ) -> io::Result<bool> {
        let Some(stale) = core.misdirect(write, Path::new(PROBE), seed)? else {
            return Ok(false);
        };
        if of_node {
            self.misplaced.fetch_add(1, Ordering::AcqRel);
            self.damaged.store(true, Ordering::Release);
        }
        // Invalidate asynchronously: the kernel locks this write's page until it gets the reply.
        self.forgets.soon(&stale);
        Ok(true)
    }

    /// Runs a sync's `job` after any slow-disk delay and any hold. `ino` is `None` for the whole
    /// disk.
    pub(super) fn when_synced(self: &Arc<Self>, of_node: bool, ino: Option<u64>, job: Job) {
        let gated = Arc::clone(self);
        let pass = move || {
            // A probe's fsync is never held.
            if of_node {
                gated.gate().pass(Act::Sync, &gated.asked_name(ino), job);
            } else {
                job();
            }
        };
        self.schedule(self.trouble().as_ref(), 0, of_node, Box::new(pass));
    }

    /// Returns the path of `ino` if the gate needs paths or it is the root; otherwise an empty
    /// path.
    pub(super) fn asked_name(&self, ino: Option<u64>) -> PathBuf {
        let ino = ino.filter(|ino| *ino == ROOT || self.gate.wants() != Wants::Syncs);
        ino.and_then(|ino| self.core().path_of(ino)).unwrap_or_default()
    }

    /// Syncs a file or directory, unless a fault makes the sync fail.
    pub(super) fn sync(
        &self,
        age: u64,
        ino: u64,
        only_data: bool,
        of_node: bool,
    ) -> io::Result<()> {
        let mut core = self.core_of(age)?;
        self.unless_broken(of_node, || core.fail_sync(ino))?;
        core.sync(ino, only_data)
    }

    /// Syncs the whole disk on behalf of the node, unless a fault makes the sync fail.
    pub(super) fn sync_whole(&self, age: u64) -> io::Result<()> {
        let mut core = self.core_of(age)?;
        self.unless_broken(true, || core.fail_whole_sync(PROBE.as_ref()))?;
        core.sync_whole(PROBE.as_ref())
    }

    /// Fails with `EIO` if a fault affects this sync. `drop_dirty` drops the dirty pages and
    /// returns whether there were any.
    fn unless_broken(&self, of_node: bool, drops: impl FnOnce() -> bool) -> io::Result<()> {
        let trouble = self.trouble().unwrap_or_default();
        let broken = trouble.error(Operation::Sync, false).is_some();
        if broken || (trouble.sync == Some(SyncTrouble::Fails) && drops()) {
            self.count_failure(of_node);
            return Err(errno(libc::EIO));
        }
        Ok(())
    }

    pub(super) fn count_failure(&self, of_node: bool) {
        self.failures.fetch_add(u64::from(of_node), Ordering::AcqRel);
    }

    pub(super) fn gate(&self) -> &Gate {
        &self.gate
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;

    use super::*;

    /// On a rate-limited disk, a probe queues behind the node's I/O. That time must not count
    /// towards the measured rate.
    #[test]
    fn tells_what_a_probe_waits_for_others_from_what_it_takes_itself() {
        let folder = tempfile::tempdir().unwrap();
        let disk = Disk::open(
            &folder.path().join("objects"),
            &folder.path().join("mirror"),
            Rules::PosixStrict,
        )
        .unwrap();
        let narrow = Trouble { bytes_per_s: NonZeroU64::new(1_000), ..Trouble::default() };
        let second = Duration::from_secs(1);
        assert!(disk.0.wait_of(&narrow, 60_000, true) <= 60 * second);
        assert_eq!(disk.take_queued(), Duration::ZERO, "that was the node itself");
        let waits = disk.0.wait_of(&narrow, 2_000, false);
        let own = waits - disk.take_queued();
        assert_eq!(own.as_millis(), 2_000, "of {waits:?}");
        assert_eq!(disk.take_queued(), Duration::ZERO, "it is asked for once");
    }
}
