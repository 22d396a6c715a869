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

use super::core::{BitFlip, CrashSimulatingFs, LostFile, PowerCutLoss, WriteToMisdirect, errno};
use super::delay::{BlockPredicateScope, DeferredOp, DiskDelayQueue, DiskOpBlocker, FileAction};
use super::dispatch::FuseHandler;
use super::fault_state::{BitRot, DiskFaultState, DiskOperation, SyncFault, transfer_time};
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
    /// Write-back: the kernel caches writes, and loses them in a power cut. Small writes cost a
    /// tenth as much as with write-through.
    ///
    /// There are two drawbacks. A full disk is reported only at the next sync, and a power cut can
    /// tear only the writes that the kernel had already passed to the disk.
    Back,
}

/// A handle to a FUSE-backed disk that can lose power and suffer I/O faults.
#[derive(Clone)]
pub struct SimulatedDisk(Arc<SharedDiskState>);

/// A handle to the thread that serves a mount, which exits when the mount is gone.
pub struct FuseServerHandle {
    thread: JoinHandle<io::Result<()>>,
}

pub(super) struct SharedDiskState {
    core: Mutex<CrashSimulatingFs>,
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
    /// Size of the disk in bytes while the `packed` fault is active. That fault makes the disk
    /// full, by shrinking it to the space in use.
    capacity: AtomicU64,
    /// Time at which all queued I/O completes on a rate-limited disk.
    busy_until: Mutex<Option<Instant>>,
    /// Time that the harness's own probe I/O spent queued behind other I/O on a rate-limited disk.
    queued_ns: AtomicU64,
    /// Whether the harness has tested the disk with I/O from outside the node's PID namespace. Only
    /// then can the disk tell that test I/O from the node's, and hide the test file from the node.
    pub(super) has_outside_probe: AtomicBool,
    gate: DiskOpBlocker,
    delay_queue: DiskDelayQueue,
    invalidator: CacheInvalidator,
}

impl SimulatedDisk {
    /// Opens a disk that stores file contents in `contents_dir` and mirrors its directory tree in
    /// `mirror_dir`. Both must be on one file system. Existing files in `mirror_dir` are the
    /// initial content.
    ///
    /// # Errors
    /// If the directories cannot be created or read.
    pub fn open(
        contents_dir: &Path,
        mirror_dir: &Path,
        rules: DurabilityRules,
    ) -> Result<SimulatedDisk> {
        let open = || -> io::Result<SharedDiskState> {
            Ok(SharedDiskState {
                core: Mutex::new(CrashSimulatingFs::open(
                    BackingStore::new(contents_dir, mirror_dir)?,
                    rules,
                )?),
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
                gate: DiskOpBlocker::default(),
                delay_queue: DiskDelayQueue::start()?,
                invalidator: CacheInvalidator::start()?,
            })
        };
        let shared = open().map_err(Error::wrap_os_error(format!(
            "open a FUSE disk in {}",
            contents_dir.display()
        )))?;
        Ok(SimulatedDisk(Arc::new(shared)))
    }

    /// Serves a mounted FUSE device on a new thread until it is unmounted.
    ///
    /// # Errors
    /// If the FUSE handshake fails or the thread cannot start.
    pub fn serve(&self, device: OwnedFd, caching: WriteCaching) -> Result<FuseServerHandle> {
        let requests = FuseHandler::new(Arc::clone(&self.0), caching);
        let session = Session::from_fd(requests, device, SessionACL::All, Config::default())
            .map_err(Error::wrap_os_error("serve a FUSE disk"))?;
        let shared = Arc::clone(&self.0);
        shared.invalidator.set_notifier(Some(session.notifier()));
        let thread = std::thread::Builder::new().name("disk".into()).spawn(move || {
            let _awake = keep_cpus_awake();
            let ended = session.run();
            // Drop the notifier: it holds the device open, which would leave requests waiting.
            shared.invalidator.set_notifier(None);
            ended
        });
        Ok(FuseServerHandle {
            thread: thread.map_err(Error::wrap_os_error("start the thread of a FUSE disk"))?,
        })
    }

