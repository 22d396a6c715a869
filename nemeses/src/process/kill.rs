//! Kills a node by sending SIGKILL to its init and all its processes. The kernel kills the whole
//! PID namespace before init's exit becomes visible (`zap_pid_ns_processes`), so that exit proves
//! that nothing of the node is running. A node without a namespace is killed through the process
//! group of its init, and each of its processes is awaited.

use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};
use serde::{Deserialize, Serialize};

use crate::Result;
use crate::deadline::AdaptiveDeadline;
use crate::pidfd::Pidfd;
use crate::process_table::namespace_pids;

/// The result of killing a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KillReport {
    /// Whether the node's exit was observed before the timeout.
    pub ok: bool,
    /// PID of the node's init process.
    pub init_pid: u32,
    /// Number of processes other than init; 0 if init was already dead.
    pub n_processes: usize,
    /// Time from the signal to the observed exit or the timeout, in microseconds.
    pub duration_us: u64,
}

/// Kills the PID namespace of `init_pid` and waits up to `timeout` for all its processes to exit.
/// Succeeds if the namespace is already dead.
///
/// # Errors
/// If the kernel forbids the signal, or `/proc` cannot be read.
pub fn kill(init_pid: u32, timeout: Duration) -> Result<KillReport> {
    kill_with_callback(init_pid, timeout, || ())
}

/// Like [`kill`], but calls `after_signal` between sending the signals and waiting. This lets the
/// caller complete pending disk requests, which would block a process from dying.
///
/// By then every process has been signalled directly, so none observes the callback's effects.
/// Signalling only init would not suffice, because init kills the others only once it is scheduled.
///
/// # Errors
/// As [`kill`].
pub fn kill_with_callback(
    init_pid: u32,
    timeout: Duration,
    after_signal: impl FnOnce(),
) -> Result<KillReport> {
    let Some(init) = Pidfd::open(init_pid)? else {
        return Ok(KillReport { ok: true, init_pid, n_processes: 0, duration_us: 0 });
    };
    let processes = namespace_pids(init_pid)?;
    let start = Instant::now();
    let mut victims = vec![init];
    for pid in &processes {
        victims.extend(Pidfd::open(*pid)?);
    }
    if let Some(group) = Pid::from_raw(init_pid.cast_signed()).filter(|pid| !pid.is_init()) {
        // An init in a namespace leads no group.
        let _ = kill_process_group(group, Signal::KILL);
    }
    for victim in &victims {
        victim.signal(Signal::KILL)?;
    }
    after_signal();
    let deadline = AdaptiveDeadline::for_processes(timeout, [init_pid]);
    while let Some(victim) = victims.last()
        && !deadline.is_over()
    {
        if victim.wait_until_dead(deadline.remaining())? {
            victims.pop();
        }
    }
    Ok(KillReport {
        ok: victims.is_empty(),
        init_pid,
        n_processes: processes.len(),
        duration_us: u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX),
    })
}
