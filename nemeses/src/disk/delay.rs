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

/// Callback that decides whether to block a file operation, given its kind and path. The path is
/// relative to the mount point. It may be empty if the scope is [`BlockPredicateScope::Syncs`].
pub(super) type DiskBlockPredicate = Arc<dyn Fn(FileAction, &Path) -> bool + Send + Sync>;

/// The file operations on which a [`DiskBlockPredicate`] is called.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum BlockPredicateScope {
    /// The predicate is called for fsyncs only. The file's path is not looked up for it.
    #[default]
    Syncs,
    /// The predicate is called for every [`FileAction`], and is given the file's path.
    AllActions,
}

/// Blocks a node's fsyncs until they are released, so that a fault can strike while one is in
/// progress. It can also block writes, renames and unlinks.
#[derive(Default)]
pub(super) struct DiskOpBlocker {
    state: Mutex<DiskOpBlockerState>,
    arrived: Condvar,
}

#[derive(Default)]
struct DiskOpBlockerState {
    /// Number of fsyncs that may still complete before operations are blocked. `None` if no
    /// blocking has been requested.
    n_syncs_to_allow: Option<u64>,
    /// Callback that picks the first operation to block. It is not called while `n_syncs_to_allow`
    /// is set.
    predicate: Option<DiskBlockPredicate>,
    scope: BlockPredicateScope,
    blocked: Vec<(FileAction, DeferredOp)>,
    /// Whether a rename, an unlink or an fsync of the root directory is blocked. The kernel may
    /// keep the root directory locked until it completes.
    locks_root_dir: bool,
}

impl DiskOpBlocker {
    fn state(&self) -> MutexGuard<'_, DiskOpBlockerState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Blocks the `nth` fsync from now, where 1 is the next one, and all later fsyncs.
    pub(super) fn block_from_nth_sync(&self, nth: u64) {
        self.state().n_syncs_to_allow = Some(nth.saturating_sub(1));
    }

    /// Sets the callback that picks the first operation to block. All operations after that one are
    /// blocked too.
    pub(super) fn set_block_predicate(
        &self,
        predicate: DiskBlockPredicate,
        scope: BlockPredicateScope,
    ) {
        let mut state = self.state();
        (state.predicate, state.scope) = (Some(predicate), scope);
    }

    /// Returns the kinds of file operation on which the blocking predicate is called.
    pub(super) fn predicate_scope(&self) -> BlockPredicateScope {
        self.state().scope
    }

    /// Returns whether a rename, an unlink or an fsync of the root directory is blocked. The kernel
    /// may keep the root directory locked until it completes.
    pub(super) fn is_root_dir_possibly_locked(&self) -> bool {
        self.state().locks_root_dir
    }

    /// Waits until a file operation is blocked. Returns `false` if none is after `timeout`.
    pub(super) fn wait_for_blocked_operation(&self, timeout: Duration) -> bool {
        let waited = self
            .arrived
            .wait_timeout_while(self.state(), timeout, |state| state.blocked.is_empty());
        !waited.unwrap_or_else(PoisonError::into_inner).0.blocked.is_empty()
    }

    /// Stops blocking and runs all blocked file operations. Returns how many there were.
    pub(super) fn release_all(&self) -> usize {
        let held = self.take_blocked_operations();
        let n_held = held.len();
        held.into_iter().for_each(|(_, job)| job());
        n_held
    }

    /// Stops blocking after the node was killed. Blocked fsyncs still run, and all other blocked
    /// operations are discarded.
    pub(super) fn run_syncs_and_discard_others(&self) {
        self.take_blocked_operations()
            .into_iter()
            .filter(|(action, _)| *action == FileAction::Sync)
            .for_each(|(_, job)| job());
    }

    /// Discards all blocked file operations without running them, as a power cut would.
    pub(super) fn discard_blocked_operations(&self) {
        drop(self.take_blocked_operations());
    }

    fn take_blocked_operations(&self) -> Vec<(FileAction, DeferredOp)> {
        let mut state = self.state();
        (state.n_syncs_to_allow, state.locks_root_dir) = (None, false);
        std::mem::take(&mut state.blocked)
    }

    /// Runs the file operation `job` now or, if it is to be blocked, stores it until it is
    /// released.
    pub(super) fn run_or_block(&self, action: FileAction, file: &Path, job: DeferredOp) {
        let mut state = self.state();

        if state.should_block(action, file) {
            state.locks_root_dir |=
                matches!(action, FileAction::Rename | FileAction::Remove) || file == Path::new(".");
            state.blocked.push((action, job));
            self.arrived.notify_all();
        } else {
            drop(state);
            job();
        }
    }
}

impl DiskOpBlockerState {
    /// Returns whether to block this file operation. After the first blocked operation, all are
    /// blocked. Otherwise a later fsync would make the first one's data durable.
    fn should_block(&mut self, action: FileAction, file: &Path) -> bool {
        if let Some(left @ 1..) = &mut self.n_syncs_to_allow {
            *left -= u64::from(action == FileAction::Sync);
            return false;
        }
        if self.n_syncs_to_allow.is_none()
            && self.predicate.as_ref().is_some_and(|predicate| predicate(action, file))
        {
            self.n_syncs_to_allow = Some(0);
        }
        self.n_syncs_to_allow.is_some()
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
            (DiskOpBlocker::default(), Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
        let n_asked = Arc::clone(&asked);
        gate.set_block_predicate(
            Arc::new(move |_, _| n_asked.fetch_add(1, Ordering::SeqCst) == 1),
            BlockPredicateScope::Syncs,
        );
        let sync = || {
            let done = Arc::clone(&done);
            let add = move || {
                done.fetch_add(1, Ordering::SeqCst);
            };
            gate.run_or_block(FileAction::Sync, Path::new("log"), Box::new(add));
            gate.wait_for_blocked_operation(Duration::ZERO)
        };
        assert_eq!([sync(), sync(), sync()], [false, true, true]);
        assert_eq!(
            (done.load(Ordering::SeqCst), asked.load(Ordering::SeqCst)),
            (1, 2),
            "who is held is not asked about"
        );
        assert_eq!((gate.release_all(), done.load(Ordering::SeqCst)), (2, 3));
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
        let (gate, (done, seen)) = (DiskOpBlocker::default(), mpsc::channel());
        gate.set_block_predicate(
            Arc::new(|action, _| action == FileAction::Rename),
            BlockPredicateScope::AllActions,
        );
        for action in [FileAction::Write, FileAction::Rename, FileAction::Write, FileAction::Sync] {
            let done = done.clone();
            gate.run_or_block(
                action,
                Path::new("log"),
                Box::new(move || done.send(action).unwrap()),
            );
        }
        gate.run_syncs_and_discard_others();
        assert_eq!(
            seen.try_iter().collect::<Vec<FileAction>>(),
            [FileAction::Write, FileAction::Sync]
        );
    }

    #[test]
    fn an_abandoned_sync_is_never_done() {
        let (gate, done) = (DiskOpBlocker::default(), Arc::new(AtomicU64::new(0)));
        gate.set_block_predicate(Arc::new(|_, _| true), BlockPredicateScope::Syncs);
        let counted = Arc::clone(&done);
        let count = move || {
            counted.fetch_add(1, Ordering::SeqCst);
        };
        gate.run_or_block(FileAction::Sync, Path::new("log"), Box::new(count));
        gate.discard_blocked_operations();
        assert_eq!((gate.release_all(), done.load(Ordering::SeqCst)), (0, 0));
    }
}
