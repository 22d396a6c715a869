//! Learns how the processes of a node end, although only their parents can wait for them.
//!
//! Tracing would change what the node can do, so this polls for new PIDs, and holds a pidfd for
//! each process. Since Linux 6.15, a pidfd gives the exit status. On older kernels, the status is
//! known only while the process is a zombie. A process that lives between two polls shows only in
//! the totals that its parent keeps of its children.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::FileExt;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, pidfd_open, test_kill_process};

use crate::process_table::{program_name, read_stat, with_descendants};

/// The time between polls. It is shorter for a while after a process was missed.
const POLL_INTERVAL: Duration = Duration::from_millis(4);
const QUICK_POLL_INTERVAL: Duration = Duration::from_millis(1);
const QUICK_TIME: Duration = Duration::from_secs(5);

/// The time between two looks at the parents' totals.
const TOTALS_INTERVAL: Duration = Duration::from_millis(100);

/// With more new PIDs than this, reading the whole process table is cheaper.
const NEW_PIDS_MAX: u32 = 2_000;

/// Each watched process takes a descriptor.
const PROCESSES_MAX: usize = 400;

/// How many processes each poll asks for their program, which `exec` can change at any time.
const PROGRAMS_PER_POLL: usize = 4;

/// The end of a process, unless it is known to have exited with 0.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProcessExit {
    /// The init process of its node.
    pub init_pid: u32,
    /// `None` if its parent was too quick.
    pub status: Option<ExitStatus>,
    /// The file name of the program that it was last seen to run.
    pub program: Option<String>,
}

/// Watches all processes below some init processes, except the first child of each.
pub struct ProcessExitWatch {
    load_file: Option<File>,
    last_pid: u32,
    /// The PIDs that named no process at the last poll. A PID is taken before its process appears.
    unborn: Vec<u32>,
    processes: BTreeMap<u32, WatchedProcess>,
    /// The parent of each process that has ended, until it has been waited for.
    zombies: BTreeMap<u32, u32>,
    /// The process whose program was read last.
    last_named_pid: u32,
    /// When the first PID since the last look at the totals turned out to name no process.
    missed_at: Option<Instant>,
    quick_until: Instant,
}

struct WatchedProcess {
    pidfd: OwnedFd,
    init_pid: u32,
    parent_pid: u32,
    /// Unset for init and its first child, whose exit is that of the node.
    is_reported: bool,
    program: Option<String>,
    /// The page faults of the children that it has waited for. Each child adds some.
    n_child_faults: u64,
}

impl Default for ProcessExitWatch {
    fn default() -> ProcessExitWatch {
        ProcessExitWatch {
            load_file: File::open("/proc/loadavg").ok(),
            last_pid: 0,
            unborn: Vec::new(),
            processes: BTreeMap::new(),
            zombies: BTreeMap::new(),
            last_named_pid: 0,
            missed_at: None,
            quick_until: Instant::now(),
        }
    }
}

impl ProcessExitWatch {
    /// Begins to watch the descendants of `init_pid`.
    pub fn add_node(&mut self, init_pid: u32) {
        if self.processes.is_empty() {
            self.last_pid = self.read_last_pid();
        }
        let mut first_child = None;
        for pid in with_descendants(&[init_pid]) {
            let Some(mut process) = WatchedProcess::open(pid) else { continue };
            process.init_pid = init_pid;
            if process.parent_pid == init_pid {
                first_child.get_or_insert(pid);
            }
            process.is_reported = pid != init_pid && Some(pid) != first_child;
            self.processes.insert(pid, process);
        }
    }

    /// Stops watching the descendants of `init_pid`.
    pub fn remove_node(&mut self, init_pid: u32) {
        self.processes.retain(|_, it| it.init_pid != init_pid);
    }

    /// Returns how long to wait before the next poll.
    #[must_use]
    pub fn interval(&self) -> Duration {
        if Instant::now() < self.quick_until { QUICK_POLL_INTERVAL } else { POLL_INTERVAL }
    }

