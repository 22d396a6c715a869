//! Stops a node as an operator would, with SIGTERM.
//!
//! A wrapper such as a shell would die of the signal at once, and take the server with it. A process
//! that has children and does not handle the signal therefore gets it only after they have exited.

use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::Result;
use crate::pidfd::Pidfd;
use crate::process_table::{ProcessEntry, handles_sigterm, namespace_processes};

/// Sends SIGTERM to the processes of the node with `init_pid`, until none is left or `timeout` has
/// passed.
///
/// # Errors
/// If the kernel forbids the signal, or `/proc` cannot be read.
pub fn terminate(init_pid: u32, timeout: Duration) -> Result<()> {
    let deadline = Instant::now() + timeout;
    while Instant::now() < deadline {
        let mut signaled = Vec::new();
        for pid in recipients(init_pid, &namespace_processes(init_pid)?) {
            signaled.extend(Pidfd::open(pid)?);
        }
        if signaled.is_empty() {
            break;
        }
        signaled.iter().try_for_each(|process| process.signal(Signal::TERM).map(drop))?;
        for process in signaled {
            process.wait_until_dead(deadline.saturating_duration_since(Instant::now()))?;
        }
    }
    Ok(())
}

/// Returns the topmost descendants of `parent` that handle the signal or have no children.
fn recipients(parent: u32, all: &[ProcessEntry]) -> Vec<u32> {
    let of_child = |child: &ProcessEntry| match recipients(child.pid, all) {
        below if below.is_empty() || handles_sigterm(child.pid) => vec![child.pid],
        below => below,
    };
    all.iter().filter(|process| process.parent == parent).flat_map(of_child).collect()
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_server_behind_a_shell_gets_the_signal_and_finishes_before_the_shell_ends() {
        let server = "trap 'echo stopping; exit' TERM; echo ready; while :; do sleep 0.01; done";
        let mut init = Command::new("sh")
            .args(["-c", r#"sh -c 'sh -c "$0"; exec sleep 600' "$0"; echo ended"#, server])
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(init.stdout.take().unwrap()).lines().map(|it| it.unwrap());
        assert_eq!(lines.next().unwrap(), "ready");
        terminate(init.id(), Duration::from_secs(600)).unwrap();
        assert_eq!(lines.collect::<Vec<_>>(), ["stopping", "ended"]);
        init.wait().unwrap();
    }
}
