//! Reads the kernel's process table from `/proc` (`man 5 proc`).

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use crate::{Error, Result};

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
#[doc(hidden)]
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
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    status.lines().any(shows_pending_sigstop)
}

/// Returns whether a process catches `signal`, or blocks it in order to read it later.
pub(crate) fn handles_signal(pid: u32, signal: i32) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let has =
        |field: &str, signal: i32| status.lines().any(|line| has_signal(line, &[field], signal));
    // A shell blocks all signals for the moment in which it starts a child.
    let is_spawning = has("SigBlk:", libc::SIGSEGV) && !status.contains("State:\tS");
    // A shell also catches SIGINT while it waits for a child, which a terminal would interrupt too.
    let is_shell = matches!(program_name(pid).as_deref(), Some("sh" | "dash" | "bash" | "busybox"));
    if is_shell && signal == libc::SIGINT {
        return false;
    }
    has("SigCgt:", signal) || (has("SigBlk:", signal) && !is_spawning)
}

fn program_name(pid: u32) -> Option<String> {
    let path = fs::read_link(format!("/proc/{pid}/exe")).ok()?;
    Some(path.file_name()?.to_str()?.to_owned())
}

pub(crate) fn ignores_signal(pid: u32, signal: i32) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    status.lines().any(|line| has_signal(line, &["SigIgn:"], signal))
}

/// Returns whether a status line such as `ShdPnd: 0000000000040000` includes SIGSTOP. `ShdPnd`
/// covers the process and `SigPnd` its main thread; bit n-1 stands for signal n.
fn shows_pending_sigstop(status_line: &str) -> bool {
    has_signal(status_line, &["ShdPnd:", "SigPnd:"], libc::SIGSTOP)
}

fn has_signal(status_line: &str, fields: &[&str], signal: i32) -> bool {
    let mask = fields.iter().find_map(|field| status_line.strip_prefix(field));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .is_some_and(|mask| mask & (1 << (signal - 1)) != 0)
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
        if let Some(stat) =
            fs::read_to_string(format!("/proc/{pid}/stat")).ok().as_deref().and_then(parse_stat)
        {
            parents.insert(pid, stat.parent);
        }
    }
    Ok(parents)
}

/// The state and parent fields of `/proc/PID/stat`.
struct ProcStat {
    state: char,
    parent: u32,
}

/// Parses a line such as `123 (any) name)) S 1 …`. The name may contain any character, so it ends
/// at the last parenthesis.
fn parse_stat(line: &str) -> Option<ProcStat> {
    let mut fields = line.rsplit_once(')')?.1.split_whitespace();
    Some(ProcStat { state: fields.next()?.chars().next()?, parent: fields.next()?.parse().ok()? })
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

pub(crate) fn live_threads(pid: u32) -> Vec<ThreadEntry> {
    let tasks = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let threads = tasks.filter_map(|task| {
        let tid = task.file_name().to_str()?.parse().ok()?;
        let line = fs::read_to_string(task.path().join("stat")).ok()?;
        Some(ThreadEntry { tid, state: parse_stat(&line)?.state })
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
        let stat = parse_stat("42 (evil) T 1 (x)) R 7 42 42 0").unwrap();
        assert_eq!((stat.state, stat.parent), ('R', 7));
        for garbage in ["", "42", "42 (x)", "42 (x) S", "42 (x) S one"] {
            assert!(parse_stat(garbage).is_none(), "{garbage:?}");
        }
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

    #[test]
    fn sees_a_pending_stop_among_other_signals() {
        assert!(
            shows_pending_sigstop("ShdPnd:\t0000000000040000")
                && shows_pending_sigstop("SigPnd:\t0000000000044100")
        );
        for line in [
            "ShdPnd:\t0000000000020000",
            "SigBlk:\t0000000000040000",
            "ShdPnd:\tx",
            "Name:\tShdPnd",
        ] {
            assert!(!shows_pending_sigstop(line), "{line}");
        }
    }
}
