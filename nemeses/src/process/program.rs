//! Kills, pauses and resumes one of several programs on a node.
//!
//! Each program runs below a supervisor that is a child subreaper (prctl(2)). All processes of the
//! program therefore remain the supervisor's descendants, even if they daemonize.

use std::fs;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::pause::{pause_listed, resume_listed};
use super::{KillReport, PauseReport};
use crate::Result;
use crate::deadline::AdaptiveDeadline;
use crate::pidfd::Pidfd;
use crate::process_table::{ProcessEntry, namespace_processes};

/// The kernel truncates process names to this length (`TASK_COMM_LEN` in proc(5), less the NUL).
const NAME_BYTES_MAX: usize = 15;

/// Selects the processes of one program on a node.
#[derive(Clone, Debug, Default)]
pub struct ProgramProcesses {
    /// The first arguments of the program's supervisor.
    pub supervisor_args: Vec<String>,
    /// If set, selects only the processes with this name, and their descendants.
    pub only: Option<String>,
    /// Names of processes that are left out, together with their descendants.
    pub except: Vec<String>,
}

impl ProgramProcesses {
    /// Returns whether the program has a process on the node of `init_pid`.
    ///
    /// # Errors
    /// If `/proc` cannot be read.
    pub fn is_running(&self, init_pid: u32) -> Result<bool> {
        Ok(!self.list(init_pid)?.is_empty())
    }

    /// Like [`super::pause_with_callback`], for this program only.
    ///
    /// # Errors
    /// If the kernel forbids the signal, or `/proc` cannot be read.
    pub fn pause(
        &self,
        init_pid: u32,
        timeout: Duration,
        on_quiescent: impl FnOnce(),
    ) -> Result<PauseReport> {
        pause_listed((init_pid, &|init_pid| self.list(init_pid)), timeout, on_quiescent)
    }

    /// Like [`super::resume`], for this program only.
    ///
    /// # Errors
    /// If the kernel forbids the signal, or `/proc` cannot be read.
    pub fn resume(&self, init_pid: u32, timeout: Duration) -> Result<PauseReport> {
        resume_listed((init_pid, &|init_pid| self.list(init_pid)), timeout)
    }

    /// Kills the program and waits for its processes to exit. They are paused first, so that none
    /// can fork or react to the death of another.
    ///
    /// # Errors
    /// If the kernel forbids the signal, or `/proc` cannot be read.
    pub fn kill(
        &self,
        init_pid: u32,
        timeout: Duration,
        on_quiescent: impl FnOnce(),
    ) -> Result<KillReport> {
        let start = Instant::now();
        let mut victims = Vec::new();
        for pid in self.pause(init_pid, timeout, on_quiescent)?.processes {
            victims.extend(Pidfd::open(pid)?);
        }
        // Children die first, or the supervisor could restart the program while they still run.
        for victim in victims.iter().rev() {
            victim.signal(Signal::KILL)?;
        }
        let deadline = AdaptiveDeadline::for_processes(timeout, [init_pid]);
        let mut n_dead = 0;
        while n_dead < victims.len() && !deadline.is_over() {
            n_dead += usize::from(victims[n_dead].wait_until_dead(deadline.remaining())?);
        }
        Ok(KillReport {
            ok: n_dead > 0 && n_dead == victims.len(),
            init_pid,
            n_processes: victims.len(),
            duration_us: u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX),
        })
    }

    fn list(&self, init_pid: u32) -> Result<Vec<ProcessEntry>> {
        let all = namespace_processes(init_pid)?;
        let supervisors = all.iter().filter(|process| self.is_supervisor(process.pid));
        let mut parents: Vec<(u32, bool)> =
            supervisors.map(|it| (it.pid, self.only.is_none())).collect();
        let mut selected = Vec::new();
        while let Some((parent, is_parent_selected)) = parents.pop() {
            for child in all.iter().filter(|process| process.parent == parent) {
                let own_name = fs::read(format!("/proc/{}/comm", child.pid)).unwrap_or_default();
                let has_name = |name: &String| {
                    name.as_bytes().iter().take(NAME_BYTES_MAX).eq(own_name.trim_ascii_end())
                };
                let is_selected = self.only.iter().any(has_name)
                    || (is_parent_selected && !self.except.iter().any(has_name));
                selected.extend(is_selected.then_some(child.pid));
                parents.push((child.pid, is_selected));
            }
        }
        Ok(all.into_iter().filter(|process| selected.contains(&process.pid)).collect())
    }

    fn is_supervisor(&self, pid: u32) -> bool {
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let args = line.split(|byte| *byte == 0).skip(1).take(self.supervisor_args.len());
        args.eq(self.supervisor_args.iter().map(String::as_bytes))
    }
}
