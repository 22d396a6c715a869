//! A campaign as a [`Job`]: turns the scheduler's choices into child processes, and records what
//! they found.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use anyhow::{Context, Result};

use super::budget::CampaignBudget;
use super::capacity::RunCapacity;
use super::pairs::kinds_to_pair;
use super::run_facts::{read_history_facts, read_run_summary};
use super::scheduler::{ActiveJobs, FuzzJob, JobScheduler, mean_run_duration};
use super::settings::settings_of_run;
use crate::jobs::drive::{ChildRunSpec, FinishedRun, Job, JobKind, JobTerms, RunRequest, RunTime};
use crate::jobs::fuzz::batch::{BatchCounts, BatchId, BatchPurpose, BatchRecord};
use crate::jobs::fuzz::corpus::Corpus;
use crate::jobs::fuzz::record::{RunId, RunPurpose, RunRecord};
use crate::jobs::fuzz::shrink_record::ShrinkRecord;
use crate::jobs::fuzz::store::CampaignStore;
use crate::jobs::live::live_run_args;
use crate::jobs::target_failure::comparable_key;
use crate::jobs::{read_batch_outcomes, simulator_command};
use crate::plan::options::plan::plan_from_args;
use crate::plan::options::run_options::RunOptions;
use crate::results::failure_key::FailureKey;
use crate::results::run_outcome::{RunEnding, RunViolation};
use crate::stores::identity::system_identity;
use crate::stores::program::TestedProgram;
use crate::support::console::formatting::plural;
use crate::support::console::stdout;

/// Time without output after which a batch of simulated runs counts as hung.
const SIMULATOR_TIMEOUT: Duration = Duration::from_secs(60);

/// Time limit for one batch of simulated runs, if the campaign also runs real processes. Without
/// it, slow batches on a loaded machine would crowd out the real runs.
const BATCH_DURATION_MAX: Duration = Duration::from_secs(20);

/// One batch of simulated runs may take at most the campaign's time budget divided by this number.
const BATCH_BUDGET_DIVISOR: u32 = 20;

/// The longest time between two summaries of the campaign so far.
const PUBLISH_INTERVAL: Duration = Duration::from_secs(60);

/// The time limit that is assumed for a run, until one has finished.
const RUN_TIME_LIMIT_MIN: Duration = Duration::from_secs(120);

/// The state of a running campaign.
pub(in crate::jobs::fuzz) struct CampaignExecutor<'a> {
    scheduler: JobScheduler<'a>,
    store: CampaignStore,
    budget: CampaignBudget,
    /// Writes the summary of the campaign so far.
    publish: &'a dyn Fn() -> Result<()>,
    next_summary_at: Duration,
    /// Whether all runs on real processes have finished. The campaign then ends, because it would
    /// otherwise keep starting simulated runs for ever.
    only_simulations_remain: bool,
    /// Whether the rest of the budget is too short for a new run.
    is_search_over: bool,
    longest_time_limit: Duration,
    capacity: RunCapacity,
}

