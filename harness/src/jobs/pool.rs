//! Supervises concurrent runs as child processes. Each run gets its own directory, is stopped
//! gracefully on a signal, and is killed if it hangs.
//!
//! Without the sandbox, runs can meet in a file or port. The pool then repeats them, and starts one
//! run at a time from then on.

use std::collections::VecDeque;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::deadline::{ChildRunDeadline, PLANNING_TIMEOUT};
use super::{ChildRun, ChildRunSpec};
use crate::host::sandbox::availability;
use crate::host::supervise::SignalReceiver;
use crate::results::run_outcome::{RunEnding, RunOutcome};
use crate::results::saved_verdict::OUTPUT_FILE;
use crate::support::console::formatting::escape_text;
use crate::support::console::stdout;

/// Time that runs get to shut down gracefully before they are killed.
const STOP_GRACE: Duration = Duration::from_secs(15);

/// A set of concurrent child runs, each tagged with a caller-defined `T`.
pub(crate) struct RunPool<T> {
    signals: SignalReceiver,
    running: Vec<ActiveRun<T>>,
    /// Time limit for a run that has not written its plan file yet. Once the file exists, the limit
    /// is computed from the plan.
    planning_timeout: Duration,
    /// Time at which the user asked the runs to stop.
    stop_requested_at: Option<Instant>,
    longest_limit: Duration,
    /// Time at which the pool gives up checking the histories of killed runs.
    check_until: Option<Instant>,
    /// Time at which [`RunPool::wait_next`] asks the runs to stop, and how long they then have.
    cut_off: Option<(Instant, Duration)>,
    /// Whether runs were asked to stop at that time.
    is_cut_off: bool,
    /// Whether runs have overlapped.
    is_serial: bool,
    /// The runs that start, one by one, when no other is running.
    waiting: VecDeque<WaitingRun<T>>,
}

struct WaitingRun<T> {
    tag: T,
    out: PathBuf,
    spec: ChildRunSpec,
}

struct ActiveRun<T> {
    tag: T,
    /// Directory in which the run creates its run directory.
    out: PathBuf,
    started: Instant,
    /// The deadline after which the run counts as hung, or `None` if it has no time limit (see
    /// [`RunPool::add_without_time_limit`]).
    deadline: Option<ChildRunDeadline>,
    child: ChildRun,
    missed_limit: Option<Duration>,
    /// `None` for a child that is no single run.
    spec: Option<ChildRunSpec>,
    /// Whether the pool had another child at the same time.
    had_company: bool,
}

/// A child run that has exited.
pub(crate) struct ExitedRun<T> {
    pub(crate) tag: T,
    pub(crate) out: PathBuf,
    pub(crate) elapsed: Duration,
    pub(crate) status: ExitStatus,
    /// Whether the user interrupted the run.
    pub(crate) interrupted: bool,
    /// Whether the run had recorded a violation, but was killed before it could write its verdict.
    pub(crate) was_cut_off_with_violation: bool,
    /// The run's time limit, if the pool killed the run for exceeding it.
    pub(crate) missed_limit: Option<Duration>,
}

impl<T> RunPool<T> {
    /// Creates an empty pool and takes over signal handling. Call this before spawning any thread.
    ///
    /// # Errors
    /// Fails if signal handling cannot be set up.
    pub(crate) fn new() -> Result<RunPool<T>> {
        Ok(RunPool {
            signals: SignalReceiver::install()?,
            running: Vec::new(),
            planning_timeout: PLANNING_TIMEOUT,
            stop_requested_at: None,
            longest_limit: PLANNING_TIMEOUT,
            check_until: None,
            cut_off: None,
            is_cut_off: false,
            is_serial: false,
            waiting: VecDeque::new(),
        })
    }

    /// Returns the signal listener, so that work between runs can react to Ctrl-C.
    pub(crate) fn signals(&self) -> &SignalReceiver {
        &self.signals
    }

