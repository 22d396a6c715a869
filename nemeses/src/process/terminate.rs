//! Stops a node as an operator would, with a signal such as SIGTERM.
//!
//! A wrapper such as a shell would die of the signal at once. A process that has children and does not
//! handle the signal therefore gets it only after they have exited. A handler is trusted to stop its
//! children, and those that it leaves behind get the signal next. A filter such as `tee` must outlive
//! the process whose output it reads.

use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::Result;
use crate::pidfd::Pidfd;
use crate::process_table::{
    ProcessEntry, handles_signal, ignores_signal, namespace_processes, with_descendants,
};

/// How long the children of a handler may outlive it before they get the signal. The handler may have
/// passed it on, and many servers abort their shutdown at a second one.
const ORPHAN_PATIENCE: Duration = Duration::from_secs(1);

/// Like [`stop_with_signal`], with SIGTERM.
///
/// # Errors
/// If the kernel forbids the signal, or `/proc` cannot be read.
pub fn terminate(init_pid: u32, timeout: Duration) -> Result<()> {
    stop_with_signal(init_pid, Signal::TERM, timeout).map(drop)
}

/// Sends `signal` to the processes of the node with `init_pid`, and returns whether all of them have
/// exited within `timeout`.
///
/// # Errors
/// If the kernel forbids the signal, or `/proc` cannot be read.
pub fn stop_with_signal(init_pid: u32, signal: Signal, timeout: Duration) -> Result<bool> {
    let mut deadline = Instant::now() + timeout;
    let mut patience = ORPHAN_PATIENCE;
    loop {
        let all = namespace_processes(init_pid)?;
        let (filters, others): (Vec<_>, Vec<_>) =
            all.iter().cloned().partition(|it| reads_output_of_another(it.pid, &all));
        let mut pids = recipients(init_pid, &others, signal);
        if pids.is_empty() {
            pids = recipients(init_pid, &all, signal);
        }
        if pids.is_empty() || Instant::now() >= deadline {
            return Ok(pids.is_empty());
        }
        let mut signaled = Vec::new();
        let mut below = Vec::new();
        let mut affected = with_descendants(&pids);
        affected.extend(filters.iter().map(|it| it.pid));
        for pid in affected {
            let Some(process) = Pidfd::open(pid)? else { continue };
            if pids.contains(&pid) {
                // The background jobs of a script ignore SIGINT and SIGQUIT.
                process.signal(if ignores_signal(pid, signal.as_raw()) {
                    Signal::TERM
                } else {
                    signal
                })?;
                signaled.push(process);
            } else {
                below.push(process);
            }
        }
        if !have_all_exited(&signaled, deadline)? {
            return Ok(false);
        }
        if !have_all_exited(&below, Instant::now() + patience)? {
            deadline += std::mem::take(&mut patience);
        }
    }
}

fn reads_output_of_another(pid: u32, all: &[ProcessEntry]) -> bool {
    let pipe = |pid: u32, descriptor: u8| {
        let file = std::fs::metadata(format!("/proc/{pid}/fd/{descriptor}")).ok()?;
        file.file_type().is_fifo().then(|| (file.dev(), file.ino()))
    };
    let input = pipe(pid, 0);
    input.is_some()
        && all.iter().any(|other| {
            other.pid != pid && [pipe(other.pid, 1), pipe(other.pid, 2)].contains(&input)
        })
}

