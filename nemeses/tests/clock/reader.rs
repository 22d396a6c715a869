//! Runs a child program that reports its clocks, and compares the readings with the host's time.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use squall_nemeses::clock::{Follower, Page, spawn};

pub(crate) const BOUND: Duration = Duration::from_secs(10);

/// Returns the caller's wall-clock time, which in the test process is the host's true time.
pub(crate) fn true_ns() -> i64 {
    ns_of(rustix::time::ClockId::Realtime)
}

pub(crate) fn ns_of(clock: rustix::time::ClockId) -> i64 {
    let now = rustix::time::clock_gettime(clock);
    now.tv_sec * 1_000_000_000 + now.tv_nsec
}

/// A child program that responds to each input line with the readings of its clocks.
pub(crate) struct Reader {
    pub(crate) child: Child,
    /// The program's standard input. Closing it makes the program exit.
    pub(crate) asks: Option<ChildStdin>,
    pub(crate) answers: BufReader<ChildStdout>,
    pub(crate) follower: Follower,
}

impl Reader {
    pub(crate) fn start(mut command: Command, page: &Page) -> Reader {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let (mut child, follower) = spawn(&mut command, page.path(), Command::spawn).unwrap();
        let asks = child.stdin.take();
        let answers = BufReader::new(child.stdout.take().unwrap());
        Reader { child, asks, answers, follower }
    }

    pub(crate) fn say(&mut self) {
        self.asks.as_mut().unwrap().write_all(b"\n").unwrap();
    }

    /// Returns the program's clock readings in nanoseconds, keyed by clock name.
    pub(crate) fn ask(&mut self) -> BTreeMap<String, i64> {
        self.say();
        loop {
            let mut line = String::new();
            assert_ne!(self.answers.read_line(&mut line).unwrap(), 0, "the reader ended");
            if let Some(readings) = line.trim().strip_prefix("clock ") {
                let words: Vec<&str> = readings.split(' ').collect();
                return words
                    .chunks(2)
                    .map(|pair| (pair[0].to_owned(), pair[1].parse().unwrap()))
                    .collect();
            }
        }
    }

    /// Reads the clocks and checks that each of `clocks` shows the time that `page` prescribes.
    pub(crate) fn check(&mut self, page: &Page, clocks: &[&str]) -> BTreeMap<String, i64> {
        let (before, readings, after) = (true_ns(), self.ask(), true_ns());
        for name in clocks {
            // A coarse clock is truncated to the last tick, and `time` to the last second.
            let grain_ns = match *name {
                "time" => 1_000_000_000,
                "coarse" => 10_000_000,
                "day" => 1_000,
                _ => 0,
            };
            let expected = page.shows(before - grain_ns) - grain_ns..=page.shows(after);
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
    pub(crate) fn follow_until(&mut self, mut done: impl FnMut(&WaitStatus) -> bool) {
        let deadline = Instant::now() + BOUND;
        loop {
            assert!(Instant::now() < deadline, "it did not come to it within {BOUND:?}");
            let flags = WaitPidFlag::__WALL | WaitPidFlag::__WNOTHREAD | WaitPidFlag::WNOHANG;
            let status = waitpid(None, Some(flags)).unwrap_or(WaitStatus::StillAlive);
            self.follower.heed(&status).unwrap();
            if done(&status) {
                return;
            }
            std::thread::yield_now();
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        // In some tests the child has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