    /// Consumes the pool and returns its signal receiver, so that later runs outside the pool can
    /// still react to Ctrl-C.
    pub(crate) fn into_signals(self) -> SignalReceiver {
        self.signals
    }

    /// Returns the number of runs that are in progress, or wait for their turn.
    pub(crate) fn len(&self) -> usize {
        self.running.len() + self.waiting.len()
    }

    /// Returns whether another run can start, if the user allows `jobs` at once.
    pub(crate) fn has_room(&self, jobs: usize) -> bool {
        self.len() < if self.is_serial { 1 } else { jobs }
    }

    /// Iterates over the tags of the running children.
    pub(crate) fn running_tags(&self) -> impl Iterator<Item = &T> {
        self.running.iter().map(|run| &run.tag).chain(self.waiting.iter().map(|run| &run.tag))
    }

    /// Returns the longest time limit that [`RunPool::kill_hung_runs`] has seen for any run.
    pub(crate) fn longest_time_limit(&self) -> Duration {
        self.longest_limit
    }

    /// Starts a run in `output_dir`, with its output redirected to a file there.
    ///
    /// # Errors
    /// Fails if the directory cannot be written or the process cannot be spawned.
    pub(crate) fn spawn(&mut self, tag: T, output_dir: PathBuf, spec: ChildRunSpec) -> Result<()> {
        fs::create_dir_all(&output_dir)
            .with_context(|| format!("cannot create {}", output_dir.display()))?;
        let output_file = File::create(output_dir.join(OUTPUT_FILE))
            .context("cannot create the output file of a run")?;
        self.spawn_with_inherited_output(
            tag,
            output_dir,
            ChildRunSpec { log_file: Some(Arc::new(output_file)), ..spec },
        )
    }

    /// Starts a run that writes to this process's terminal, unless `spec` names an output file.
    ///
    /// # Errors
    /// Fails if the process cannot be spawned.
    pub(crate) fn spawn_with_inherited_output(
        &mut self,
        tag: T,
        output_dir: PathBuf,
        spec: ChildRunSpec,
    ) -> Result<()> {
        self.waiting.push_back(WaitingRun { tag, out: output_dir, spec });
        self.start_next()
    }

    fn start_next(&mut self) -> Result<()> {
        if self.is_serial && !self.running.is_empty() {
            return Ok(());
        }
        let Some(WaitingRun { tag, out, spec }) = self.waiting.pop_front() else { return Ok(()) };
        let deadline = ChildRunDeadline::start(&out, self.planning_timeout, spec.freeze_time);
        let child = ChildRun::spawn(&out, spec.clone())?;
        self.add(ActiveRun { spec: Some(spec), ..ActiveRun::new(tag, out, child, Some(deadline)) });
        Ok(())
    }

    fn add(&mut self, run: ActiveRun<T>) {
        self.running.push(run);
        if self.running.len() > 1 {
            for run in &mut self.running {
                run.had_company = true;
            }
        }
    }

    /// Adds a child that has no plan, and therefore no time limit, such as a batch of simulations.
    /// The caller can enforce its own limit with [`RunPool::kill_if`].
    pub(crate) fn add_without_time_limit(&mut self, tag: T, output_dir: PathBuf, child: ChildRun) {
        self.add(ActiveRun::new(tag, output_dir, child, None));
    }

    /// Waits for the next run to exit, or returns `None` if none is running.
    ///
    /// The first signal asks all runs to stop, and the second kills them. A run that hangs is
    /// killed, and an error message is appended to its output.
    ///
    /// # Errors
    /// Fails if waiting for a child process fails.
    pub(crate) fn wait_next(&mut self) -> Result<Option<ExitedRun<T>>> {
        while !self.running.is_empty() {
            if let Some(done) = self.try_next()? {
                done.log_if_timed_out();
                return Ok(Some(done));
            }
            self.handle_signals()?;
            self.kill_hung_runs()?;
            if let Some((at, grace)) = self.cut_off.filter(|(at, _)| Instant::now() >= *at) {
                if !std::mem::replace(&mut self.is_cut_off, true) {
                    self.request_stop();
                }
                self.kill_if(|_, _| at.elapsed() >= grace);
            }
        }
        Ok(None)
    }

