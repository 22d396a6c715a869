//! Decides how many runs a campaign has at once. Most runs mostly wait, so a machine can have more of
//! them than it has CPUs.

use std::fs;
use std::time::{Duration, Instant};

use procfs::{Current as _, CurrentSI as _, KernelStats, Meminfo};

/// The most runs for each CPU.
const RUNS_PER_CPU_MAX: usize = 4;

/// The time over which the load is averaged. A new run reaches its full load within it.
const SAMPLE_TIME: Duration = Duration::from_secs(6);

/// Another run starts below this share of busy CPU time, and one less runs above the next.
const BUSY_SHARE_WITH_ROOM: f64 = 0.62;
const BUSY_SHARE_MAX: f64 = 0.85;

/// Another run starts only if this share of the memory is free, and one less runs below the next.
const FREE_SHARE_WITH_ROOM: f64 = 0.4;
const FREE_SHARE_MIN: f64 = 0.2;

/// How long the number of runs does not grow after the harness of a run has stalled.
const PAUSE_AFTER_STALL: Duration = Duration::from_secs(45);

const CGROUP_ROOT: &str = "/sys/fs/cgroup";

/// The shares of the machine, or of its container, that were in use during one sample.
#[derive(Debug, Clone, Copy)]
struct MachineLoad {
    busy_cpu: f64,
    free_memory: f64,
}

/// The counters of CPU time at one moment.
#[derive(Debug, Clone, Copy)]
struct CpuCounters {
    at: Instant,
    busy_ticks: u64,
    idle_ticks: u64,
    /// A container may have a quota on an idle machine.
    cgroup_us: Option<u64>,
}

#[derive(Debug)]
pub(super) struct RunCapacity {
    n_cpus: usize,
    limit: usize,
    /// `None` if the limit is fixed.
    sample_start: Option<CpuCounters>,
    grows_from: Instant,
}

impl RunCapacity {
    /// Starts with `jobs` runs. If the limit `is_adaptive`, that is the number of CPUs.
    pub(super) fn new(jobs: usize, is_adaptive: bool) -> RunCapacity {
        let sample_start = is_adaptive.then(CpuCounters::read).flatten();
        RunCapacity { n_cpus: jobs, limit: jobs, sample_start, grows_from: Instant::now() }
    }

    pub(super) fn limit(&self) -> usize {
        self.limit
    }

    pub(super) fn limit_max(&self) -> usize {
        if self.sample_start.is_some() { self.n_cpus * RUNS_PER_CPU_MAX } else { self.limit }
    }

    /// Adapts the limit at the end of each sample. `n_active` runs are in progress.
    pub(super) fn observe(&mut self, n_active: usize) {
        let Some(start) = self.sample_start.filter(|it| it.at.elapsed() >= SAMPLE_TIME) else {
            return;
        };
        let Some((end, free_memory)) = CpuCounters::read().zip(free_memory_share()) else { return };
        self.sample_start = Some(end);
        let load = MachineLoad { busy_cpu: end.busy_share_since(start, self.n_cpus), free_memory };
        self.adapt(load, n_active, end.at);
    }

    /// A stall makes a run inconclusive, and so may leave fewer runs than CPUs.
    pub(super) fn back_off_after_stall(&mut self) {
        if self.sample_start.is_some() && Instant::now() >= self.grows_from {
            self.limit = (self.limit - 1).max(1);
            self.grows_from = Instant::now() + PAUSE_AFTER_STALL;
        }
    }

    fn adapt(&mut self, load: MachineLoad, n_active: usize, now: Instant) {
        // Until the runs match the last limit, the load says nothing about that limit.
        if n_active != self.limit {
            return;
        }
        let has_room =
            load.busy_cpu < BUSY_SHARE_WITH_ROOM && load.free_memory > FREE_SHARE_WITH_ROOM;
        if load.free_memory < FREE_SHARE_MIN {
            self.limit = (self.limit - 1).max(1);
        } else if load.busy_cpu > BUSY_SHARE_MAX && self.limit > self.n_cpus {
            self.limit -= 1;
        } else if has_room && now >= self.grows_from {
            self.limit = (self.limit + self.n_cpus.div_ceil(4)).min(self.n_cpus * RUNS_PER_CPU_MAX);
        }
    }
}

impl CpuCounters {
    fn read() -> Option<CpuCounters> {
        let cpu = KernelStats::current().ok()?.total;
        let stolen = cpu.steal.unwrap_or(0) + cpu.softirq.unwrap_or(0);
        Some(CpuCounters {
            at: Instant::now(),
            busy_ticks: cpu.user + cpu.nice + cpu.system + stolen,
            idle_ticks: cpu.idle + cpu.iowait.unwrap_or(0),
            cgroup_us: read_cgroup_number("cpu.stat", "usage_usec "),
        })
    }

    fn busy_share_since(self, start: CpuCounters, n_cpus: usize) -> f64 {
        let busy = self.busy_ticks.saturating_sub(start.busy_ticks) as f64;
        let idle = self.idle_ticks.saturating_sub(start.idle_ticks) as f64;
        let used_us =
            self.cgroup_us.zip(start.cgroup_us).map_or(0, |(to, from)| to.saturating_sub(from));
        let allowed_us = (self.at - start.at).as_micros() as f64 * n_cpus as f64;
        (busy / (busy + idle).max(1.0)).max(used_us as f64 / allowed_us)
    }
}

fn free_memory_share() -> Option<f64> {
    let memory = Meminfo::current().ok()?;
    let of_machine = memory.mem_available? as f64 / memory.mem_total as f64;
    let used = read_cgroup_number("memory.stat", "anon ").zip(read_cgroup_number("memory.max", ""));
    Some(used.map_or(of_machine, |(used, limit)| of_machine.min(1.0 - used as f64 / limit as f64)))
}

/// Returns the number after `prefix` in a file of the topmost cgroup, which is a container's own.
fn read_cgroup_number(file: &str, prefix: &str) -> Option<u64> {
    let text = fs::read_to_string(format!("{CGROUP_ROOT}/{file}")).ok()?;
    text.lines().find_map(|line| line.strip_prefix(prefix)?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit_after(capacity: &mut RunCapacity, busy_cpu: f64, free_memory: f64) -> usize {
        for _ in 0..20 {
            capacity.adapt(MachineLoad { busy_cpu, free_memory }, capacity.limit, Instant::now());
        }
        capacity.limit
    }

    #[test]
    fn the_limit_follows_the_room_in_cpus_and_memory() {
        let mut capacity = RunCapacity::new(2, true);
        assert_eq!(limit_after(&mut capacity, 0.3, 0.3), 2);
        assert_eq!(limit_after(&mut capacity, 0.3, 0.9), capacity.limit_max());
        assert_eq!(limit_after(&mut capacity, 0.7, 0.9), 8);
        assert_eq!(limit_after(&mut capacity, 1.0, 0.9), 2);
        assert_eq!(limit_after(&mut capacity, 0.1, 0.1), 1);
    }

    #[test]
    fn a_stall_lowers_the_limit_for_a_while_unless_the_user_has_set_it() {
        let mut capacity = RunCapacity::new(2, true);
        capacity.back_off_after_stall();
        assert_eq!(limit_after(&mut capacity, 0.1, 0.9), 1);
        let mut fixed = RunCapacity::new(2, false);
        fixed.back_off_after_stall();
        assert_eq!((fixed.limit(), fixed.limit_max()), (2, 2));
    }
}