fn have_all_exited(processes: &[Pidfd], deadline: Instant) -> Result<bool> {
    for process in processes {
        if !process.wait_until_dead(deadline.saturating_duration_since(Instant::now()))? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns the topmost descendants of `parent` that handle `signal` or have no children.
fn recipients(parent: u32, all: &[ProcessEntry], signal: Signal) -> Vec<u32> {
    let mut found = Vec::new();
    for child in all.iter().filter(|process| process.parent == parent) {
        let below = recipients(child.pid, all, signal);
        if below.is_empty() || handles_signal(child.pid, signal.as_raw()) {
            found.push(child.pid);
        } else {
            found.extend(below);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::process::{Command, Stdio};

    use super::*;

    /// Runs `server` behind a shell, and checks that `signal` reaches it.
    fn stop_behind_shell(name: &str, signal: Signal) {
        let server =
            &format!("trap 'echo stopping; exit' {name}; echo ready; while :; do sleep 0.01; done");
        let mut init = Command::new("sh")
            .args(["-c", r#"sh -c 'sh -c "$0" | cat; exec sleep 600' "$0"; echo ended"#, server])
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(init.stdout.take().unwrap()).lines().map(|it| it.unwrap());
        assert_eq!(lines.next().unwrap(), "ready");
        assert!(stop_with_signal(init.id(), signal, Duration::from_secs(600)).unwrap());
        assert_eq!(lines.collect::<Vec<_>>(), ["stopping", "ended"]);
        init.wait().unwrap();
    }

    #[test]
    fn a_server_behind_a_shell_gets_the_signal_and_finishes_before_the_shell_ends() {
        stop_behind_shell("TERM", Signal::TERM);
        stop_behind_shell("USR1", Signal::USR1);
    }

    /// A master that prints how its worker ended. `WAIT` is its wait for a signal.
    const MASTER: &str = r#"
import ctypes, os, signal, threading
from signal import SIGCHLD, SIGTERM
worker = os.fork()
if worker == 0:
    signal.pause()
def block(*signals): signal.pthread_sigmask(signal.SIG_BLOCK, signals)
def finish():
    os.kill(worker, signal.SIGUSR1)
    print(signal.Signals(os.wait()[1]).name, flush=True)
    os._exit(0)
def ready(): print("ready", flush=True)
WAIT
finish()
"#;

    /// Stops [`MASTER`], and returns the signal of which its worker died.
    fn signal_of_worker(wait: &str) -> std::io::Result<String> {
        let mut init = Command::new("sh")
            .args(["-c", r#"python3 -c "$0"; :"#, &MASTER.replace("WAIT", wait)])
            .stdout(Stdio::piped())
            .spawn()?;
        let mut lines = BufReader::new(init.stdout.take().expect("it is piped")).lines();
        assert_eq!(lines.next().transpose()?.as_deref(), Some("ready"));
        let stopped = stop_with_signal(init.id(), Signal::TERM, Duration::from_secs(600));
        assert!(stopped.is_ok_and(|has_exited| has_exited));
        init.wait()?;
        lines.collect()
    }

    #[test]
    fn a_master_that_waits_for_the_signal_gets_it_before_its_worker() {
        let all = "block(*signal.valid_signals())";
        let signalfd = "ctypes.CDLL(None).signalfd(-1, (ctypes.c_uint64 * 16)(1 << 14), 0)";
        for wait in [
            "block(SIGTERM); ready(); signal.sigwait([SIGTERM])".to_owned(),
            "block(SIGTERM); ready(); signal.sigwaitinfo([SIGTERM, SIGCHLD])".to_owned(),
            format!("{all}; ready()\nwhile not signal.sigtimedwait([SIGTERM], 0.001): pass"),
            format!(
                "{all}; threading.Thread(target=lambda: (ready(), signal.sigwait([SIGTERM]), \
                 finish())).start()\nwhile True: pass"
            ),
            format!("{all}; fd = {signalfd}; ready(); os.read(fd, 128)"),
        ] {
            assert_eq!(signal_of_worker(&wait).unwrap(), "SIGUSR1", "{wait}");
        }
    }

    #[test]
    fn a_wrapper_that_waits_only_for_its_children_does_not_get_the_signal_first() {
        let wait = "block(SIGCHLD); ready(); signal.sigwait([SIGCHLD]); finish()";
        assert_eq!(signal_of_worker(wait).unwrap(), "SIGTERM");
    }
}
