//! Runs a model program and exchanges lines with it, within limits on time and size.
//!
//! One thread serves all three pipes without blocking, so neither a large batch nor heavy stderr
//! output can deadlock.

use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::process::{ChildStderr, ChildStdin, ChildStdout, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, poll};

use crate::host::runner::{ProcessPolicy, RunningCommand};

/// Maximum length of one response, in bytes.
pub(super) const LINE_MAX: usize = 16 << 20;

/// Maximum number of bytes from the end of the program's stderr that are shown to the user.
const STDERR_BYTES_MAX: usize = 8 << 10;
const STDERR_LINES_MAX: usize = 20;

/// Size of the read buffer, equal to the default capacity of a pipe.
const READ_BYTES: usize = 64 << 10;

/// Interval at which the limits are checked while waiting for output.
const POLL_MS: u8 = 20;

/// Time that the program is given to exit.
const EXIT_GRACE: Duration = Duration::from_millis(500);

/// The shorter response timeout that applies once the check has used up its time budget
/// (`--budget`).
const TIMEOUT_AFTER_BUDGET: Duration = Duration::from_secs(2);

/// Conditions that end the wait for a model program's response.
#[derive(Clone, Copy)]
pub(crate) struct ResponseLimits<'a> {
    /// Time limit for one response.
    pub(crate) timeout: Duration,
    /// Returns true once the user has pressed ctrl-C.
    pub(crate) is_interrupted: &'a dyn Fn() -> bool,
    /// Returns true once the time budget is exhausted.
    pub(crate) is_over_budget: &'a dyn Fn() -> bool,
}

/// Reason why a model program gave no valid response.
pub(super) enum ModelProgramFailure {
    /// Cancelled by ctrl-C or the time budget; the program is not at fault.
    Stopped,
    /// The program closed its stdout. Holds the exit status if it also exited.
    Exited(Option<ExitStatus>),
    TimedOut(Duration),
    LineTooLong,
    /// The program responded before its request had been sent completely.
    UnreadRequest,
    /// The program printed this text without a request.
    ExtraOutput(String),
    Malformed {
        response: String,
        why: String,
    },
    Io(io::Error),
}

pub(super) struct ModelProcess<'a> {
    running: RunningCommand,
    limits: ResponseLimits<'a>,
    /// The pipe to the program's stdin; `None` once it is closed.
    stdin: Option<ChildStdin>,
    stdout: Option<ChildStdout>,
    stderr: Option<ChildStderr>,
    /// Bytes from stdout that have not been consumed as a response yet.
    output: Vec<u8>,
    stderr_tail: Vec<u8>,
    buffer: Vec<u8>,
}

impl<'a> ModelProcess<'a> {
    pub(super) fn start(line: &str, limits: ResponseLimits<'a>) -> io::Result<ModelProcess<'a>> {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", line]);
        // Forgetting to flush stdout is the most common mistake in model programs.
        command.env("PYTHONUNBUFFERED", "1");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut running = RunningCommand::spawn(&mut command, ProcessPolicy::KillGroup)?;
        let child = &mut running.child;
        let (stdin, stdout, stderr) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take());
        for pipe in
            [borrow_fd(&stdin), borrow_fd(&stdout), borrow_fd(&stderr)].into_iter().flatten()
        {
            rustix::io::ioctl_fionbio(pipe, true)?;
        }
        let (output, stderr_tail, buffer) = (Vec::new(), Vec::new(), vec![0; READ_BYTES]);
        Ok(ModelProcess { running, limits, stdin, stdout, stderr, output, stderr_tail, buffer })
    }

    /// Sends each request as a line and passes each response line to `on_response`, which may
    /// reject it with a reason.
    pub(super) fn send_and_receive_lines(
        &mut self,
        requests: &[String],
        mut on_response: impl FnMut(&[u8]) -> Result<(), String>,
    ) -> Result<(), ModelProgramFailure> {
        let text: String = requests.iter().flat_map(|request| [request, "\n"]).collect();
        let (mut unsent, mut n_pending) = (text.as_bytes(), requests.len());
        let (mut last_response, mut is_waiting) = (Instant::now(), false);
        while n_pending > 0 {
            self.check_timeouts(last_response.elapsed(), is_waiting)?;
            let (mut start, mut scanned) = (0, self.output.len());
            self.pump_pipes(&mut unsent).map_err(ModelProgramFailure::Io)?;
            is_waiting = true;
            while n_pending > 0
                && let Some(offset) = self.output[scanned..].iter().position(|&it| it == b'\n')
            {
                let line = &self.output[start..scanned + offset];
                on_response(line).map_err(|why| ModelProgramFailure::Malformed {
                    response: to_lossy_string(line),
                    why,
                })?;
                scanned += offset + 1;
                (start, n_pending) = (scanned, n_pending - 1);
                (last_response, is_waiting) = (Instant::now(), false);
            }
            self.output.drain(..start);
            if self.output.len() > LINE_MAX {
                return Err(ModelProgramFailure::LineTooLong);
            }
            if n_pending > 0 && self.stdout.is_none() {
                return Err(ModelProgramFailure::Exited(self.wait_for_exit()));
            }
        }
        if !unsent.is_empty() {
            return Err(ModelProgramFailure::UnreadRequest);
        }
        self.extra_output_failure().map_or(Ok(()), Err)
    }

