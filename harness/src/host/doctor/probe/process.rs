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
use squall_nemeses::clock::{self, ClockPage, ClockSkew};

use super::filesystem::{MOUNT_POINT, mount_tmpfs};
use super::fork::{self, ForkedChild};
use super::{
    MONOTONIC_PROBE, ProbeFailure, ProbeOutcome, ProbeResultExt, WALL_CLOCK_PROBE, namespaces,
};
use crate::host::sandbox::time;
use crate::host::supervise::spawn_unblocked;
use crate::support::codec;

/// How long to wait for a killed process to exit. That normally takes milliseconds, and the whole
/// probe must finish in 3 s.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);

/// Clock offset to test with, far larger than any real delay between two clock readings.
const CLOCK_OFFSET_S: i64 = 1000;

/// Allowed error in the measured clock offset; a probe runs for at most 20 s.
const OFFSET_TOLERANCE_S: u64 = 100;

/// The [`ProbeFailure::step`] text for a failed mount of /proc. Several probes fail this way if a
/// container hides parts of /proc.
pub(in crate::host::doctor) const MOUNT_PROC_STEP: &str = "cannot mount /proc";

pub(super) fn probe_pid_namespace() -> Result<String, ProbeFailure> {
    namespaces::enter_sandbox(CloneFlags::CLONE_NEWPID)?;
    fork::run_in_child(|| {
        mount_proc()?;
        let own = fs::read_link("/proc/self").step_context("cannot read /proc/self")?;
        if getpid().as_raw() != 1 || own.as_os_str() != "1" {
            return Err(ProbeFailure::from_message(
                "the probe is not pid 1 in its namespace",
                format!("pid {}, /proc/self -> {}", getpid(), own.display()),
            ));
        }
        Ok(String::new())
    })
}

/// Mounts a /proc that shows the caller's pid namespace.
pub(super) fn mount_proc() -> Result<(), ProbeFailure> {
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    mount(Some("proc"), "/proc", Some("proc"), flags, None::<&str>).step_context(MOUNT_PROC_STEP)
}

/// Tests time namespaces. The child is started with fork and exec, as for a real node, because
/// Linux before 6.2 refuses `posix_spawn` here.
pub(super) fn probe_time_namespace() -> Result<String, ProbeFailure> {
    namespaces::enter_sandbox(CloneFlags::empty())?;
    time::unshare_namespace().step_context("unshare(NEWTIME)")?;
    time::set_clock_offsets(CLOCK_OFFSET_S.unsigned_abs())
        .step_context("cannot write timens_offsets")?;
    let mut child = Command::new("/proc/self/exe");
    child.args(["__probe", MONOTONIC_PROBE]).stdin(Stdio::null()).stdout(Stdio::piped());
    let child =
        time::spawn(&mut child).step_context("cannot start a process in a time namespace")?;
    let output = child
        .wait_with_output()
        .step_context("cannot wait for a process in a time namespace")?
        .stdout;
    check_clock_offset(&output, monotonic_s(), "cannot verify the shifted monotonic clock")
}

/// Returns the monotonic clock of this process in seconds, as text.
pub(super) fn monotonic_clock_as_text() -> Result<String, ProbeFailure> {
    Ok(monotonic_s().to_string())
}

fn monotonic_s() -> i64 {
    rustix::time::clock_gettime(rustix::time::ClockId::Monotonic).tv_sec
}

pub(super) fn probe_pidfd() -> Result<String, ProbeFailure> {
    let sleeper = spawn_sleeping_child()?;
    let raw = rustix::process::Pid::from_raw(sleeper.pid().as_raw())
        .expect("a forked child's pid is positive");
    let done = kill_by_pidfd(raw);
    if done.is_err() {
        let _ = nix::sys::signal::kill(sleeper.pid(), Signal::SIGKILL);
    }
    sleeper.wait()?;
    done.map(|()| String::new())
}

/// Forks a child that sleeps until it is killed.
pub(super) fn spawn_sleeping_child() -> Result<ForkedChild, ProbeFailure> {
    fork::spawn_child(|| {
        loop {
            pause();
        }
    })
}

