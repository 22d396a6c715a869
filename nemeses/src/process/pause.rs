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
use crate::patience::Patience;
use crate::pidfd::Pidfd;
use crate::process_table::{Process, family, has_stop_pending};

/// Initial interval between scans of the process table; it doubles after each scan.
const LOOK_MIN: Duration = Duration::from_micros(100);
const LOOK_MAX: Duration = Duration::from_millis(5);

/// The result of pausing or resuming a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Paused {
    /// Whether the node has processes and all reached the requested state before the timeout.
    pub ok: bool,
    /// PIDs of the node's processes, in the caller's namespace.
    pub processes: Vec<u32>,
    /// PIDs of the processes that are not in the requested state.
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
pub fn pause(init_pid: u32, bound: Duration) -> Result<Paused> {
    pause_and(init_pid, bound, || ())
}

/// Like [`pause`], but calls `on_quiescent` once no process is running. This lets the caller
/// complete pending disk requests: a process blocked on one then stops without seeing the result.
///
/// # Errors
/// As [`pause`].
pub fn pause_and(init_pid: u32, bound: Duration, at_rest: impl FnOnce()) -> Result<Paused> {
    bring(init_pid, Signal::STOP, not_stopped, bound, at_rest)
}

/// Resumes every process in the PID namespace of `init_pid`, and waits up to `timeout` until none
/// is stopped.
///
/// # Errors
/// If the kernel forbids the signal, or `/proc` cannot be read.
pub fn resume(init_pid: u32, bound: Duration) -> Result<Paused> {
    // Signal all processes regardless of state, because SIGCONT also cancels a pending SIGSTOP.
    send(&pids(&family(init_pid)?), init_pid, Signal::CONT)?;
    bring(init_pid, Signal::CONT, still_stopped, bound, || ())
}

/// Returns whether the node has processes and all of them are stopped.
///
/// # Errors
/// If `/proc` cannot be read.
pub fn is_paused(init_pid: u32) -> Result<bool> {
    let family_now = family(init_pid)?;
    let stopped = !family_now.is_empty() && not_stopped(&family_now).is_empty();
    Ok(stopped && pids(&family(init_pid)?) == pids(&family_now))
}

/// Signals the processes that `find_pending` returns until there are none; for SIGSTOP, until a
/// second scan also finds the same processes. Calls `on_quiescent` once all are stopped or in
/// uninterruptible sleep, or else before returning.
fn bring(
    init_pid: u32,
    signal: Signal,
    unlike: impl Fn(&[Process]) -> Vec<u32>,
    bound: Duration,
    at_rest: impl FnOnce(),
) -> Result<Paused> {
    let (start, limit) = (Instant::now(), Patience::with(bound, [init_pid]));
    let mut pause = LOOK_MIN;
    let mut found_before = None;
    let mut at_rest = Some(at_rest);
    for rounds in 1.. {
        let family = family(init_pid)?;
        let (processes, unlike) = (pids(&family), unlike(&family));
        if rounds > 1 && family.iter().all(is_at_rest) {
            at_rest.take().into_iter().for_each(|act| act());
        }
        let found = unlike.is_empty() && !processes.is_empty();
        let ok = found && (signal != Signal::STOP || found_before.as_ref() == Some(&processes));
        if ok || limit.is_over() {
            at_rest.take().into_iter().for_each(|act| act());
            let duration_us = u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX);
            return Ok(Paused { ok, processes, unlike, rounds, duration_us });
        }
        send(&unlike, init_pid, signal)?;
        if !found {
            sleep(pause);
            pause = (pause * 2).min(LOOK_MAX);
        }
        found_before = found.then_some(processes);
    }
    unreachable!("a look takes microseconds, so the bound comes before four billion of them")
}

/// Signals those PIDs that still belong to the node after their pidfds are opened, because a PID
/// may have been reused since the scan.
fn send(to: &[u32], init_pid: u32, signal: Signal) -> Result<()> {
    let mut held = Vec::new();
    for pid in to {
        held.extend(Pidfd::open(*pid)?.map(|process| (pid, process)));
    }
    let still = pids(&family(init_pid)?);
    for (pid, process) in held {
        if still.contains(pid) {
            process.signal(signal)?;
        }
    }
    Ok(())
}

fn pids(family: &[Process]) -> Vec<u32> {
    family.iter().map(|process| process.pid).collect()
}

/// Returns whether every thread is stopped or in uninterruptible sleep, as when waiting for the
/// disk.
fn is_at_rest(process: &Process) -> bool {
    process.states.iter().all(|state| is_stop(*state) || *state == 'D')
}

/// Returns the PIDs of the processes that may still execute code.
fn not_stopped(family: &[Process]) -> Vec<u32> {
    let mut still: Vec<u32> = family
        .iter()
        .filter(|process| process.states.iter().all(|state| is_stop(*state)))
        .map(|process| process.pid)
        .collect();
    // Repeat, because a `vfork` parent may itself be a `vfork` child.
    while let Some(parent) = family.iter().find(|process| {
        !still.contains(&process.pid) && waits_for_stopped_child(process, family, &still)
    }) {
        still.push(parent.pid);
    }
    family.iter().map(|process| process.pid).filter(|pid| !still.contains(pid)).collect()
}

/// Returns whether a process is blocked in `vfork` on a stopped child: it has received SIGSTOP, and
/// its other threads sleep uninterruptibly.
fn waits_for_stopped_child(process: &Process, family: &[Process], still: &[u32]) -> bool {
    let has_stopped_child =
        family.iter().any(|child| child.parent == process.pid && still.contains(&child.pid));
    let nothing_runs = process.states.iter().all(|state| is_stop(*state) || *state == 'D');
    let was_reached =
        || process.states.iter().any(|state| is_stop(*state)) || has_stop_pending(process.pid);
    has_stopped_child && nothing_runs && was_reached()
}

fn still_stopped(family: &[Process]) -> Vec<u32> {
    family
        .iter()
        .filter(|process| process.states.iter().any(|state| is_stop(*state)))
        .map(|process| process.pid)
        .collect()
}

/// Returns whether a `/proc` state letter means stopped by a signal or a tracer.
fn is_stop(state: char) -> bool {
    matches!(state, 'T' | 't')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process(pid: u32, parent: u32, states: &str) -> Process {
        Process { pid, parent, states: states.chars().collect() }
    }

    #[test]
    fn every_thread_must_be_stopped() {
        assert_eq!(
            not_stopped(&[process(10, 1, "TTt"), process(11, 1, "TS"), process(12, 1, "R")]),
            [11, 12]
        );
        assert_eq!(still_stopped(&[process(10, 1, "TS"), process(11, 1, "SR")]), [10]);
    }

    #[test]
    fn the_parent_of_a_stopped_vfork_child_counts_as_stopped() {
        let vfork = [process(10, 1, "TD"), process(11, 10, "TD"), process(12, 11, "T")];
        assert!(not_stopped(&vfork).is_empty());
        let disk = [process(10, 1, "TD"), process(12, 11, "T")];
        assert_eq!(not_stopped(&disk), [10], "sleeps for another reason, and will stop by itself");
        let child_runs = [process(10, 1, "TD"), process(11, 10, "R")];
        assert_eq!(not_stopped(&child_runs), [10, 11]);
        let never_reached = [process(u32::MAX, 1, "D"), process(11, u32::MAX, "T")];
        assert_eq!(not_stopped(&never_reached), [u32::MAX]);
    }
}
