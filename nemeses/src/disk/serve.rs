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

use super::core::{BitFlip, CrashableFs, LostFile, MisdirectedWrite, PowerCutLoss, errno};
use super::dispatch::FuseHandler;
use super::fault_state::{BitRot, DiskFaultState, DiskOperation, SyncFault, transfer_time};
use super::gate::{DeferredOp, DiskDelayQueue, DiskGate, FileAction, HoldScope};
use super::invalidate::CacheInvalidator;
use super::names::ROOT;
use super::probe::FILE as PROBE_FILE;
use super::rules::{DurabilityRules, PowerCut};
use super::store::BackingStore;
use crate::awake::keep_cpus_awake;
use crate::error::{Error, Result};

/// The kernel's caching mode for writes that have not been synced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WriteCaching {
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
pub struct SimulatedDisk(Arc<SharedDiskState>);

/// A handle to the thread that serves a mount, which exits when the mount is gone.
pub struct ServedMount {
    thread: JoinHandle<io::Result<()>>,
}

pub(super) struct SharedDiskState {
    core: Mutex<CrashableFs>,
    faults: Mutex<DiskFaultState>,
    /// True if no fault is active, so that requests need not lock `faults`.
    is_healthy: AtomicBool,
    /// Incremented at each power cut. Requests from a mount of an earlier epoch fail.
    epoch: AtomicU64,
    /// Number of the node's operations that failed because of a fault.
    failures: AtomicU64,
    /// Whether the node's data was permanently corrupted.
    damaged: AtomicBool,
    /// Number of the node's writes since the misdirection fault began.
    writes: AtomicU64,
    misdirected: AtomicU64,
    /// Capacity in bytes while the `packed` fault is active.
    capacity: AtomicU64,
    /// Time at which all queued I/O completes on a rate-limited disk.
    busy_until: Mutex<Option<Instant>>,
    /// Time that probe operations spent queued behind other I/O.
    queued_ns: AtomicU64,
    /// Whether a request has come from a probe outside the node's PID namespace.
    pub(super) has_outside_probe: AtomicBool,
    gate: DiskGate,
    delay_queue: DiskDelayQueue,
    invalidator: CacheInvalidator,
}

impl SimulatedDisk {
    /// Opens a disk that stores file contents in `objects` and mirrors its tree in `mirror`. Both
    /// directories must be on one file system. Existing files in `mirror` are the initial content.
    ///
    /// # Errors
    /// If the directories cannot be created or read.
    pub fn open(objects: &Path, mirror: &Path, rules: DurabilityRules) -> Result<SimulatedDisk> {
        let open = || -> io::Result<SharedDiskState> {
            Ok(SharedDiskState {
                core: Mutex::new(CrashableFs::open(BackingStore::new(objects, mirror)?, rules)?),
                faults: Mutex::default(),
                is_healthy: AtomicBool::new(true),
                epoch: AtomicU64::new(0),
                failures: AtomicU64::new(0),
                damaged: AtomicBool::new(false),
                writes: AtomicU64::new(0),
                misdirected: AtomicU64::new(0),
                capacity: AtomicU64::new(u64::MAX),
                busy_until: Mutex::default(),
                queued_ns: AtomicU64::new(0),
                has_outside_probe: AtomicBool::new(false),
                gate: DiskGate::default(),
                delay_queue: DiskDelayQueue::start()?,
                invalidator: CacheInvalidator::start()?,
            })
        };
        let shared =
            open().map_err(Error::system(format!("open a FUSE disk in {}", objects.display())))?;
        Ok(SimulatedDisk(Arc::new(shared)))
    }

    /// Serves a mounted FUSE device on a new thread until it is unmounted.
    ///
    /// # Errors
    /// If the FUSE handshake fails or the thread cannot start.
    pub fn serve(&self, device: OwnedFd, caching: WriteCaching) -> Result<ServedMount> {
        let requests = FuseHandler::new(Arc::clone(&self.0), caching);
        let session = Session::from_fd(requests, device, SessionACL::All, Config::default())
            .map_err(Error::system("serve a FUSE disk"))?;
        let shared = Arc::clone(&self.0);
        shared.invalidator.set_notifier(Some(session.notifier()));
        let thread = std::thread::Builder::new().name("disk".into()).spawn(move || {
            let _awake = keep_cpus_awake();
            let ended = session.run();
            // Drop the notifier: it holds the device open, which would leave requests waiting.
            shared.invalidator.set_notifier(None);
            ended
        });
        Ok(ServedMount {
            thread: thread.map_err(Error::system("start the thread of a FUSE disk"))?,
        })
    }

