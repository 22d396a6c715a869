//! The process of a model program: lines in, lines out, within limits of time and size.
//!
//! One thread serves all three pipes without blocking, so neither a large batch nor much output on
//! stderr can deadlock. The program runs in a process group of its own, which the terminal's ctrl-C
//! does not reach. The group's leader is a watchdog that kills it when Squall ends, however that
//! happens.

use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, poll};
use rustix::process::{Pid, Signal, kill_process_group};

use crate::supervise::spawn_unblocked;

/// Most bytes of one answer.
pub(super) const LINE_MAX: usize = 16 << 20;

/// How much of the end of stderr is shown.
const STDERR_BYTES_MAX: usize = 8 << 10;
const STDERR_LINES_MAX: usize = 20;

/// The capacity of a pipe.
const READ_BYTES: usize = 64 << 10;

/// How often the limits are looked at while the program is silent.
const POLL_MS: u8 = 20;

/// How long a program may take to exit.
const EXIT_GRACE: Duration = Duration::from_millis(500);

/// Once the budget has ended, a program that has been silent for so long counts as hung.
const SILENCE_AFTER_BUDGET: Duration = Duration::from_secs(2);

/// When waiting for a program ends.
#[derive(Clone, Copy)]
pub(crate) struct Limits<'a> {
    /// How long one answer may take.
    pub(crate) timeout: Duration,
    /// Whether the user has pressed ctrl-C.
    pub(crate) is_interrupted: &'a dyn Fn() -> bool,
    /// Whether the time budget has ended.
    pub(crate) is_over_budget: &'a dyn Fn() -> bool,
}

/// Why an answer is missing.
pub(super) enum Failure {
    /// By ctrl-C or the budget; no fault of the program.
    Stopped,
    /// Its stdout has ended; with the status if it has exited too.
    Exited(Option<ExitStatus>),
    Silent(Duration),
    LongLine,
    /// It has answered a request before it could read it.
    Unread,
    /// It has printed this without a request.
    Surplus(String),
    Malformed {
        answer: String,
        why: String,
    },
    Io(io::Error),
}

/// A process group that is killed when this is dropped, or when Squall dies.
struct Watchdog(Child);

impl Watchdog {
    fn start() -> io::Result<Watchdog> {
        let mut command = shell("read -r line; kill -KILL 0");
        command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        spawn_unblocked(&mut command).map(Watchdog)
    }

    fn kill_group(&self) {
        // Its number cannot have been reused, since the leader is reaped only on drop.
        let _ = kill_process_group(Pid::from_child(&self.0), Signal::KILL);
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        self.kill_group();
        let _ = self.0.wait();
    }
}

fn shell(line: &str) -> Command {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", line]);
    command
}

pub(super) struct Process<'a> {
    watchdog: Watchdog,
    child: Child,
    limits: Limits<'a>,
    /// Each pipe is `None` once it has ended.
    stdin: Option<ChildStdin>,
    stdout: Option<ChildStdout>,
    stderr: Option<ChildStderr>,
    /// What has come on stdout and is no answer yet.
    output: Vec<u8>,
    stderr_tail: Vec<u8>,
    buffer: Vec<u8>,
}

impl<'a> Process<'a> {
    pub(super) fn start(line: &str, limits: Limits<'a>) -> io::Result<Process<'a>> {
        let watchdog = Watchdog::start()?;
        let mut command = shell(line);
        command.process_group(Pid::from_child(&watchdog.0).as_raw_nonzero().get());
        // A forgotten flush is the most common mistake.
        command.env("PYTHONUNBUFFERED", "1");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = spawn_unblocked(&mut command)?;
        let (stdin, stdout, stderr) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take());
        for pipe in [fd(&stdin), fd(&stdout), fd(&stderr)].into_iter().flatten() {
            rustix::io::ioctl_fionbio(pipe, true)?;
        }
        let (output, stderr_tail, buffer) = (Vec::new(), Vec::new(), vec![0; READ_BYTES]);
        Ok(Process { watchdog, child, limits, stdin, stdout, stderr, output, stderr_tail, buffer })
    }

    /// Sends each request as a line, and hands one line for each to `accept`, which may refuse it
    /// with a reason.
    pub(super) fn exchange(
        &mut self,
        requests: &[String],
        mut accept: impl FnMut(&[u8]) -> Result<(), String>,
    ) -> Result<(), Failure> {
        let text: String = requests.iter().flat_map(|request| [request, "\n"]).collect();
        let (mut unsent, mut missing) = (text.as_bytes(), requests.len());
        let (mut last_answer, mut is_waiting) = (Instant::now(), false);
        while missing > 0 {
            self.check_limits(last_answer.elapsed(), is_waiting)?;
            let (mut start, mut scanned) = (0, self.output.len());
            self.transfer(&mut unsent).map_err(Failure::Io)?;
            is_waiting = true;
            while missing > 0
                && let Some(offset) = self.output[scanned..].iter().position(|&it| it == b'\n')
            {
                let line = &self.output[start..scanned + offset];
                accept(line).map_err(|why| Failure::Malformed { answer: lossy(line), why })?;
                scanned += offset + 1;
                (start, missing) = (scanned, missing - 1);
                (last_answer, is_waiting) = (Instant::now(), false);
            }
            self.output.drain(..start);
            if self.output.len() > LINE_MAX {
                return Err(Failure::LongLine);
            }
            if missing > 0 && self.stdout.is_none() {
                return Err(Failure::Exited(self.wait_for_exit()));
            }
        }
        if !unsent.is_empty() {
            return Err(Failure::Unread);
        }
        self.surplus().map_or(Ok(()), Err)
    }

