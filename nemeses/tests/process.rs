//! Tests of kill and pause against the real kernel, on PID namespaces that contain children,
//! grandchildren, a nested namespace or a process that forks endlessly.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "helpers of tests stand outside the tests"
)]

mod support;

use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use nix::sched::{CloneFlags, unshare};
use squall_nemeses::process::{self, Signal, is_paused, kill, namespace_pids, pause, resume};
use support::program::find_program;
use support::requirements::report_missing;
use support::run_isolated;

/// Timeout that is generous enough for a loaded host.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A stand-in for a node: a shell that runs as PID 1 of its own PID namespace.
struct ShellNode {
    init: Child,
}

impl ShellNode {
    fn start(script: &str) -> ShellNode {
        let start = || {
            // `CLONE_NEWPID` affects all later children of the calling thread, so use a separate
            // thread.
            unshare(CloneFlags::CLONE_NEWPID).unwrap();
            Command::new("/bin/sh").args(["-c", script]).stdin(Stdio::null()).spawn().unwrap()
        };
        let init = std::thread::scope(|scope| scope.spawn(start).join().unwrap());
        ShellNode { init }
    }

    fn pid(&self) -> u32 {
        self.init.id()
    }

    fn wait_for_processes(&self, n_processes: usize) {
        wait_until(|| namespace_pids(self.pid()).unwrap().len() >= n_processes);
    }
}

impl Drop for ShellNode {
    fn drop(&mut self) {
        // In most tests the shell has already been killed.
        let _ = self.init.kill();
        self.init.wait().unwrap();
    }
}

fn wait_until(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "the condition did not come true within {TIMEOUT:?}");
        std::thread::yield_now();
    }
}

const STAT_PPID: usize = 4;
/// The field `cminflt` of `/proc/PID/stat`, which grows with every child that the process reaps.
const STAT_CMINFLT: usize = 11;
const STAT_UTIME: usize = 14;

/// Returns field `number` of `/proc/PID/stat`, numbered as in `man 5 proc`.
fn stat_field(pid: u32, number: usize) -> Option<u64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit_once(')')?.1.split_whitespace().nth(number - 3)?.parse().ok()
}

const PROCESS_TREE_SCRIPT: &str =
    "sleep 1000 & sh -c 'sleep 1000 & (sleep 1000; :) & wait' & while :; do :; done";
const FORK_LOOP_SCRIPT: &str =
    "(while :; do /bin/true; done) & (while :; do /bin/true & wait; done) & wait";

#[test]
fn kill_ends_every_process_of_the_node_at_once() {
    run_isolated("kill_ends_every_process_of_the_node_at_once", || {
        let node = ShellNode::start(PROCESS_TREE_SCRIPT);
        node.wait_for_processes(4);
        let processes = namespace_pids(node.pid()).unwrap();
        let killed = kill(node.pid(), TIMEOUT).unwrap();
        assert!(killed.ok && killed.n_processes >= 4, "{killed:?}");
        assert_eq!(namespace_pids(node.pid()).unwrap(), Vec::<u32>::new());
        assert!(
            processes.iter().all(|pid| !process::signal(*pid, Signal::Kill).unwrap()),
            "one of {processes:?} still lives"
        );
        let again = kill(node.pid(), TIMEOUT).unwrap();
        assert!(again.ok && again.n_processes == 0, "{again:?}");
        println!("measured kill of {} processes: {} us", killed.n_processes, killed.duration_us);
    });
}

#[test]
fn a_paused_node_does_nothing_until_it_is_continued() {
    run_isolated("a_paused_node_does_nothing_until_it_is_continued", || {
        let node = ShellNode::start(&format!("({PROCESS_TREE_SCRIPT}) & wait"));
        node.wait_for_processes(5);
        assert!(!is_paused(node.pid()).unwrap());
        let paused = pause(node.pid(), TIMEOUT).unwrap();
        assert!(paused.ok && paused.unlike.is_empty() && paused.processes.len() >= 5, "{paused:?}");
        assert!(is_paused(node.pid()).unwrap());
        let spent = |processes: &[u32]| -> Vec<_> {
            processes.iter().map(|pid| stat_field(*pid, STAT_UTIME)).collect()
        };
        let before = spent(&paused.processes);
        // Wait long enough for a running process to be charged a 10 ms tick.
        let until_then = Instant::now() + Duration::from_millis(50);
        wait_until(|| Instant::now() > until_then);
        assert_eq!(spent(&paused.processes), before);
        let resumed = resume(node.pid(), TIMEOUT).unwrap();
        assert!(resumed.ok && resumed.processes == paused.processes, "{resumed:?}");
        wait_until(|| spent(&paused.processes) != before);
        println!(
            "measured pause of {} processes: {} us, continue: {} us",
            paused.processes.len(),
            paused.duration_us,
            resumed.duration_us
        );
    });
}

#[test]
fn a_pause_does_not_wait_for_a_node_that_has_exited() {
    run_isolated("a_pause_does_not_wait_for_a_node_that_has_exited", || {
        let node = ShellNode::start(PROCESS_TREE_SCRIPT);
        assert!(kill(node.pid(), TIMEOUT).unwrap().ok);
        let paused = pause(node.pid(), TIMEOUT).unwrap();
        assert_eq!((paused.ok, paused.processes, paused.rounds), (false, Vec::new(), 1));
    });
}

