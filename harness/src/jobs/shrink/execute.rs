//! Drives the shrink search with real or simulated runs, within a budget of time and runs.

mod scenarios;

use std::collections::{BTreeSet, VecDeque};
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Result;
use squall_checker::check::final_state::is_proved_by_waiting;

use self::scenarios::TriedScenario;
use super::store::{ReproductionRate, ShrinkState, ShrinkStore};
use super::{CandidateResult, PlanReduction, ShrinkHint, ShrinkOracle, shrink_plan};
use crate::jobs::drive::{
    CutOff, FinishedRun, JobDriver, JobKind, JobStop, JobTerms, RunTime, StopGrace,
};
use crate::jobs::{AttemptOutcome, FinishedAttempt, Reproducer, TargetFailure};
use crate::plan::RunPlan;
use crate::results::RunDirectory;
use crate::results::ownership::RUNNING;
use crate::results::saved_verdict::read_witness_summary;
use crate::support::console::formatting::plural;
use crate::support::console::stdout;

/// Number of times that the original plan should reproduce the violation before shrinking starts.
/// That gives a rough estimate of its reproduction rate.
const INITIAL_REPRODUCTIONS: u32 = 2;

/// Maximum number of runs spent on reproducing the violation with the original plan. Fewer than two
/// reproductions in this many runs is a rate below 5 %, at which shrinking would take too long.
const INITIAL_RUNS_MAX: u32 = 40;

/// Runs of each event-triggered variant of the plan before the next variant is tried.
const RUNS_PER_VARIANT: u32 = 6;

/// Shrinking may use this many times more runs in the simulator, because simulated runs are cheap.
const SIMULATOR_RUN_MULTIPLIER: u32 = 25;

/// Fresh runs of the minimised plan that measure its reproduction rate.
const FINAL_RUNS: u32 = 20;

/// Minimum number of runs set aside to measure the reproduction rate of the final plan. More are
/// set aside if they fit in a third of the budget.
const FINAL_RUNS_MIN: u32 = 2;

/// Most time that is reserved at the end of the budget, to kill the last runs and save the result.
const WRAP_UP_MAX: Duration = Duration::from_secs(2);

/// A trial waits for missing writes for the recovery bound divided by this.
const TRIAL_WAIT_DIVISOR: u64 = 5;

/// The run to shrink, and the budget for shrinking it.
pub(crate) struct Options {
    /// Name of the original run.
    pub(crate) run: String,
    pub(crate) plan: RunPlan,
    /// Variants of the plan in which faults wait for an event, such as an election. They are tried
    /// if the original plan rarely reproduces the violation.
    pub(crate) triggered_variants: Vec<RunPlan>,
    /// The original run, if its report shows the target. Its scenarios are tried before those variants.
    pub(crate) example: Option<RunDirectory>,
    pub(crate) target: TargetFailure,
    pub(crate) hint: ShrinkHint,
    /// Extra arguments passed to every run.
    pub(crate) run_args: Vec<OsString>,
    /// Whether all runs are simulated.
    pub(crate) simulated: bool,
    pub(crate) out_dir: PathBuf,
    /// The time within which shrinking ends, counted from `began`.
    pub(crate) budget: Duration,
    pub(crate) began: Instant,
    /// Optional limit on the number of runs, in addition to the time budget.
    pub(crate) runs: Option<u32>,
    /// Number of concurrent runs.
    pub(crate) jobs: u32,
}

/// The result of a shrink session.
pub(crate) struct ShrinkResult {
    pub(crate) plan: RunPlan,
    pub(crate) state: ShrinkState,
    /// Path of the minimised plan.
    pub(crate) file: PathBuf,
    /// Path of the scenario, if `state` has one.
    pub(crate) scenario_file: PathBuf,
    /// Directory of the last run that reproduced the violation.
    pub(crate) example: Option<RunDirectory>,
    /// Arguments of `squall run` that select the program under test; empty for the default program.
    pub(crate) run_args: Vec<OsString>,
    /// Whether all runs were simulated.
    pub(crate) simulated: bool,
    pub(crate) has_conclusive_run: bool,
    /// Why shrinking ended early, if it did.
    pub(crate) stop: Option<JobStop>,
    pub(crate) elapsed: Duration,
}

