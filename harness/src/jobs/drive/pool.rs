//! The child processes of a job. Each is asked to stop before it is killed, and a run that hangs is
//! killed at the time limit of its plan.

use std::fs::File;
use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::process::{Child, ExitStatus};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::ChildOutput;
use super::child::PrintedError;
use super::deadline::{ChildRunDeadline, PLANNING_TIMEOUT};
use super::progress::WatchedRun;
use super::request::ChildWork;
use super::{FinishedRun, RunRequest, StopGrace};
use crate::host::supervise::{SignalReceiver, spawn_unblocked};
use crate::results::run_outcome::{RunEnding, RunOutcome};
use crate::results::saved_verdict::SavedVerdict;
use crate::support::console::stdout;

/// The children that are running, each with a tag of its job.
pub(super) struct RunPool<T> {
    children: Vec<ActiveChild<T>>,
    /// The time limit of a run that has not written its plan yet.
    planning_timeout: Duration,
}

struct ActiveChild<T> {
    tag: T,
    out: PathBuf,
    process: Child,
    began: Instant,
    /// `None` for a helper.
    run: Option<ActiveRun>,
    stopping: Option<StopRequest>,
    is_cut_short: bool,
    /// Whether the user has interrupted it, and so does not want to wait for a check.
    is_interrupted: bool,
    had_company: bool,
}

struct ActiveRun {
    request: RunRequest,
    deadline: ChildRunDeadline,
    /// The run's stderr, unless it has that of this process.
    log: Option<File>,
    has_hung: bool,
}

#[derive(Clone, Copy)]
struct StopRequest {
    at: Instant,
    grace: StopGrace,
}

/// A child that has exited.
pub(super) struct ExitedChild<T> {
    pub(super) tag: T,
    /// `None` for a helper.
    pub(super) request: Option<RunRequest>,
    pub(super) run: FinishedRun,
    /// Whether the pool had another child at the same time.
    pub(super) had_company: bool,
}

impl<T> Default for RunPool<T> {
    fn default() -> RunPool<T> {
        RunPool { children: Vec::new(), planning_timeout: PLANNING_TIMEOUT }
    }
}

impl<T> RunPool<T> {
    pub(super) fn len(&self) -> usize {
        self.children.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.children.is_empty()
    }

    pub(super) fn tags(&self) -> Vec<&T> {
        self.children.iter().map(|child| &child.tag).collect()
    }

    pub(super) fn watched_runs(&self) -> Vec<WatchedRun> {
        let mut watched = Vec::new();
        for run in self.children.iter().filter_map(|child| child.run.as_ref()) {
            let owns_terminal = run.log.is_none() && std::io::stderr().is_terminal();
            watched.push(WatchedRun { out: run.request.out.clone(), owns_terminal });
        }
        watched
    }

    /// # Errors
    /// If the child's directory cannot be written, or its process cannot be spawned.
    pub(super) fn start(&mut self, tag: T, mut request: RunRequest) -> Result<()> {
        let out = request.out.clone();
        let (process, run) = match &mut request.work {
            ChildWork::Helper(command) => {
                (spawn_unblocked(command).context("cannot start a child process")?, None)
            }
            ChildWork::Run(spec) => {
                let mut deadline =
                    ChildRunDeadline::start(&out, self.planning_timeout, spec.freeze_time);
                // Only a directory that gets the output is the job's alone.
                let is_shared = spec.output != ChildOutput::File;
                let name_file = is_shared.then(|| deadline.ask_for_name()).transpose()?;
                let (process, log) = spec.spawn(&out, name_file.as_deref())?;
                (process, Some(ActiveRun { request, deadline, log, has_hung: false }))
            }
        };
        for other in &mut self.children {
            other.had_company = true;
        }
        self.children.push(ActiveChild {
            tag,
            out,
            process,
            began: Instant::now(),
            run,
            stopping: None,
            is_cut_short: false,
            is_interrupted: false,
            had_company: !self.children.is_empty(),
        });
        Ok(())
    }

    /// Asks the children for which `should_end` holds to stop. It gets a child's tag and age.
    pub(super) fn ask_to_end(&mut self, should_end: impl Fn(&T, Duration) -> bool) {
        for child in &mut self.children {
            if child.stopping.is_none() && should_end(&child.tag, child.began.elapsed()) {
                child.ask_to_stop(StopGrace::default());
            }
        }
    }

    /// Asks all children to stop, unless they have been asked.
    pub(super) fn cut_short(&mut self, grace: StopGrace) {
        for child in self.children.iter_mut().filter(|it| it.stopping.is_none()) {
            child.is_cut_short = true;
            child.ask_to_stop(grace);
        }
    }

    /// Passes the user's first signal on.
    pub(super) fn interrupt_all(&mut self) {
        // A run that shares this process's output says so itself.
        if self.children.iter().any(|it| it.run.as_ref().is_none_or(|run| run.log.is_some())) {
            stdout::print_note(
                "stopping the runs in progress; press ctrl-C again to exit immediately",
            );
        }
        for child in &mut self.children {
            child.is_interrupted = true;
            child.is_cut_short = true;
            child.ask_to_stop(StopGrace::default());
        }
    }

    pub(super) fn kill_all(&mut self) {
        for child in &mut self.children {
            child.kill();
        }
    }