impl Job for CampaignExecutor<'_> {
    type Tag = FuzzJob;

    fn next(&mut self, active: &[&FuzzJob]) -> Result<Option<(FuzzJob, RunRequest)>> {
        self.capacity.observe(active.len());
        if active.len() >= self.capacity.limit() {
            return Ok(None);
        }
        loop {
            self.is_search_over |= self.budget.is_search_over(mean_run_duration(&self.store));
            let job = self.next_job(active)?;
            self.only_simulations_remain = job.is_none()
                && !self.scheduler.options.simulated
                && active.iter().all(|it| it.is_exploration_batch());
            let Some(job) = job else { return Ok(None) };
            match (self.request_for(&job), job) {
                (Ok(request), job) => return Ok(Some((job, request))),
                (Err(error), FuzzJob::Shrink { shrink, .. }) => {
                    self.store.record_shrink(shrink.with_error(&error))?;
                }
                (Err(error), _) => return Err(error),
            }
        }
    }

    fn record(&mut self, job: FuzzJob, run: FinishedRun) -> Result<()> {
        match job {
            FuzzJob::Shrink { shrink, .. } => self.record_shrink(*shrink, &run),
            FuzzJob::Run { id, args, system } => {
                self.longest_time_limit = self.longest_time_limit.max(run.time_limit);
                let record = self.build_run_record(id, args, system, run);
                if record.overloaded {
                    self.capacity.back_off_after_stall();
                }
                self.record_run(record)
            }
            FuzzJob::Batch { id, run_args } => self.record_batch(id, &run_args, &run),
        }
    }

    /// Saves the progress of a shrink. Other work is repeated when the campaign resumes.
    fn abandon(&mut self, job: FuzzJob, run: FinishedRun) -> Result<()> {
        match job {
            FuzzJob::Shrink { shrink, .. } => self.record_shrink(*shrink, &run),
            FuzzJob::Run { .. } | FuzzJob::Batch { .. } => Ok(()),
        }
    }

    fn should_end(&self, job: &FuzzJob, elapsed: Duration) -> bool {
        match job {
            // The driver knows the time limit of a real run.
            FuzzJob::Run { .. } => false,
            FuzzJob::Shrink { limit, .. } => elapsed > limit.hang_timeout(self.longest_time_limit),
            FuzzJob::Batch { id, .. } => {
                self.is_batch_expired(*id, elapsed)
                    || (elapsed > SIMULATOR_TIMEOUT && self.is_batch_stalled(*id))
            }
        }
    }

    fn describe_progress(&self) -> Option<String> {
        let mut all = 0;
        let mut failed = 0;
        let mut repeated = 0;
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
        let mut text =
            format!("{}, {failed} failed; {}", plural(all, "run"), plural(repeated, "rerun"));
        if !self.scheduler.simulated_systems.is_empty() {
            let counts = self.store.batches.values().flat_map(|batch| batch.systems.values());
            let simulated: u32 = counts.map(BatchCounts::n_runs).sum();
            text += &format!(", {}", plural(simulated.into(), "simulated run"));
        }
        Some(text)
    }

    fn tick(&mut self) -> Result<()> {
        self.is_search_over |= self.budget.is_search_over(mean_run_duration(&self.store));
        if self.budget.elapsed() < self.next_summary_at {
            return Ok(());
        }
        self.next_summary_at = self.budget.elapsed() + PUBLISH_INTERVAL;
        (self.publish)()
    }
}

