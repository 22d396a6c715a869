//! The one loop behind every command that makes several runs.
//!
//! A [`Job`] says which run comes next, and takes its result. The [`JobDriver`] does all else, alike
//! for every job: it starts the runs as child processes, handles signals and deadlines, repeats
//! spoiled runs, recalls the runs of a resumed job, reports progress, and decides when to stop.
//! `rules` says what each ending of a run means.

mod child;
mod deadline;
mod journal;
mod pool;
mod progress;
mod request;
mod rules;
mod terms;

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use anyhow::Result;

#[cfg(test)]
pub(crate) use self::child::replace_child_program;
pub(crate) use self::child::{ChildOutput, ChildRunSpec, helper_command};
#[cfg(test)]
pub(crate) use self::journal::format_run;
pub(crate) use self::journal::{JOURNAL_FILE, JobJournal};
use self::pool::{ExitedChild, RunPool};
pub(crate) use self::progress::{JobProgress, RunTime, expected_duration};
pub(crate) use self::request::{FinishedRun, RunRequest};
pub(crate) use self::rules::JobStop;
use self::rules::{RunCounts, RunFate};
pub(crate) use self::terms::{CutOff, JobKind, JobTerms, StopGrace};
use crate::host::supervise::SignalReceiver;
use crate::plan::inferred_rules::remember_rules_of;
use crate::support::console::formatting::plural;
use crate::support::console::stdout;

/// Chooses runs, and takes their results.
pub(crate) trait Job {
    /// What the job needs to remember about a run in progress.
    type Tag;

    /// Returns a run that can start beside the `active` ones. The job ends when it has none, and
    /// none is active.
    fn next(&mut self, active: &[&Self::Tag]) -> Result<Option<(Self::Tag, RunRequest)>>;

    /// Takes a run that counts.
    fn record(&mut self, tag: Self::Tag, run: FinishedRun) -> Result<()>;

    /// Takes a run that was stopped before it had a result.
    fn abandon(&mut self, _tag: Self::Tag, _run: FinishedRun) -> Result<()> {
        Ok(())
    }

    /// Returns whether a child that has run for `elapsed` is no longer of use.
    fn should_end(&self, _tag: &Self::Tag, _elapsed: Duration) -> bool {
        false
    }

    /// Says how far the job has come, if the number of its runs does not.
    fn describe_progress(&self) -> Option<String> {
        None
    }

    /// Called about twice a second while runs are in progress.
    fn tick(&mut self) -> Result<()> {
        Ok(())
    }
}

/// Executes the runs of one command. Once it has stopped, it starts no further run.
pub(crate) struct JobDriver {
    terms: JobTerms,
    signals: SignalReceiver,
    journal: Option<JobJournal>,
    progress: JobProgress,
    counts: RunCounts,
    stop: Option<JobStop>,
    /// Whether runs have met in a file or port, so that only one may be active.
    is_serial: bool,
}

/// The runs of one call of [`JobDriver::drive`] that have no result yet.
struct OpenRuns<T> {
    pool: RunPool<T>,
    /// The runs to start again, before any new one.
    repeats: VecDeque<(T, RunRequest)>,
    /// Whether the job has asked for a run that could not start, as the driver has stopped.
    is_closed: bool,
    n_abandoned: u64,
}

impl JobDriver {
    /// Takes over the handling of signals, and says how long a run takes. Call it before spawning
    /// any thread.
    ///
    /// # Errors
    /// If signal handling cannot be set up.
    pub(crate) fn new(terms: JobTerms) -> Result<JobDriver> {
        Ok(JobDriver {
            signals: SignalReceiver::install()?,
            progress: JobProgress::start(terms.run_time),
            counts: RunCounts::new(terms.has_started),
            terms,
            journal: None,
            stop: None,
            is_serial: false,
        })
    }

    /// Keeps the runs in the journal's folder. Those that it has recorded are not made again.
    pub(crate) fn with_journal(self, journal: JobJournal) -> JobDriver {
        JobDriver { journal: Some(journal), ..self }
    }

    pub(crate) fn journal(&self) -> Option<&JobJournal> {
        self.journal.as_ref()
    }

    /// Returns the receiver of signals, for other children than runs, such as builds.
    pub(crate) fn signals(&self) -> &SignalReceiver {
        &self.signals
    }

    pub(crate) fn progress(&self) -> &JobProgress {
        &self.progress
    }

    /// Returns why the driver has stopped, if it has.
    pub(crate) fn stop(&self) -> Option<&JobStop> {
        self.stop.as_ref()
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        self.stop == Some(JobStop::Interrupted)
    }

