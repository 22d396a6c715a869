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
pub(super) type Job = Box<dyn FnOnce() + Send>;

/// A file operation that a node is about to perform.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Act {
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
pub(super) type Asker = Arc<dyn Fn(Act, &Path) -> bool + Send + Sync>;

/// The operations that a hold predicate is called for.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Wants {
    /// Syncs only, without looking up their paths.
    #[default]
    Syncs,
    /// Syncs only, with their paths.
    Names,
    /// Every [`FileAction`], with its path.
    Acts,
}

/// Holds fsyncs until they are released, and optionally writes, renames and unlinks too.
#[derive(Default)]
pub(super) struct Gate {
    state: Mutex<State>,
    arrived: Condvar,
}

#[derive(Default)]
struct State {
    /// Number of syncs to let through before holding starts; `None` if no hold is armed.
    to_pass: Option<u64>,
    /// Called for each operation in scope while no hold is armed.
    asker: Option<Asker>,
    wants: Wants,
    held: Vec<(Act, Job)>,
    /// Whether a held operation may keep the root directory locked in the kernel.
    locks_folder: bool,
    /// Total number of syncs requested.
    seen: u64,
}

impl Gate {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Holds the `nth` sync from now (1 is the next) and all later ones.
    pub(super) fn hold(&self, nth: u64) {
        self.state().to_pass = Some(nth.saturating_sub(1));
    }

    /// Installs a predicate. The first operation that it selects is held, and so are all later
    /// ones.
    pub(super) fn ask(&self, asker: Asker, wants: Wants) {
        let mut state = self.state();
        (state.asker, state.wants) = (Some(asker), wants);
    }

    /// Returns the operations that the predicate is called for.
    pub(super) fn wants(&self) -> Wants {
        self.state().wants
    }

    /// Returns whether a held operation may keep the root directory locked in the kernel.
    pub(super) fn locks_folder(&self) -> bool {
        self.state().locks_folder
    }

    /// Waits up to `timeout` for an operation to be held, and returns whether one is.
    pub(super) fn wait_held(&self, bound: Duration) -> bool {
        let waited =
            self.arrived.wait_timeout_while(self.state(), bound, |state| state.held.is_empty());
        !waited.unwrap_or_else(PoisonError::into_inner).0.held.is_empty()
    }

    /// Stops holding, runs the held operations, and returns their number.
    pub(super) fn release(&self) -> usize {
        let held = self.take();
        let n_held = held.len();
        held.into_iter().for_each(|(_, job)| job());
        n_held
    }

    /// Runs the held syncs and discards the other held operations, whose process was killed first.
    pub(super) fn release_syncs(&self) {
        self.take().into_iter().filter(|(act, _)| *act == Act::Sync).for_each(|(_, job)| job());
    }

    /// Discards all held operations, as a power cut does.
    pub(super) fn abandon(&self) {
        drop(self.take());
    }

    fn take(&self) -> Vec<(Act, Job)> {
        let mut state = self.state();
        (state.to_pass, state.locks_folder) = (None, false);
        std::mem::take(&mut state.held)
    }

    /// Returns the total number of syncs requested.
    pub(super) fn seen(&self) -> u64 {
        self.state().seen
    }

    /// Runs `job` now, or holds it if the gate is closed.
    pub(super) fn pass(&self, act: Act, file: &Path, job: Job) {
        let mut state = self.state();
        state.seen += u64::from(act == Act::Sync);
        if state.holds_next(act, file) {
            state.locks_folder |=
                matches!(act, Act::Rename | Act::Remove) || file == Path::new(".");
            state.held.push((act, job));
            self.arrived.notify_all();
        } else {
            drop(state);
            job();
        }
    }
}

impl State {
    /// Returns whether to hold this operation. Once one is held, all are, because a later sync
    /// would make the held one's data durable.
    fn holds_next(&mut self, act: Act, file: &Path) -> bool {
        if let Some(left @ 1..) = &mut self.to_pass {
            *left -= u64::from(act == Act::Sync);
            return false;
        }
        if self.to_pass.is_none() && self.asker.as_ref().is_some_and(|asker| asker(act, file)) {
            self.to_pass = Some(0);
        }
        self.to_pass.is_some()
    }
}

/// A handle to a timer thread that runs deferred operations in deadline order.
pub(super) struct Later(Sender<Order>);

