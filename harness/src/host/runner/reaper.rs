//! Ends the daemons of a command together with Squall, as a sandbox does by itself.
//!
//! ```text
//! Squall ─ proxy ─ reaper ─ command
//! ```
//!
//! The proxy shares a process group with the command, and exits with its exit code. The reaper has
//! a group of its own. As a child subreaper (prctl(2)), it inherits every daemon of the command.

use std::ffi::OsString;
use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use nix::sys::signal::{SigSet, Signal, kill};
use nix::sys::wait::{WaitStatus, wait};
use nix::unistd::{self, Pid};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::{PidfdFlags, getppid, pidfd_open};
use squall_nemeses::with_descendants;

use crate::host::supervise::spawn_unblocked;

/// Whether this program has subcommands such as `__reap`. A program that uses the library does not.
pub(crate) static HAS_SUBCOMMANDS: AtomicBool = AtomicBool::new(false);

/// Whether another process ends all descendants of this one when it exits.
pub(crate) static IS_UNDER_KEEPER: AtomicBool = AtomicBool::new(false);

/// The kernel kills all processes of a sandbox together with its process 1.
pub(super) fn do_descendants_end_with_squall() -> bool {
    std::process::id() == 1 || IS_UNDER_KEEPER.load(Ordering::Relaxed)
}

/// Sends SIGKILL to the current descendants of this process.
pub(crate) fn kill_descendants() {
    let own = std::process::id();
    for pid in with_descendants(&[own]).into_iter().filter(|pid| *pid != own) {
        let _ = kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL);
    }
}

/// Wraps `command`, whose environment was cleared, so that its daemons end with Squall.
pub(crate) fn with_reaper(command: Command) -> Command {
    if do_descendants_end_with_squall() || !HAS_SUBCOMMANDS.load(Ordering::Relaxed) {
        return command;
    }
    let mut proxy = Command::new("/proc/self/exe");
    proxy.args(["__reap", "--"]).arg(command.get_program()).args(command.get_args());
    proxy.env_clear().envs(command.get_envs().filter_map(|(name, it)| Some((name, it?))));
    proxy.current_dir(command.get_current_dir().unwrap_or(".".as_ref()));
    proxy
}

/// Runs `squall __reap`, and returns the exit code of the command `words`.
#[allow(unsafe_code, reason = "fork(2) has no safe wrapper")]
pub(crate) fn run_reaper(words: &[OsString]) -> Result<i32> {
    let squall = pidfd_open(getppid().context("Squall has exited")?, PidfdFlags::empty())?;
    let (mut code_reader, mut code_writer) = std::io::pipe()?;
    // Signals for the group are meant for the command.
    SigSet::all().thread_block()?;
    // SAFETY: this process has one thread.
    if unsafe { unistd::fork() }?.is_parent() {
        drop(code_writer);
        close_standard_streams()?;
        let mut code = [0];
        code_reader.read_exact(&mut code)?;
        return Ok(code[0].into());
    }
    let group = unistd::getpgrp().as_raw();
    unistd::setpgid(Pid::this(), Pid::this())?;
    nix::sys::prctl::set_child_subreaper(true)?;
    let command = spawn_unblocked(Command::new(&words[0]).args(&words[1..]).process_group(group))?;
    close_standard_streams()?;
    std::thread::spawn(move || {
        while poll(&mut [PollFd::new(&squall, PollFlags::IN)], None) != Ok(1) {}
        // Repeat until no child is left, because a process may fork before it is killed.
        loop {
            kill_descendants();
            std::thread::sleep(Duration::from_millis(100));
        }
    });
    while let Ok(status) = wait() {
        let _ = match status {
            _ if status.pid() != Some(Pid::from_raw(command.id().cast_signed())) => continue,
            WaitStatus::Signaled(_, signal, _) => code_writer.write(&[128 + signal as u8]),
            WaitStatus::Exited(_, code) => code_writer.write(&[code as u8]),
            _ => continue,
        };
    }
    Ok(0)
}

/// Leaves the pipes to the command, so that Squall notices when the command closes them.
fn close_standard_streams() -> Result<()> {
    let null = File::open("/dev/null")?;
    Ok(unistd::dup2_stdin(&null).and(unistd::dup2_stdout(&null)).and(unistd::dup2_stderr(&null))?)
}
