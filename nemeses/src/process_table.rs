//! Reads the kernel's process table from `/proc` (`man 5 proc`).

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::time::Duration;

use procfs::FromRead as _;
use procfs::process::{Process, Stat, Status, Task};

use crate::{Error, Result};

/// How often a running process is inspected before it counts as not handling a signal.
const INSPECTIONS_MAX: u32 = 50;
const INSPECTION_INTERVAL: Duration = Duration::from_millis(1);

/// Returns the PIDs, in the caller's namespace, of all live processes in the PID namespace of
/// `init_pid`, except init itself.
///
/// These are init's descendants, which include adopted orphans and nested namespaces, and processes
/// that joined the namespace from outside.
///
/// # Errors
/// If `/proc` cannot be read. If init has exited, the list is empty.
pub fn namespace_pids(init_pid: u32) -> Result<Vec<u32>> {
    Ok(namespace_processes(init_pid)?.into_iter().map(|process| process.pid).collect())
}

/// Returns the `roots` and all their descendants.
#[must_use]
pub fn with_descendants(roots: &[u32]) -> BTreeSet<u32> {
    add_descendants(roots.iter().copied().collect(), &read_parents(|_| true).unwrap_or_default())
}

fn add_descendants(mut all: BTreeSet<u32>, parents: &BTreeMap<u32, u32>) -> BTreeSet<u32> {
    loop {
        let is_new = |(pid, parent): &(&u32, &u32)| all.contains(parent) && !all.contains(pid);
        let found: Vec<u32> = parents.iter().filter(is_new).map(|(pid, _)| *pid).collect();
        if found.is_empty() {
            return all;
        }
        all.extend(found);
    }
}

/// A live process of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ProcessEntry {
    pub(crate) pid: u32,
    pub(crate) parent: u32,
    /// State letters of the live threads; never empty. A process stays alive in its other threads
    /// after its main thread has become a zombie.
    pub(crate) states: Vec<char>,
}

/// Returns the processes that [`namespace_pids`] lists, ordered by PID.
pub(crate) fn namespace_processes(init_pid: u32) -> Result<Vec<ProcessEntry>> {
    let (namespace, own) = (read_pid_namespace(init_pid), read_pid_namespace(std::process::id()));
    let mut inside = BTreeSet::from([init_pid]);
    // A signal waits for this scan. Most processes are clients, which share the caller's namespace
    // and so cannot descend from a node.
    let parents = read_parents(|pid| match read_pid_namespace(pid) {
        // Without a namespace of its own, a node consists of the descendants of its init.
        _ if namespace == own => true,
        None => true,
        other if other == namespace => {
            inside.insert(pid);
            true
        }
        other => other != own,
    })?;
    let mut inside = add_descendants(inside, &parents);
    inside.retain(|pid| *pid != init_pid && parents.contains_key(pid));
    let live = inside.into_iter().map(|pid| ProcessEntry {
        pid,
        parent: parents[&pid],
        states: live_thread_states(pid),
    });
    Ok(live.filter(|process| !process.states.is_empty()).collect())
}

/// Returns whether SIGSTOP is pending for the process.
pub(crate) fn has_stop_pending(pid: u32) -> bool {
    read_status(pid).is_some_and(|it| has_signal(it.shdpnd | it.sigpnd, libc::SIGSTOP))
}

/// Returns whether a process catches `signal`, waits for it, or blocks it in order to read it
/// later.
pub(crate) fn handles_signal(pid: u32, signal: i32) -> bool {
    // A shell also catches SIGINT while it waits for a child, which a terminal would interrupt too.
    let is_shell = matches!(program_name(pid).as_deref(), Some("sh" | "dash" | "bash" | "busybox"));
    if is_shell && signal == libc::SIGINT {
        return false;
    }
    for _ in 0..INSPECTIONS_MAX {
        let was_running = live_thread_states(pid).contains(&'R');
        if catches_or_blocks(pid, signal) || reads_with_signalfd(pid, signal) {
            return true;
        }
        if live_threads(pid).iter().any(|thread| is_waiting_for(thread.tid, signal)) {
            return true;
        }
        // A thread that is entering or leaving its wait shows neither the mask nor the system call.
        if !was_running && !live_thread_states(pid).contains(&'R') {
            return catches_or_blocks(pid, signal);
        }
        std::thread::sleep(INSPECTION_INTERVAL);
    }
    false
}