    /// Makes [`RunPool::wait_next`] stop all runs at the time `at`, and kill them after `grace`.
    pub(crate) fn cut_off_at(&mut self, at: Instant, grace: Duration) {
        (self.cut_off, self.check_until) = (Some((at, grace)), Some(at));
    }

    /// Returns whether the time of [`RunPool::cut_off_at`] has come.
    pub(crate) fn is_past_cut_off(&self) -> bool {
        self.cut_off.is_some_and(|(at, _)| Instant::now() >= at)
    }

    /// Removes and returns a child that has exited, if there is one. Fails if `waitpid` fails.
    pub(crate) fn try_next(&mut self) -> Result<Option<ExitedRun<T>>> {
        let mut place = 0;
        while let Some(run) = self.running.get_mut(place) {
            let Some(status) = run.child.try_wait()? else {
                place += 1;
                continue;
            };
            let run = self.running.remove(place);
            let finished = self.repeat_if_overlapped(run);
            self.start_next()?;
            if let Some(run) = finished {
                let interrupted = self.stop_requested_at.is_some();
                return Ok(Some(run.finish(status, interrupted, self.check_until)));
            }
        }
        Ok(None)
    }

    /// Returns `run`, unless it met another of this pool and now waits for its repetition.
    fn repeat_if_overlapped(&mut self, mut run: ActiveRun<T>) -> Option<ActiveRun<T>> {
        let Some(spec) = run.spec.take() else { return Some(run) };
        if !run.had_company || !availability::is_turned_off() {
            return Some(run);
        }
        let outcome = RunOutcome::from_latest_run(&run.out);
        if outcome.ending != RunEnding::Overlapped {
            return Some(run);
        }
        if !self.is_serial {
            self.is_serial = true;
            let reason = escape_text(&outcome.message);
            stdout::print_note(&format!(
                "going on with one run at a time, as a run reports: {reason}"
            ));
        }
        self.waiting.push_back(WaitingRun { tag: run.tag, out: run.out, spec });
        None
    }

    /// Waits up to half a second for a signal or a child's exit. The first signal interrupts the
    /// children, and a second signal or the end of the grace period kills them. Fails if signals
    /// cannot be read.
    pub(crate) fn handle_signals(&mut self) -> Result<()> {
        let signals = self.signals.wait()?;
        let is_late = self.stop_requested_at.is_some_and(|at| at.elapsed() > STOP_GRACE);
        if is_late || signals > 1 || (signals == 1 && self.stop_requested_at.is_some()) {
            self.kill_if(|_, _| true);
        } else if signals == 1 {
            self.interrupt();
        }
        Ok(())
    }

    /// Returns whether the user has interrupted the runs, now or earlier. Fails if signals cannot be
    /// read.
    pub(crate) fn is_interrupted(&mut self) -> Result<bool> {
        if self.stop_requested_at.is_none() && self.signals.drain_termination_signals()? > 0 {
            self.interrupt();
        }
        Ok(self.stop_requested_at.is_some())
    }

    /// Sends SIGTERM to all children and starts the grace period.
    pub(crate) fn interrupt(&mut self) {
        self.stop_requested_at = Some(Instant::now());
        self.request_stop();
    }

    /// Sends SIGTERM to all children. At the first, a run stops its cluster in an orderly way, and
    /// at the second it kills its sandbox. Either way it then checks its history.
    pub(crate) fn request_stop(&mut self) {
        self.waiting.clear();
        for run in &mut self.running {
            // It is not repeated.
            run.spec = None;
            run.child.request_stop();
        }
    }