fn kill_by_pidfd(pid: rustix::process::Pid) -> Result<(), ProbeFailure> {
    let pidfd = rustix::process::pidfd_open(pid, PidfdFlags::empty()).step_context("pidfd_open")?;
    rustix::process::pidfd_send_signal(&pidfd, rustix::process::Signal::KILL)
        .step_context("pidfd_send_signal")?;
    let limit = Timespec { tv_sec: EXIT_TIMEOUT.as_secs().cast_signed(), tv_nsec: 0 };
    let n_ready = poll(&mut [PollFd::new(&pidfd, PollFlags::IN)], Some(&limit))
        .step_context("cannot poll a pidfd")?;
    if n_ready == 1 {
        Ok(())
    } else {
        Err(ProbeFailure::from_message(
            "cannot poll a pidfd",
            "the pidfd of a killed process did not become readable within 1 s",
        ))
    }
}

/// Runs a traced program with a wall-clock offset, as for a node, and verifies the time it reads.
/// Uses a pid namespace so that a tracee that stays stopped is killed with the namespace.
pub(super) fn probe_ptrace() -> Result<String, ProbeFailure> {
    namespaces::enter_sandbox(CloneFlags::CLONE_NEWPID)?;
    fork::run_in_child(|| {
        mount_proc()?;
        mount_tmpfs()?;
        check_shifted_wall_clock()
    })
}

fn check_shifted_wall_clock() -> Result<String, ProbeFailure> {
    let mut page = ClockPage::create(&Path::new(MOUNT_POINT).join("clock"))?;
    page.set(&ClockSkew { offset_ms: CLOCK_OFFSET_S * 1_000, ..ClockSkew::default() })?;
    let mut reader = Command::new("/proc/self/exe");
    reader.args(["__probe", WALL_CLOCK_PROBE]).stdin(Stdio::null()).stdout(Stdio::piped());
    let (mut reader, tracer) = clock::spawn(&mut reader, page.path(), spawn_unblocked)?;
    let pid = Pid::from_raw(reader.id().cast_signed());
    loop {
        match waitpid(None, Some(WaitPidFlag::__WALL)).step_context("waitpid")? {
            WaitStatus::Exited(ended, _) | WaitStatus::Signaled(ended, ..) if ended == pid => break,
            status => tracer.handle_wait_status(&status)?,
        }
    }
    let mut output = Vec::new();
    if let Some(stdout) = &mut reader.stdout {
        stdout
            .read_to_end(&mut output)
            .step_context("cannot read the output of a traced program")?;
    }
    check_clock_offset(&output, wall_clock_s(), "cannot verify the shifted wall clock")
}

/// Returns the wall clock of this process in seconds, as text.
pub(super) fn wall_clock_as_text() -> Result<String, ProbeFailure> {
    Ok(wall_clock_s().to_string())
}

fn wall_clock_s() -> i64 {
    rustix::time::clock_gettime(rustix::time::ClockId::Realtime).tv_sec
}

/// Checks that a child's clock was shifted: the time in `child_output` must be about
/// [`CLOCK_OFFSET_S`] later than `unshifted_clock_s`. The tolerance covers the delay between the
/// two readings.
fn check_clock_offset(
    child_output: &[u8],
    unshifted_clock_s: i64,
    step_name: &str,
) -> Result<String, ProbeFailure> {
    let reported_s = match codec::from_bytes(child_output) {
        Ok(ProbeOutcome::Works { detail }) => detail.parse::<i64>().ok(),
        _ => None,
    };
    let ahead_s = reported_s.map_or(0, |reported_s| reported_s - unshifted_clock_s);
    if ahead_s.abs_diff(CLOCK_OFFSET_S) < OFFSET_TOLERANCE_S {
        return Ok(String::new());
    }
    Err(ProbeFailure::from_message(
        step_name,
        format!("the clock is {ahead_s} s ahead instead of {CLOCK_OFFSET_S} s"),
    ))
}
