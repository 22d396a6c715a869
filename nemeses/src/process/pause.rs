//! Pauses a node by sending SIGSTOP to every process except its init.
//!
//! SIGSTOP is asynchronous (measured at 2 to 31 ms), and a process may fork between a scan of the
//! process table and its own stop. The table is therefore scanned until all processes are stopped,
//! and then once more to confirm that none was missed. Init keeps running, so that it can reap
//! children and be killed. The node's network stack also keeps running, so peers see a stall rather
//! than a reset.
//!
//! The parent of a `vfork` (used by `posix_spawn`, and so by the Rust and Go standard libraries)
//! never appears as stopped if its child was stopped before `exec`, because it sleeps
//! uninterruptibly until then. It must handle the pending SIGSTOP before it runs again, so it
//! counts as stopped.

use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde::{Deserialize, Serialize};

use crate::Result;
use crate::deadline::AdaptiveDeadline;
use crate::pidfd::Pidfd;
use crate::process_table::{ProcessEntry, has_stop_pending, live_threads, namespace_processes};

/// Initial interval between scans of the process table; it doubles after each scan.
const POLL_INTERVAL_MIN: Duration = Duration::from_micros(100);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(5);

/// The `/proc` state letter of a thread in uninterruptible sleep.
const UNINTERRUPTIBLE: char = 'D';

/// The result of pausing or resuming a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PauseReport {
    /// Whether the node has processes and all reached the requested state before the timeout.
    pub ok: bool,
    /// PIDs of the node's processes, in the caller's namespace.
    pub processes: Vec<u32>,
    /// PIDs of the processes that were still running after a pause, or still stopped after a
    /// resume.
    pub unlike: Vec<u32>,
    /// Number of scans of the process table.
    pub rounds: u32,
    /// Time from the first scan to the last, in microseconds.
    pub duration_us: u64,
}

/// Stops every process except init in the PID namespace of `init_pid`, and waits up to `timeout`
/// until all are stopped.
///
/// # Errors
/// If the kernel forbids the signal, or `/proc` cannot be read.
pub fn pause(init_pid: u32, timeout: Duration) -> Result<PauseReport> {
    pause_with_callback(init_pid, timeout, || ())
}

/// Like [`pause`], but calls `on_quiescent` once no process is running.
///
/// A process that waits for a disk request cannot stop until the request completes. The callback
/// can complete such requests, and the process then stops before it sees the result.
///
/// # Errors
/// As [`pause`].
pub fn pause_with_callback(
    init_pid: u32,
    timeout: Duration,
    on_quiescent: impl FnOnce(),
) -> Result<PauseReport> {
    pause_listed((init_pid, &namespace_processes), timeout, on_quiescent)
}

/// A node's init process, and a function that lists those of its processes that are to be signalled.
pub(super) type ProcessListing<'a> = (u32, &'a dyn Fn(u32) -> Result<Vec<ProcessEntry>>);

pub(super) fn pause_listed(
    listing: ProcessListing<'_>,
    timeout: Duration,
    on_quiescent: impl FnOnce(),
) -> Result<PauseReport> {
    signal_until_stopped_or_resumed(listing, Signal::STOP, runnable_pids, timeout, on_quiescent)
}

/// Resumes every process in the PID namespace of `init_pid`, and waits up to `timeout` until none
/// is stopped.
///
/// # Errors
/// If the kernel forbids the signal, or `/proc` cannot be read.
pub fn resume(init_pid: u32, timeout: Duration) -> Result<PauseReport> {
    resume_listed((init_pid, &namespace_processes), timeout)
}

pub(super) fn resume_listed(
    (init_pid, list): ProcessListing<'_>,
    timeout: Duration,
) -> Result<PauseReport> {
    // Signal all processes regardless of state, because SIGCONT also cancels a pending SIGSTOP.
    signal_processes(&pids(&list(init_pid)?), init_pid, Signal::CONT)?;
    signal_until_stopped_or_resumed((init_pid, list), Signal::CONT, stopped_pids, timeout, || ())
}

