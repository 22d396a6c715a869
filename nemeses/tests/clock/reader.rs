//! Runs a child program that reports its clocks, and compares the readings with the host's time.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use squall_nemeses::clock::{ClockPage, LauncherTracer, spawn};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the caller's wall-clock time, which in the test process is the host's true time.
pub(crate) fn realtime_ns() -> i64 {
    read_clock_ns(rustix::time::ClockId::Realtime)
}

pub(crate) fn read_clock_ns(clock: rustix::time::ClockId) -> i64 {
    let now = rustix::time::clock_gettime(clock);
    now.tv_sec * 1_000_000_000 + now.tv_nsec
}

/// A child program that responds to each input line with the readings of its clocks.
pub(crate) struct ClockReaderProcess {
    pub(crate) child: Child,
    /// The program's standard input. Closing it makes the program exit.
    pub(crate) stdin: Option<ChildStdin>,
    pub(crate) stdout: BufReader<ChildStdout>,
    pub(crate) tracer: LauncherTracer,
}

impl ClockReaderProcess {
    pub(crate) fn start(mut command: Command, page: &ClockPage) -> ClockReaderProcess {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let (mut child, tracer) = spawn(&mut command, page.path(), Command::spawn).unwrap();
        let stdin = child.stdin.take();
        let stdout = BufReader::new(child.stdout.take().unwrap());
        ClockReaderProcess { child, stdin, stdout, tracer }
    }

    pub(crate) fn send_request(&mut self) {
        self.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
    }

    /// Returns the program's clock readings in nanoseconds, keyed by clock name.
    pub(crate) fn read_clocks(&mut self) -> BTreeMap<String, i64> {
        self.send_request();
        loop {
            let mut line = String::new();
            assert_ne!(self.stdout.read_line(&mut line).unwrap(), 0, "the reader ended");
            if let Some(readings) = line.trim().strip_prefix("clock ") {
                let fields: Vec<&str> = readings.split(' ').collect();
                return fields
                    .chunks(2)
                    .map(|pair| (pair[0].to_owned(), pair[1].parse().unwrap()))
                    .collect();
            }
        }
    }

    /// Reads the clocks and checks that each of `clocks` shows the time that `page` prescribes.
    pub(crate) fn check_clocks(
        &mut self,
        page: &ClockPage,
        clocks: &[&str],
    ) -> BTreeMap<String, i64> {
        let (before, readings, after) = (realtime_ns(), self.read_clocks(), realtime_ns());
        for name in clocks {
            // A coarse clock is truncated to the last tick, and `time` to the last second.
            let resolution_ns = match *name {
                "time" => 1_000_000_000,
                "coarse" => 10_000_000,
                "day" => 1_000,
                _ => 0,
            };
            let expected = page.skewed_time_ns(before - resolution_ns) - resolution_ns
                ..=page.skewed_time_ns(after);
            assert!(
                expected.contains(&readings[*name]),
                "{name} shows {}, not within {expected:?} under {:?}",
                readings[*name],
                page.skew()
            );
        }
        readings
    }

    pub(crate) fn pid(&self) -> Pid {
        Pid::from_raw(self.child.id().cast_signed())
    }

    /// Handles the ptrace stops of traced processes until `done` accepts a wait status.
    /// Waits only for this thread's children, because other tests have their own.
    pub(crate) fn trace_until(&mut self, mut done: impl FnMut(&WaitStatus) -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            assert!(Instant::now() < deadline, "it did not come to it within {TIMEOUT:?}");
            let flags = WaitPidFlag::__WALL | WaitPidFlag::__WNOTHREAD | WaitPidFlag::WNOHANG;
            let status = waitpid(None, Some(flags)).unwrap_or(WaitStatus::StillAlive);
            self.tracer.handle_wait_status(&status).unwrap();
            if done(&status) {
                return;
            }
            std::thread::yield_now();
        }
    }
}

impl Drop for ClockReaderProcess {
    fn drop(&mut self) {
        // In some tests the child has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