    /// Insists with the children whose grace is over, and kills the runs that hang.
    pub(super) fn enforce_limits(&mut self) {
        for child in &mut self.children {
            // A child that has just exited is collected next.
            if !matches!(child.process.try_wait(), Ok(None)) {
                continue;
            }
            if let Some(StopRequest { at, grace }) = &mut child.stopping {
                if at.elapsed() >= grace.total {
                    child.kill();
                } else if at.elapsed() >= grace.orderly {
                    grace.orderly = Duration::MAX;
                    child.send_sigterm();
                }
            } else if let Some(run) = &mut child.run
                && run.deadline.has_passed()
            {
                run.has_hung = true;
                child.kill();
            }
        }
    }

    /// Stops all children and waits for them, without reading their results.
    pub(super) fn end_all(&mut self, signals: &SignalReceiver) {
        self.cut_short(StopGrace::default());
        loop {
            self.children.retain_mut(|child| matches!(child.process.try_wait(), Ok(None)));
            if self.children.is_empty() {
                return;
            }
            match signals.wait() {
                Ok(0) => self.enforce_limits(),
                _ => self.kill_all(),
            }
        }
    }

    /// Removes and returns a child that has exited. The history of a run that was killed is checked
    /// here, until `check_until`.
    ///
    /// # Errors
    /// If `waitpid` fails.
    pub(super) fn take_exited(
        &mut self,
        check_until: Option<Instant>,
    ) -> Result<Option<ExitedChild<T>>> {
        for index in 0..self.children.len() {
            let status =
                self.children[index].process.try_wait().context("cannot wait for a run")?;
            if let Some(status) = status {
                return Ok(Some(self.children.remove(index).finish(status, check_until)));
            }
        }
        Ok(None)
    }
}

impl<T> ActiveChild<T> {
    fn ask_to_stop(&mut self, grace: StopGrace) {
        self.stopping = Some(StopRequest { at: Instant::now(), grace });
        self.send_sigterm();
    }

    fn send_sigterm(&mut self) {
        // The number of a child that has been reaped may be another process's by now.
        if matches!(self.process.try_wait(), Ok(None)) {
            let _ = kill(Pid::from_raw(self.process.id().cast_signed()), Signal::SIGTERM);
        }
    }

    /// Kills the child, which also ends the processes that it started, and reaps it.
    fn kill(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }

    fn finish(self, status: ExitStatus, check_until: Option<Instant>) -> ExitedChild<T> {
        let mut run = FinishedRun {
            out: self.out,
            exit_code: status.code().and_then(|code| u8::try_from(code).ok()),
            elapsed: self.began.elapsed(),
            was_cut_short: self.is_cut_short,
            counts: true,
            ..FinishedRun::default()
        };
        if !self.is_cut_short {
            run.ended_by_job_after = self.stopping.map(|it| it.at - self.began);
        }
        let mut request = None;
        if let Some(mut active) = self.run {
            if run.exit_code.is_none() && !self.is_interrupted {
                active.deadline.save_verdict_if_invalid(check_until);
            }
            active.read_result(&mut run);
            request = Some(active.request);
        }
        ExitedChild { tag: self.tag, request, run, had_company: self.had_company }
    }
}

impl ActiveRun {
    fn read_result(&mut self, run: &mut FinishedRun) {
        run.dir = self.deadline.run_dir();
        run.time_limit = self.deadline.current_time_limit();
        run.n_retries = self.request.n_retries;
        if let Some(saved) = run.dir.as_ref().and_then(SavedVerdict::from_run_dir) {
            run.outcome = saved.into_outcome();
            return;
        }
        let mut error = self.log.as_mut().map(PrintedError::read).unwrap_or_default();
        if self.has_hung {
            error.message = format!("the run did not finish within {} s", run.time_limit.as_secs());
            match &mut self.log {
                Some(log) => drop(writeln!(log, "error: {}", error.message)),
                None => stdout::print_note(&format!("error: {}", error.message)),
            }
        }
        let PrintedError { message, hint } = error;
        run.outcome = RunOutcome { ending: RunEnding::NoVerdict, message, ..RunOutcome::default() };
        run.hint = hint;
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::super::ChildRunSpec;
    use super::*;
    use crate::results::saved_verdict::read_last_error_line;

    #[test]
    fn a_hung_run_is_killed_with_an_error_while_others_continue() {
        let dir = tempfile::tempdir().unwrap();
        let signals = SignalReceiver::install().unwrap();
        let mut pool =
            RunPool { planning_timeout: Duration::from_millis(100), ..RunPool::default() };
        for (name, text) in [("hangs", "exec sleep 60"), ("ends", "exit 3")] {
            let path = dir.path().join(format!("{name}.sh"));
            fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
            let spec = ChildRunSpec { squall: Some(path), ..ChildRunSpec::default() };
            pool.start(name, RunRequest::new(dir.path().join(name), spec)).unwrap();
        }
        let mut ended = Vec::new();
        while !pool.is_empty() {
            signals.wait().unwrap();
            pool.enforce_limits();
            while let Some(ExitedChild { tag, run, .. }) = pool.take_exited(None).unwrap() {
                assert!(!run.was_cut_short);
                assert_eq!(run.outcome.message, read_last_error_line(&run.out));
                ended.push((tag, run.exit_code, run.outcome.message));
            }
        }
        ended.sort();
        let why = "the run did not finish within 0 s".to_owned();
        assert_eq!(ended, [("ends", Some(3), String::new()), ("hangs", None, why)]);
    }
}