/// Returns whether the node has processes and all of them are stopped.
///
/// # Errors
/// If `/proc` cannot be read.
pub fn is_paused(init_pid: u32) -> Result<bool> {
    let processes = namespace_processes(init_pid)?;
    let stopped = !processes.is_empty() && runnable_pids(&processes).is_empty();
    Ok(stopped && pids(&namespace_processes(init_pid)?) == pids(&processes))
}

/// Scans the node's processes repeatedly, and sends `signal` to those that `pids_to_signal`
/// returns, until it returns none. For SIGSTOP, two scans in a row must also find the same
/// processes, in case one has forked.
///
/// Calls `on_quiescent` once: when all processes are stopped or in uninterruptible sleep, or else
/// just before returning.
fn signal_until_stopped_or_resumed(
    (init_pid, list): ProcessListing<'_>,
    signal: Signal,
    pids_to_signal: impl Fn(&[ProcessEntry]) -> Vec<u32>,
    timeout: Duration,
    on_quiescent: impl FnOnce(),
) -> Result<PauseReport> {
    let (start, deadline) = (Instant::now(), AdaptiveDeadline::for_processes(timeout, [init_pid]));
    let mut interval = POLL_INTERVAL_MIN;
    let mut found_before = None;
    let mut on_quiescent = Some(on_quiescent);
    for rounds in 1.. {
        let family = list(init_pid)?;
        let (processes, pids_to_signal) = (pids(&family), pids_to_signal(&family));
        if rounds > 1 && family.iter().all(is_quiescent) {
            on_quiescent.take().into_iter().for_each(|act| act());
        }
        let found = pids_to_signal.is_empty() && !processes.is_empty();
        let ok = found && (signal != Signal::STOP || found_before.as_ref() == Some(&processes));
        if ok || deadline.is_over() || (processes.is_empty() && has_exited(init_pid)?) {
            on_quiescent.take().into_iter().for_each(|act| act());
            let duration_us = u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX);
            return Ok(PauseReport { ok, processes, unlike: pids_to_signal, rounds, duration_us });
        }
        signal_processes(&pids_to_signal, init_pid, signal)?;
        if !found {
            sleep(interval);
            interval = (interval * 2).min(POLL_INTERVAL_MAX);
        }
        found_before = found.then_some(processes);
    }
    unreachable!("the deadline expires before the poll counter overflows")
}

fn has_exited(pid: u32) -> Result<bool> {
    Pidfd::open(pid)?.map_or(Ok(true), |process| process.wait_until_dead(Duration::ZERO))
}

/// Sends `signal` to the node's processes in `targets`. A PID may have been reused since it was
/// listed, so this opens pidfds first and then checks that each PID still belongs to the node.
fn signal_processes(targets: &[u32], init_pid: u32, signal: Signal) -> Result<()> {
    if targets.is_empty() {
        return Ok(());
    }
    let mut pidfds = Vec::new();
    for pid in targets {
        pidfds.extend(Pidfd::open(*pid)?.map(|process| (pid, process)));
    }
    let current = namespace_processes(init_pid)?;
    for (pid, process) in pidfds {
        let Some(entry) = current.iter().find(|entry| entry.pid == *pid) else { continue };
        let is_alive = process.signal(signal)?;
        if is_alive && signal == Signal::STOP && entry.states.contains(&UNINTERRUPTIBLE) {
            stop_running_threads(*pid, &process)?;
        }
    }
    Ok(())
}

/// Sends SIGSTOP to each thread of the process that can handle it now.
///
/// The kernel hands a signal for a process to one thread, even if that thread is in uninterruptible
/// sleep, and discards repeats. The other threads would keep running until it wakes up.
fn stop_running_threads(pid: u32, process: &Pidfd) -> Result<()> {
    for thread in live_threads(pid) {
        if !is_quiescent_state(thread.state) {
            process.signal_thread(thread.tid, Signal::STOP)?;
        }
    }
    Ok(())
}

