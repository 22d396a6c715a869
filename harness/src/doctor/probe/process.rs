//! Probes pid namespaces, time namespaces, pidfds and ptrace.

use std::fs;
use std::io::Read;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::mount::{MsFlags, mount};
use nix::sched::CloneFlags;
use nix::sys::signal::Signal;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, getpid, pause};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::PidfdFlags;
use squall_nemeses::clock::{self, Page, Skew};

use super::filesystem::{PLACE, mount_tmpfs};
use super::fork::{self, Helper};
use super::{Failure, MONOTONIC, ProbeOutcome, Step, WALL_CLOCK, enter};
use crate::codec;
use crate::sandbox::time;
use crate::supervise::spawn_unblocked;

/// A killed process exits within milliseconds, and the whole probe must finish in 3 s.
const GONE_WITHIN: Duration = Duration::from_secs(1);

/// Clock offset to test with, far larger than any real delay between two clock readings.
const SHIFT_S: i64 = 1000;

/// Allowed error in the measured clock offset; a probe runs for at most 20 s.
const READ_WITHIN_S: u64 = 100;

/// Name of the step, shared by several probes, that fails when a container masks parts of /proc.
pub(in crate::doctor) const MOUNT_PROC: &str = "cannot mount /proc";

pub(super) fn pid_namespace() -> Result<String, Failure> {
    enter::sandbox(CloneFlags::CLONE_NEWPID)?;
    fork::run(|| {
        mount_proc()?;
        let own = fs::read_link("/proc/self").step("cannot read /proc/self")?;
        if getpid().as_raw() != 1 || own.as_os_str() != "1" {
            return Err(Failure::said(
                "the probe is not pid 1 in its namespace",
                format!("pid {}, /proc/self -> {}", getpid(), own.display()),
            ));
        }
        Ok(String::new())
    })
}

/// Mounts a /proc that shows the caller's pid namespace.
pub(super) fn mount_proc() -> Result<(), Failure> {
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    mount(Some("proc"), "/proc", Some("proc"), flags, None::<&str>).step(MOUNT_PROC)
}

/// Probes time namespaces. The child is spawned like a node's first process, because some kernels
/// refuse other methods.
pub(super) fn time_namespace() -> Result<String, Failure> {
    enter::sandbox(CloneFlags::empty())?;
    time::separate().step("unshare(NEWTIME)")?;
    time::set_ahead(SHIFT_S.unsigned_abs()).step("cannot write timens_offsets")?;
    let mut child = Command::new("/proc/self/exe");
    child.args(["__probe", MONOTONIC]).stdin(Stdio::null()).stdout(Stdio::piped());
    let child = time::spawn(&mut child).step("cannot start a process in a time namespace")?;
    let said =
        child.wait_with_output().step("cannot wait for a process in a time namespace")?.stdout;
    is_ahead(&said, monotonic_s(), "cannot verify the shifted monotonic clock")
}

/// Returns the monotonic clock of this process in seconds, as text.
pub(super) fn monotonic() -> Result<String, Failure> {
    Ok(monotonic_s().to_string())
}

fn monotonic_s() -> i64 {
    rustix::time::clock_gettime(rustix::time::ClockId::Monotonic).tv_sec
}

pub(super) fn pidfd() -> Result<String, Failure> {
    let sleeper = start_sleeper()?;
    let raw = rustix::process::Pid::from_raw(sleeper.pid().as_raw())
        .expect("a forked child's pid is positive");
    let done = kill_by_pidfd(raw);
    if done.is_err() {
        let _ = nix::sys::signal::kill(sleeper.pid(), Signal::SIGKILL);
    }
    sleeper.wait()?;
    done.map(|()| String::new())
}

/// Forks a helper that sleeps until it is killed.
pub(super) fn start_sleeper() -> Result<Helper, Failure> {
    fork::start(|| {
        loop {
            pause();
        }
    })
}

fn kill_by_pidfd(pid: rustix::process::Pid) -> Result<(), Failure> {
    let pidfd = rustix::process::pidfd_open(pid, PidfdFlags::empty()).step("pidfd_open")?;
    rustix::process::pidfd_send_signal(&pidfd, rustix::process::Signal::KILL)
        .step("pidfd_send_signal")?;
    let limit = Timespec { tv_sec: GONE_WITHIN.as_secs().cast_signed(), tv_nsec: 0 };
    let n_ready = poll(&mut [PollFd::new(&pidfd, PollFlags::IN)], Some(&limit))
        .step("cannot poll a pidfd")?;
    if n_ready == 1 {
        Ok(())
    } else {
        Err(Failure::said(
            "cannot poll a pidfd",
            "the pidfd of a killed process did not become readable within 1 s",
        ))
    }
}

/// Runs a traced program with a wall-clock offset, as for a node, and verifies the time it reads.
/// Uses a pid namespace so that a tracee that stays stopped is killed with the namespace.
pub(super) fn ptrace() -> Result<String, Failure> {
    enter::sandbox(CloneFlags::CLONE_NEWPID)?;
    fork::run(|| {
        mount_proc()?;
        mount_tmpfs()?;
        read_moved_clock()
    })
}

fn read_moved_clock() -> Result<String, Failure> {
    let mut page = Page::create(&Path::new(PLACE).join("clock"))?;
    page.set(&Skew { offset_ms: SHIFT_S * 1_000, ..Skew::default() })?;
    let mut reader = Command::new("/proc/self/exe");
    reader.args(["__probe", WALL_CLOCK]).stdin(Stdio::null()).stdout(Stdio::piped());
    let (mut reader, follower) = clock::spawn(&mut reader, page.path(), spawn_unblocked)?;
    let pid = Pid::from_raw(reader.id().cast_signed());
    loop {
        match waitpid(None, Some(WaitPidFlag::__WALL)).step("waitpid")? {
            WaitStatus::Exited(ended, _) | WaitStatus::Signaled(ended, ..) if ended == pid => break,
            status => follower.heed(&status)?,
        }
    }
    let mut said = Vec::new();
    if let Some(stdout) = &mut reader.stdout {
        stdout.read_to_end(&mut said).step("cannot read the output of a traced program")?;
    }
    is_ahead(&said, wall_s(), "cannot verify the shifted wall clock")
}

/// Returns the wall clock of this process in seconds, as text.
pub(super) fn wall_clock() -> Result<String, Failure> {
    Ok(wall_s().to_string())
}

fn wall_s() -> i64 {
    rustix::time::clock_gettime(rustix::time::ClockId::Realtime).tv_sec
}

/// Checks that the clock reading in a child's `output` is `CLOCK_OFFSET_S` ahead of `true_s`,
/// allowing for the delay between the two readings.
fn is_ahead(said: &[u8], true_s: i64, step: &str) -> Result<String, Failure> {
    let shown_s = match codec::from_bytes(said) {
        Ok(ProbeOutcome::Works { detail }) => detail.parse::<i64>().ok(),
        _ => None,
    };
    let ahead_s = shown_s.map_or(0, |shown_s| shown_s - true_s);
    if ahead_s.abs_diff(SHIFT_S) < READ_WITHIN_S {
        return Ok(String::new());
    }
    Err(Failure::said(step, format!("the clock is {ahead_s} s ahead instead of {SHIFT_S} s")))
}
