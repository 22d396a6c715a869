//! Tries the original and the smallest run as scenarios, and saves the one that reproduces the violation best.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use anyhow::Result;
use squall_checker::check::final_state::is_proved_by_waiting;

use super::{FINAL_RUNS_MIN, Options, ShrinkSession, trial_wait_ms};
use crate::jobs::AttemptOutcome;
use crate::jobs::shrink::scenario::{
    READABLE_STEPS_MAX, ScenarioCandidate, candidates, with_more_passes, without_steps,
};
use crate::jobs::shrink::store::{FoundScenario, ReproductionRate};
use crate::plan::RunPlan;
use crate::results::RunDirectory;
use crate::support::console::formatting::plural;
use crate::support::console::stdout;
use crate::support::seed::seed_for_run;

/// A candidate without a reproduction in this many runs is dropped. Otherwise it gets as many more.
const TRIAL_RUNS: u32 = 2;

/// A candidate with this many reproductions ends the search.
const TRIAL_HITS_ENOUGH: u32 = 3;

/// A scenario of this many steps is short enough to read.
const STEPS_ENOUGH: usize = 6;

/// Fresh runs that measure the rate of the best candidate.
const RATE_RUNS: u32 = 10;

/// The search for a smaller plan leaves this share of the budget to scenarios.
const BUDGET_DIVISOR: u32 = 4;

/// A candidate that has reproduced the violation.
pub(super) struct TriedScenario {
    candidate: ScenarioCandidate,
    trial: ReproductionRate,
}

impl TriedScenario {
    /// Prefers a readable scenario that fails in half of its runs, then the more reliable one, and then
    /// the shorter one.
    fn rank(&self) -> (bool, u32, Reverse<usize>) {
        let n_steps = n_steps(&self.candidate.plan);
        let is_usable = n_steps <= READABLE_STEPS_MAX && self.trial.hits >= TRIAL_RUNS;
        (is_usable, self.trial.hits.min(TRIAL_HITS_ENOUGH), Reverse(n_steps))
    }

    fn is_good_enough(&self) -> bool {
        self.rank() >= (true, TRIAL_HITS_ENOUGH, Reverse(READABLE_STEPS_MAX))
    }
}

