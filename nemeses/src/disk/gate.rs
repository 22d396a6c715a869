//! Delays disk operations, either for a fixed time on a slow disk, or until released when a trigger
//! holds an fsync.
//!
//! No file system thread ever blocks. A waiting operation is stored as a job that includes its
//! reply, so a held fsync stalls only its caller.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// The remaining work of a deferred operation, including its reply.
pub(super) type DeferredOp = Box<dyn FnOnce() + Send>;

/// A file operation that a node is about to perform.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FileAction {
    /// Sync the file.
    Sync,
    /// Write to the file.
    Write,
    /// Rename the file; the reported path is the new one.
    Rename,
    /// Unlink the file.
    Remove,
}

/// Decides whether to hold an operation. The path is relative to the mount point, and may be empty
/// if the scope does not include paths.
pub(super) type DiskHoldPredicate = Arc<dyn Fn(FileAction, &Path) -> bool + Send + Sync>;

/// The operations that a hold predicate is called for.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum HoldScope {
    /// Syncs only, without looking up their paths.
    #[default]
    Syncs,
    /// Syncs only, with their paths.
    SyncsWithPaths,
    /// Every [`FileAction`], with its path.
    AllActions,
}

/// Holds fsyncs until they are released, and optionally writes, renames and unlinks too.
#[derive(Default)]
pub(super) struct DiskGate {
    state: Mutex<DiskGateState>,
    arrived: Condvar,
}

#[derive(Default)]
struct DiskGateState {
    /// Number of syncs to let through before holding starts; `None` if no hold is armed.
    to_pass: Option<u64>,
    /// Called for each operation in scope while no hold is armed.
    predicate: Option<DiskHoldPredicate>,
    scope: HoldScope,
    held: Vec<(FileAction, DeferredOp)>,
    /// Whether a held operation may keep the root directory locked in the kernel.
    locks_root_dir: bool,
    /// Total number of syncs requested.
    n_syncs: u64,
}

impl DiskGate {
    fn state(&self) -> MutexGuard<'_, DiskGateState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Holds the `nth` sync from now (1 is the next) and all later ones.
    pub(super) fn hold(&self, nth: u64) {
        self.state().to_pass = Some(nth.saturating_sub(1));
    }

    /// Installs a predicate. The first operation that it selects is held, and so are all later
    /// ones.
    pub(super) fn set_predicate(&self, predicate: DiskHoldPredicate, scope: HoldScope) {
        let mut state = self.state();
        (state.predicate, state.scope) = (Some(predicate), scope);
    }

    /// Returns the operations that the predicate is called for.
    pub(super) fn scope(&self) -> HoldScope {
        self.state().scope
    }

    /// Returns whether a held operation may keep the root directory locked in the kernel.
    pub(super) fn locks_root_dir(&self) -> bool {
        self.state().locks_root_dir
    }

    /// Waits up to `timeout` for an operation to be held, and returns whether one is.
    pub(super) fn wait_held(&self, timeout: Duration) -> bool {
        let waited =
            self.arrived.wait_timeout_while(self.state(), timeout, |state| state.held.is_empty());
        !waited.unwrap_or_else(PoisonError::into_inner).0.held.is_empty()
    }

    /// Stops holding, runs the held operations, and returns their number.
    pub(super) fn release(&self) -> usize {
        let held = self.take_held();
        let n_held = held.len();
        held.into_iter().for_each(|(_, job)| job());
        n_held
    }

    /// Runs the held syncs and discards the other held operations, whose process was killed first.
    pub(super) fn release_syncs(&self) {
        self.take_held()
            .into_iter()
            .filter(|(action, _)| *action == FileAction::Sync)
            .for_each(|(_, job)| job());
    }

    /// Discards all held operations, as a power cut does.
    pub(super) fn abandon(&self) {
        drop(self.take_held());
    }

    fn take_held(&self) -> Vec<(FileAction, DeferredOp)> {
        let mut state = self.state();
        (state.to_pass, state.locks_root_dir) = (None, false);
        std::mem::take(&mut state.held)
    }

    /// Returns the total number of syncs requested.
    pub(super) fn n_syncs(&self) -> u64 {
        self.state().n_syncs
    }

    /// Runs `job` now, or holds it if the gate is closed.
    pub(super) fn run_or_hold(&self, action: FileAction, file: &Path, job: DeferredOp) {
        let mut state = self.state();
        state.n_syncs += u64::from(action == FileAction::Sync);
        if state.should_hold(action, file) {
            state.locks_root_dir |=
                matches!(action, FileAction::Rename | FileAction::Remove) || file == Path::new(".");
            state.held.push((action, job));
            self.arrived.notify_all();
        } else {
            drop(state);
            job();
        }
    }
}

impl DiskGateState {
    /// Returns whether to hold this operation. Once one is held, all are, because a later sync
    /// would make the held one's data durable.
    fn should_hold(&mut self, action: FileAction, file: &Path) -> bool {
        if let Some(left @ 1..) = &mut self.to_pass {
            *left -= u64::from(action == FileAction::Sync);
            return false;
        }
        if self.to_pass.is_none()
            && self.predicate.as_ref().is_some_and(|predicate| predicate(action, file))
        {
            self.to_pass = Some(0);
        }
        self.to_pass.is_some()
    }
}

/// A handle to a timer thread that runs deferred operations in deadline order.
pub(super) struct DiskDelayQueue(Sender<DelayCommand>);

enum DelayCommand {
    Schedule(ScheduledOp),
    /// Run all waiting operations immediately.
    Flush,
}