    pub(super) fn shared(&self) -> Arc<SharedDiskState> {
        Arc::clone(&self.0)
    }

    /// Replaces the disk's active faults. This does not cut the power; [`SimulatedDisk::cut_power`]
    /// does.
    pub fn set_faults(&self, faults: DiskFaultState) {
        let mut before = self.0.faults.lock().unwrap_or_else(PoisonError::into_inner);
        {
            let mut core = self.0.core();
            core.ignores_syncs = faults.sync == Some(SyncFault::Lies);
            if faults.packed && !before.packed {
                self.0.capacity.store(core.used_bytes(), Ordering::Release);
            }
        }
        if faults.misdirects != before.misdirects {
            self.0.writes.store(0, Ordering::Release);
        }
        let is_healthy = faults == DiskFaultState::default();
        let is_as_slow = faults.has_same_slowdown(&before);
        *before = faults;
        drop(before);
        self.0.is_healthy.store(is_healthy, Ordering::Release);
        if !is_as_slow {
            self.0.flush_delayed();
        }
    }

    /// Returns the disk's active faults.
    #[must_use]
    pub fn faults(&self) -> DiskFaultState {
        self.0.active_faults().unwrap_or_default()
    }

    /// Permanently flips bits of durable data and returns their locations, which are fewer than
    /// requested if nothing is durable. The probe file is corrupted only if `rot` names it.
    ///
    /// # Errors
    /// If the backing store fails.
    pub fn flip_bits(&self, rot: &BitRot) -> Result<Vec<BitFlip>> {
        let result = self.0.core().flip_bits(rot, Path::new(PROBE_FILE));
        let (flips, stale) = result.map_err(Error::system("flip bits on a disk"))?;
        if !flips.is_empty() && rot.file.as_deref() != Some(PROBE_FILE) {
            self.0.damaged.store(true, Ordering::Release);
        }
        // Invalidate outside the file system lock, because the kernel may be waiting for a reply.
        self.0.invalidator.invalidate_now(&stale);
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
        self.0.misdirected.load(Ordering::Acquire)
    }

    /// Returns and resets the number of the node's writes that were misdirected.
    pub fn take_misplaced(&self) -> u64 {
        self.0.misdirected.swap(0, Ordering::AcqRel)
    }

    /// Returns and resets the time that probe operations spent queued on a rate-limited disk.
    pub(super) fn take_queue_time(&self) -> Duration {
        Duration::from_nanos(self.0.queued_ns.swap(0, Ordering::AcqRel))
    }

    /// Returns the free space in bytes while the `packed` fault is active; `None` otherwise.
    #[must_use]
    pub fn free_bytes(&self) -> Option<u64> {
        self.0.active_faults().filter(|faults| faults.packed).map(|_| self.0.free_bytes())
    }

    /// Disconnects the current mounts: their held and future requests fail with `EIO` and have no
    /// effect. Unsynced data remains until [`SimulatedDisk::cut_power`].
    pub fn turn_off(&self) {
        let _core = self.0.core();
        self.0.epoch.fetch_add(1, Ordering::AcqRel);
        self.0.gate.abandon();
    }

