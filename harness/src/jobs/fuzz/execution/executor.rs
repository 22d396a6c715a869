//! Executes a campaign's jobs as concurrent child processes until the time or run budget is spent.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::budget::CampaignBudget;
use super::pairs::kinds_to_pair;
use super::run_facts::{read_history_facts, read_run_summary};
use super::scheduler::{ActiveJobs, FuzzJob, JobScheduler, mean_run_duration};
use super::settings::settings_of_run;
use crate::jobs::fuzz::batch::{BatchId, BatchPurpose, BatchRecord};
use crate::jobs::fuzz::corpus::Corpus;
use crate::jobs::fuzz::record::{RunId, RunPurpose, RunRecord};
use crate::jobs::fuzz::shrink_record::ShrinkRecord;
use crate::jobs::fuzz::store::CampaignStore;
use crate::jobs::live::{live_run_args, reason_to_stop};
use crate::jobs::target_failure::comparable_key;
use crate::jobs::{
    ChildRun, ChildRunSpec, ExitedRun, RunPool, ensure_disk_had_room, read_batch_outcomes,
};
use crate::plan::options::run_options::RunOptions;
use crate::results::failure_key::FailureKey;
use crate::results::run_outcome::{RunEnding, RunOutcome, RunViolation};
use crate::results::{LATEST, RunDirectory};
use crate::stores::identity::system_identity;
use crate::stores::program::TestedProgram;
use crate::support::console::formatting::plural;
use crate::support::console::stdout;
use crate::support::exit;

/// Time without output after which a batch of simulated runs counts as hung.
const SIMULATOR_TIMEOUT: Duration = Duration::from_secs(60);

/// Time limit for one batch of simulated runs, if the campaign also runs real processes. Without
/// it, slow batches on a loaded machine would crowd out the real runs.
const BATCH_DURATION_MAX: Duration = Duration::from_secs(20);

/// One batch of simulated runs may take at most the campaign's time budget divided by this number.
const BATCH_BUDGET_DIVISOR: u32 = 20;

/// The campaign gives up after this many runs if every run so far has exited early without a
/// verdict.
const EARLY_EXITS_MAX: usize = 10;

/// The campaign gives up after this many runs if the nodes have failed to start in every one.
const FAILED_STARTS_MAX: usize = 4;

/// A run that ends without a verdict in less than this time counts as an early exit.
const EARLY_EXIT_MS: u64 = 5_000;

/// Least time for checking the histories of runs that had to be killed.
const CHECK_TIME_MIN: Duration = Duration::from_secs(2);

/// Interval between progress lines.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);

/// The state of a running campaign: its scheduler, store and child processes.
pub(in crate::jobs::fuzz) struct CampaignExecutor<'a> {
    scheduler: JobScheduler<'a>,
    store: CampaignStore,
    budget: CampaignBudget,
    /// Writes the summary of the campaign so far.
    publish: &'a dyn Fn() -> Result<()>,
    next_progress_at: Duration,
    /// Whether all runs on real processes have finished. The campaign then ends, because it would
    /// otherwise keep starting simulated runs for ever.
    only_simulations_remain: bool,
    /// Whether the rest of the budget is too short for a new run.
    is_search_over: bool,
    /// Whether the campaign has stopped because its running cluster may not be healthy.
    pub(in crate::jobs::fuzz) is_halted: bool,
}

