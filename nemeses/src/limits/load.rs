//! Verifies cgroup limits with load processes: a CPU burner and a memory hog.
//!
//! The caller starts each as a separate process that only runs [`burn_cpu`] or [`hog_memory`] and
//! joins the node's cgroup itself. They act as a noisy neighbour and also show that the limit
//! holds, because an idle node would never reach its quota.

use std::fs::{self, OpenOptions};
use std::hint::black_box;
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use super::NodeCgroup;
use crate::deadline::AdaptiveDeadline;
use crate::pidfd::Pidfd;
use crate::process_table::namespace_pids;
use crate::{Error, Result};

/// How long the CPU load process spins. This is three CPU quota periods, so that it spans at least
/// one whole period.
pub const BURN_DURATION: Duration = Duration::from_millis(300);

/// Size of each allocation of the memory hog.
const CHUNK_BYTES: usize = 1 << 20;
/// Number of bytes that the memory load process allocates beyond the cgroup's limit. It stops
/// there, to protect the host in case the limit is not enforced.
const HOG_EXCESS_BYTES: u64 = 64 << 20;
/// Interval for polling the hog and the node.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The `oom_score_adj` (proc(5)) that makes the OOM killer choose a process first. Raising the
/// score needs no privilege.
const OOM_SCORE_ADJ_MAX: &str = "1000";
/// The neutral `oom_score_adj`.
const OOM_SCORE_ADJ_DEFAULT: &str = "0";

/// The result of verifying a CPU limit with a burner process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CpuLimitReport {
    /// Whether the kernel behaved as requested: it enforced a CPU quota if `percent` is set, and no
    /// quota otherwise.
    pub ok: bool,
    /// The limit in percent of one CPU, or `None` if the limit was removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub percent: Option<u32>,
    /// Number of scheduler periods in which the cgroup was throttled during the burn.
    pub throttled: u64,
    /// CPU time that the burner received, in microseconds.
    pub cpu_us: u64,
    /// Wall-clock time for which the CPU load process ran, in microseconds.
    pub wall_us: u64,
}

/// The result of exhausting a node's memory with a hog process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OomKillReport {
    /// Whether the OOM killer ran and the node died before the timeout.
    pub ok: bool,
    /// The memory limit that was set.
    pub limit_bytes: u64,
    /// Number of processes in the cgroup that the OOM killer killed after the limit was set.
    pub oom_kills: u64,
    /// Time from setting the limit until the node died or the attempt timed out, in microseconds.
    pub duration_us: u64,
}

/// Runs the CPU burner: joins the cgroups, spins for `duration` and returns the CPU time received.
///
/// # Errors
/// If a cgroup cannot be joined.
pub fn burn_cpu(procs_files: &[PathBuf], duration: Duration) -> Result<Duration> {
    join_cgroups(procs_files)?;
    let (began, mut number) = (Instant::now(), 0_u64);
    while began.elapsed() < duration {
        for _ in 0..10_000 {
            number = black_box(number.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(1));
        }
    }
    let used = clock_gettime(ClockId::ProcessCPUTime);
    Ok(Duration::new(used.tv_sec.unsigned_abs(), used.tv_nsec.try_into().unwrap_or(0)))
}

/// Runs the memory hog: joins the cgroups, allocates `bytes` and blocks until it is killed.
///
/// # Errors
/// If a cgroup cannot be joined.
pub fn hog_memory(procs_files: &[PathBuf], bytes: u64) -> Result<()> {
    // The hog may inherit a score as high as the node's from a shell, service or pod, and the
    // larger process would then be killed first. Lowering the score needs privilege; a failure is
    // harmless.
    let _ = fs::write("/proc/self/oom_score_adj", OOM_SCORE_ADJ_DEFAULT);
    join_cgroups(procs_files)?;
    let n_chunks = usize::try_from(bytes).unwrap_or(usize::MAX).div_ceil(CHUNK_BYTES);
    // Fill with a non-zero byte, because the kernel need not allocate zero pages.
    let chunks: Vec<Vec<u8>> = (0..n_chunks).map(|_| vec![0xa5; CHUNK_BYTES]).collect();
    black_box(&chunks);
    loop {
        std::thread::park();
    }
}