    /// Makes the pool give up checking the histories of killed runs once `time` has passed.
    pub(crate) fn limit_checks_to(&mut self, time: Duration) {
        self.check_until = Instant::now().checked_add(time);
    }

    /// Kills every child for which `predicate` returns `true`. It is given the child's tag and how
    /// long the child has been running.
    pub(crate) fn kill_if(&mut self, predicate: impl Fn(&T, Duration) -> bool) {
        let matching =
            self.running.iter_mut().filter(|run| predicate(&run.tag, run.started.elapsed()));
        matching.for_each(|run| run.child.kill());
    }

    /// Kills each run that has exceeded the time limit of its plan. Fails if `waitpid` fails.
    pub(crate) fn kill_hung_runs(&mut self) -> Result<()> {
        for run in &mut self.running {
            let Some(deadline) = &mut run.deadline else { continue };
            self.longest_limit = self.longest_limit.max(deadline.current_time_limit());
            // A run that has just exited is collected by the next poll.
            if run.child.try_wait()?.is_none() && deadline.has_passed() {
                run.missed_limit = Some(deadline.current_time_limit());
                run.child.kill();
            }
        }
        Ok(())
    }
}

impl<T> ActiveRun<T> {
    fn new(
        tag: T,
        out: PathBuf,
        child: ChildRun,
        deadline: Option<ChildRunDeadline>,
    ) -> ActiveRun<T> {
        ActiveRun {
            tag,
            out,
            started: Instant::now(),
            deadline,
            child,
            missed_limit: None,
            spec: None,
            had_company: false,
        }
    }

    fn finish(
        self,
        status: ExitStatus,
        interrupted: bool,
        check_until: Option<Instant>,
    ) -> ExitedRun<T> {
        let ActiveRun { tag: what, out, started: began, deadline, missed_limit, .. } = self;
        let took = began.elapsed();
        // Skip the check after Ctrl-C, since the user does not want to wait for it.
        let was_cut_off_with_violation = status.code().is_none()
            && !interrupted
            && deadline.is_some_and(|deadline| deadline.save_verdict_if_invalid(check_until));
        ExitedRun {
            tag: what,
            out,
            elapsed: took,
            status,
            interrupted,
            was_cut_off_with_violation,
            missed_limit,
        }
    }
}

impl<T> ExitedRun<T> {
    /// Appends an error to the run's output file if the run exceeded its time limit.
    fn log_if_timed_out(&self) {
        let Some(most) = self.missed_limit else { return };
        let says = OpenOptions::new().append(true).open(self.out.join(OUTPUT_FILE));
        // A run without an output file wrote to the terminal, where its missing verdict is
        // reported.
        let _ = says.and_then(|mut says| {
            writeln!(says, "error: the run did not finish within {} s", most.as_secs())
        });
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::results::saved_verdict::read_last_error_line;

    #[test]
    fn a_hung_run_is_killed_with_an_error_while_others_continue() {
        let dir = tempfile::tempdir().unwrap();
        let program = |name: &str, text: &str| {
            let path = dir.path().join(name);
            fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
            ChildRunSpec { squall: Some(path), ..ChildRunSpec::default() }
        };
        let mut pool = RunPool::new().unwrap();
        pool.planning_timeout = Duration::from_millis(100);
        pool.spawn("hangs", dir.path().join("1"), program("hangs", "exec sleep 60")).unwrap();
        pool.spawn("ends", dir.path().join("2"), program("ends", "exit 3")).unwrap();
        let mut ended = Vec::new();
        while let Some(done) = pool.wait_next().unwrap() {
            assert!(!done.interrupted);
            assert_eq!(done.missed_limit.is_some(), done.tag == "hangs");
            ended.push((done.tag, done.status.code(), read_last_error_line(&done.out)));
        }
        ended.sort();
        let why = "the run did not finish within 0 s".to_owned();
        assert_eq!(ended, [("ends", Some(3), String::new()), ("hangs", None, why)]);
    }
}
