//! Detects a hung VM from the CPU usage of QEMU and the progress of the VM's clock.

use std::fs;
use std::time::{Duration, Instant};

/// CPU time allowed for one second of VM time. That second has at most 10^9 instructions, and a
/// slow CPU emulates 20 million per second.
const SECOND_CPU_BOUND: Duration = Duration::from_secs(120);

/// Time that QEMU may stay idle. With a mismatched replay log, it waits for an event forever.
const REST_BOUND: Duration = Duration::from_secs(60);

/// Detector of VM hangs. It measures CPU time, because a busy host may give QEMU little CPU.
pub(super) struct Watch {
    pid: u32,
    at_s: Option<u64>,
    /// QEMU's CPU time at the start of the current VM second.
    then: Duration,
    /// QEMU's CPU usage when it was last seen active, and the time of that observation.
    worked: (Share, Instant),
}

/// CPU time and run-queue wait time of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Share {
    used: Duration,
    /// Time spent runnable but waiting for a CPU.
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
        // An idle process still wakes briefly and may wait for a CPU then, so ignore small
        // increases.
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
        // Skip to the last `) `, since the command name may contain any character
        // (proc_pid_stat(5)).
        let fields = text.rsplit_once(") ").map_or("", |(_, fields)| fields).split(' ');
        let ticks: u64 =
            fields.skip(11).take(2).filter_map(|field| field.parse::<u64>().ok()).sum();
        // A clock tick is 10 ms on all current Linux systems.
        Share { used: Duration::from_millis(ticks * 10), waited: waited(pid) }
    }
}

/// Returns the total run-queue wait time of a process's threads
/// (Documentation/scheduler/sched-stats), or zero if the kernel does not record it.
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
            // One VM second takes about an hour, because other processes occupy the CPUs.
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