impl<'a> CampaignExecutor<'a> {
    pub(in crate::jobs::fuzz) fn new(
        scheduler: JobScheduler<'a>,
        store: CampaignStore,
        budget: CampaignBudget,
        publish: &'a dyn Fn() -> Result<()>,
    ) -> CampaignExecutor<'a> {
        CampaignExecutor {
            scheduler,
            store,
            budget,
            publish,
            next_progress_at: PROGRESS_INTERVAL,
            only_simulations_remain: false,
            is_search_over: false,
            is_halted: false,
        }
    }

    pub(in crate::jobs::fuzz) fn into_store(self) -> CampaignStore {
        self.store
    }

    /// Runs the campaign to its end. Returns whether the user interrupted it.
    pub(in crate::jobs::fuzz) fn run(&mut self) -> Result<bool> {
        let mut pool = RunPool::new()?;
        let jobs = self.scheduler.options.jobs;
        loop {
            self.is_search_over |= self.budget.is_search_over(mean_run_duration(&self.store));
            while pool.has_room(jobs)
                && !self.budget.is_spent()
                && let Some(job) = self.next_job(&pool)?
            {
                self.start_job(&mut pool, job)?;
            }
            if pool.len() == 0 || self.budget.is_spent() {
                return self.cut_off_jobs(&mut pool);
            }
            // A free slot means that the scheduler has no other job to start.
            self.only_simulations_remain = !self.scheduler.options.simulated
                && pool.has_room(jobs)
                && pool.running_tags().all(FuzzJob::is_exploration_batch);
            if pool.signals().wait()? > 0 {
                self.stop_all(&mut pool)?;
                return Ok(true);
            }
            self.reap_jobs(&mut pool)?;
            if self.is_halted {
                return self.cut_off_jobs(&mut pool);
            }
            if let Some(reason) = self.startup_failure() {
                stdout::print_note(&format!(
                    "stopping the campaign, because none of its first runs could start: {reason}"
                ));
                return self.cut_off_jobs(&mut pool);
            }
            self.report_progress()?;
        }
    }

    /// Returns whether the campaign has stopped starting new search runs.
    fn is_winding_down(&self) -> bool {
        self.only_simulations_remain || self.is_search_over
    }

    fn next_job(&self, pool: &RunPool<FuzzJob>) -> Result<Option<FuzzJob>> {
        let mut active = ActiveJobs::default();
        for job in pool.running_tags() {
            match job {
                FuzzJob::Run { id, .. } => active.runs.push(*id),
                FuzzJob::Batch { id, .. } => active.batches.push(*id),
                FuzzJob::Shrink { .. } => active.is_shrinking = true,
            }
        }
        active.time_left = self.budget.time_left();
        self.scheduler.next_job(&self.store, &active, self.is_winding_down())
    }

    fn start_job(&mut self, pool: &mut RunPool<FuzzJob>, job: FuzzJob) -> Result<()> {
        let out = match &job {
            FuzzJob::Run { id, .. } => self.store.run_scratch_dir(*id),
            FuzzJob::Batch { id, .. } => self.store.batch_scratch_dir(*id),
            FuzzJob::Shrink { .. } => self.store.shrink_scratch_dir(),
        };
        fs::create_dir_all(&out).with_context(|| format!("cannot create {}", out.display()))?;
        let child = match &job {
            FuzzJob::Shrink { shrink, limit } => {
                match shrink.spawn_shrink_process(
                    &self.store,
                    *limit,
                    &self.scheduler.options.live_args,
                ) {
                    Ok(child) => child,
                    Err(error) => return self.store.record_shrink(shrink.with_error(&error)),
                }
            }
            FuzzJob::Batch { run_args: args, .. } => ChildRun::spawn_simulator(&out, args)?,
            FuzzJob::Run { id, args, .. } => {
                // The canary has done its job at the first violation, and the budget may be short.
                let stop_early = (id.0 == RunPurpose::Canary).then_some("--stop-on-violation");
                let mut own = self.store.records.values().filter(|it| it.live);
                let live = live_run_args(self.live_args(*id), own.any(RunRecord::has_failed));
                let args = args.iter().chain(&live).map(String::as_str).chain(stop_early);
                let args = args.map(Into::into).collect();
                return pool.spawn(job, out, ChildRunSpec { args, ..ChildRunSpec::default() });
            }
        };
        pool.add_without_time_limit(job, out, child);
        Ok(())
    }

    /// Returns the options that the run `id` needs if it tests a running cluster.
    fn live_args(&self, id: RunId) -> &[String] {
        if id.0 == RunPurpose::Canary { &[] } else { &self.scheduler.options.live_args }
    }

    /// Stops the jobs in progress within a bounded time, and records what they found. Returns
    /// whether the user interrupted meanwhile.
    fn cut_off_jobs(&mut self, pool: &mut RunPool<FuzzJob>) -> Result<bool> {
        let began = Instant::now();
        let (mut has_asked_twice, mut n_uncounted, mut n_killed) = (false, 0, 0);
        pool.request_stop();
        while pool.len() > 0 {
            if pool.signals().wait()? > 0 {
                self.stop_all(pool)?;
                return Ok(true);
            }
            let is_late = began.elapsed() >= self.budget.shutdown_time();
            if is_late {
                pool.kill_if(|_, _| true);
            } else if began.elapsed() >= self.budget.stop_time() && !has_asked_twice {
                has_asked_twice = true;
                pool.request_stop();
            }
            pool.limit_checks_to(CHECK_TIME_MIN);
            while let Some(run) = pool.try_next()? {
                let is_run = matches!(run.tag, FuzzJob::Run { .. });
                if is_run && !has_result(&run) {
                    n_uncounted += 1;
                    n_killed += u64::from(is_late);
                } else {
                    self.record_job(run, true)?;
                }
            }
        }
        if n_uncounted > 0 {
            let runs = plural(n_uncounted, "run");
            stdout::print_note(&format!(
                "not counted: {runs} that the end of the campaign cut off"
            ));
        }
        if n_killed > 0 {
            let runs = plural(n_killed, "run");
            stdout::print_note(&format!("{runs} did not stop in time, and may be unchecked"));
        }
        Ok(false)
    }

    /// Sends SIGTERM to all children and waits for them; a second signal or a timeout kills them.
    /// Unfinished runs are repeated when the campaign resumes.
    fn stop_all(&mut self, pool: &mut RunPool<FuzzJob>) -> Result<()> {
        stdout::print_note("stopping the runs in progress; press ctrl-C again to exit immediately");
        pool.interrupt();
        while pool.len() > 0 {
            match pool.try_next()? {
                Some(run) => self.save_interrupted_job(run)?,
                None => pool.handle_signals()?,
            }
        }
        Ok(())
    }

    /// Saves the progress of an interrupted shrink job, and the violation of an interrupted run. Other
    /// interrupted jobs are discarded.
    fn save_interrupted_job(&mut self, run: ExitedRun<FuzzJob>) -> Result<()> {
        match run.tag {
            FuzzJob::Shrink { shrink, .. } => self.record_shrink(*shrink, run.elapsed, true),
            FuzzJob::Run { .. } if has_violation(&run.out) => self.record_job(run, true),
            _ => Ok(()),
        }
    }

    fn record_shrink(
        &mut self,
        shrink: ShrinkRecord,
        took: Duration,
        was_interrupted: bool,
    ) -> Result<()> {
        let shrink = shrink.record_exit(&self.store, took, was_interrupted);
        let seen = shrink.clone().with_paths_under(self.store.root());
        match (&seen.small, seen.explain_early_stop()) {
            (Some(minimised), _) => {
                print_with_command(&format!("minimized: {}", minimised.size), &minimised.command);
                seen.write_minimised_plan_summary(minimised);
            }
            (None, Some(reason)) => print_with_command(&reason, &shrink.command),
            (None, None) => {}
        }
        self.store.record_shrink(shrink)
    }

    /// Records the jobs that have finished, and kills those that hang or are out of time.
    fn reap_jobs(&mut self, pool: &mut RunPool<FuzzJob>) -> Result<()> {
        pool.kill_hung_runs()?;
        let longest_run = pool.longest_time_limit();
        pool.kill_if(|job, elapsed| {
            self.is_hung(job, elapsed, longest_run) || self.should_stop_batch(job, elapsed)
        });
        if let Some(time_left) = self.budget.time_left() {
            pool.limit_checks_to(time_left.max(CHECK_TIME_MIN));
        }
        while let Some(run) = pool.try_next()? {
            self.record_job(run, false)?;
        }
        Ok(())
    }

    fn record_job(&mut self, run: ExitedRun<FuzzJob>, was_cut_off: bool) -> Result<()> {
        // A batch that is cut short still counts with the runs that it finished.
        let is_expired = was_cut_off || self.should_stop_batch(&run.tag, run.elapsed);
        let took_ms = u64::try_from(run.elapsed.as_millis()).unwrap_or(u64::MAX);
        match run.tag {
            FuzzJob::Shrink { shrink, .. } => self.record_shrink(*shrink, run.elapsed, was_cut_off),
            FuzzJob::Run { id, args, system } => {
                let missed_limit = run.missed_limit.filter(|_| !has_violation(&run.out));
                let mut record = self.build_run_record(id, args, system, missed_limit);
                record.took_ms = took_ms;
                if let Some(why) = reason_to_stop(&run.out).filter(|_| record.live && !was_cut_off)
                {
                    stdout::print_note(&why);
                    self.is_halted = true;
                }
                if record.is_inconclusive() {
                    ensure_disk_had_room(&run.out)?;
                }
                self.record_run(record)
            }
            FuzzJob::Batch { id, run_args: args } => {
                let mut batch =
                    BatchRecord::from_outcomes(id, &args, read_batch_outcomes(&run.out));
                // Without a record, a resumed campaign runs the canary or the trial again.
                if was_cut_off && id.0 != BatchPurpose::Search && batch.hits.is_empty() {
                    return Ok(());
                }
                batch.took_ms = took_ms;
                batch.died_in = batch.died_in.filter(|_| !is_expired);
                self.report_batch(&batch);
                let is_new = batch.hits.iter().any(|hit| !self.store.has_failure(&hit.group));
                self.store.record_batch(batch)?;
                if is_new { (self.publish)() } else { Ok(()) }
            }
        }
    }

    /// Returns the reason if no run can start on this machine, such as a missing sandbox or a
    /// program that never becomes ready.
    fn startup_failure(&self) -> Option<&str> {
        let non_canary =
            || self.store.records.values().filter(|record| record.why != RunPurpose::Canary);
        let is_unstarted = |record: &RunRecord| record.ending == RunEnding::NotStarted;
        if non_canary().count() >= FAILED_STARTS_MAX && non_canary().all(is_unstarted) {
            return non_canary().next_back().map(|record| record.message.as_str());
        }
        let mut records = self.store.records.values();
        let last = records.next_back().filter(|_| self.store.records.len() >= EARLY_EXITS_MAX)?;
        let is_early_exit =
            |record: &RunRecord| record.verdict.is_none() && record.took_ms < EARLY_EXIT_MS;
        (is_early_exit(last) && records.all(is_early_exit)).then_some(&last.message)
    }

    fn record_run(&mut self, mut record: RunRecord) -> Result<()> {
        let renamed = self.store.name_failures_with(&mut record);
        if let Some(corpus) = self.scheduler.corpus
            && let Err(error) = corpus.known.rename(&renamed, &self.store.known_failures)
        {
            stdout::print_note(&format!("cannot rename a failure in the corpus: {error:#}"));
        }
        self.report_run(&record);
        if let Some(corpus) = self.scheduler.corpus {
            self.update_corpus(corpus, &record);
        }
        let has_failed = record.has_failed();
        self.store.record_run(record)?;
        if has_failed { (self.publish)() } else { Ok(()) }
    }

    /// Saves a run's plan in the corpus if it is of interest, and updates the known failures.
    fn update_corpus(&self, corpus: &Corpus, record: &RunRecord) {
        let repeated = match record.why {
            RunPurpose::Canary | RunPurpose::FromSimulator => return,
            RunPurpose::Search => Vec::new(),
            RunPurpose::Corpus => corpus.replayed_failures(record),
            RunPurpose::Again | RunPurpose::Experiment => self.store.failures_repeated_by(record),
        };
        let is_other = |failure: &&FailureKey| match record.why {
            RunPurpose::Experiment => !self.store.has_failure(failure),
            _ => !repeated.iter().any(|known| known.is_same(failure)),
        };
        for failure in BTreeSet::from_iter(record.failures().filter(is_other)) {
            corpus.save_if_interesting(record, Some(failure));
        }
        if record.why == RunPurpose::Search && !record.has_failed() {
            corpus.save_if_interesting(record, None);
        }
        if let Err(error) = corpus.known.record_run((&repeated, &self.store.known_failures), record)
        {
            stdout::print_note(&format!("cannot record a run's result in the corpus: {error:#}"));
        }
        if record.violations.iter().any(|it| it.key.has_place())
            && let Err(error) = corpus.known.mark_new_places(&self.store.triage)
        {
            stdout::print_note(&format!("cannot record a new crash in the corpus: {error:#}"));
        }
    }

    /// Returns whether `job` is a batch of simulated runs that should be stopped. That is so if it
    /// has exceeded its time limit or the campaign is ending.
    fn should_stop_batch(&self, job: &FuzzJob, elapsed: Duration) -> bool {
        if !matches!(job, FuzzJob::Batch { .. }) {
            return false;
        }
        let is_over = job.is_exploration_batch() && self.is_winding_down();
        is_over || (!self.scheduler.options.simulated && elapsed > self.batch_time_limit())
    }

    fn batch_time_limit(&self) -> Duration {
        let share = self.scheduler.options.budget.map(|budget| budget / BATCH_BUDGET_DIVISOR);
        share.map_or(BATCH_DURATION_MAX, |share| {
            share.clamp(Duration::from_secs(1), BATCH_DURATION_MAX)
        })
    }

    fn is_hung(&self, job: &FuzzJob, elapsed: Duration, longest_run: Duration) -> bool {
        match *job {
            // The pool enforces the time limit of a real run.
            FuzzJob::Run { .. } => false,
            FuzzJob::Shrink { limit, .. } => elapsed > limit.hang_timeout(longest_run),
            FuzzJob::Batch { id, .. } => self.is_batch_stalled(id) && elapsed > SIMULATOR_TIMEOUT,
        }
    }

    /// Returns whether a batch has written no output for [`SIMULATOR_TIMEOUT`].
    fn is_batch_stalled(&self, id: BatchId) -> bool {
        let entries =
            fs::read_dir(self.store.batch_scratch_dir(id)).into_iter().flatten().flatten();
        let ages =
            entries.filter_map(|entry| entry.metadata().ok()?.modified().ok()?.elapsed().ok());
        ages.min().is_none_or(|age| age > SIMULATOR_TIMEOUT)
    }

    /// Builds the record of a finished run from its output directory. `exceeded_timeout` is the
    /// time limit of a run that hung without a verdict.
    fn build_run_record(
        &self,
        id: RunId,
        args: Vec<String>,
        system: String,
        exceeded_timeout: Option<Duration>,
    ) -> RunRecord {
        let out = self.store.run_scratch_dir(id);
        let mut outcome = match exceeded_timeout {
            Some(limit) => RunOutcome {
                ending: RunEnding::NoVerdict,
                message: format!("the run did not finish within {} s", limit.as_secs()),
                ..RunOutcome::default()
            },
            None => RunOutcome::from_latest_run(&out),
        };
        let settings = settings_of_run(&out, &args);
        let identity = system_identity(&system, &self.scheduler.options.systems);
        for RunViolation { key, .. } in &mut outcome.violations {
            (key.system, key.settings) = (identity.clone(), settings.clone());
            *key = comparable_key(key);
        }
        let (purpose, number, attempt) = id;
        let (release, coverage, overloaded) =
            outcome.verdict.and_then(|_| read_history_facts(&out)).unwrap_or_default();
        let summary = outcome.violations.first().and_then(|_| read_run_summary(&out));
        let caveat = String::from_iter(outcome.caveat.iter().map(|it| format!(" {it}")));
        let with_pairs = RunOptions::parse(&args).ok().filter(|it| !it.test.overlap.is_empty());
        RunRecord {
            paired_kinds: with_pairs.as_ref().map(kinds_to_pair).unwrap_or_default(),
            why: purpose,
            number,
            attempt,
            system: if args.first() == Some(&system) { String::new() } else { system },
            words: args,
            release,
            settings,
            served_by: TestedProgram::from_run_directory(&RunDirectory::from_path(
                out.join(LATEST),
            ))
            .and_then(|it| it.starts),
            guided: false,
            verdict: outcome.verdict,
            ending: outcome.ending,
            message: outcome.describe(),
            violations: outcome.violations,
            group: None,

            stopped_serving: outcome.ending == RunEnding::StoppedServing,
            rests_on_guess: outcome.ending == RunEnding::RestsOnGuess,
            overloaded,
            sentence: summary.map(|it| it + &caveat),
            took_ms: 0,
            coverage,
            n_sights: 0,
            folder: None,
            plan_copy: None,
            live: !self.live_args(id).is_empty(),
        }
    }

    /// Prints a run immediately if it found a new failure or ended without a verdict.
    fn report_run(&self, record: &RunRecord) {
        let new = record.failures().filter(|it| !self.store.has_failure(it));
        let new = BTreeSet::from_iter(new.filter(|_| record.why != RunPurpose::Canary));
        let mut lines = Vec::from_iter(new.iter().map(|it| format!("found a failure: {it}")));
        if let Some(last) = lines.pop() {
            lines.iter().for_each(|line| stdout::print_note(line));
            print_with_command(&last, &record.rerun_command());
        }
        if record.verdict.is_none() && record.why.is_search_or_corpus() {
            let message = format!("a run ended without a verdict: {}", record.message);
            print_with_command(&message, &record.rerun_command());
        }
    }

    fn report_batch(&self, batch: &BatchRecord) {
        if batch.task != BatchPurpose::Search {
            return;
        }
        if let Some(hit) = batch.hits.iter().find(|hit| !self.store.has_failure(&hit.group)) {
            print_with_command(
                &format!("found a failure in the simulator: {}", hit.group),
                &hit.command(),
            );
        }
        if let Some(command) = &batch.died_in {
            print_with_command("a simulated run did not finish", command);
        }
    }

    fn report_progress(&mut self) -> Result<()> {
        let elapsed = self.budget.elapsed();
        if elapsed < self.next_progress_at {
            return Ok(());
        }
        self.next_progress_at = elapsed + PROGRESS_INTERVAL;
        let (mut all, mut failed, mut repeated) = (0, 0, 0);
        for record in self.store.records.values() {
            match record.why {
                RunPurpose::Search => {
                    all += 1;
                    failed += u32::from(record.has_failed());
                }
                RunPurpose::Again
                | RunPurpose::FromSimulator
                | RunPurpose::Experiment
                | RunPurpose::Corpus => repeated += 1,
                RunPurpose::Canary => {}
            }
        }
        let counts = self.store.batches.values().flat_map(|batch| batch.systems.values());
        let simulated: u32 = counts.map(crate::jobs::fuzz::batch::BatchCounts::n_runs).sum();
        let minutes = elapsed.as_secs() / 60;
        stdout::print_note(&format!(
            "{minutes:>4} min  {}, {failed} failed; {}, {}",
            plural(all, "run"),
            plural(repeated, "rerun"),
            plural(simulated.into(), "simulated run")
        ));
        (self.publish)()
    }
}

/// Returns whether a run that was asked to stop counts: either it had already finished, or it
/// recorded a violation.
fn has_result(run: &ExitedRun<FuzzJob>) -> bool {
    let finished = [exit::VALID, exit::UNKNOWN, exit::VACUOUS].map(|code| Some(i32::from(code)));
    finished.contains(&run.status.code()) || has_violation(&run.out)
}

fn has_violation(out: &Path) -> bool {
    !RunOutcome::from_latest_run(out).violations.is_empty()
}

/// Prints a message, followed by the command that reproduces the run.
fn print_with_command(message: &str, command: &str) {
    stdout::print_note(message);
    stdout::print_note(&format!("  {command}"));
}
