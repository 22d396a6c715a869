//! Implements load-adjusted deadlines, for timeouts that would otherwise cause false positives on a
//! busy machine: a node that is not ready, a silent client, a fault that has not healed.
//!
//! A deadline is extended by the time that the relevant threads spent waiting for a CPU, according
//! to the kernel's scheduler statistics. It grows to at most [`EXTENSION_FACTOR_MAX`] times its
//! timeout, and by at most [`EXTENSION_MAX`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use crate::process_table::threads_of;
use crate::process_table::with_descendants;

/// On a loaded machine, a timeout may grow to at most this multiple of its original length.
pub const EXTENSION_FACTOR_MAX: u32 = 5;

/// Maximum extension of a deadline, so that a real failure is still reported promptly.
pub const EXTENSION_MAX: Duration = Duration::from_secs(20);

/// Shortest remaining time that is reported after the original timeout has passed. It keeps callers
/// from polling in a tight loop.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(5);

/// A deadline that is extended by the time that the watched processes wait for a CPU.
#[derive(Debug, Clone)]
pub struct AdaptiveDeadline {
    start: Instant,
    timeout: Duration,
    /// Root PIDs of the process trees that are watched in addition to this process.
    watched: Vec<u32>,
    /// Each thread's run-queue wait time when the deadline started.
    initial_waits: RunQueueWaits,
}

/// Time spent waiting for a CPU, by thread ID.
type RunQueueWaits = BTreeMap<u32, Duration>;

impl AdaptiveDeadline {
    /// Starts a deadline that accounts for the CPU waits of this process only.
    #[must_use]
    pub fn new(timeout: Duration) -> AdaptiveDeadline {
        AdaptiveDeadline::for_processes(timeout, [])
    }

    /// Starts a deadline that is extended while this process or its descendants wait for a CPU. In
    /// a sandbox, that covers every process of the run.
    #[must_use]
    pub fn for_process_tree(timeout: Duration) -> AdaptiveDeadline {
        AdaptiveDeadline::for_processes(timeout, [std::process::id()])
    }

    /// Starts a deadline that accounts for this process, the `watched` processes and their
    /// descendants.
    #[must_use]
    pub fn for_processes(
        timeout: Duration,
        watched: impl IntoIterator<Item = u32>,
    ) -> AdaptiveDeadline {
        let watched: Vec<u32> = watched.into_iter().collect();
        let initial_waits = read_all_waits(&watched);
        AdaptiveDeadline { start: Instant::now(), timeout, watched, initial_waits }
    }

    /// Like [`AdaptiveDeadline::for_processes`], for a process that has just been spawned. It has not
    /// waited yet, which saves a scan of the process table.
    #[must_use]
    pub fn for_new_process(timeout: Duration, pid: Option<u32>) -> AdaptiveDeadline {
        AdaptiveDeadline { watched: Vec::from_iter(pid), ..AdaptiveDeadline::new(timeout) }
    }

    /// Returns the time left, or zero once the deadline has expired. Call it again after sleeping
    /// that long, because CPU waits may have extended the deadline.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        let elapsed = self.start.elapsed();
        let left = self.timeout.saturating_sub(elapsed);
        if !left.is_zero() || elapsed >= max_extended_timeout(self.timeout) {
            return left;
        }
        let waited = run_queue_wait_since(&self.initial_waits, &read_all_waits(&self.watched));
        let left = remaining_time(self.timeout, elapsed, waited);
        if left.is_zero() { left } else { left.max(POLL_INTERVAL_MIN) }
    }

    /// Returns whether the deadline, including any extension, has expired.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.remaining().is_zero()
    }
}

/// Returns the time remaining after `elapsed`, of which `waited` was spent waiting for a CPU.
fn remaining_time(timeout: Duration, elapsed: Duration, waited: Duration) -> Duration {
    (timeout + waited).min(max_extended_timeout(timeout)).saturating_sub(elapsed)
}

fn max_extended_timeout(timeout: Duration) -> Duration {
    (timeout * EXTENSION_FACTOR_MAX).min(timeout + EXTENSION_MAX)
}

/// Returns the total increase in wait time. It is computed per thread, so that a thread's exit does
/// not reduce it.
fn run_queue_wait_since(before: &RunQueueWaits, now: &RunQueueWaits) -> Duration {
    let earlier = |thread| before.get(thread).copied().unwrap_or_default();
    now.iter().map(|(thread, waited)| waited.saturating_sub(earlier(thread))).sum()
}

fn read_all_waits(watched: &[u32]) -> RunQueueWaits {
    let started = if watched.is_empty() { BTreeSet::new() } else { with_descendants(watched) };
    started.into_iter().chain([std::process::id()]).flat_map(read_thread_waits).collect()
}

/// Reads how long each live thread of a process has waited for a CPU. Without scheduler statistics
/// the result is empty, and the deadline is not extended.
pub fn read_thread_waits(pid: u32) -> impl Iterator<Item = (u32, Duration)> {
    threads_of(pid).filter_map(|thread| {
        let waited = Duration::from_nanos(thread.schedstat().ok()?.run_delay);
        Some((thread.tid.cast_unsigned(), waited))
    })
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[test]
    fn a_limit_grows_by_the_time_spent_waiting_up_to_its_end() {
        let s = Duration::from_secs;
        assert_eq!(remaining_time(s(6), s(4), s(0)), s(2));
        assert_eq!(remaining_time(s(6), s(6), s(0)), s(0), "a program that is merely slow is late");
        assert_eq!(remaining_time(s(6), s(8), s(5)), s(3));
        assert_eq!(remaining_time(s(6), s(25), s(600)), s(1));
        assert_eq!(remaining_time(s(6), s(26), s(600)), s(0), "nothing lasts for ever");
        assert_eq!(remaining_time(s(1), s(4), s(600)), s(1));
    }

    #[test]
    fn a_thread_that_ends_takes_nothing_from_the_others() {
        let s = Duration::from_secs;
        let before = RunQueueWaits::from([(1, s(100)), (2, s(3))]);
        assert_eq!(
            run_queue_wait_since(&before, &RunQueueWaits::from([(2, s(5)), (3, s(4))])),
            s(6)
        );
        assert_eq!(run_queue_wait_since(&before, &before), s(0));
    }

    #[test]
    fn cpu_contention_extends_a_deadline() {
        let timeout = Duration::from_secs(10);
        let mut limit = AdaptiveDeadline::new(timeout);
        limit.start -= timeout;
        let n = std::thread::available_parallelism().map_or(1, usize::from) * 6;
        let is_extended = AtomicBool::new(false);
        let goes_on = || {
            !is_extended.load(Ordering::Relaxed)
                && limit.start.elapsed() < max_extended_timeout(timeout)
        };
        std::thread::scope(|scope| {
            (0..n).for_each(|_| drop(scope.spawn(|| while goes_on() {})));
            while goes_on() {
                is_extended.store(!limit.is_over(), Ordering::Relaxed);
            }
        });
        assert!(is_extended.into_inner(), "{limit:?}");
        limit.start -= max_extended_timeout(timeout) - timeout;
        assert!(limit.is_over(), "no limit grows without end");
    }
}