/// Shrinks a run, resuming from any progress saved in the output directory.
///
/// # Errors
/// Fails if runs cannot be started or the directory cannot be written.
pub(crate) fn shrink_run(options: &Options) -> Result<ShrinkResult> {
    let (store, before) = ShrinkStore::open(&options.out_dir, &options.run, &options.target)?;
    let scratch = store.folder.create_dir(RUNNING)?;
    let began = options.began;
    let budget = options.budget - (options.budget / 4).min(WRAP_UP_MAX);
    let mut driver = JobDriver::new(job_terms(options, budget))?;
    let mut reproducer =
        Reproducer::new(&mut driver, scratch, options.run_args.clone(), options.target.clone());
    if options.simulated {
        reproducer = reproducer.with_simulator();
    }
    let mut session = ShrinkSession {
        reproducer,
        target: options.target.clone(),
        store,
        budget,
        runs: 0,
        runs_max: options.runs.unwrap_or(u32::MAX),
        jobs: options.jobs,
        run_limit_factor: if options.simulated { SIMULATOR_RUN_MULTIPLIER } else { 1 },
        started: began,
        recent_durations: VecDeque::new(),
        has_conclusive_run: false,
        errors: BTreeSet::new(),
        untried_original: options.example.clone(),
        original_scenario: None,
    };
    let plan = match before {
        Some(mut plan) if session.store.state.before.hits > 0 => {
            // The cluster file's directory may have moved since the last session.
            if let Some(current) = options.plan.system.file() {
                let mut current = current.clone();
                current.nodes = plan.system.nodes();
                plan.system = current.into();
            }
            let steps = plural(session.store.state.steps.len() as u64, "step");
            stdout::print_note(&format!("resuming after {steps} in {}", options.out_dir.display()));
            plan
        }
        _ => session.choose_initial_plan(options)?,
    };
    let plan = session.shrink_and_measure_rate(plan, options)?;
    session.store.folder.remove(RUNNING);
    session.store.save_state()?;
    session.store.annotate_plan_file(&plan)?;
    Ok(ShrinkResult {
        plan,
        file: session.store.plan_path(),
        scenario_file: session.store.scenario_path(),
        example: session.store.last_failing_run(),
        run_args: options.run_args.clone(),
        simulated: options.simulated,
        has_conclusive_run: session.has_conclusive_run,
        stop: session.reproducer.driver.stop().cloned(),
        state: session.store.state,
        elapsed: began.elapsed(),
    })
}

fn job_terms(options: &Options, budget: Duration) -> JobTerms {
    let run_time =
        if options.simulated { RunTime::Simulated } else { RunTime::from_plan(&options.plan) };
    let mut grace = StopGrace::default();
    // A run against a running cluster must heal its faults, even if that takes longer.
    if !options.plan.system.spec().is_existing_cluster {
        grace.total = Duration::ZERO;
    }
    let at = options.began.checked_add(budget);
    JobTerms {
        jobs: options.jobs as usize,
        cut_off: CutOff { at, grace, check_time: Duration::ZERO },
        ..JobTerms::new(JobKind::Repetition, run_time)
    }
}

/// Returns how long a trial of `plan` waits for its store to recover.
fn trial_wait_ms(plan: &RunPlan) -> u64 {
    let times = plan.system.spec().recovery_times;
    let recovery_ms = times.map_or(0, |it| 2 * (it.restart_ms + it.failover_ms));
    let bound_ms = plan.timing.recovery_bound_ms;
    recovery_ms.max(bound_ms / TRIAL_WAIT_DIVISOR).min(bound_ms)
}