fn pids(processes: &[ProcessEntry]) -> Vec<u32> {
    processes.iter().map(|process| process.pid).collect()
}

/// Returns whether every thread is stopped or in uninterruptible sleep, as when waiting for the
/// disk.
fn is_quiescent(process: &ProcessEntry) -> bool {
    process.states.iter().all(|state| is_quiescent_state(*state))
}

fn is_quiescent_state(state: char) -> bool {
    is_stopped_state(state) || state == UNINTERRUPTIBLE
}

/// Returns the PIDs of the processes that may still execute code.
fn runnable_pids(processes: &[ProcessEntry]) -> Vec<u32> {
    let mut stopped: Vec<u32> = processes
        .iter()
        .filter(|process| process.states.iter().all(|state| is_stopped_state(*state)))
        .map(|process| process.pid)
        .collect();
    // Repeat, because a `vfork` parent may itself be a `vfork` child.
    while let Some(parent) = processes.iter().find(|process| {
        !stopped.contains(&process.pid) && is_blocked_in_vfork(process, processes, &stopped)
    }) {
        stopped.push(parent.pid);
    }
    processes.iter().map(|process| process.pid).filter(|pid| !stopped.contains(pid)).collect()
}

/// Returns whether `process` is stuck in `vfork`, waiting for a child that is stopped. It cannot
/// stop, but cannot run either: it has received SIGSTOP, and each thread is stopped or in
/// uninterruptible sleep.
fn is_blocked_in_vfork(
    process: &ProcessEntry,
    processes: &[ProcessEntry],
    stopped_pids: &[u32],
) -> bool {
    let has_stopped_child = processes
        .iter()
        .any(|child| child.parent == process.pid && stopped_pids.contains(&child.pid));
    let was_reached = || {
        process.states.iter().any(|state| is_stopped_state(*state)) || has_stop_pending(process.pid)
    };
    has_stopped_child && is_quiescent(process) && was_reached()
}

fn stopped_pids(processes: &[ProcessEntry]) -> Vec<u32> {
    processes
        .iter()
        .filter(|process| process.states.iter().any(|state| is_stopped_state(*state)))
        .map(|process| process.pid)
        .collect()
}

/// Returns whether a `/proc` state letter means stopped by a signal or a tracer.
fn is_stopped_state(state: char) -> bool {
    matches!(state, 'T' | 't')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process(pid: u32, parent: u32, states: &str) -> ProcessEntry {
        ProcessEntry { pid, parent, states: states.chars().collect() }
    }

    #[test]
    fn every_thread_must_be_stopped() {
        assert_eq!(
            runnable_pids(&[process(10, 1, "TTt"), process(11, 1, "TS"), process(12, 1, "R")]),
            [11, 12]
        );
        assert_eq!(stopped_pids(&[process(10, 1, "TS"), process(11, 1, "SR")]), [10]);
    }

    #[test]
    fn the_parent_of_a_stopped_vfork_child_counts_as_stopped() {
        let vfork = [process(10, 1, "TD"), process(11, 10, "TD"), process(12, 11, "T")];
        assert!(runnable_pids(&vfork).is_empty());
        let disk = [process(10, 1, "TD"), process(12, 11, "T")];
        assert_eq!(
            runnable_pids(&disk),
            [10],
            "sleeps for another reason, and will stop by itself"
        );
        let child_runs = [process(10, 1, "TD"), process(11, 10, "R")];
        assert_eq!(runnable_pids(&child_runs), [10, 11]);
        let never_reached = [process(u32::MAX, 1, "D"), process(11, u32::MAX, "T")];
        assert_eq!(runnable_pids(&never_reached), [u32::MAX]);
    }
}