impl<'a> CampaignExecutor<'a> {
    pub(in crate::jobs::fuzz) fn new(
        scheduler: JobScheduler<'a>,
        store: CampaignStore,
        budget: CampaignBudget,
        publish: &'a dyn Fn() -> Result<()>,
    ) -> CampaignExecutor<'a> {
        CampaignExecutor {
            capacity: RunCapacity::new(scheduler.options.jobs, scheduler.options.adapts_jobs),
            scheduler,
            store,
            budget,
            publish,
            next_summary_at: PUBLISH_INTERVAL,
            only_simulations_remain: false,
            is_search_over: false,
            longest_time_limit: RUN_TIME_LIMIT_MIN,
        }
    }

    pub(in crate::jobs::fuzz) fn into_store(self) -> CampaignStore {
        self.store
    }

    pub(in crate::jobs::fuzz) fn job_terms(&self) -> Result<JobTerms> {
        let options = self.scheduler.options;
        let run_time = if options.simulated {
            RunTime::Simulated
        } else {
            let first = self.scheduler.new_run_generator(false).run_args(0)?;
            RunTime::from_plan(&plan_from_args(&first)?)
        };
        let mut own = self.store.records.values().filter(|it| it.why != RunPurpose::Canary);
        Ok(JobTerms {
            // One more than can be active, so that the driver keeps asking while all are.
            jobs: self.capacity.limit_max() + 1,
            cut_off: self.budget.cut_off(),
            has_started: own.any(|it| !it.is_inconclusive()),
            ..JobTerms::new(JobKind::Search, run_time)
        })
    }

    /// Returns whether the campaign has stopped starting new search runs.
    fn is_winding_down(&self) -> bool {
        self.only_simulations_remain || self.is_search_over
    }

    fn next_job(&self, running: &[&FuzzJob]) -> Result<Option<FuzzJob>> {
        let mut active = ActiveJobs::default();
        for job in running {
            match job {
                FuzzJob::Run { id, .. } => active.runs.push(*id),
                FuzzJob::Batch { id, .. } => active.batches.push(*id),
                FuzzJob::Shrink { .. } => active.is_shrinking = true,
            }
        }
        active.time_left = self.budget.time_left();
        self.scheduler.next_job(&self.store, &active, self.is_winding_down())
    }

    fn request_for(&self, job: &FuzzJob) -> Result<RunRequest> {
        let out = match job {
            FuzzJob::Run { id, .. } => self.store.run_scratch_dir(*id),
            FuzzJob::Batch { id, .. } => self.store.batch_scratch_dir(*id),
            FuzzJob::Shrink { .. } => self.store.shrink_scratch_dir(),
        };
        fs::create_dir_all(&out).with_context(|| format!("cannot create {}", out.display()))?;
        let live_args = &self.scheduler.options.live_args;
        Ok(match job {
            FuzzJob::Shrink { shrink, limit } => {
                RunRequest::from_helper(out, shrink.shrink_command(&self.store, *limit, live_args)?)
            }
            FuzzJob::Batch { run_args, .. } => {
                let command = simulator_command(&out, run_args)?;
                RunRequest::from_helper(out, command)
            }
            FuzzJob::Run { id: (RunPurpose::Canary, ..), args, .. } => {
                // The canary has done its job at the first violation, and the budget may be short.
                let args = args.iter().map(String::as_str).chain(["--stop-on-violation"]);
                RunRequest::new(out, ChildRunSpec::from_args(args)).into_self_test()
            }
            FuzzJob::Run { args, .. } => {
                let has_violation =
                    self.store.records.values().any(|it| it.live && it.has_failed());
                let live = live_run_args(live_args, has_violation);
                RunRequest::new(out, ChildRunSpec::from_args(args.iter().chain(&live)))
            }
        })
    }

    fn record_shrink(&mut self, shrink: ShrinkRecord, run: &FinishedRun) -> Result<()> {
        let shrink = shrink.record_exit(&self.store, run.elapsed, run.was_cut_short);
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

    /// A batch that is cut short still counts with the runs that it finished.
    fn record_batch(&mut self, id: BatchId, args: &[Vec<String>], run: &FinishedRun) -> Result<()> {
        let mut batch = BatchRecord::from_outcomes(id, args, read_batch_outcomes(&run.out));
        // Without a record, a resumed campaign runs the canary or the trial again.
        if run.was_cut_short && id.0 != BatchPurpose::Search && batch.hits.is_empty() {
            return Ok(());
        }
        batch.took_ms = u64::try_from(run.elapsed.as_millis()).unwrap_or(u64::MAX);
        if run.was_cut_short || self.is_batch_expired(id, run.elapsed) {
            batch.died_in = None;
        }
        self.report_batch(&batch);
        let is_new = batch.hits.iter().any(|hit| !self.store.has_failure(&hit.group));
        self.store.record_batch(batch)?;
        if is_new { (self.publish)() } else { Ok(()) }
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
            corpus.save_failing_plan(record, failure);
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

    /// Returns whether a batch has exceeded its time limit, or the campaign is ending.
    fn is_batch_expired(&self, id: BatchId, elapsed: Duration) -> bool {
        let is_over = id.0 == BatchPurpose::Search && self.is_winding_down();
        is_over || (!self.scheduler.options.simulated && elapsed > self.batch_time_limit())
    }

    fn batch_time_limit(&self) -> Duration {
        let share = self.scheduler.options.budget.map(|budget| budget / BATCH_BUDGET_DIVISOR);
        share.map_or(BATCH_DURATION_MAX, |share| {
            share.clamp(Duration::from_secs(1), BATCH_DURATION_MAX)
        })
    }

    /// Returns whether a batch has written no output for [`SIMULATOR_TIMEOUT`].
    fn is_batch_stalled(&self, id: BatchId) -> bool {
        let entries =
            fs::read_dir(self.store.batch_scratch_dir(id)).into_iter().flatten().flatten();
        let ages =
            entries.filter_map(|entry| entry.metadata().ok()?.modified().ok()?.elapsed().ok());
        ages.min().is_none_or(|age| age > SIMULATOR_TIMEOUT)
    }

    fn build_run_record(
        &self,
        id: RunId,
        args: Vec<String>,
        system: String,
        run: FinishedRun,
    ) -> RunRecord {
        let FinishedRun { out, dir, mut outcome, elapsed, .. } = run;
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
            served_by: dir
                .as_ref()
                .and_then(TestedProgram::from_run_directory)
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
            took_ms: u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX),
            coverage,
            n_sights: 0,
            folder: None,
            plan_copy: None,
            live: purpose != RunPurpose::Canary && !self.scheduler.options.live_args.is_empty(),
        }
    }

    /// Prints a run immediately if it found a new failure or ended without a verdict.
    fn report_run(&self, record: &RunRecord) {
        let new = record.failures().filter(|it| !self.store.has_failure(it));
        let new = BTreeSet::from_iter(new.filter(|_| record.why != RunPurpose::Canary));
        let mut lines =
            Vec::from_iter(new.iter().map(|it| format!("found a failure: {it} (id {})", it.id())));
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
                &format!("found a failure in the simulator: {} (id {})", hit.group, hit.group.id()),
                &hit.command(),
            );
        }
        if let Some(command) = &batch.died_in {
            print_with_command("a simulated run did not finish", command);
        }
    }
}

/// Prints a message, followed by the command that reproduces the run.
fn print_with_command(message: &str, command: &str) {
    stdout::print_note(message);
    stdout::print_note(&format!("  {command}"));
}