enum Order {
    Do(Due),
    /// Run all waiting operations immediately.
    Hurry,
}

struct Due {
    at: Instant,
    number: u64,
    job: Job,
}

impl Later {
    /// Starts the timer thread, which exits when the handle is dropped.
    pub(super) fn start() -> io::Result<Later> {
        let (sender, receiver) = mpsc::channel::<Order>();
        thread::Builder::new().name("disk-later".into()).spawn(move || {
            let mut waiting: BinaryHeap<Reverse<Due>> = BinaryHeap::new();
            let mut number = 0;
            loop {
                let until = waiting.peek().map_or(Duration::from_secs(3_600), |first| {
                    first.0.at.saturating_duration_since(Instant::now())
                });
                match receiver.recv_timeout(until) {
                    Ok(Order::Do(due)) => {
                        number += 1;
                        waiting.push(Reverse(Due { number, ..due }));
                    }
                    Ok(Order::Hurry) => {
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
        Ok(Later(sender))
    }

    /// Schedules `job` to run after `delay`.
    pub(super) fn after(&self, delay: Duration, job: Job) {
        let due = Due { at: Instant::now() + delay, number: 0, job };
        // Sending cannot fail, because the thread lives as long as this handle.
        let _ = self.0.send(Order::Do(due));
    }

    /// Runs all waiting operations immediately, in order.
    pub(super) fn hurry(&self) {
        let _ = self.0.send(Order::Hurry);
    }
}

impl PartialEq for Due {
    fn eq(&self, other: &Due) -> bool {
        (self.at, self.number) == (other.at, other.number)
    }
}

impl Eq for Due {}

impl PartialOrd for Due {
    fn partial_cmp(&self, other: &Due) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Due {
    fn cmp(&self, other: &Due) -> std::cmp::Ordering {
        (self.at, self.number).cmp(&(other.at, other.number))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    #[test]
    fn an_asked_gate_holds_the_sync_it_is_told_to_and_every_later_one_until_it_is_released() {
        let (gate, done, asked) =
            (Gate::default(), Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
        let n_asked = Arc::clone(&asked);
        gate.ask(Arc::new(move |_, _| n_asked.fetch_add(1, Ordering::SeqCst) == 1), Wants::Syncs);
        let sync = || {
            let done = Arc::clone(&done);
            let add = move || {
                done.fetch_add(1, Ordering::SeqCst);
            };
            gate.pass(Act::Sync, Path::new("log"), Box::new(add));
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
    fn jobs_that_wait_are_done_in_order_when_there_is_no_reason_to_wait_any_more() {
        let (later, (done, seen)) = (Later::start().unwrap(), mpsc::channel());
        for (hours, name) in [(2, "third"), (1, "first"), (1, "second")] {
            let done = done.clone();
            later.after(
                Duration::from_secs(hours * 3_600),
                Box::new(move || done.send(name).unwrap()),
            );
        }
        later.hurry();
        let next = || seen.recv_timeout(Duration::from_secs(60)).unwrap();
        assert_eq!([next(), next(), next()], ["first", "second", "third"]);
    }

    #[test]
    fn a_kill_comes_before_a_held_write_and_after_a_held_sync() {
        let (gate, (done, seen)) = (Gate::default(), mpsc::channel());
        gate.ask(Arc::new(|act, _| act == Act::Rename), Wants::Acts);
        for act in [Act::Write, Act::Rename, Act::Write, Act::Sync] {
            let done = done.clone();
            gate.pass(act, Path::new("log"), Box::new(move || done.send(act).unwrap()));
        }
        gate.release_syncs();
        assert_eq!(seen.try_iter().collect::<Vec<Act>>(), [Act::Write, Act::Sync]);
        assert_eq!(gate.seen(), 1);
    }

    #[test]
    fn an_abandoned_sync_is_never_done() {
        let (gate, done) = (Gate::default(), Arc::new(AtomicU64::new(0)));
        gate.ask(Arc::new(|_, _| true), Wants::Syncs);
        let counted = Arc::clone(&done);
        let count = move || {
            counted.fetch_add(1, Ordering::SeqCst);
        };
        gate.pass(Act::Sync, Path::new("log"), Box::new(count));
        gate.abandon();
        assert_eq!((gate.release(), done.load(Ordering::SeqCst)), (0, 0));
    }
}