#[test]
fn an_endlessly_forking_node_is_paused_and_resumed_as_a_whole() {
    run_isolated("an_endlessly_forking_node_is_paused_and_resumed_as_a_whole", || {
        let node = ShellNode::start(FORK_LOOP_SCRIPT);
        let loops = || -> Vec<u32> {
            namespace_pids(node.pid())
                .unwrap()
                .into_iter()
                .filter(|pid| stat_field(*pid, STAT_PPID) == Some(node.pid().into()))
                .collect()
        };
        wait_until(|| loops().len() == 2);
        let loops = loops();
        for round in 0..50 {
            let paused = pause(node.pid(), TIMEOUT).unwrap();
            assert!(paused.ok, "{round}: {paused:?}");
            assert_eq!(
                namespace_pids(node.pid()).unwrap(),
                paused.processes,
                "nobody came or went since"
            );
            let reaped: Vec<_> = loops.iter().map(|pid| stat_field(*pid, STAT_CMINFLT)).collect();
            let resumed = resume(node.pid(), TIMEOUT).unwrap();
            assert!(resumed.ok, "{round}: {resumed:?}");
            for (pid, before) in loops.iter().zip(reaped) {
                wait_until(|| stat_field(*pid, STAT_CMINFLT) > before);
            }
        }
    });
}

/// The main thread waits in `vfork` for a child that cannot open a FIFO, and another thread sleeps.
/// SIGCHLD is ignored, because it would wake that thread when the child stops.
const BLOCKED_MAIN_THREAD_SCRIPT: &str = r#"python3 -c '
import os, signal, threading, time
signal.signal(signal.SIGCHLD, signal.SIG_IGN)
os.mkfifo("/run/fifo")
threading.Thread(target=time.sleep, args=[1000], daemon=True).start()
open_fifo = (os.POSIX_SPAWN_OPEN, 0, "/run/fifo", os.O_RDONLY, 0)
os.posix_spawn("/bin/true", ["true"], {}, file_actions=[open_fifo])
' & wait"#;

/// Returns whether the main thread of one of the node's processes is in uninterruptible sleep, while
/// the process has another thread and a child.
fn has_main_thread_in_vfork(node: &ShellNode) -> bool {
    let processes = namespace_pids(node.pid()).unwrap();
    let mut parents = processes.iter().filter_map(|pid| stat_field(*pid, STAT_PPID));
    parents.any(|parent| {
        let status = std::fs::read_to_string(format!("/proc/{parent}/status")).unwrap_or_default();
        status.contains("State:\tD") && status.contains("Threads:\t2\n")
    })
}

#[test]
#[ignore = "needs Python"]
fn a_pause_stops_the_other_threads_while_the_main_thread_cannot_take_a_signal() {
    let test = "a_pause_stops_the_other_threads_while_the_main_thread_cannot_take_a_signal";
    if let Err(why) = find_program("python3", "python3") {
        return report_missing(test, &why);
    }
    run_isolated(test, || {
        let node = ShellNode::start(BLOCKED_MAIN_THREAD_SCRIPT);
        wait_until(|| has_main_thread_in_vfork(&node));
        for round in 0..20 {
            let paused = pause(node.pid(), TIMEOUT).unwrap();
            assert!(paused.ok, "{round}: {paused:?}");
            let resumed = resume(node.pid(), TIMEOUT).unwrap();
            assert!(resumed.ok, "{round}: {resumed:?}");
        }
        // The node exits by itself only if no thread has kept a pending SIGSTOP.
        std::fs::write("/run/fifo", "").unwrap();
        wait_until(|| namespace_pids(node.pid()).unwrap().is_empty());
    });
}

#[test]
fn pause_and_kill_reach_a_nested_pid_namespace() {
    run_isolated("pause_and_kill_reach_a_nested_pid_namespace", || {
        let outer = ShellNode::start("unshare --pid --fork sh -c 'sleep 1000 & wait' & wait");
        outer.wait_for_processes(3);
        let paused = pause(outer.pid(), TIMEOUT).unwrap();
        assert!(paused.ok && paused.processes.len() == 3, "{paused:?}");
        assert!(kill(outer.pid(), TIMEOUT).unwrap().ok, "a paused node can be killed");
        assert!(paused.processes.iter().all(|pid| !process::signal(*pid, Signal::Kill).unwrap()));
    });
}

#[test]
fn a_node_without_processes_is_never_reported_as_paused() {
    run_isolated("a_node_without_processes_is_never_reported_as_paused", || {
        let node = ShellNode::start("exec sleep 1000");
        wait_until(|| {
            std::fs::read_to_string(format!("/proc/{}/comm", node.pid())).unwrap() == "sleep\n"
        });
        let paused = pause(node.pid(), Duration::from_millis(20)).unwrap();
        assert!(!paused.ok && paused.processes.is_empty(), "{paused:?}");
        assert!(!is_paused(node.pid()).unwrap());
        let ended = kill(node.pid(), TIMEOUT).unwrap();
        assert!(ended.ok);
        assert!(!pause(node.pid(), Duration::from_millis(20)).unwrap().ok, "nor is a dead one");
    });
}
