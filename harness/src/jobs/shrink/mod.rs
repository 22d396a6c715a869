//! Shrinks a failing plan to the smallest one that still reproduces its violation, with fewer
//! faults, nodes, clients and keys, and a shorter duration.
//!
//! The search is pure: it asks a [`ShrinkOracle`] whether a smaller plan still fails, and runs
//! nothing itself. [`shrink_run`] implements the oracle with real runs and saves each step, so an
//! interruption loses no progress.

mod cuts;
mod execute;
mod hint;
pub(crate) mod report;
mod scenario;
mod search;
mod store;
#[cfg(test)]
mod tests;

use anyhow::Result;

pub(crate) use self::cuts::PlanReduction;
pub(crate) use self::cuts::{apply_reductions, candidate_reductions, opening_reductions};
pub(crate) use self::execute::{Options, ShrinkResult, shrink_run};
pub(crate) use self::hint::ShrinkHint;
use self::search::BayesianShrinker;
pub(crate) use self::store::{EXAMPLE, OTHERS, PLAN, ReproductionRate, read_progress, read_target};

use crate::plan::RunPlan;

/// Maximum number of runs that are spent on one opening step.
const OPENING_RUNS_MAX: u32 = 6;

/// Tests whether a candidate plan still reproduces the violation.
pub(crate) trait ShrinkOracle {
    /// Runs `plan` one or more times. Returns `None` if the budget allows no further run.
    ///
    /// # Errors
    /// Fails if runs cannot be started.
    fn test_plan(&mut self, plan: &RunPlan) -> Result<Option<CandidateResult>>;

    /// Saves a smaller plan that reproduced the violation. `left_out` lists the reductions that
    /// produced it.
    ///
    /// # Errors
    /// Fails if the plan cannot be written.
    fn save_smaller_plan(&mut self, plan: &RunPlan, left_out: &[PlanReduction]) -> Result<()>;
}

/// The result of testing one candidate plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CandidateResult {
    /// The violation reproduced, with a hint about what to remove next.
    Hit(ShrinkHint),
    /// The violation did not reproduce in this many runs.
    Miss(u32),
}

/// Shrinks a plan that failed `n_failures` times in `n_runs` runs. Returns `(is_finished, plan)`,
/// where the plan is the smallest that still failed, and `is_finished` is false if the search was
/// cut short.
///
/// # Errors
/// Propagates the oracle's errors.
pub(crate) fn shrink_plan(
    mut plan: RunPlan,
    mut hint: ShrinkHint,
    (n_failures, n_runs): (u32, u32),
    oracle: &mut impl ShrinkOracle,
) -> Result<(bool, RunPlan)> {
    // Give each opening step as many runs as the original plan needs for one reproduction.
    let runs_per_step = n_runs.div_ceil(n_failures.max(1)).clamp(1, OPENING_RUNS_MAX);
    'opening: for wanted in opening_reductions(&plan, &hint) {
        let (smaller, removed) = apply_reductions(&plan, &wanted);
        let mut n_misses = 0;
        while n_misses < runs_per_step && removed == wanted {
            match oracle.test_plan(&smaller)? {
                None => return Ok((false, plan)),
                Some(CandidateResult::Miss(n_runs)) => n_misses += n_runs.max(1),
                Some(CandidateResult::Hit(next)) => {
                    oracle.save_smaller_plan(&smaller, &removed)?;
                    (plan, hint) = (smaller, next);
                    break 'opening;
                }
            }
        }
    }
    let mut search = BayesianShrinker::new(n_failures, n_runs);
    for with_lengths in [false, true] {
        search.set_removal_candidates(candidate_reductions(&plan, &hint, with_lengths));
        while let Some(wanted) = search.next_removal() {
            let (smaller, removed) = apply_reductions(&plan, &wanted);
            match oracle.test_plan(&smaller)? {
                None => return Ok((false, plan)),
                Some(CandidateResult::Miss(n_runs)) => {
                    (0..n_runs).for_each(|_| search.record_removal_result(&removed, false));
                }
                Some(CandidateResult::Hit(next)) => {
                    search.record_removal_result(&removed, true);
                    // Update the hint only here, or every hit would offer a slightly different end
                    // time.
                    if removed.iter().any(|cut| matches!(cut, PlanReduction::EndFaultsAt { .. })) {
                        hint = next;
                    }
                    oracle.save_smaller_plan(&smaller, &removed)?;
                    plan = smaller;
                    search.set_removal_candidates(candidate_reductions(&plan, &hint, with_lengths));
                    // Measure the reproduction rate again, which saves many runs if it has risen.
                    match oracle.test_plan(&plan)? {
                        None => return Ok((false, plan)),
                        Some(CandidateResult::Miss(n_runs)) => {
                            search.record_runs_without_removal(0, n_runs)
                        }
                        Some(CandidateResult::Hit(_)) => search.record_runs_without_removal(1, 0),
                    }
                }
            }
        }
    }
    Ok((true, plan))
}
