//! Shrinks a failing plan to the smallest one that still reproduces its violation, with fewer
//! faults, nodes, clients and keys, and a shorter duration.
//!
//! The search is pure: it asks a [`ShrinkOracle`] whether a smaller plan still fails, and runs
//! nothing itself. [`shrink_run`] implements the oracle with real runs and saves each step, so an
//! interruption loses no progress.

mod cuts;
mod play;
pub(crate) mod report;
mod search;
mod store;
#[cfg(test)]
mod tests;

use anyhow::Result;

pub(crate) use self::cuts::{Clue, Cut};
use self::cuts::{cuts, without_all};
pub(crate) use self::play::{Options, Shrunk, play};
use self::search::Search;
pub(crate) use self::store::{EXAMPLE, OTHERS, PLAN, Rate, read, wanted_in};

use crate::plan::Plan;

/// Tests whether a candidate plan still reproduces the violation.
pub(crate) trait Oracle {
    /// Runs `plan` one or more times. Returns `None` if the budget allows no further run.
    ///
    /// # Errors
    /// Fails if runs cannot be started.
    fn ask(&mut self, plan: &Plan) -> Result<Option<Answer>>;

    /// Saves a smaller plan that reproduced the violation.
    ///
    /// # Errors
    /// Fails if the plan cannot be written.
    fn keep(&mut self, plan: &Plan, left_out: &[Cut]) -> Result<()>;
}

/// The result of testing one candidate plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The violation reproduced, with a hint about what to cut next.
    Hit(Clue),
    /// The violation did not reproduce in this many runs.
    Miss(u32),
}

/// Shrinks a plan that failed `hits` times in `runs`. Returns whether the search finished, and the
/// smallest plan that failed.
///
/// # Errors
/// Propagates the oracle's errors.
pub(crate) fn shrink(
    mut plan: Plan,
    mut clue: Clue,
    (hits, runs): (u32, u32),
    oracle: &mut impl Oracle,
) -> Result<(bool, Plan)> {
    let mut search = Search::new(hits, runs);
    for with_lengths in [false, true] {
        search.offer(cuts(&plan, &clue, with_lengths));
        while let Some(wanted) = search.next() {
            let (smaller, left_out) = without_all(&plan, &wanted);
            match oracle.ask(&smaller)? {
                None => return Ok((false, plan)),
                Some(Answer::Miss(runs)) => {
                    (0..runs).for_each(|_| search.take(&left_out, false));
                }
                Some(Answer::Hit(next)) => {
                    search.take(&left_out, true);
                    // Update the hint only here, or every hit would offer a slightly different end
                    // time.
                    if left_out.iter().any(|cut| matches!(cut, Cut::Until { .. })) {
                        clue = next;
                    }
                    oracle.keep(&smaller, &left_out)?;
                    plan = smaller;
                    search.offer(cuts(&plan, &clue, with_lengths));
                    // Measure the reproduction rate again, which saves many runs if it has risen.
                    match oracle.ask(&plan)? {
                        None => return Ok((false, plan)),
                        Some(Answer::Miss(runs)) => search.take_whole(0, runs),
                        Some(Answer::Hit(_)) => search.take_whole(1, 0),
                    }
                }
            }
        }
    }
    Ok((true, plan))
}
