//! Tries the smallest run as a scenario, and saves the one that reproduces the violation best.

use std::time::{Duration, Instant};

use anyhow::Result;

use super::{FINAL_RUNS_MIN, ShrinkSession};
use crate::jobs::AttemptOutcome;
use crate::jobs::shrink::scenario::{ScenarioCandidate, candidates};
use crate::jobs::shrink::store::{FoundScenario, ReproductionRate};
use crate::plan::RunPlan;
use crate::support::console::stdout;
use crate::support::seed::seed_for_run;

/// Runs that each candidate gets.
const TRIAL_RUNS: u32 = 4;

/// A candidate with this many reproductions ends the search.
const TRIAL_HITS_ENOUGH: u32 = 3;

/// Fresh runs that measure the rate of the best candidate.
const RATE_RUNS: u32 = 10;

impl ShrinkSession<'_> {
    /// Uses at most two thirds of the remaining time, so that the plan's rate can be measured too.
    pub(super) fn try_scenarios(&mut self, smallest: &RunPlan) -> Result<()> {
        let is_simulated = self.run_limit_factor > 1;
        let Some(example) = self.store.last_failing_run() else { return Ok(()) };
        if is_simulated || self.has_stopped() {
            return Ok(());
        }
        let left = self.budget.saturating_sub(self.started.elapsed());
        let began = Instant::now();
        let mut best: Option<(ScenarioCandidate, ReproductionRate)> = None;
        for (index, candidate) in candidates(smallest, &example).into_iter().enumerate() {
            if index == 0 {
                stdout::print_note("trying the smallest run as a scenario");
            }
            let rate = self.run_scenario(&candidate.plan, TRIAL_RUNS, (began, left / 2))?;
            if rate.hits > best.as_ref().map_or(0, |(_, best)| best.hits) {
                best = Some((candidate, rate));
            }
            if rate.hits >= TRIAL_HITS_ENOUGH {
                break;
            }
        }
        let Some((ScenarioCandidate { plan, run }, trial)) = best else { return Ok(()) };
        let mut rate = self.run_scenario(&plan, RATE_RUNS, (began, left * 2 / 3))?;
        // The trial flatters the candidate that won it, so it counts only if the other runs say little.
        if rate.hits == 0 || rate.runs < TRIAL_RUNS {
            rate = ReproductionRate { hits: rate.hits + trial.hits, runs: rate.runs + trial.runs };
        }
        let lines = plan.scenario.map(|it| it.lines).unwrap_or_default();
        self.store.save_scenario(FoundScenario { lines, rate, run })
    }

    /// Runs `plan` with new seeds, as a gate would. No run starts later than `limit` after `began`.
    fn run_scenario(
        &mut self,
        plan: &RunPlan,
        n_runs: u32,
        (began, limit): (Instant, Duration),
    ) -> Result<ReproductionRate> {
        let mut rate = ReproductionRate::default();
        while rate.runs < n_runs && began.elapsed() < limit {
            let n_left = self.runs_max.saturating_sub(self.runs + FINAL_RUNS_MIN);
            let jobs = self.jobs.min(n_runs - rate.runs).min(n_left);
            if jobs == 0 {
                break;
            }
            let plan = plan.with_seed(seed_for_run(plan.seed, self.runs.into()));
            let Some(attempts) = self.reproducer.run_concurrently(&plan, jobs)? else { break };
            self.store.state.runs += jobs;
            self.runs += jobs;
            rate.runs += jobs;
            rate.hits +=
                attempts.iter().filter(|it| it.outcome == AttemptOutcome::Hit).count() as u32;
        }
        Ok(rate)
    }
}
