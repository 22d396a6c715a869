//! Time limits that accuse: a node that is not ready, a client that is silent, a fault that is still
//! seen. On a busy machine all of them come late, and nobody is to blame.
//!
//! So such a limit ends later by the time that the processes in question waited for a processor, as
//! the kernel counts it for each thread. It ends all the same: at [`MOST`] times its length, and
//! [`LONGEST`] later at the latest.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::{Duration, Instant};

use crate::process_table::with_descendants;

/// How many times as long a limit may become.
pub const MOST: u32 = 5;

/// By how much a limit may become longer: a person waits for what is wrong for good.
pub const LONGEST: Duration = Duration::from_secs(20);

/// Shortest time until a limit is looked at again that was made longer.
const LOOK: Duration = Duration::from_millis(5);

/// A time limit of this process, and of nodes or programs that have to answer it.
#[derive(Debug, Clone)]
pub struct Patience {
    began: Instant,
    bound: Duration,
    /// First processes of what has to answer.
    others: Vec<u32>,
    /// How long each of their threads had waited for a processor before.
    before: Waits,
}

/// How long threads have waited for a processor, by their ids.
type Waits = BTreeMap<u32, Duration>;

impl Patience {
    /// A limit that begins now, for what this process does by itself.
    #[must_use]
    pub fn new(bound: Duration) -> Patience {
        Patience::with(bound, [])
    }

    /// The same for what this process and all that descend from it do: in a sandbox, the whole run.
    #[must_use]
    pub fn of_all(bound: Duration) -> Patience {
        Patience::with(bound, [std::process::id()])
    }

    /// The same for what these processes do, with all that they start.
    #[must_use]
    pub fn with(bound: Duration, others: impl IntoIterator<Item = u32>) -> Patience {
        let others: Vec<u32> = others.into_iter().collect();
        let before = waits_of_all(&others);
        Patience { began: Instant::now(), bound, others, before }
    }

    /// How long it lasts at least from now on; zero once it is over.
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

    /// Whether it is over.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.left().is_zero()
    }
}

/// What is left of a limit after so long, of which some was spent waiting.
fn left_of(bound: Duration, elapsed: Duration, waited: Duration) -> Duration {
    (bound + waited).min(at_most(bound)).saturating_sub(elapsed)
}

fn at_most(bound: Duration) -> Duration {
    (bound * MOST).min(bound + LONGEST)
}

/// What came on top since then. Each thread counts by itself: one that has ended takes nothing away.
fn grown(before: &Waits, now: &Waits) -> Duration {
    let earlier = |thread| before.get(thread).copied().unwrap_or_default();
    now.iter().map(|(thread, waited)| waited.saturating_sub(earlier(thread))).sum()
}

fn waits_of_all(others: &[u32]) -> Waits {
    let started = if others.is_empty() { BTreeSet::new() } else { with_descendants(others) };
    started.into_iter().chain([std::process::id()]).flat_map(waits_of).collect()
}

/// How long the live threads of a process have waited for a processor. A kernel that does not count
/// it says nothing, and the limit stays as it is.
fn waits_of(pid: u32) -> impl Iterator<Item = (u32, Duration)> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    threads.filter_map(|thread| {
        let counts = fs::read_to_string(thread.path().join("schedstat")).ok()?;
        let id = thread.file_name().to_str()?.parse().ok()?;
        Some((id, Duration::from_nanos(waited_ns(&counts)?)))
    })
}

/// `time on a processor, time waiting for one, turns` (Documentation/scheduler/sched-stats.rst).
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