    /// Returns the processes that have ended since the last call.
    pub fn poll(&mut self) -> Vec<ProcessExit> {
        self.adopt_new_processes();
        let mut exits = self.take_ended_processes();
        self.forget_reaped_zombies();
        self.read_some_programs();
        if self.missed_at.take_if(|it| it.elapsed() >= TOTALS_INTERVAL).is_some() {
            exits.extend(self.find_missed_exits());
        }
        exits
    }

    /// Returns the PID that was given out last in this process's namespace.
    fn read_last_pid(&self) -> u32 {
        let mut text = [0; 128];
        let length = self.load_file.as_ref().and_then(|it| it.read_at(&mut text, 0).ok());
        let text = str::from_utf8(&text[..length.unwrap_or(0)]).unwrap_or_default();
        text.trim_ascii_end().rsplit(' ').next().and_then(|it| it.parse().ok()).unwrap_or(0)
    }

    fn adopt_new_processes(&mut self) {
        for pid in std::mem::take(&mut self.unborn) {
            if !self.adopt(pid) {
                self.missed_at.get_or_insert_with(Instant::now);
            }
        }
        let last_pid = self.read_last_pid();
        let previous_pid = std::mem::replace(&mut self.last_pid, last_pid);
        let new_pids = if last_pid < previous_pid || last_pid - previous_pid > NEW_PIDS_MAX {
            with_descendants(&Vec::from_iter(self.processes.keys().copied()))
        } else {
            BTreeSet::from_iter(previous_pid + 1..=last_pid)
        };
        for pid in new_pids {
            if !self.adopt(pid) {
                self.unborn.push(pid);
            }
        }
    }

    /// Watches `pid` if its parent is watched. Returns false if it names no process.
    fn adopt(&mut self, pid: u32) -> bool {
        if self.processes.contains_key(&pid) || self.zombies.contains_key(&pid) {
            return true;
        }
        let Some(mut process) = WatchedProcess::open(pid) else { return false };
        let Some(parent) = self.processes.get(&process.parent_pid) else { return true };
        if self.processes.len() >= PROCESSES_MAX {
            return false;
        }
        process.init_pid = parent.init_pid;
        self.processes.insert(pid, process);
        true
    }

    fn take_ended_processes(&mut self) -> Vec<ProcessExit> {
        let pidfds = self.processes.values().map(|it| PollFd::new(&it.pidfd, PollFlags::IN));
        let mut pidfds = Vec::from_iter(pidfds);
        if !matches!(poll(&mut pidfds, Some(&Timespec::default())), Ok(1..)) {
            return Vec::new();
        }
        let states = self.processes.keys().zip(&pidfds);
        let ended = Vec::from_iter(states.filter(|it| !it.1.revents().is_empty()).map(|it| *it.0));
        let mut exits = Vec::new();
        for pid in ended {
            let Some(process) = self.processes.remove(&pid) else { continue };
            self.zombies.insert(pid, process.parent_pid);
            let status = process.read_exit_status(pid);
            if process.is_reported && !status.is_some_and(|it| it.success()) {
                exits.push(ProcessExit {
                    init_pid: process.init_pid,
                    status,
                    program: process.program,
                });
            }
        }
        exits
    }

    /// Keeps the children that were seen out of the parents' totals.
    fn forget_reaped_zombies(&mut self) {
        for (pid, parent_pid) in std::mem::take(&mut self.zombies) {
            let Some(parent) = self.processes.get_mut(&parent_pid) else { continue };
            if to_pid(pid).is_some_and(|it| test_kill_process(it).is_ok()) {
                self.zombies.insert(pid, parent_pid);
            } else if let Some(stat) = read_stat(parent_pid) {
                parent.n_child_faults = stat.cminflt;
            }
        }
        // A parent that never waits must not slow every poll down.
        while self.zombies.len() > PROCESSES_MAX {
            self.zombies.pop_first();
        }
    }

    fn read_some_programs(&mut self) {
        let later = self.processes.range_mut(self.last_named_pid + 1..);
        self.last_named_pid = 0;
        for (pid, process) in later.filter(|it| it.1.is_reported).take(PROGRAMS_PER_POLL) {
            if let Some(program) = program_name(*pid) {
                process.program = Some(program);
            }
            self.last_named_pid = *pid;
        }
    }

