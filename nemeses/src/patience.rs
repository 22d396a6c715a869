//! Implements load-adjusted deadlines, for timeouts that would otherwise cause false positives on a
//! busy machine: a node that is not ready, a silent client, a fault that has not healed.
//!
//! A deadline is extended by the time that the relevant threads spent waiting for a CPU, according
//! to the kernel's scheduler statistics. It grows to at most [`EXTENSION_FACTOR_MAX`] times its
//! timeout, and by at most [`EXTENSION_MAX`].

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::{Duration, Instant};

use crate::process_table::with_descendants;

/// Maximum ratio of an extended deadline to its original timeout.
pub const MOST: u32 = 5;

/// Maximum extension of a deadline, so that a real failure is still reported promptly.
pub const LONGEST: Duration = Duration::from_secs(20);

/// Minimum interval between checks of an extended deadline.
const LOOK: Duration = Duration::from_millis(5);

/// A deadline that is extended by the time that the watched processes wait for a CPU.
#[derive(Debug, Clone)]
pub struct Patience {
    began: Instant,
    bound: Duration,
    /// Root PIDs of the process trees that are watched in addition to this process.
    others: Vec<u32>,
    /// Each thread's run-queue wait time when the deadline started.
    before: Waits,
}

/// Time spent waiting for a CPU, by thread ID.
type Waits = BTreeMap<u32, Duration>;

impl Patience {
    /// Starts a deadline that accounts for the CPU waits of this process only.
    #[must_use]
    pub fn new(bound: Duration) -> Patience {
        Patience::with(bound, [])
    }

    /// Starts a deadline that accounts for this process and its descendants; in a sandbox, that is
    /// the whole run.
    #[must_use]
    pub fn of_all(bound: Duration) -> Patience {
        Patience::with(bound, [std::process::id()])
    }

    /// Starts a deadline that accounts for this process, the `watched` processes and their
    /// descendants.
    #[must_use]
    pub fn with(bound: Duration, others: impl IntoIterator<Item = u32>) -> Patience {
        let others: Vec<u32> = others.into_iter().collect();
        let before = waits_of_all(&others);
        Patience { began: Instant::now(), bound, others, before }
    }

    /// Returns the minimum time remaining, or zero once the deadline has expired.
    #[must_use]
    pub fn left(&self) -> Duration {
        let elapsed = self.began.elapsed();
        let left = self.bound.saturating_sub(elapsed);
        if !left.is_zero() || elapsed >= at_most(self.bound) {
            return left;
        }
        let waited = grown(&self.before, &waits_of_all(&self.others));
        let left = left_of(self.bound, elapsed, waited);
        if left.is_zero() { left } else { left.max(LOOK) }
    }

    /// Returns whether the deadline, including any extension, has expired.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.left().is_zero()
    }
}

/// Returns the time remaining after `elapsed`, of which `waited` was spent waiting for a CPU.
fn left_of(bound: Duration, elapsed: Duration, waited: Duration) -> Duration {
    (bound + waited).min(at_most(bound)).saturating_sub(elapsed)
}

fn at_most(bound: Duration) -> Duration {
    (bound * MOST).min(bound + LONGEST)
}

/// Returns the total increase in wait time. It is computed per thread, so that a thread's exit does
/// not reduce it.
fn grown(before: &Waits, now: &Waits) -> Duration {
    let earlier = |thread| before.get(thread).copied().unwrap_or_default();
    now.iter().map(|(thread, waited)| waited.saturating_sub(earlier(thread))).sum()
}

fn waits_of_all(others: &[u32]) -> Waits {
    let started = if others.is_empty() { BTreeSet::new() } else { with_descendants(others) };
    started.into_iter().chain([std::process::id()]).flat_map(waits_of).collect()
}

/// Reads how long each live thread of a process has waited for a CPU. Without scheduler statistics
/// the result is empty, and the deadline is not extended.
fn waits_of(pid: u32) -> impl Iterator<Item = (u32, Duration)> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    threads.filter_map(|thread| {
        let counts = fs::read_to_string(thread.path().join("schedstat")).ok()?;
        let id = thread.file_name().to_str()?.parse().ok()?;
        Some((id, Duration::from_nanos(waited_ns(&counts)?)))
    })
}

/// Parses the wait time from `schedstat`, whose fields are run time, wait time and timeslices
/// (Documentation/scheduler/sched-stats.rst).
fn waited_ns(counts: &str) -> Option<u64> {
    counts.split_whitespace().nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[test]
    fn a_limit_grows_by_the_time_spent_waiting_up_to_its_end() {
        let s = Duration::from_secs;
        assert_eq!(left_of(s(6), s(4), s(0)), s(2));
        assert_eq!(left_of(s(6), s(6), s(0)), s(0), "a program that is merely slow is late");
        assert_eq!(left_of(s(6), s(8), s(5)), s(3));
        assert_eq!(left_of(s(6), s(25), s(600)), s(1));
        assert_eq!(left_of(s(6), s(26), s(600)), s(0), "nothing lasts for ever");
        assert_eq!(left_of(s(1), s(4), s(600)), s(1));
    }

    #[test]
    fn reads_what_the_kernel_counts() {
        assert_eq!(waited_ns("66500 5235607 12\n"), Some(5_235_607));
        assert_eq!(waited_ns(""), None);
    }

    #[test]
    fn a_thread_that_ends_takes_nothing_from_the_others() {
        let s = Duration::from_secs;
        let before = Waits::from([(1, s(100)), (2, s(3))]);
        assert_eq!(grown(&before, &Waits::from([(2, s(5)), (3, s(4))])), s(6));
        assert_eq!(grown(&before, &before), s(0));
    }

    #[test]
    fn threads_that_wait_for_a_processor_make_a_limit_longer() {
        let bound = Duration::from_secs(10);
        let mut limit = Patience::new(bound);
        limit.began -= bound;
        let n = std::thread::available_parallelism().map_or(1, usize::from) * 6;
        let is_extended = AtomicBool::new(false);
        let goes_on =
            || !is_extended.load(Ordering::Relaxed) && limit.began.elapsed() < at_most(bound);
        std::thread::scope(|scope| {
            (0..n).for_each(|_| drop(scope.spawn(|| while goes_on() {})));
            while goes_on() {
                is_extended.store(!limit.is_over(), Ordering::Relaxed);
            }
        });
        assert!(is_extended.into_inner(), "{limit:?}");
        limit.began -= at_most(bound) - bound;
        assert!(limit.is_over(), "no limit grows without end");
    }
}