    /// Ends the program's input. Any further output shows that answers and requests were out of
    /// step.
    pub(super) fn close(&mut self) -> Option<Failure> {
        self.stdin = None;
        let began = Instant::now();
        while self.stdout.is_some() && self.output.is_empty() && began.elapsed() < EXIT_GRACE {
            if let Err(error) = self.transfer(&mut &[][..]) {
                return Some(Failure::Io(error));
            }
        }
        self.surplus()
    }

    /// Kills the program with all that it has started, and returns the last lines of its stderr.
    pub(super) fn kill(mut self) -> Vec<String> {
        self.watchdog.kill_group();
        // It may have left the group.
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = self.read_stderr();
        let text = lossy(&self.stderr_tail);
        let skipped = text.lines().count().saturating_sub(STDERR_LINES_MAX);
        text.lines().skip(skipped).map(str::to_owned).collect()
    }

    /// The budget never ends the wait for an answer at once: a program that hangs must be an error,
    /// not an unknown verdict.
    fn check_limits(&self, silence: Duration, is_waiting: bool) -> Result<(), Failure> {
        let Limits { timeout, is_interrupted, is_over_budget } = self.limits;
        let is_over_budget = is_over_budget();
        let timeout = if is_over_budget { timeout.min(SILENCE_AFTER_BUDGET) } else { timeout };
        if is_interrupted() || is_over_budget && !is_waiting {
            Err(Failure::Stopped)
        } else if is_waiting && silence > timeout {
            Err(Failure::Silent(timeout))
        } else {
            Ok(())
        }
    }

    /// Writes what fits, waits briefly for the program, and reads what has come.
    fn transfer(&mut self, unsent: &mut &[u8]) -> io::Result<()> {
        if let Some(stdin) = self.stdin.as_mut().filter(|_| !unsent.is_empty()) {
            match stdin.write(unsent) {
                Ok(count) => *unsent = &unsent[count..],
                // Its output and its exit status say more.
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => self.stdin = None,
                Err(error) if is_transient(&error) => {}
                Err(error) => return Err(error),
            }
        }
        let pipes = [
            (fd(&self.stderr), PollFlags::POLLIN),
            (fd(&self.stdout), PollFlags::POLLIN),
            (fd(&self.stdin).filter(|_| !unsent.is_empty()), PollFlags::POLLOUT),
        ];
        let mut polled: Vec<PollFd<'_>> =
            pipes.into_iter().filter_map(|(fd, flags)| Some(PollFd::new(fd?, flags))).collect();
        match poll(&mut polled, POLL_MS) {
            Ok(_) | Err(Errno::EINTR) => {}
            Err(error) => return Err(error.into()),
        }
        if polled.first().is_some_and(|stderr| stderr.any() != Some(false)) {
            self.read_stderr()?;
        }
        self.output.extend_from_slice(read(&mut self.stdout, &mut self.buffer)?);
        Ok(())
    }

    fn read_stderr(&mut self) -> io::Result<()> {
        self.stderr_tail.extend_from_slice(read(&mut self.stderr, &mut self.buffer)?);
        self.stderr_tail.drain(..self.stderr_tail.len().saturating_sub(STDERR_BYTES_MAX));
        Ok(())
    }

    fn wait_for_exit(&mut self) -> Option<ExitStatus> {
        let began = Instant::now();
        while self.child.try_wait().ok()?.is_none() && began.elapsed() < EXIT_GRACE {
            self.transfer(&mut &[][..]).ok()?;
        }
        self.child.try_wait().ok()?
    }

    fn surplus(&self) -> Option<Failure> {
        (!self.output.is_empty()).then(|| Failure::Surplus(lossy(&self.output)))
    }
}

fn fd(pipe: &Option<impl AsFd>) -> Option<BorrowedFd<'_>> {
    pipe.as_ref().map(AsFd::as_fd)
}

/// What a pipe holds now. A pipe that has ended is dropped.
fn read<'b>(pipe: &mut Option<impl Read>, buffer: &'b mut [u8]) -> io::Result<&'b [u8]> {
    match pipe.as_mut().map_or(Ok(0), |pipe| pipe.read(buffer)) {
        Ok(0) => *pipe = None,
        Ok(count) => return Ok(&buffer[..count]),
        Err(error) if is_transient(&error) => {}
        Err(error) => return Err(error),
    }
    Ok(&[])
}

fn is_transient(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
}

fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
