//! Whether an emulated machine goes on.

use std::fs;
use std::time::{Duration, Instant};

/// Processor time within which one emulated second has to pass: a second has at most 1,000 million
/// instructions, of which a slow processor emulates 20 million a second.
const SECOND_CPU_BOUND: Duration = Duration::from_secs(120);

/// How long the process may rest: a log that does not fit waits for an event that never comes.
const REST_BOUND: Duration = Duration::from_secs(60);

/// Finds out that a machine hangs. Time alone says nothing: beside other work it may get little of a
/// processor.
pub(super) struct Watch {
    pid: u32,
    at_s: Option<u64>,
    /// What the process had used when the last emulated second began.
    then: Duration,
    /// What it had when it last worked, and when that was.
    worked: (Share, Instant),
}

/// What a process has had of the processors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Share {
    used: Duration,
    /// How long it was ready, and others had the processors.
    waited: Duration,
}

impl Watch {
    pub(super) fn new(pid: u32) -> Watch {
        let share = Share::of(pid);
        Watch { pid, at_s: None, then: share.used, worked: (share, Instant::now()) }
    }

    pub(super) fn complaint(&mut self, at_s: Option<u64>) -> Option<String> {
        self.judge(at_s, Share::of(self.pid), Instant::now())
    }

    fn judge(&mut self, at_s: Option<u64>, share: Share, now: Instant) -> Option<String> {
        let Share { used, waited } = share;
        if at_s != self.at_s {
            (self.at_s, self.then) = (at_s, used);
        }
        // Whoever rests wakes for a moment now and then, and may have to wait for that, too.
        if used >= self.worked.0.used + Duration::from_millis(50)
            || waited >= self.worked.0.waited + Duration::from_secs(5)
        {
            self.worked = (share, now);
        }
        let place =
            at_s.map_or("before the run began".into(), |at_s| format!("after {at_s} s of VM time"));
        if now.duration_since(self.worked.1) > REST_BOUND {
            return Some(format!("the VM hung (idle and making no progress) {place}"));
        }
        let is_lost = used.saturating_sub(self.then) > SECOND_CPU_BOUND;
        is_lost.then(|| format!("the VM's clock stopped advancing {place}"))
    }
}

impl Share {
    fn of(pid: u32) -> Share {
        let text = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        // The name before it may hold anything but this (proc_pid_stat(5)).
        let fields = text.rsplit_once(") ").map_or("", |(_, fields)| fields).split(' ');
        let ticks: u64 =
            fields.skip(11).take(2).filter_map(|field| field.parse::<u64>().ok()).sum();
        // A tick is a hundredth of a second on every Linux of today.
        Share { used: Duration::from_millis(ticks * 10), waited: waited(pid) }
    }
}

/// How long the threads of a process have waited for a processor (Documentation/scheduler/sched-stats).
/// Zero on a kernel which does not count that.
fn waited(pid: u32) -> Duration {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let waited_ns = threads.filter_map(|thread| {
        let text = fs::read_to_string(thread.path().join("schedstat")).ok()?;
        text.split(' ').nth(1)?.parse::<u64>().ok()
    });
    Duration::from_nanos(waited_ns.sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_hangs_if_it_rests_or_its_clock_stands_still_and_not_if_others_work() {
        let (start, s) = (Instant::now(), Duration::from_secs);
        let had = |used_s, waited_s| Share { used: s(used_s), waited: s(waited_s) };
        let new = || Watch { pid: 0, at_s: None, then: s(0), worked: (had(0, 0), start) };
        let mut starved = new();
        for minute in 0..100 {
            // One second takes hours, as others have the processors.
            let (share, now) = (had(0, 59 * minute), start + s(59 * minute));
            assert_eq!(starved.judge(Some(minute / 60), share, now), None);
        }
        let mut rests = new();
        assert_eq!(rests.judge(Some(3), had(1, 0), start + s(1)), None);
        let why = rests.judge(Some(3), had(1, 4), start + s(62)).unwrap();
        assert!(why.ends_with("no progress) after 3 s of VM time"), "{why}");
        let mut lost = new();
        assert_eq!(lost.judge(None, had(119, 0), start + s(30)), None);
        let why = lost.judge(None, had(121, 0), start + s(31)).unwrap();
        assert!(why.contains("stopped advancing before the run began"), "{why}");
    }
}