struct ShrinkSession<'a> {
    reproducer: Reproducer<'a>,
    target: TargetFailure,
    store: ShrinkStore,
    budget: Duration,
    /// Number of runs in this session.
    runs: u32,
    runs_max: u32,
    jobs: u32,
    /// Multiplier for the run limits: 1 for real runs, and [`SIMULATOR_RUN_MULTIPLIER`] for the
    /// cheaper simulated ones.
    run_limit_factor: u32,
    started: Instant,
    /// Durations of the most recent runs.
    recent_durations: VecDeque<Duration>,
    has_conclusive_run: bool,
    /// The errors of inconclusive runs that have been printed.
    errors: BTreeSet<String>,
    /// The original run, until its scenarios have been tried.
    untried_original: Option<RunDirectory>,
    /// The best of those scenarios, if one has reproduced the violation.
    original_scenario: Option<TriedScenario>,
}

impl ShrinkSession<'_> {
    fn has_stopped(&self) -> bool {
        self.reproducer.driver.stop().is_some()
    }

    /// Returns whether shrinking has stopped for another reason than its budget.
    fn is_interrupted(&self) -> bool {
        self.reproducer.driver.stop().is_some_and(|stop| *stop != JobStop::OutOfTime)
    }

    /// Returns the plan without its faults, if it still reproduces the violation.
    fn try_without_faults(&mut self, options: &Options) -> Result<Option<RunPlan>> {
        let steps = super::opening_reductions(&options.plan, &options.hint);
        let Some(step) = steps.iter().find(|it| it.contains(&PlanReduction::AllFaults)) else {
            return Ok(None);
        };
        stdout::print_note("the violation began before any fault, so the first runs have none");
        let (calm, removed) = super::apply_reductions(&options.plan, step);
        let rate = self.measure_rate(&calm, 1, super::OPENING_RUNS_MAX)?;
        if rate.hits == 0 {
            return Ok(None);
        }
        self.store.state.before = rate;
        self.store.save_initial_plan(&options.plan)?;
        self.save_smaller_plan(&calm, &removed)?;
        Ok(Some(calm))
    }

    /// Measures the initial reproduction rate, and returns the plan variant that reproduces best.
    fn choose_initial_plan(&mut self, options: &Options) -> Result<RunPlan> {
        self.store.state.clue = options.hint.clone();
        if options.hint.is_before_faults
            && let Some(calm) = self.try_without_faults(options)?
        {
            return Ok(calm);
        }
        // Scenarios are much faster than whole runs, so try them first, unless runs are counted.
        if options.runs.is_none() {
            self.find_initial_scenario(options)?;
        }
        let few = if options.triggered_variants.is_empty() {
            INITIAL_RUNS_MAX * self.run_limit_factor
        } else {
            RUNS_PER_VARIANT
        };
        let mut best =
            (options.plan.clone(), self.measure_rate(&options.plan, INITIAL_REPRODUCTIONS, few)?);
        if best.1.hits < INITIAL_REPRODUCTIONS
            && let Some(scenario) = self.find_initial_scenario(options)?
        {
            let rate = self.measure_rate(&scenario, INITIAL_REPRODUCTIONS, RUNS_PER_VARIANT)?;
            if rate.hits > best.1.hits {
                best = (scenario, rate);
            }
        }
        for triggered in &options.triggered_variants {
            if best.1.hits >= INITIAL_REPRODUCTIONS || self.has_stopped() {
                break;
            }
            let seen = best.1.describe();
            stdout::print_note(&format!(
                "the violation reproduced in {seen}; now trying different trigger events for the \
                 faults"
            ));
            let rate = self.measure_rate(triggered, INITIAL_REPRODUCTIONS, RUNS_PER_VARIANT)?;
            // The same number of hits in fewer runs is a higher rate.
            if rate.hits > 0 && (rate.hits, best.1.runs) > (best.1.hits, rate.runs) {
                best = (triggered.clone(), rate);
            }
        }
        if best.1.hits == 0 && !options.triggered_variants.is_empty() && !self.is_interrupted() {
            let more = self.measure_rate(&options.plan, INITIAL_REPRODUCTIONS, INITIAL_RUNS_MAX)?;
            let runs = best.1.runs + more.runs;
            best = (options.plan.clone(), ReproductionRate { hits: more.hits, runs });
        }
        let (plan, rate) = best;
        self.store.state.before = rate;
        if rate.hits > 0 {
            stdout::print_note(&format!("the violation reproduced in {}", rate.describe()));
        }
        self.store.save_initial_plan(&plan)?;
        Ok(plan)
    }

    /// Shrinks `plan`, then measures how often the resulting plan reproduces the violation.
    fn shrink_and_measure_rate(&mut self, mut plan: RunPlan, options: &Options) -> Result<RunPlan> {
        let before = self.store.state.before;
        if before.hits == 0 || self.is_interrupted() {
            return Ok(plan);
        }
        let is_new = !self.store.state.finished;
        if is_new {
            let hint = self.store.state.clue.clone();
            let (finished, smaller) = shrink_plan(plan, hint, (before.hits, before.runs), self)?;
            plan = smaller;
            self.store.state.finished = finished;
            self.store.state.after = ReproductionRate::default();
            self.store.save_state()?;
        }
        if is_new || self.store.state.scenario.is_none() {
            self.try_scenarios(&plan, options)?;
        }
        let last = FINAL_RUNS * self.run_limit_factor;
        while !self.is_interrupted() && self.store.state.after.runs < last {
            let rate = self.measure_rate(&plan, u32::MAX, last)?;
            self.store.state.after = rate;
            // If the budget ran out after a few runs, their misses are not evidence against the
            // plan, unless only trials that waited less have seen it fail.
            if rate.hits > 0
                || rate.runs < last && self.saved_wait_ms(&plan) == 0
                || self.is_interrupted()
            {
                break;
            }
            // This plan failed once but hardly reproduces, so the previous step is more useful.
            let Some(larger) = self.store.undo_last_shrink_step()? else { break };
            stdout::print_note(
                "the smallest plan did not reproduce the violation; measuring the failure rate of \
                 the previous, larger plan instead",
            );
            self.store.state.after = ReproductionRate::default();
            plan = larger;
        }
        Ok(plan)
    }

    /// Runs `plan` until it has failed `hits` times, `runs` runs are done or the budget is spent.
    fn measure_rate(&mut self, plan: &RunPlan, hits: u32, runs: u32) -> Result<ReproductionRate> {
        let mut rate = ReproductionRate::default();
        // Inconclusive runs do not count towards the rate, so bound the attempts separately.
        for _ in 0..2 * runs {
            let left = self.runs_max.saturating_sub(self.runs);
            if rate.hits >= hits || rate.runs >= runs || left == 0 {
                break;
            }
            let jobs = self.jobs.min(runs - rate.runs).min(left);
            let Some(all) = self.run_batch(plan, jobs, false)? else { break };
            let count =
                |is: fn(&AttemptOutcome) -> bool| all.iter().filter(|(seen, _)| is(seen)).count();
            rate.runs += count(|seen| *seen != AttemptOutcome::Inconclusive) as u32;
            rate.hits += count(|seen| *seen == AttemptOutcome::Hit) as u32;
        }
        Ok(rate)
    }

    /// Runs `plan` `jobs` times concurrently. Returns each run's outcome and its hint on what to
    /// remove next, or `None` if the driver has stopped.
    fn run_batch(
        &mut self,
        plan: &RunPlan,
        jobs: u32,
        has_waited_less: bool,
    ) -> Result<Option<Vec<(AttemptOutcome, ShrinkHint)>>> {
        let began = Instant::now();
        let Some(attempts) = self.reproducer.run_concurrently(plan, jobs)? else { return Ok(None) };
        self.store.state.runs += jobs;
        self.runs += jobs;
        self.recent_durations.push_front(began.elapsed() / jobs);
        self.recent_durations.truncate(5);
        let seen = attempts
            .into_iter()
            .map(|attempt| self.record_finished_run(attempt, plan, has_waited_less))
            .collect::<Result<_>>()?;
        Ok(Some(seen))
    }

    /// Records the outcome of a run. Keeps its directory if it reproduced the violation, or is the
    /// first run to show a different one.
    fn record_finished_run(
        &mut self,
        attempt: FinishedAttempt,
        plan: &RunPlan,
        has_waited_less: bool,
    ) -> Result<(AttemptOutcome, ShrinkHint)> {
        let FinishedAttempt { outcome: seen, run: FinishedRun { dir, outcome: run, .. } } = attempt;
        let unreported = self.target.find_in(&run).filter(|it| !it.is_in_report());
        let unreported = unreported.map(|it| it.message.clone());
        // The witness of another violation says nothing about the parts that the target needs.
        let with_witness = dir.as_ref().filter(|_| unreported.is_none());
        let hint = with_witness.map(|dir| ShrinkHint::from_run(dir, plan)).unwrap_or_default();
        self.has_conclusive_run |= seen != AttemptOutcome::Inconclusive;
        match (&seen, &dir) {
            // Its verdict is good enough for the search, but not for the user.
            _ if has_waited_less => {}
            (AttemptOutcome::Hit, Some(dir)) => {
                self.store.count_violation_description(read_witness_summary(dir).as_deref());
                self.store.save_example(dir);
                self.store.state.unreported = unreported;
            }
            (AttemptOutcome::Other(group), dir)
                if self.store.record_unrelated_violation(group, dir.as_ref())? =>
            {
                stdout::print_note(&format!("found a different violation: {group}"));
            }
            (AttemptOutcome::Inconclusive, None)
                if !run.message.is_empty()
                    && !self.has_stopped()
                    && self.errors.insert(run.message.clone()) =>
            {
                stdout::print_note(&format!("error: {}", run.message))
            }
            _ => {}
        }
        Ok((seen, hint))
    }

    /// Returns how much less than the recovery bound a trial of `plan` waits for missing writes.
    fn saved_wait_ms(&self, plan: &RunPlan) -> u64 {
        let waits = is_proved_by_waiting(&self.target.key.rule);
        if waits { plan.timing.recovery_bound_ms - trial_wait_ms(plan) } else { 0 }
    }

    /// Returns whether the budget allows another shrinking run and still leaves enough to measure
    /// the final plan's reproduction rate, and to try it as a scenario.
    fn has_budget(&self, plan: &RunPlan) -> bool {
        // A final run waits longer than a trial.
        let longer = Duration::from_millis(self.saved_wait_ms(plan));
        let total: Duration = self.recent_durations.iter().sum();
        let average = total / u32::try_from(self.recent_durations.len().max(1)).unwrap_or(1);
        let in_budget = self.budget.as_millis() / average.as_millis().max(1);
        let in_budget = u32::try_from(in_budget).unwrap_or(u32::MAX).min(self.runs_max);
        let last = (in_budget / 3).clamp(FINAL_RUNS_MIN, FINAL_RUNS * self.run_limit_factor);
        let reserved =
            (average * last).max(self.time_for_scenarios(plan) + average * FINAL_RUNS_MIN);
        self.started.elapsed() + average + reserved + longer * FINAL_RUNS_MIN < self.budget
            && self.runs.saturating_add(self.jobs + last) <= self.runs_max
    }
}

impl ShrinkOracle for ShrinkSession<'_> {
    fn test_plan(&mut self, plan: &RunPlan) -> Result<Option<CandidateResult>> {
        if !self.has_budget(plan) {
            return Ok(None);
        }
        let (saved_ms, mut plan) = (self.saved_wait_ms(plan), plan.clone());
        plan.timing.recovery_bound_ms -= saved_ms;
        let Some(all) = self.run_batch(&plan, self.jobs, saved_ms > 0)? else { return Ok(None) };
        let hit = all.into_iter().find(|(seen, _)| *seen == AttemptOutcome::Hit);
        Ok(Some(
            hit.map_or(CandidateResult::Miss(self.jobs), |(_, hint)| CandidateResult::Hit(hint)),
        ))
    }

    fn save_smaller_plan(&mut self, plan: &RunPlan, left_out: &[PlanReduction]) -> Result<()> {
        let what: Vec<String> = left_out.iter().map(ToString::to_string).collect();
        stdout::print_note(&format!(
            "run {}: the violation still reproduces after removing {}",
            self.store.state.runs,
            what.join(", ")
        ));
        self.store.save_smaller_plan(plan, left_out)
    }
}