    /// Closes the program's stdin. Any further output means that responses and requests were out of
    /// step, and is returned as a failure.
    pub(super) fn close(&mut self) -> Option<ModelProgramFailure> {
        self.stdin = None;
        let started = Instant::now();
        while self.stdout.is_some() && self.output.is_empty() && started.elapsed() < EXIT_GRACE {
            if let Err(error) = self.pump_pipes(&mut &[][..]) {
                return Some(ModelProgramFailure::Io(error));
            }
        }
        self.extra_output_failure()
    }

    /// Kills the program and its descendants, and returns the last lines of its stderr.
    pub(super) fn kill(mut self) -> Vec<String> {
        self.running.kill();
        let _ = self.running.finish_blocking(EXIT_GRACE);
        let _ = self.read_stderr();
        let text = to_lossy_string(&self.stderr_tail);
        let skipped = text.lines().count().saturating_sub(STDERR_LINES_MAX);
        text.lines().skip(skipped).map(str::to_owned).collect()
    }

    /// Returns an error if the user pressed Ctrl-C, the program has been silent for too long, or
    /// the check has used up its time budget.
    ///
    /// If the budget runs out while a response is pending, the program still gets a short timeout.
    /// This way, a hung program is reported as an error instead of as an unknown verdict.
    fn check_timeouts(
        &self,
        silent_for: Duration,
        is_response_pending: bool,
    ) -> Result<(), ModelProgramFailure> {
        let ResponseLimits { timeout, is_interrupted, is_over_budget } = self.limits;
        let is_over_budget = is_over_budget();
        let timeout = if is_over_budget { timeout.min(TIMEOUT_AFTER_BUDGET) } else { timeout };
        if is_interrupted() || is_over_budget && !is_response_pending {
            Err(ModelProgramFailure::Stopped)
        } else if is_response_pending && silent_for > timeout {
            Err(ModelProgramFailure::TimedOut(timeout))
        } else {
            Ok(())
        }
    }

    /// Writes as much of `unsent` as fits, polls briefly, and reads any available output.
    fn pump_pipes(&mut self, unsent: &mut &[u8]) -> io::Result<()> {
        if let Some(stdin) = self.stdin.as_mut().filter(|_| !unsent.is_empty()) {
            match stdin.write(unsent) {
                Ok(count) => *unsent = &unsent[count..],
                // Ignore a broken pipe: the program's output and exit status are more informative.
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => self.stdin = None,
                Err(error) if is_transient(&error) => {}
                Err(error) => return Err(error),
            }
        }
        let pipes = [
            (borrow_fd(&self.stderr), PollFlags::POLLIN),
            (borrow_fd(&self.stdout), PollFlags::POLLIN),
            (borrow_fd(&self.stdin).filter(|_| !unsent.is_empty()), PollFlags::POLLOUT),
        ];
        let mut polled: Vec<PollFd<'_>> =
            pipes.into_iter().filter_map(|(fd, flags)| Some(PollFd::new(fd?, flags))).collect();
        match poll(&mut polled, POLL_MS) {
            // If the program has exited, this kills the processes that hold its pipes open.
            Ok(0) => drop(self.running.poll()?),
            Ok(_) | Err(Errno::EINTR) => {}
            Err(error) => return Err(error.into()),
        }
        if polled.first().is_some_and(|stderr| stderr.any() != Some(false)) {
            self.read_stderr()?;
        }
        self.output.extend_from_slice(read_available(&mut self.stdout, &mut self.buffer)?);
        Ok(())
    }

    fn read_stderr(&mut self) -> io::Result<()> {
        self.stderr_tail.extend_from_slice(read_available(&mut self.stderr, &mut self.buffer)?);
        self.stderr_tail.drain(..self.stderr_tail.len().saturating_sub(STDERR_BYTES_MAX));
        Ok(())
    }

    fn wait_for_exit(&mut self) -> Option<ExitStatus> {
        let started = Instant::now();
        while self.running.poll().ok()?.is_none() && started.elapsed() < EXIT_GRACE {
            self.pump_pipes(&mut &[][..]).ok()?;
        }
        self.running.poll().ok()?
    }

    fn extra_output_failure(&self) -> Option<ModelProgramFailure> {
        (!self.output.is_empty())
            .then(|| ModelProgramFailure::ExtraOutput(to_lossy_string(&self.output)))
    }
}

fn borrow_fd(pipe: &Option<impl AsFd>) -> Option<BorrowedFd<'_>> {
    pipe.as_ref().map(AsFd::as_fd)
}

/// Reads the bytes available in a non-blocking pipe, and sets `pipe` to `None` at end of file.
fn read_available<'b>(pipe: &mut Option<impl Read>, buffer: &'b mut [u8]) -> io::Result<&'b [u8]> {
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

fn to_lossy_string(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