    /// Cuts the power, discarding unsynced data as `cut` specifies. The current mounts then fail
    /// every request with `EIO`. Kill the node first, as no process survives a real power cut.
    ///
    /// # Errors
    /// If the backing store fails.
    pub fn cut_power(&self, cut: PowerCut) -> Result<PowerCutLoss> {
        let mut core = self.0.core();
        self.0.epoch.fetch_add(1, Ordering::AcqRel);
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
    pub fn hold_fsync_if(&self, predicate: impl Fn() -> bool + Send + Sync + 'static) {
        self.0.gate.set_predicate(Arc::new(move |_, _| predicate()), HoldScope::Syncs);
    }

    /// Like [`SimulatedDisk::hold_fsync_if`], but passes the file's path relative to the mount
    /// point. The path is empty for a sync of the whole disk.
    pub fn hold_fsync_if_path(&self, predicate: impl Fn(&Path) -> bool + Send + Sync + 'static) {
        self.0
            .gate
            .set_predicate(Arc::new(move |_, file| predicate(file)), HoldScope::SyncsWithPaths);
    }

    /// Like [`SimulatedDisk::hold_fsync_if_path`], but also covers writes, renames and unlinks.
    pub fn hold_action_if(
        &self,
        predicate: impl Fn(FileAction, &Path) -> bool + Send + Sync + 'static,
    ) {
        self.0.gate.set_predicate(Arc::new(predicate), HoldScope::AllActions);
    }

    /// Waits up to `timeout` for an operation to be held, and returns whether one is.
    pub fn wait_held(&self, timeout: Duration) -> bool {
        self.0.gate.wait_held(timeout)
    }

    /// Returns whether a rename, an unlink or an fsync of the root directory is held. The kernel
    /// keeps the directory locked meanwhile, so a probe would block.
    pub fn is_root_dir_locked(&self) -> bool {
        self.0.gate.locks_root_dir()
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
        self.0.gate.n_syncs()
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

impl ServedMount {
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

impl SharedDiskState {
    pub(super) fn core(&self) -> MutexGuard<'_, CrashableFs> {
        self.core.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Acquire)
    }

    /// Locks the file system for a mount of `epoch`; fails with `EIO` if the power was cut since.
    pub(super) fn core_for_epoch(&self, epoch: u64) -> io::Result<MutexGuard<'_, CrashableFs>> {
        let core = self.core();
        // Compare under the lock, because a power cut changes the epoch while holding it.
        if self.epoch() == epoch { Ok(core) } else { Err(errno(libc::EIO)) }
    }

    /// Returns the active faults; `None` if the disk is healthy.
    pub(super) fn active_faults(&self) -> Option<DiskFaultState> {
        if self.is_healthy.load(Ordering::Acquire) {
            return None;
        }
        Some(self.faults.lock().unwrap_or_else(PoisonError::into_inner).clone())
    }

    /// Runs an operation of `bytes` bytes now, or after a delay if the disk is slow.
    pub(super) fn schedule(
        &self,
        faults: Option<&DiskFaultState>,
        bytes: u64,
        from_node: bool,
        job: DeferredOp,
    ) {
        match faults.map_or(Duration::ZERO, |faults| self.reserve_delay(faults, bytes, from_node)) {
            Duration::ZERO => job(),
            wait => {
                self.delay_queue.run_after(wait, job);
                // The slowdown may have been healed since `faults` was read.
                let current = self.active_faults().unwrap_or_default();
                if faults.is_some_and(|faults| !faults.has_same_slowdown(&current)) {
                    self.flush_delayed();
                }
            }
        }
    }

    /// Runs all delayed operations now that the slowdown has changed. At 1 KiB/s, one of them could
    /// otherwise wait for another minute.
    fn flush_delayed(&self) {
        *self.busy_until.lock().unwrap_or_else(PoisonError::into_inner) = None;
        self.delay_queue.flush();
    }

    /// Reserves time for an operation and returns its delay. A rate limit serialises operations.
    fn reserve_delay(&self, faults: &DiskFaultState, bytes: u64, from_node: bool) -> Duration {
        let delay = Duration::from_micros(faults.delay_us);
        let Some(rate) = faults.bytes_per_s.filter(|_| bytes > 0) else {
            return delay;
        };
        let now = Instant::now();
        let mut busy_until = self.busy_until.lock().unwrap_or_else(PoisonError::into_inner);
        let turn = busy_until.map_or(now, |until| until.max(now));
        let done = turn + transfer_time(bytes, rate);
        *busy_until = Some(done);
        if !from_node {
            let queued_ns = u64::try_from((turn - now).as_nanos()).unwrap_or(u64::MAX);
            self.queued_ns.fetch_add(queued_ns, Ordering::AcqRel);
        }
        delay + (done - now)
    }

    /// Returns the free space under the `packed` fault.
    pub(super) fn free_bytes(&self) -> u64 {
        self.capacity().saturating_sub(self.core().used_bytes())
    }

    /// Returns the disk's capacity in bytes under the `packed` fault.
    pub(super) fn capacity(&self) -> u64 {
        self.capacity.load(Ordering::Acquire)
    }

    /// Returns a seed if this write is to be misdirected. Under that fault, every probe write is.
    pub(super) fn misdirection_seed(
        &self,
        faults: &DiskFaultState,
        from_node: bool,
    ) -> Option<u64> {
        let misdirects = faults.misdirects?;
        if !from_node {
            return Some(misdirects.seed);
        }
        let index = self.writes.fetch_add(1, Ordering::AcqRel);
        let is_due = index.is_multiple_of(u64::from(misdirects.every.get()));
        is_due.then(|| misdirects.seed.wrapping_add(index))
    }

    /// Applies a write at a wrong location; returns `false` if no such location exists.
    pub(super) fn misdirect(
        &self,
        core: &mut CrashableFs,
        write: &MisdirectedWrite<'_>,
        seed: u64,
        from_node: bool,
    ) -> io::Result<bool> {
        let Some(stale) = core.misdirect(write, Path::new(PROBE_FILE), seed)? else {
            return Ok(false);
        };
        if from_node {
            self.misdirected.fetch_add(1, Ordering::AcqRel);
            self.damaged.store(true, Ordering::Release);
        }
        // Invalidate asynchronously: the kernel locks this write's page until it gets the reply.
        self.invalidator.invalidate_later(&stale);
        Ok(true)
    }

    /// Runs a sync's `job` after any slow-disk delay and any hold. `ino` is `None` for the whole
    /// disk.
    pub(super) fn schedule_sync(
        self: &Arc<Self>,
        from_node: bool,
        ino: Option<u64>,
        job: DeferredOp,
    ) {
        let gated = Arc::clone(self);
        let pass = move || {
            // A probe's fsync is never held.
            if from_node {
                gated.gate().run_or_hold(FileAction::Sync, &gated.path_for_gate(ino), job);
            } else {
                job();
            }
        };
        self.schedule(self.active_faults().as_ref(), 0, from_node, Box::new(pass));
    }

    /// Returns the path of `ino` if the gate needs paths or it is the root; otherwise an empty
    /// path.
    pub(super) fn path_for_gate(&self, ino: Option<u64>) -> PathBuf {
        let ino = ino.filter(|ino| *ino == ROOT || self.gate.scope() != HoldScope::Syncs);
        ino.and_then(|ino| self.core().path_of(ino)).unwrap_or_default()
    }

    /// Syncs a file or directory, unless a fault makes the sync fail.
    pub(super) fn sync(
        &self,
        epoch: u64,
        ino: u64,
        only_data: bool,
        from_node: bool,
    ) -> io::Result<()> {
        let mut core = self.core_for_epoch(epoch)?;
        self.check_sync_fault(from_node, || core.fail_sync(ino))?;
        core.sync(ino, only_data)
    }

    /// Syncs the whole disk on behalf of the node, unless a fault makes the sync fail.
    pub(super) fn sync_filesystem(&self, epoch: u64) -> io::Result<()> {
        let mut core = self.core_for_epoch(epoch)?;
        self.check_sync_fault(true, || core.fail_filesystem_sync(PROBE_FILE.as_ref()))?;
        core.sync_filesystem(PROBE_FILE.as_ref())
    }

    /// Fails with `EIO` if a fault affects this sync. `drop_dirty` drops the dirty pages and
    /// returns whether there were any.
    fn check_sync_fault(
        &self,
        from_node: bool,
        drop_dirty: impl FnOnce() -> bool,
    ) -> io::Result<()> {
        let faults = self.active_faults().unwrap_or_default();
        let broken = faults.errno_for(DiskOperation::Sync, false).is_some();
        if broken || (faults.sync == Some(SyncFault::Fails) && drop_dirty()) {
            self.count_failure(from_node);
            return Err(errno(libc::EIO));
        }
        Ok(())
    }

    pub(super) fn count_failure(&self, from_node: bool) {
        self.failures.fetch_add(u64::from(from_node), Ordering::AcqRel);
    }

    pub(super) fn gate(&self) -> &DiskGate {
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
    fn a_probes_queue_time_is_separate_from_its_service_time() {
        let dir = tempfile::tempdir().unwrap();
        let disk = SimulatedDisk::open(
            &dir.path().join("objects"),
            &dir.path().join("mirror"),
            DurabilityRules::PosixStrict,
        )
        .unwrap();
        let throttled =
            DiskFaultState { bytes_per_s: NonZeroU64::new(1_000), ..DiskFaultState::default() };
        let second = Duration::from_secs(1);
        assert!(disk.0.reserve_delay(&throttled, 60_000, true) <= 60 * second);
        assert_eq!(disk.take_queue_time(), Duration::ZERO, "that was the node itself");
        let waits = disk.0.reserve_delay(&throttled, 2_000, false);
        let own = waits - disk.take_queue_time();
        assert_eq!(own.as_millis(), 2_000, "of {waits:?}");
        assert_eq!(disk.take_queue_time(), Duration::ZERO, "it is asked for once");
    }
}