    /// Reads signals and the clock, for work that the job does in this process. Returns whether the
    /// driver has stopped.
    ///
    /// # Errors
    /// If signals cannot be read.
    pub(crate) fn poll_stop(&mut self) -> Result<bool> {
        if self.signals.drain_termination_signals()? > 0 {
            self.stop_for(JobStop::Interrupted);
        }
        if !self.terms.allows_start() {
            self.stop_for(JobStop::OutOfTime);
        }
        Ok(self.stop.is_some())
    }

    /// Returns the exit code of a job whose runs have earned `code`.
    ///
    /// # Errors
    /// A usage error if the runs were refused.
    pub(crate) fn exit_code(&self, code: u8) -> Result<u8> {
        match &self.stop {
            Some(stop) => stop.limit_exit_code(code),
            None => Ok(code),
        }
    }

    /// Executes one run. Returns `None` if it did not start, as the driver has stopped.
    ///
    /// # Errors
    /// As [`JobDriver::drive`].
    pub(crate) fn run_one(&mut self, request: RunRequest) -> Result<Option<FinishedRun>> {
        Ok(self.run_all(vec![request])?.pop())
    }

    /// Executes `requests`, and returns the runs that started, also those that do not count.
    ///
    /// # Errors
    /// As [`JobDriver::drive`].
    pub(crate) fn run_all(&mut self, requests: Vec<RunRequest>) -> Result<Vec<FinishedRun>> {
        let mut list = RunList { requests: requests.into(), finished: Vec::new() };
        self.drive(&mut list)?;
        Ok(list.finished)
    }

    /// Executes the runs of `job` until it has no more, or the driver stops.
    ///
    /// # Errors
    /// If a run cannot be started, the disk is full, or the job fails. The other runs are then
    /// stopped in an orderly way, and not recorded.
    pub(crate) fn drive<J: Job>(&mut self, job: &mut J) -> Result<()> {
        let mut open = OpenRuns {
            pool: RunPool::default(),
            repeats: VecDeque::new(),
            is_closed: false,
            n_abandoned: 0,
        };
        let driven = self.execute(job, &mut open);
        if driven.is_err() {
            open.pool.end_all(&self.signals);
        }
        self.progress.set_active(Vec::new());
        open.n_abandoned += open.repeats.len() as u64;
        if open.n_abandoned > 0 && self.stop == Some(JobStop::OutOfTime) {
            let runs = plural(open.n_abandoned, "run");
            stdout::print_note(&format!("not counted: {runs} that the end of the budget cut off"));
        }
        driven
    }

    fn execute<J: Job>(&mut self, job: &mut J, open: &mut OpenRuns<J::Tag>) -> Result<()> {
        self.poll_stop()?;
        loop {
            self.start_runs(job, open)?;
            if open.pool.is_empty() {
                return Ok(());
            }
            self.progress.set_status(job.describe_progress().unwrap_or(self.counts.describe()));
            self.progress.set_active(open.pool.watched_runs());
            let n_signals = self.signals.wait()?;
            self.supervise(job, &mut open.pool, n_signals);
            while let Some(exited) = open.pool.take_exited(self.terms.cut_off.check_until())? {
                self.finish(job, open, exited)?;
            }
            job.tick()?;
        }
    }

    /// Starts runs while there is room for them.
    fn start_runs<J: Job>(&mut self, job: &mut J, open: &mut OpenRuns<J::Tag>) -> Result<()> {
        let jobs = if self.is_serial { 1 } else { self.terms.jobs };
        while open.pool.len() < jobs && !open.is_closed {
            // A journal may have further runs, which need not start.
            if self.stop.is_some() && self.journal.is_none() {
                return Ok(());
            }
            let next = match open.repeats.pop_front() {
                Some(repeat) => Some(repeat),
                None => job.next(&open.pool.tags())?,
            };
            let Some((tag, request)) = next else { return Ok(()) };
            if let Some(run) = self.journal.as_ref().and_then(|it| it.recall(&request)) {
                self.counts.add(&run);
                job.record(tag, run)?;
                continue;
            }
            if !self.terms.allows_start() {
                self.stop_for(JobStop::OutOfTime);
            }
            if self.stop.is_some() {
                open.is_closed = true;
                return Ok(());
            }
            if let Some(journal) = &self.journal {
                journal.prepare_dir(&request.out)?;
            }
            open.pool.start(tag, request)?;
        }
        Ok(())
    }