    pub(super) fn shared_state(&self) -> Arc<SharedDiskState> {
        Arc::clone(&self.0)
    }

    /// Lets ext4's periodic journal commit overtake a blocked sync of a file. Earlier removals and
    /// truncations then become durable before the file's data. Does nothing under other rules.
    ///
    /// # Errors
    /// If the disk's backing store fails.
    pub fn commit_journal_during_file_sync(&self) -> Result<()> {
        let committed = self.0.lock_fs().commit_journal_during_file_sync();
        committed.map_err(Error::wrap_os_error("commit the journal of a disk"))
    }

    /// Replaces the disk's active faults. This does not cut the power; [`SimulatedDisk::cut_power`]
    /// does.
    pub fn set_faults(&self, faults: DiskFaultState) {
        let mut before = self.0.faults.lock().unwrap_or_else(PoisonError::into_inner);
        {
            let mut core = self.0.lock_fs();
            core.ignores_syncs = faults.sync == Some(SyncFault::Lies);
            if faults.packed && !before.packed {
                self.0.capacity.store(core.used_bytes(), Ordering::Release);
            }
        }
        if faults.misdirects != before.misdirects {
            self.0.writes.store(0, Ordering::Release);
        }
        let is_healthy = faults == DiskFaultState::default();
        let is_as_slow = faults.has_same_delay_and_rate_limit(&before);
        *before = faults;
        drop(before);
        self.0.is_healthy.store(is_healthy, Ordering::Release);
        if !is_as_slow {
            self.0.run_delayed_operations_now();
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
        let result = self.0.lock_fs().flip_bits(rot, Path::new(PROBE_FILE));
        let (flips, stale) = result.map_err(Error::wrap_os_error("flip bits on a disk"))?;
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
    /// [`SimulatedDisk::take_misdirected_write_count`].
    #[must_use]
    pub fn n_misdirected_writes(&self) -> u64 {
        self.0.misdirected.load(Ordering::Acquire)
    }

    /// Returns and resets the number of the node's writes that were misdirected.
    pub fn take_misdirected_write_count(&self) -> u64 {
        self.0.misdirected.swap(0, Ordering::AcqRel)
    }

    /// Returns and resets the time that the harness's probe I/O spent queued on a rate-limited
    /// disk.
    pub(super) fn take_probe_wait_time(&self) -> Duration {
        Duration::from_nanos(self.0.queued_ns.swap(0, Ordering::AcqRel))
    }

    /// Returns the free space in bytes, or `None` unless the `packed` fault is active. That fault
    /// makes the disk full, by shrinking it to the space in use.
    #[must_use]
    pub fn free_bytes(&self) -> Option<u64> {
        self.0.active_faults().filter(|faults| faults.packed).map(|_| self.0.free_bytes())
    }

    /// Disconnects the current mounts. Their blocked and future requests fail with `EIO` and have
    /// no effect. Unsynced data is not lost until [`SimulatedDisk::cut_power`] is called.
    pub fn disconnect_mounts(&self) {
        let _core = self.0.lock_fs();
        self.0.epoch.fetch_add(1, Ordering::AcqRel);
        self.0.gate.discard_blocked_operations();
    }

    /// Cuts the power, discarding unsynced data as `cut` specifies. The current mounts then fail
    /// every request with `EIO`. Kill the node first, as no process survives a real power cut.
    ///
    /// # Errors
    /// If the backing store fails.
    pub fn cut_power(&self, cut: PowerCut) -> Result<PowerCutLoss> {
        let mut core = self.0.lock_fs();
        self.0.epoch.fetch_add(1, Ordering::AcqRel);
        self.0.gate.discard_blocked_operations();
        core.lose_power(cut).map_err(Error::wrap_os_error("discard the data that was not synced"))
    }

    /// Removes all files, as if the disk were replaced. Kill the node first.
    ///
    /// # Errors
    /// If the backing store fails.
    pub fn erase(&self) -> Result<()> {
        let mut core = self.0.lock_fs();
        self.0.epoch.fetch_add(1, Ordering::AcqRel);
        self.0.gate.discard_blocked_operations();
        self.0.damaged.store(false, Ordering::Relaxed);
        core.erase().map_err(Error::wrap_os_error("erase a FUSE disk"))
    }

    /// Returns the node's files that lost data in the last power cut, and clears that list. The
    /// file with the oldest lost change comes first.
    pub fn take_lost_files(&self) -> Vec<LostFile> {
        std::mem::take(&mut self.0.lock_fs().lost_files)
    }

    /// Blocks an fsync of the node, so that a power cut can tear its data. For the first two thirds
    /// of `timeout`, it lets those pass whose data is too small to tear.
    pub fn block_tearable_fsync(&self, timeout: Duration) {
        let began = std::time::Instant::now();
        let is_triggered = self.wait_for_blocked_operation(Duration::ZERO);
        self.block_from_nth_fsync(1);
        while !is_triggered
            && self.wait_for_blocked_operation(timeout.saturating_sub(began.elapsed()))
            && began.elapsed() < timeout * 2 / 3
            && !self.0.lock_fs().has_tearable_write()
        {
            self.unblock();
            self.block_from_nth_fsync(1);
        }
    }

    /// Blocks the `nth` fsync from now (1 is the next) and all later ones, until
    /// [`SimulatedDisk::unblock`] is called.
    pub fn block_from_nth_fsync(&self, nth: u64) {
        self.0.gate.block_from_nth_sync(nth);
    }

    /// Calls `predicate` before each of the node's fsyncs. Once it returns true, that fsync and all
    /// later ones block until [`SimulatedDisk::unblock`] is called. `predicate` runs on the disk's
    /// thread, so it must not block or use the disk.
    pub fn block_fsyncs_when(&self, predicate: impl Fn() -> bool + Send + Sync + 'static) {
        self.0
            .gate
            .set_block_predicate(Arc::new(move |_, _| predicate()), BlockPredicateScope::Syncs);
    }

    /// Calls `predicate` before each of the node's fsyncs, writes, renames and unlinks. Once it
    /// returns true, that operation and all later ones block until [`SimulatedDisk::unblock`] is
    /// called.
    ///
    /// The path is relative to the mount point. `predicate` must not block or use the disk.
    pub fn block_file_actions_when(
        &self,
        predicate: impl Fn(FileAction, &Path) -> bool + Send + Sync + 'static,
    ) {
        self.0.gate.set_block_predicate(Arc::new(predicate), BlockPredicateScope::AllActions);
    }

    /// Waits until the disk is blocking an operation, such as an fsync. Returns false if that does
    /// not happen within `timeout`.
    pub fn wait_for_blocked_operation(&self, timeout: Duration) -> bool {
        self.0.gate.wait_for_blocked_operation(timeout)
    }

    /// Returns whether the kernel may have the disk's root directory locked, in which case probing
    /// the disk would hang. That happens while the disk blocks a rename, an unlink, or an fsync of
    /// that directory.
    pub fn is_root_dir_locked(&self) -> bool {
        self.0.gate.is_root_dir_possibly_locked()
    }

    /// Stops blocking operations and lets the blocked ones proceed. Returns their number.
    pub fn unblock(&self) -> usize {
        self.0.gate.release_all()
    }

    /// Stops blocking operations after the node was killed. Blocked fsyncs still run; all other
    /// blocked operations are discarded.
    pub fn unblock_after_kill(&self) {
        self.0.gate.run_syncs_and_discard_others();
    }

    /// Returns how many of the node's disk operations an injected fault has failed since the last
    /// call.
    pub fn take_failure_count(&self) -> u64 {
        self.0.failures.swap(0, Ordering::AcqRel)
    }

    /// Returns the contents that a file would have after a clean power cut; `None` if it would not
    /// exist. `path` is relative to the mount point.
    ///
    /// # Errors
    /// If the backing store fails.
    pub fn durable_bytes(&self, path: &Path) -> Result<Option<Vec<u8>>> {
        let bytes = self.0.lock_fs().durable_bytes(path);
        bytes.map_err(Error::wrap_os_error(format!(
            "read the durable contents of {}",
            path.display()
        )))
    }
}

impl FuseServerHandle {
    /// Returns whether the serving thread has exited because the mount is gone.
    pub fn is_finished(&self) -> bool {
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
            Ok(ended) => ended.map_err(Error::wrap_os_error("serve a FUSE disk")),
            Err(_) => Err(Error::Unusable("the thread of a FUSE disk panicked".into())),
        }
    }
}

impl SharedDiskState {
    pub(super) fn lock_fs(&self) -> MutexGuard<'_, CrashSimulatingFs> {
        self.core.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Acquire)
    }

    /// Locks the file system for a request from a mount. `mount_epoch` is the disk's power-cut
    /// counter at the time of mounting. Fails with `EIO` if the power has been cut since.
    pub(super) fn lock_fs_for_mount(
        &self,
        mount_epoch: u64,
    ) -> io::Result<MutexGuard<'_, CrashSimulatingFs>> {
        let core = self.lock_fs();
        // Compare under the lock, because a power cut changes the epoch while holding it.
        if self.epoch() == mount_epoch { Ok(core) } else { Err(errno(libc::EIO)) }
    }

    /// Returns the active faults; `None` if the disk is healthy.
    pub(super) fn active_faults(&self) -> Option<DiskFaultState> {
        if self.is_healthy.load(Ordering::Acquire) {
            return None;
        }
        Some(self.faults.lock().unwrap_or_else(PoisonError::into_inner).clone())
    }

    /// Runs an operation of `bytes` bytes now, or after a delay if the disk is slow.
    pub(super) fn run_after_injected_delay(
        &self,
        faults: Option<&DiskFaultState>,
        bytes: u64,
        from_node: bool,
        job: DeferredOp,
    ) {
        match faults
            .map_or(Duration::ZERO, |faults| self.schedule_io_delay(faults, bytes, from_node))
        {
            Duration::ZERO => job(),
            wait => {
                self.delay_queue.run_after(wait, job);
                // The slowdown may have been healed since `faults` was read.
                let current = self.active_faults().unwrap_or_default();
                if faults.is_some_and(|faults| !faults.has_same_delay_and_rate_limit(&current)) {
                    self.run_delayed_operations_now();
                }
            }
        }
    }

    /// Runs all delayed operations immediately. Called when the slow-disk fault changes or is
    /// healed; an operation queued at 1 KiB/s could otherwise wait for another minute.
    fn run_delayed_operations_now(&self) {
        *self.busy_until.lock().unwrap_or_else(PoisonError::into_inner) = None;
        self.delay_queue.flush();
    }

    /// Returns how long the slow-disk fault delays an operation of `bytes` bytes. Under a rate
    /// limit, operations run one after another, so this also books the operation's place in the
    /// queue.
    fn schedule_io_delay(&self, faults: &DiskFaultState, bytes: u64, from_node: bool) -> Duration {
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

    /// Returns the free space in bytes. Only meaningful while the disk-full fault `packed` is
    /// active.
    pub(super) fn free_bytes(&self) -> u64 {
        self.capacity().saturating_sub(self.lock_fs().used_bytes())
    }

    /// Returns the size in bytes to which the disk-full fault `packed` limits the disk.
    pub(super) fn capacity(&self) -> u64 {
        self.capacity.load(Ordering::Acquire)
    }

    /// Decides whether the misdirected-write fault hits this write. If so, returns the seed that
    /// picks the wrong location. It hits every n-th write of the node, and every write of the
    /// harness's probe.
    pub(super) fn decide_write_misdirection(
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
    pub(super) fn write_to_wrong_location(
        &self,
        core: &mut CrashSimulatingFs,
        write: &WriteToMisdirect<'_>,
        seed: u64,
        from_node: bool,
    ) -> io::Result<bool> {
        let Some(stale) = core.misdirect_write(write, Path::new(PROBE_FILE), seed)? else {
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

    /// Runs `job`, which performs a sync, once any slow-disk delay has passed and the sync is no
    /// longer held back. `ino` is `None` for a sync of the whole disk.
    pub(super) fn schedule_sync(
        self: &Arc<Self>,
        from_node: bool,
        ino: Option<u64>,
        job: DeferredOp,
    ) {
        if from_node {
            self.lock_fs().unfinished_syncs.insert(ino, std::time::Instant::now());
        }
        let gated = Arc::clone(self);
        let pass = move || {
            // A probe's fsync is never held.
            if from_node {
                gated.io_gate().run_or_block(
                    FileAction::Sync,
                    &gated.path_for_blocking_decision(ino),
                    job,
                );
            } else {
                job();
            }
        };
        self.run_after_injected_delay(self.active_faults().as_ref(), 0, from_node, Box::new(pass));
    }

    /// Returns the path of `ino`, which is used to decide whether to block an operation on it. To
    /// save the lookup, the path is empty if the decision does not depend on it. The root directory
    /// is always looked up.
    pub(super) fn path_for_blocking_decision(&self, ino: Option<u64>) -> PathBuf {
        let ino = ino.filter(|ino| {
            *ino == ROOT || self.gate.predicate_scope() != BlockPredicateScope::Syncs
        });
        ino.and_then(|ino| self.lock_fs().path_of(ino)).unwrap_or_default()
    }

    /// Syncs a file or directory, unless a fault makes the sync fail.
    pub(super) fn fsync(
        &self,
        mount_epoch: u64,
        ino: u64,
        only_data: bool,
        from_node: bool,
    ) -> io::Result<()> {
        let mut core = self.lock_fs_for_mount(mount_epoch)?;
        self.inject_sync_failure(from_node, || core.simulate_failed_fsync(ino))?;
        if from_node { core.sync(ino, only_data) } else { core.sync_for_probe(ino, only_data) }
    }

    /// Syncs the whole disk on behalf of the node, unless a fault makes the sync fail.
    pub(super) fn sync_filesystem(&self, epoch: u64) -> io::Result<()> {
        let mut core = self.lock_fs_for_mount(epoch)?;
        self.inject_sync_failure(true, || core.fail_filesystem_sync(PROBE_FILE.as_ref()))?;
        core.sync_filesystem(PROBE_FILE.as_ref())
    }

    /// Fails with `EIO` if an active fault makes this sync fail. The failed-fsync fault calls
    /// `discard_dirty_pages`, and fails the sync only if that returns true, meaning that there were
    /// dirty pages.
    fn inject_sync_failure(
        &self,
        from_node: bool,
        discard_dirty_pages: impl FnOnce() -> bool,
    ) -> io::Result<()> {
        let faults = self.active_faults().unwrap_or_default();
        let broken = faults.injected_errno(DiskOperation::Sync, false).is_some();
        if broken || (faults.sync == Some(SyncFault::Fails) && discard_dirty_pages()) {
            self.count_injected_error(from_node);
            return Err(errno(libc::EIO));
        }
        Ok(())
    }

    pub(super) fn count_injected_error(&self, from_node: bool) {
        self.failures.fetch_add(u64::from(from_node), Ordering::AcqRel);
    }

    pub(super) fn io_gate(&self) -> &DiskOpBlocker {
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
        assert!(disk.0.schedule_io_delay(&throttled, 60_000, true) <= 60 * second);
        assert_eq!(disk.take_probe_wait_time(), Duration::ZERO, "that was the node itself");
        let waits = disk.0.schedule_io_delay(&throttled, 2_000, false);
        let own = waits - disk.take_probe_wait_time();
        assert_eq!(own.as_millis(), 2_000, "of {waits:?}");
        assert_eq!(disk.take_probe_wait_time(), Duration::ZERO, "it is asked for once");
    }
}