fn join_cgroups(procs_files: &[PathBuf]) -> Result<()> {
    for file in procs_files {
        let joined =
            OpenOptions::new().write(true).open(file).and_then(|mut file| file.write_all(b"0"));
        joined.map_err(Error::wrap_os_error(format!("join the cgroup of {}", file.display())))?;
    }
    Ok(())
}

/// Checks that the kernel enforces the CPU limit `percent` on `group`, or no limit if it is `None`.
/// Repeats the measurement until it agrees or `timeout` expires.
///
/// `burner` builds the measuring command, which must run [`burn_cpu`] for [`BURN_DURATION`] and
/// print its CPU time in microseconds.
///
/// # Errors
/// If the burner cannot be started or prints no number, or the cgroup's statistics cannot be read.
pub fn verify_cpu_limit(
    group: &NodeCgroup,
    percent: Option<u32>,
    mut burner: impl FnMut() -> Command,
    timeout: Duration,
) -> Result<CpuLimitReport> {
    let began = Instant::now();
    loop {
        let (before, start) = (group.times_throttled()?, Instant::now());
        let periods_before = group.n_cpu_quota_periods()?;
        let output = burner()
            .stdin(Stdio::null())
            .stderr(Stdio::inherit())
            .output()
            .map_err(Error::wrap_os_error("start the CPU load process"))?;
        let cpu_us = String::from_utf8_lossy(&output.stdout).trim().parse();
        let cpu_us: u64 = cpu_us.map_err(|_| {
            Error::Unusable(format!(
                "the CPU load process ended with {} and did not report its CPU time",
                output.status
            ))
        })?;
        let throttled = group.times_throttled()?.saturating_sub(before);
        let wall_us = to_micros(start.elapsed());
        // A busy machine may give the group less than its quota. It is then never throttled, but
        // the kernel still counts the periods in which it enforces the quota.
        let is_enforced = group.n_cpu_quota_periods()? > periods_before;
        let ok = match percent {
            Some(percent) => {
                let is_within_quota = cpu_us <= wall_us.saturating_mul(u64::from(percent)) / 100;
                throttled > 0 || (is_enforced && is_within_quota)
            }
            None => throttled == 0 && !is_enforced,
        };
        if ok || began.elapsed() >= timeout {
            return Ok(CpuLimitReport { ok, percent, throttled, cpu_us, wall_us });
        }
    }
}

/// Gets a node OOM-killed: limits its memory to the current usage plus `spare_kib`, then runs a
/// memory-hungry process in its cgroup. `hog` builds a command that runs [`hog_memory`] for the
/// given number of bytes; that process does not outlive this call.
///
/// # Errors
/// If the limit cannot be set, the hog cannot be started, or the cgroup's statistics cannot be
/// read.
pub fn exhaust_memory(
    group: &NodeCgroup,
    spare_kib: u32,
    init_pid: u32,
    mut hog: impl FnMut(u64) -> Command,
    timeout: Duration,
) -> Result<OomKillReport> {
    let (began, deadline) = (Instant::now(), AdaptiveDeadline::for_process_tree(timeout));
    let before = group.times_out_of_memory()?;
    let limit_bytes = group.limit_memory(Some(spare_kib))?.unwrap_or_default();
    let mut dead = false;
    while !dead && !deadline.is_over() {
        let mut running = hog(limit_bytes + HOG_EXCESS_BYTES)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .map_err(Error::wrap_os_error("start the memory load process"))?;
        // If the OOM killer kills the hog instead, the outer loop starts another.
        while !dead && !deadline.is_over() && matches!(running.try_wait(), Ok(None)) {
            for pid in namespace_pids(init_pid)? {
                // Ignore errors: the process may have just exited.
                let _ = fs::write(format!("/proc/{pid}/oom_score_adj"), OOM_SCORE_ADJ_MAX);
            }
            dead = match Pidfd::open(init_pid)? {
                Some(init) => init.wait_until_dead(POLL_INTERVAL)?,
                None => true,
            };
        }
        // Ignore errors: the hog may already be dead.
        let _ = running.kill();
        running.wait().map_err(Error::wrap_os_error("wait for the memory load process"))?;
    }
    let oom_kills = group.times_out_of_memory()?.saturating_sub(before);
    Ok(OomKillReport {
        ok: dead && oom_kills > 0,
        limit_bytes,
        oom_kills,
        duration_us: to_micros(began.elapsed()),
    })
}

fn to_micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