struct ScheduledOp {
    at: Instant,
    number: u64,
    job: DeferredOp,
}

impl DiskDelayQueue {
    /// Starts the timer thread, which exits when the handle is dropped.
    pub(super) fn start() -> io::Result<DiskDelayQueue> {
        let (sender, receiver) = mpsc::channel::<DelayCommand>();
        thread::Builder::new().name("disk-later".into()).spawn(move || {
            let mut waiting: BinaryHeap<Reverse<ScheduledOp>> = BinaryHeap::new();
            let mut number = 0;
            loop {
                let until = waiting.peek().map_or(Duration::from_secs(3_600), |first| {
                    first.0.at.saturating_duration_since(Instant::now())
                });
                match receiver.recv_timeout(until) {
                    Ok(DelayCommand::Schedule(due)) => {
                        number += 1;
                        waiting.push(Reverse(ScheduledOp { number, ..due }));
                    }
                    Ok(DelayCommand::Flush) => {
                        while let Some(Reverse(due)) = waiting.pop() {
                            (due.job)();
                        }
                    }
                    Err(RecvTimeoutError::Timeout) => {}
                    Err(RecvTimeoutError::Disconnected) => return,
                }
                while waiting.peek().is_some_and(|first| first.0.at <= Instant::now()) {
                    if let Some(Reverse(due)) = waiting.pop() {
                        (due.job)();
                    }
                }
            }
        })?;
        Ok(DiskDelayQueue(sender))
    }

    /// Schedules `job` to run after `delay`.
    pub(super) fn run_after(&self, delay: Duration, job: DeferredOp) {
        let due = ScheduledOp { at: Instant::now() + delay, number: 0, job };
        // Sending cannot fail, because the thread lives as long as this handle.
        let _ = self.0.send(DelayCommand::Schedule(due));
    }

    /// Runs all waiting operations immediately, in order.
    pub(super) fn flush(&self) {
        let _ = self.0.send(DelayCommand::Flush);
    }
}

impl PartialEq for ScheduledOp {
    fn eq(&self, other: &ScheduledOp) -> bool {
        (self.at, self.number) == (other.at, other.number)
    }
}

impl Eq for ScheduledOp {}

impl PartialOrd for ScheduledOp {
    fn partial_cmp(&self, other: &ScheduledOp) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ScheduledOp {
    fn cmp(&self, other: &ScheduledOp) -> std::cmp::Ordering {
        (self.at, self.number).cmp(&(other.at, other.number))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    #[test]
    fn the_gate_holds_the_selected_sync_and_all_later_ones_until_released() {
        let (gate, done, asked) =
            (DiskGate::default(), Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
        let n_asked = Arc::clone(&asked);
        gate.set_predicate(
            Arc::new(move |_, _| n_asked.fetch_add(1, Ordering::SeqCst) == 1),
            HoldScope::Syncs,
        );
        let sync = || {
            let done = Arc::clone(&done);
            let add = move || {
                done.fetch_add(1, Ordering::SeqCst);
            };
            gate.run_or_hold(FileAction::Sync, Path::new("log"), Box::new(add));
            gate.wait_held(Duration::ZERO)
        };
        assert_eq!([sync(), sync(), sync()], [false, true, true]);
        assert_eq!(
            (done.load(Ordering::SeqCst), asked.load(Ordering::SeqCst)),
            (1, 2),
            "who is held is not asked about"
        );
        assert_eq!((gate.release(), done.load(Ordering::SeqCst)), (2, 3));
        assert!(!sync(), "the next one is asked about again, and passes");
        assert_eq!(asked.load(Ordering::SeqCst), 3);
    }

    #[test]
    fn a_flush_runs_waiting_jobs_in_deadline_order() {
        let (queue, (done, seen)) = (DiskDelayQueue::start().unwrap(), mpsc::channel());
        for (hours, name) in [(2, "third"), (1, "first"), (1, "second")] {
            let done = done.clone();
            queue.run_after(
                Duration::from_secs(hours * 3_600),
                Box::new(move || done.send(name).unwrap()),
            );
        }
        queue.flush();
        let next = || seen.recv_timeout(Duration::from_secs(60)).unwrap();
        assert_eq!([next(), next(), next()], ["first", "second", "third"]);
    }

    #[test]
    fn a_kill_comes_before_a_held_write_and_after_a_held_sync() {
        let (gate, (done, seen)) = (DiskGate::default(), mpsc::channel());
        gate.set_predicate(
            Arc::new(|action, _| action == FileAction::Rename),
            HoldScope::AllActions,
        );
        for action in [FileAction::Write, FileAction::Rename, FileAction::Write, FileAction::Sync] {
            let done = done.clone();
            gate.run_or_hold(
                action,
                Path::new("log"),
                Box::new(move || done.send(action).unwrap()),
            );
        }
        gate.release_syncs();
        assert_eq!(
            seen.try_iter().collect::<Vec<FileAction>>(),
            [FileAction::Write, FileAction::Sync]
        );
        assert_eq!(gate.n_syncs(), 1);
    }

    #[test]
    fn an_abandoned_sync_is_never_done() {
        let (gate, done) = (DiskGate::default(), Arc::new(AtomicU64::new(0)));
        gate.set_predicate(Arc::new(|_, _| true), HoldScope::Syncs);
        let counted = Arc::clone(&done);
        let count = move || {
            counted.fetch_add(1, Ordering::SeqCst);
        };
        gate.run_or_hold(FileAction::Sync, Path::new("log"), Box::new(count));
        gate.abandon();
        assert_eq!((gate.release(), done.load(Ordering::SeqCst)), (0, 0));
    }
}