impl ShrinkSession<'_> {
    /// Returns the time that is set aside for the scenarios of `plan`.
    pub(super) fn time_for_scenarios(&self, plan: &RunPlan) -> Duration {
        let is_simulated = self.run_limit_factor > 1;
        if is_simulated || plan.upgrade.is_some() {
            Duration::ZERO
        } else {
            self.budget / BUDGET_DIVISOR
        }
    }

    /// Uses at most four fifths of the remaining time, so that the plan's rate can be measured too.
    pub(super) fn try_scenarios(&mut self, smallest: &RunPlan, options: &Options) -> Result<()> {
        let Some(example) = self.store.last_failing_run() else { return Ok(()) };
        if self.time_for_scenarios(smallest).is_zero() || self.has_stopped() {
            return Ok(());
        }
        let fifth = self.budget.saturating_sub(self.started.elapsed()) / 5;
        let began = Instant::now();
        let mut of_smallest = None;
        if !self.original_scenario.as_ref().is_some_and(TriedScenario::is_good_enough) {
            of_smallest = self.find_best_scenario(smallest, &example, began + 2 * fifth)?;
        }
        if of_smallest.is_none() {
            self.try_original_scenarios(options, began + 3 * fifth)?;
        }
        let tried = self.original_scenario.take().into_iter().chain(of_smallest);
        let Some(best) = tried.max_by_key(TriedScenario::rank) else { return Ok(()) };
        let TriedScenario { candidate: ScenarioCandidate { plan, run }, trial } =
            self.remove_steps(best, began + 3 * fifth)?;
        let mut rate = self.run_scenario(&plan, RATE_RUNS, began + 4 * fifth)?;
        // The trial flatters the candidate that won it, so it counts only if the other runs say little.
        if rate.hits == 0 || rate.runs < 2 * TRIAL_RUNS {
            rate = rate.plus(trial);
        }
        self.store.save_scenario(found_scenario(&ScenarioCandidate { plan, run }, rate))
    }

    /// Removes ever shorter stretches of steps, as long as the scenario stays as reliable.
    fn remove_steps(
        &mut self,
        mut best: TriedScenario,
        deadline: Instant,
    ) -> Result<TriedScenario> {
        // Few trials cannot tell a rate of one half from a lower one, so a race keeps more steps.
        let is_certain = best.trial.hits == best.trial.runs;
        let n_enough = if is_certain { STEPS_ENOUGH } else { READABLE_STEPS_MAX };
        let hits_before = best.trial.hits.max(TRIAL_RUNS);
        let mut stretch = n_steps(&best.candidate.plan).div_ceil(4);
        while stretch > 0 {
            let mut end = n_steps(&best.candidate.plan);
            while end > 0 && n_steps(&best.candidate.plan) > n_enough {
                let start = end.saturating_sub(stretch);
                if let Some(smaller) = without_steps(&best.candidate.plan, start..end) {
                    let trial = self.try_scenario(&smaller, deadline)?;
                    // A readable length is worth one miss.
                    let is_long = n_steps(&best.candidate.plan) > READABLE_STEPS_MAX;
                    let hits_needed =
                        if is_long { hits_before.min(TRIAL_HITS_ENOUGH) } else { hits_before };
                    if trial.hits >= hits_needed {
                        best.candidate.plan = smaller;
                        best.trial = trial;
                    }
                }
                end = start.min(n_steps(&best.candidate.plan));
            }
            stretch /= 2;
        }
        Ok(best)
    }

    /// Saves and returns a scenario that reproduces the original run's failure.
    pub(super) fn find_initial_scenario(&mut self, options: &Options) -> Result<Option<RunPlan>> {
        let deadline = Instant::now() + self.time_for_scenarios(&options.plan);
        self.try_original_scenarios(options, deadline)?;
        let Some(TriedScenario { candidate, trial }) = &self.original_scenario else {
            return Ok(None);
        };
        self.store.save_scenario(found_scenario(candidate, *trial))?;
        Ok(Some(candidate.plan.clone()))
    }

    /// Tries the scenarios of the original run, at most once in a session.
    fn try_original_scenarios(&mut self, options: &Options, deadline: Instant) -> Result<()> {
        if let Some(original) = self.untried_original.take() {
            self.original_scenario = self.find_best_scenario(&options.plan, &original, deadline)?;
        }
        Ok(())
    }

    /// Tries the scenarios of `example`, which is a failed run of `plan`.
    fn find_best_scenario(
        &mut self,
        plan: &RunPlan,
        example: &RunDirectory,
        deadline: Instant,
    ) -> Result<Option<TriedScenario>> {
        let mut best: Option<TriedScenario> = None;
        for candidate in candidates(plan, example) {
            let trial = self.try_scenario(&candidate.plan, deadline)?;
            let tried = self.add_passes(TriedScenario { candidate, trial }, deadline)?;
            let trial = tried.trial;
            if trial.hits > 0 && best.as_ref().is_none_or(|it| it.rank() < tried.rank()) {
                best = Some(tried);
            }
            if trial.hits >= TRIAL_HITS_ENOUGH {
                break;
            }
        }
        Ok(best)
    }

    /// Repeats the steps of a scenario that reproduces the violation only now and then.
    fn add_passes(&mut self, mut tried: TriedScenario, deadline: Instant) -> Result<TriedScenario> {
        while (1..TRIAL_HITS_ENOUGH).contains(&tried.trial.hits)
            && let Some(longer) = with_more_passes(&tried.candidate.plan)
        {
            let trial = self.try_scenario(&longer, deadline)?;
            if trial.hits < tried.trial.hits {
                break;
            }
            tried.candidate.plan = longer;
            tried.trial = trial;
        }
        Ok(tried)
    }

    fn try_scenario(&mut self, plan: &RunPlan, deadline: Instant) -> Result<ReproductionRate> {
        // A wait that cannot end would take the time of many runs. But a trial's result may be
        // printed, so it waits in full if only waiting proves the violation.
        let mut plan = plan.clone();
        if !is_proved_by_waiting(&self.target.key.rule) {
            plan.timing.recovery_bound_ms = trial_wait_ms(&plan);
        }
        let plan = &plan;
        let mut rate = self.run_scenario(plan, TRIAL_RUNS, deadline)?;
        if rate.hits > 0 {
            rate = rate.plus(self.run_scenario(plan, TRIAL_RUNS, deadline)?);
        }
        if rate.runs > 0 {
            let steps = plural(n_steps(plan) as u64, "step");
            let runs = plural(rate.runs.into(), "run");
            stdout::print_note(&format!(
                "a scenario of {steps} reproduced it in {} of {runs}",
                rate.hits
            ));
        }
        Ok(rate)
    }

    /// Runs `plan` with new seeds, as a gate would. No run starts after the `deadline`.
    fn run_scenario(
        &mut self,
        plan: &RunPlan,
        n_runs: u32,
        deadline: Instant,
    ) -> Result<ReproductionRate> {
        let mut rate = ReproductionRate::default();
        while rate.runs < n_runs && Instant::now() < deadline {
            let n_left = self.runs_max.saturating_sub(self.runs + FINAL_RUNS_MIN);
            let jobs = self.jobs.min(n_runs - rate.runs).min(n_left);
            if jobs == 0 {
                break;
            }
            let plan = plan.with_seed(seed_for_run(plan.seed, self.runs.into()));
            let Some(attempts) = self.reproducer.run_concurrently(&plan, jobs)? else { break };
            self.store.state.runs += jobs;
            self.runs += jobs;
            self.has_conclusive_run |=
                attempts.iter().any(|it| it.outcome != AttemptOutcome::Inconclusive);
            rate.runs += jobs;
            rate.hits +=
                attempts.iter().filter(|it| it.outcome == AttemptOutcome::Hit).count() as u32;
        }
        Ok(rate)
    }
}

impl ReproductionRate {
    fn plus(self, other: ReproductionRate) -> ReproductionRate {
        ReproductionRate { hits: self.hits + other.hits, runs: self.runs + other.runs }
    }
}

fn found_scenario(candidate: &ScenarioCandidate, rate: ReproductionRate) -> FoundScenario {
    let lines = candidate.plan.scenario.as_ref().map(|it| it.lines.clone()).unwrap_or_default();
    FoundScenario { lines, rate, run: candidate.run.clone() }
}

fn n_steps(plan: &RunPlan) -> usize {
    plan.scenario.as_ref().map_or(0, |it| it.lines.len())
}
