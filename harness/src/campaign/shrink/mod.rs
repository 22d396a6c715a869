//! Shrinks a failing plan to the smallest one that still reproduces its violation, with fewer
//! faults, nodes, clients and keys, and a shorter duration.
//!
//! The search is pure: it asks a [`ShrinkOracle`] whether a smaller plan still fails, and runs
//! nothing itself. [`shrink_run`] implements the oracle with real runs and saves each step, so an
//! interruption loses no progress.

mod cuts;
mod execute;
pub(crate) mod report;
mod search;
mod store;
#[cfg(test)]
mod tests;

use anyhow::Result;

pub(crate) use self::cuts::{PlanCut, ShrinkHint};
use self::cuts::{apply_cuts, candidate_cuts};
pub(crate) use self::execute::{Options, ShrinkResult, shrink_run};
use self::search::ShrinkSearch;
pub(crate) use self::store::{
    EXAMPLE, OTHERS, PLAN, ReproductionRate, read_progress, saved_target_group,
};

use crate::plan::Plan;

/// Tests whether a candidate plan still reproduces the violation.
pub(crate) trait ShrinkOracle {
    /// Runs `plan` one or more times. Returns `None` if the budget allows no further run.
    ///
    /// # Errors
    /// Fails if runs cannot be started.
    fn test_plan(&mut self, plan: &Plan) -> Result<Option<CandidateResult>>;

    /// Saves a smaller plan that reproduced the violation.
    ///
    /// # Errors
    /// Fails if the plan cannot be written.
    fn save_step(&mut self, plan: &Plan, left_out: &[PlanCut]) -> Result<()>;
}

/// The result of testing one candidate plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CandidateResult {
    /// The violation reproduced, with a hint about what to cut next.
    Hit(ShrinkHint),
    /// The violation did not reproduce in this many runs.
    Miss(u32),
}

/// Shrinks a plan that failed `hits` times in `runs`. Returns whether the search finished, and the
/// smallest plan that failed.
///
/// # Errors
/// Propagates the oracle's errors.
pub(crate) fn shrink_plan(
    mut plan: Plan,
    mut hint: ShrinkHint,
    (hits, runs): (u32, u32),
    oracle: &mut impl ShrinkOracle,
) -> Result<(bool, Plan)> {
    let mut search = ShrinkSearch::new(hits, runs);
    for with_lengths in [false, true] {
        search.set_parts(candidate_cuts(&plan, &hint, with_lengths));
        while let Some(wanted) = search.next_removal() {
            let (smaller, removed) = apply_cuts(&plan, &wanted);
            match oracle.test_plan(&smaller)? {
                None => return Ok((false, plan)),
                Some(CandidateResult::Miss(runs)) => {
                    (0..runs).for_each(|_| search.record_result(&removed, false));
                }
                Some(CandidateResult::Hit(next)) => {
                    search.record_result(&removed, true);
                    // Update the hint only here, or every hit would offer a slightly different end
                    // time.
                    if removed.iter().any(|cut| matches!(cut, PlanCut::Until { .. })) {
                        hint = next;
                    }
                    oracle.save_step(&smaller, &removed)?;
                    plan = smaller;
                    search.set_parts(candidate_cuts(&plan, &hint, with_lengths));
                    // Measure the reproduction rate again, which saves many runs if it has risen.
                    match oracle.test_plan(&plan)? {
                        None => return Ok((false, plan)),
                        Some(CandidateResult::Miss(runs)) => search.record_baseline(0, runs),
                        Some(CandidateResult::Hit(_)) => search.record_baseline(1, 0),
                    }
                }
            }
        }
    }
    Ok((true, plan))
}
