//! Detects a hung VM from the CPU usage of QEMU and the progress of the VM's clock.

use std::time::{Duration, Instant};

use procfs::process::Process;
use squall_nemeses::deadline::read_thread_waits;

/// CPU time allowed for one second of VM time. That second has at most 10^9 instructions, and a
/// slow CPU emulates 20 million per second.
const CPU_PER_VM_SECOND_MAX: Duration = Duration::from_secs(120);

/// The VM counts as hung once QEMU has been idle for this long. If a replay diverges from its log,
/// QEMU waits for ever for an event that never comes.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Detector of VM hangs. It measures CPU time, because a busy host may give QEMU little CPU.
pub(super) struct VmWatchdog {
    pid: u32,
    at_s: Option<u64>,
    /// The CPU time that QEMU had used when the VM's clock last advanced to a new second.
    cpu_at_last_progress: Duration,
    /// The last sample in which QEMU was busy: its CPU times, and when the sample was taken.
    last_active: (ProcessCpuTimes, Instant),
}

/// CPU time and run-queue wait time of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ProcessCpuTimes {
    used: Duration,
    /// Time spent runnable but waiting for a CPU.
    waited: Duration,
}

impl VmWatchdog {
    pub(super) fn new(pid: u32) -> VmWatchdog {
        let times = ProcessCpuTimes::from_pid(pid);
        VmWatchdog {
            pid,
            at_s: None,
            cpu_at_last_progress: times.used,
            last_active: (times, Instant::now()),
        }
    }

    pub(super) fn detect_hang(&mut self, vm_time_s: Option<u64>) -> Option<String> {
        self.detect_hang_from_sample(vm_time_s, ProcessCpuTimes::from_pid(self.pid), Instant::now())
    }

    fn detect_hang_from_sample(
        &mut self,
        vm_time_s: Option<u64>,
        times: ProcessCpuTimes,
        now: Instant,
    ) -> Option<String> {
        let ProcessCpuTimes { used, waited } = times;
        if vm_time_s != self.at_s {
            (self.at_s, self.cpu_at_last_progress) = (vm_time_s, used);
        }
        // An idle process still wakes briefly and may wait for a CPU then, so ignore small
        // increases.
        if used >= self.last_active.0.used + Duration::from_millis(50)
            || waited >= self.last_active.0.waited + Duration::from_secs(5)
        {
            self.last_active = (times, now);
        }
        let phase = vm_time_s.map_or("before the run began".into(), |vm_time_s| {
            format!("after {vm_time_s} s of VM time")
        });
        if now.duration_since(self.last_active.1) > IDLE_TIMEOUT {
            return Some(format!("the VM hung (idle and making no progress) {phase}"));
        }
        let is_stuck = used.saturating_sub(self.cpu_at_last_progress) > CPU_PER_VM_SECOND_MAX;
        is_stuck.then(|| format!("the VM's clock stopped advancing {phase}"))
    }
}

impl ProcessCpuTimes {
    fn from_pid(pid: u32) -> ProcessCpuTimes {
        let stat = Process::new(pid.cast_signed()).and_then(|it| it.stat());
        let ticks = stat.map_or(0, |stat| stat.utime + stat.stime);
        let waited = read_thread_waits(pid).map(|(_, waited)| waited).sum();
        // A clock tick is 10 ms on all current Linux systems.
        ProcessCpuTimes { used: Duration::from_millis(ticks * 10), waited }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_or_stuck_vm_is_hung_but_a_starved_one_is_not() {
        let (start, s) = (Instant::now(), Duration::from_secs);
        let cpu_times = |used_s, waited_s| ProcessCpuTimes { used: s(used_s), waited: s(waited_s) };
        let new = || VmWatchdog {
            pid: 0,
            at_s: None,
            cpu_at_last_progress: s(0),
            last_active: (cpu_times(0, 0), start),
        };
        let mut starved = new();
        for minute in 0..100 {
            // One VM second takes about an hour, because other processes occupy the CPUs.
            let (times, now) = (cpu_times(0, 59 * minute), start + s(59 * minute));
            assert_eq!(starved.detect_hang_from_sample(Some(minute / 60), times, now), None);
        }
        let mut idle = new();
        assert_eq!(idle.detect_hang_from_sample(Some(3), cpu_times(1, 0), start + s(1)), None);
        let why = idle.detect_hang_from_sample(Some(3), cpu_times(1, 4), start + s(62)).unwrap();
        assert!(why.ends_with("no progress) after 3 s of VM time"), "{why}");
        let mut stuck = new();
        assert_eq!(stuck.detect_hang_from_sample(None, cpu_times(119, 0), start + s(30)), None);
        let why = stuck.detect_hang_from_sample(None, cpu_times(121, 0), start + s(31)).unwrap();
        assert!(why.contains("stopped advancing before the run began"), "{why}");
    }
}