    /// Returns an exit for each node in which a process may have come and gone between two polls.
    fn find_missed_exits(&mut self) -> Vec<ProcessExit> {
        let mut init_pids = BTreeSet::new();
        for (pid, process) in &mut self.processes {
            let Some(stat) = read_stat(*pid) else { continue };
            let has_waited =
                std::mem::replace(&mut process.n_child_faults, stat.cminflt) != stat.cminflt;
            if has_waited {
                self.quick_until = Instant::now() + QUICK_TIME;
            }
            // A parent that ignores this signal keeps no totals.
            let ignores_children = stat.sigignore & (1 << (libc::SIGCHLD - 1)) != 0;
            if has_waited || ignores_children {
                init_pids.insert(process.init_pid);
            }
        }
        let to_exit = |init_pid| ProcessExit { init_pid, status: None, program: None };
        init_pids.into_iter().map(to_exit).collect()
    }
}

impl WatchedProcess {
    /// Returns `None` if `pid` names a thread or nothing, or the kernel has no pidfds.
    fn open(pid: u32) -> Option<WatchedProcess> {
        let pidfd = pidfd_open(to_pid(pid)?, PidfdFlags::empty()).ok()?;
        let stat = read_stat(pid)?;
        Some(WatchedProcess {
            pidfd,
            init_pid: 0,
            parent_pid: stat.ppid.cast_unsigned(),
            is_reported: true,
            program: program_name(pid),
            n_child_faults: stat.cminflt,
        })
    }

    /// In this order, one source has the status whenever the parent waits.
    fn read_exit_status(&self, pid: u32) -> Option<ExitStatus> {
        let of_zombie = read_stat(pid).filter(|it| it.state == 'Z').and_then(|it| it.exit_code);
        read_status_of_reaped(&self.pidfd).or(of_zombie).map(ExitStatus::from_raw)
    }
}

#[allow(unsafe_code, reason = "neither nix nor rustix wraps PIDFD_GET_INFO")]
fn read_status_of_reaped(pidfd: &OwnedFd) -> Option<i32> {
    let wanted = u64::from(libc::PIDFD_INFO_EXIT);
    // SAFETY: the structure consists of integers, for which zero is valid.
    let mut info: libc::pidfd_info = unsafe { std::mem::zeroed() };
    info.mask = wanted;
    // SAFETY: the request has the size of `info` in it, and the kernel writes no more than that.
    let result = unsafe { libc::ioctl(pidfd.as_raw_fd(), libc::PIDFD_GET_INFO, &raw mut info) };
    if result == 0 && info.mask & wanted != 0 { Some(info.exit_code) } else { None }
}

fn to_pid(pid: u32) -> Option<Pid> {
    Pid::from_raw(i32::try_from(pid).ok()?)
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn sees_the_signal_of_a_grandchild_but_not_of_the_first_child() {
        // The last process never waits, so that any kernel shows the status.
        let script = r#"ulimit -c 0; exec 3<&0
            sh -c 'read a; (read b <&3) & (read c <&3; exec sh -c "kill -SEGV \$\$") & echo; exec sleep 60' <&3 &
            echo $!; wait"#;
        let mut init = Command::new("sh");
        init.args(["-c", script]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut init = init.spawn().unwrap();
        let mut output = BufReader::new(init.stdout.take().unwrap()).lines();
        let first_child = output.next().unwrap().unwrap().parse().unwrap();
        let mut watch = ProcessExitWatch::default();
        watch.add_node(init.id());
        let mut input = init.stdin.take().unwrap();
        writeln!(input).unwrap();
        output.next().unwrap().unwrap();
        drop(input);
        let deadline = Instant::now() + Duration::from_secs(30);
        let mut signals = Vec::new();
        while signals.is_empty() && Instant::now() < deadline {
            signals.extend(watch.poll().iter().filter_map(|it| it.status?.signal()));
            std::thread::sleep(watch.interval());
        }
        rustix::process::kill_process(to_pid(first_child).unwrap(), rustix::process::Signal::KILL)
            .unwrap();
        init.wait().unwrap();
        signals.extend(watch.poll().iter().filter_map(|it| it.status?.signal()));
        assert_eq!(signals, [libc::SIGSEGV]);
    }
}