fn catches_or_blocks(pid: u32, signal: i32) -> bool {
    let Some(status) = read_status(pid) else { return false };
    // A shell blocks all signals for the moment in which it starts a child.
    let is_spawning = has_signal(status.sigblk, libc::SIGSEGV) && !status.state.starts_with('S');
    has_signal(status.sigcgt, signal) || (has_signal(status.sigblk, signal) && !is_spawning)
}

fn reads_with_signalfd(pid: u32, signal: i32) -> bool {
    let descriptors = fs::read_dir(format!("/proc/{pid}/fdinfo")).into_iter().flatten().flatten();
    let mut masks = descriptors.filter_map(|descriptor| {
        let info = fs::read_to_string(descriptor.path()).ok()?;
        let mask = info.lines().find_map(|line| line.strip_prefix("sigmask:"))?;
        u64::from_str_radix(mask.trim(), 16).ok()
    });
    masks.any(|mask| has_signal(mask, signal))
}

/// Returns whether a thread waits for `signal` in sigwait(3), sigwaitinfo(2) or sigtimedwait(2).
/// Linux unblocks the awaited signals meanwhile, so the thread's status does not show them.
fn is_waiting_for(tid: u32, signal: i32) -> bool {
    if let Some(awaited) = read_awaited_signals(tid) {
        return has_signal(awaited, signal);
    }
    // Unlike the system call and its arguments, this needs no permission to trace the thread.
    let kernel_function = fs::read_to_string(format!("/proc/{tid}/wchan")).unwrap_or_default();
    kernel_function.contains("sigtimedwait")
}

/// Returns the first argument of the call to `rt_sigtimedwait` in which a thread sleeps.
fn read_awaited_signals(tid: u32) -> Option<u64> {
    let call = fs::read_to_string(format!("/proc/{tid}/syscall")).ok()?;
    let mut words = call.split_whitespace();
    if words.next()?.parse() != Ok(libc::SYS_rt_sigtimedwait) {
        return None;
    }
    let address = u64::from_str_radix(words.next()?.strip_prefix("0x")?, 16).ok()?;
    let mut set = [0; 8];
    fs::File::open(format!("/proc/{tid}/mem")).ok()?.read_exact_at(&mut set, address).ok()?;
    Some(u64::from_ne_bytes(set))
}

pub(crate) fn program_name(pid: u32) -> Option<String> {
    let path = fs::read_link(format!("/proc/{pid}/exe")).ok()?;
    Some(path.file_name()?.to_str()?.to_owned())
}

/// Returns whether a process ignores `signal`.
pub(crate) fn ignores_signal(pid: u32, signal: i32) -> bool {
    read_status(pid).is_some_and(|status| has_signal(status.sigign, signal))
}

/// Returns the status of a process or thread, unless it has exited.
pub(crate) fn read_status(pid: u32) -> Option<Status> {
    Status::from_file(format!("/proc/{pid}/status")).ok()
}

/// Returns the state, parent and times of a process, unless it has exited.
pub(crate) fn read_stat(pid: u32) -> Option<Stat> {
    Stat::from_file(format!("/proc/{pid}/stat")).ok()
}

fn has_signal(mask: u64, signal: i32) -> bool {
    mask & (1 << (signal - 1)) != 0
}