    /// Ends the children that must end: all of them after a signal, at the cut-off or after another
    /// reason to stop, and otherwise those that hang or are of no use.
    fn supervise<J: Job>(&mut self, job: &J, pool: &mut RunPool<J::Tag>, n_signals: usize) {
        for _ in 0..n_signals {
            if self.is_interrupted() {
                pool.kill_all();
            } else {
                self.stop_for(JobStop::Interrupted);
                pool.interrupt_all();
            }
        }
        let is_cut_off = self.terms.cut_off.has_come();
        if is_cut_off {
            self.stop_for(JobStop::OutOfTime);
        }
        // A limit on starts lets the runs in progress finish.
        if is_cut_off || self.stop.as_ref().is_some_and(|it| *it != JobStop::OutOfTime) {
            pool.cut_short(self.terms.cut_off.grace);
        }
        pool.ask_to_end(|tag, elapsed| job.should_end(tag, elapsed));
        pool.enforce_limits();
    }

    /// Repeats a run that has exited, or gives it to the job.
    fn finish<J: Job>(
        &mut self,
        job: &mut J,
        open: &mut OpenRuns<J::Tag>,
        exited: ExitedChild<J::Tag>,
    ) -> Result<()> {
        let ExitedChild { tag, request, mut run, had_company } = exited;
        let Some(mut request) = request else {
            // A helper has no ending of its own.
            run.counts = !self.is_interrupted();
            return if run.counts { job.record(tag, run) } else { job.abandon(tag, run) };
        };
        if let Some(lines) = run.dir.as_ref().and_then(remember_rules_of)
            && !request.prints_own_output()
        {
            lines.iter().for_each(|line| stdout::print_note(line));
        }
        let may_repeat = self.stop.is_none() && self.terms.allows_start();
        match rules::fate_of(&run, &request, may_repeat, had_company) {
            RunFate::DiskFull => {
                self.remove_from_journal_folder(&run);
                anyhow::bail!("the disk that holds {} is full", run.out.display())
            }
            RunFate::Abandoned => {
                run.counts = false;
                open.n_abandoned += 1;
                self.remove_from_journal_folder(&run);
                job.abandon(tag, run)
            }
            RunFate::RepeatAlone => {
                if !self.is_serial {
                    let why = &run.outcome.message;
                    stdout::print_note(&format!(
                        "going on with one run at a time, as a run reports: {why}"
                    ));
                }
                self.is_serial = true;
                run.discard();
                open.repeats.push_back((tag, request));
                Ok(())
            }
            RunFate::Retry => {
                stdout::print_note(&format!("an inconclusive run is started again{}", run.why()));
                request.retries_left -= 1;
                request.n_retries += 1;
                run.discard();
                open.repeats.push_back((tag, request));
                Ok(())
            }
            RunFate::Counts => {
                if !request.is_self_test {
                    self.counts.add(&run);
                    let stop = rules::reason_to_stop(&self.terms, &run, &request, &self.counts);
                    if let Some(stop) = stop {
                        self.stop_for(stop);
                    }
                }
                run.measure(&request);
                if let Some(journal) = &mut self.journal {
                    journal.record(&run)?;
                }
                job.record(tag, run)
            }
        }
    }

    fn remove_from_journal_folder(&self, run: &FinishedRun) {
        if let Some(journal) = &self.journal {
            journal.remove_dir(&run.out);
        }
    }

    /// Keeps the first reason to stop. Only an interruption replaces another, and any replaces the
    /// end of the time.
    fn stop_for(&mut self, stop: JobStop) {
        let is_open = matches!(self.stop, None | Some(JobStop::OutOfTime));
        if is_open || stop == JobStop::Interrupted {
            stop.announce();
            self.stop = Some(stop);
        }
    }
}

/// A job whose runs are known in advance.
struct RunList {
    requests: VecDeque<RunRequest>,
    finished: Vec<FinishedRun>,
}

impl Job for RunList {
    type Tag = ();

    fn next(&mut self, _active: &[&()]) -> Result<Option<((), RunRequest)>> {
        Ok(self.requests.pop_front().map(|request| ((), request)))
    }

    fn record(&mut self, (): (), run: FinishedRun) -> Result<()> {
        self.finished.push(run);
        Ok(())
    }

    fn abandon(&mut self, (): (), run: FinishedRun) -> Result<()> {
        self.finished.push(run);
        Ok(())
    }
}

/// Returns the time that is `duration` from now, or `None` if no clock can hold it.
pub(crate) fn time_after(duration: Duration) -> Option<Instant> {
    Instant::now().checked_add(duration)
}