/// Returns the parent PID of every process that `is_wanted` accepts.
fn read_parents(mut is_wanted: impl FnMut(u32) -> bool) -> Result<BTreeMap<u32, u32>> {
    let fail = || "list the processes in /proc";
    let mut parents = BTreeMap::new();
    for entry in fs::read_dir("/proc").map_err(Error::wrap_os_error(fail()))? {
        let name = entry.map_err(Error::wrap_os_error(fail()))?.file_name();
        let Some(pid) = name.to_str().and_then(|name| name.parse().ok()) else {
            continue;
        };
        if !is_wanted(pid) {
            continue;
        }
        // Skip a process that has exited since the directory was listed.
        if let Some(stat) = read_stat(pid) {
            parents.insert(pid, stat.ppid.cast_unsigned());
        }
    }
    Ok(parents)
}

/// Returns the PID namespace of a process, or `None` if the process has exited or is inaccessible.
/// Callers then have to rely on its parent PIDs.
fn read_pid_namespace(pid: u32) -> Option<PathBuf> {
    fs::read_link(format!("/proc/{pid}/ns/pid")).ok()
}

/// A live thread of a process.
pub(crate) struct ThreadEntry {
    pub(crate) tid: u32,
    pub(crate) state: char,
}

/// Returns the threads of a process, or none if it has exited.
pub(crate) fn threads_of(pid: u32) -> impl Iterator<Item = Task> {
    Process::new(pid.cast_signed()).and_then(|it| it.tasks()).into_iter().flatten().flatten()
}

pub(crate) fn live_threads(pid: u32) -> Vec<ThreadEntry> {
    let threads = threads_of(pid).filter_map(|task| {
        Some(ThreadEntry { tid: task.tid.cast_unsigned(), state: task.stat().ok()?.state })
    });
    threads.filter(|thread| !matches!(thread.state, 'Z' | 'X' | 'x')).collect()
}

pub(crate) fn live_thread_states(pid: u32) -> Vec<char> {
    live_threads(pid).iter().map(|thread| thread.state).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_a_process_whose_name_is_hostile() {
        let reader = std::thread::Builder::new().name("evil) T 1 (x)".into());
        let read_own = || read_stat(rustix::thread::gettid().as_raw_pid().cast_unsigned());
        let stat = reader.spawn(read_own).unwrap().join().unwrap().unwrap();
        assert_eq!(stat.comm, "evil) T 1 (x)");
        assert_eq!(
            (stat.state, stat.ppid.cast_unsigned()),
            ('R', std::os::unix::process::parent_id())
        );
    }

    #[test]
    fn sees_a_pending_stop_among_other_signals() {
        assert!(has_signal(0x4_0000, libc::SIGSTOP) && has_signal(0x4_4100, libc::SIGSTOP));
        assert!(!has_signal(0x2_0000, libc::SIGSTOP));
        assert!(!has_stop_pending(std::process::id()));
    }

    #[test]
    fn this_process_is_alive() {
        assert!(read_parents(|_| true).unwrap().contains_key(&std::process::id()));
        assert!(!live_thread_states(std::process::id()).is_empty());
        assert!(live_thread_states(0).is_empty(), "there is no such process");
    }

    #[test]
    fn what_a_process_started_descends_from_it() {
        let mut child = std::process::Command::new("/bin/sh")
            .args(["-c", "sleep 60 & echo $!; wait"])
            .stdout(std::process::Stdio::piped())
            .spawn()
            .unwrap();
        let mut line = String::new();
        let stdout = child.stdout.take().unwrap();
        std::io::BufRead::read_line(&mut std::io::BufReader::new(stdout), &mut line).unwrap();
        let sleeper: u32 = line.trim().parse().unwrap();
        let found = with_descendants(&[child.id()]);
        crate::process::signal(sleeper, crate::process::Signal::Kill).unwrap();
        child.wait().unwrap();
        assert_eq!(found, BTreeSet::from([child.id(), sleeper]));
        assert!(with_descendants(&[]).is_empty());
    }
}
