//! Decides the isolation levels of one group, for every outcome that its unknown commits can have.

use rustc_hash::FxHashSet;

use super::super::STOPPED_REASON;
use super::constraints::OrderConstraints;
use super::encode::EncodingFailure;
use super::group::{SqlTransaction, promote_replica_reads};
use super::model::{N_MODELS, SqlModel};
use super::solver::{PointOrderSolver, SolverResult};
use super::unanswered::{N_GUESSES, guess_answers, has_unanswered_writes};
use super::versions::{AnswerDefect, GroupRows};
use crate::history::operation::Outcome;

/// The most outcomes of unknown commits that are tried: all for up to 10 commits.
const SCENARIOS_MAX: usize = 1 << 10;

/// The most committed transactions in a group. Memory grows with the square of this number.
const TRANSACTIONS_MAX: usize = 5_000;

/// The result for one group and one level.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum GroupVerdict {
    Holds(CommitOrder),
    Violated,
    Undecided(&'static str),
}

/// An order in which the transactions can have committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CommitOrder {
    /// Indexes in the history's operations.
    pub(super) transactions: Vec<u32>,
    /// The guess about lost answers that the order needs, if any.
    pub(super) guess: Option<u8>,
}

pub(super) const OUT_OF_BUDGET: &str = "the search for an order reached its limit";
const TOO_LARGE: &str = "a group has more than 5,000 transactions or 40,000 snapshots, or a row more than 127 \
    versions; use smaller groups";
const TOO_MANY_UNKNOWN: &str = "a group has more than 10 commits whose outcome is unknown";
const LOST_ANSWERS: &str = "a transaction with an unknown outcome has no answers, so the rows \
    that it changed are unknown; record the answers before sending COMMIT";
const STALE_FINAL_READ: &str = "a final read misses acknowledged commits, but its node \
    acknowledged no recent write and may be a lagging replica; send final reads to the primary";

/// The most points of a group: its commits and snapshots.
const POINTS_MAX: usize = 8 * TRANSACTIONS_MAX;

/// Returns true once the check is out of time.
pub(super) type StopPoll<'a> = &'a dyn Fn() -> bool;

/// One assumption about which transactions committed.
pub(super) struct CommitScenario<'a> {
    pub(super) committed: Vec<&'a SqlTransaction>,
    pub(super) rows: Result<GroupRows, AnswerDefect>,
}

/// Checks one group. It keeps what does not depend on the level.
pub(super) struct GroupChecker<'a> {
    transactions: &'a [SqlTransaction],
    is_certain: Vec<bool>,
    /// The writing transactions whose outcome is unknown, and which nobody saw.
    pub(super) optional: Vec<usize>,
    scenarios: Vec<CommitScenario<'a>>,
}

impl<'a> GroupChecker<'a> {
    pub(super) fn new(transactions: &'a [SqlTransaction]) -> GroupChecker<'a> {
        let mut is_certain: Vec<bool> =
            transactions.iter().map(|it| it.outcome == Outcome::Ok).collect();
        let is_open = |it: &SqlTransaction| it.outcome == Outcome::Unknown && it.has_effect();
        let mut optional: Vec<usize> =
            (0..transactions.len()).filter(|it| is_open(&transactions[*it])).collect();
        // A write in the trail of a committed transaction's answer has committed too.
        while !optional.is_empty() {
            let certain = transactions.iter().zip(&is_certain).filter(|it| *it.1);
            let rows = certain.flat_map(|it| it.0.live()).flat_map(|(_, it)| it.rows());
            let seen: FxHashSet<i64> = rows.flat_map(|row| row.trail.iter().copied()).collect();
            let n_before = optional.len();
            optional.retain(|index| {
                let mut writes = transactions[*index].live().filter_map(|(_, it)| it.write);
                is_certain[*index] = writes.any(|write| seen.contains(&write));
                !is_certain[*index]
            });
            if optional.len() == n_before {
                break;
            }
        }
        GroupChecker { transactions, is_certain, optional, scenarios: Vec::new() }
    }

    /// Returns the scenario in which the optional transactions in the bit set `number` committed.
    /// Scenarios must be requested in ascending order.
    pub(super) fn scenario(&mut self, number: usize) -> &CommitScenario<'a> {
        if number == self.scenarios.len() {
            let mut is_committed = self.is_certain.clone();
            for (bit, index) in self.optional.iter().take(usize::BITS as usize).enumerate() {
                is_committed[*index] = number >> bit & 1 == 1;
            }
            let all = self.transactions.iter().zip(is_committed);
            let committed: Vec<&SqlTransaction> = all.filter(|it| it.1).map(|it| it.0).collect();
            let rows = GroupRows::from_transactions(&committed);
            self.scenarios.push(CommitScenario { committed, rows });
        }
        &self.scenarios[number]
    }

    /// Decides `model` with at most about `budget` visits to points and views.
    pub(super) fn decide(
        &mut self,
        model: SqlModel,
        mut budget: u64,
        is_stopped: StopPoll<'_>,
    ) -> GroupVerdict {
        let n_all = 1_usize.checked_shl(self.optional.len() as u32).unwrap_or(usize::MAX);
        let mut undecided = (n_all > SCENARIOS_MAX).then_some(TOO_MANY_UNKNOWN);
        for number in 0..n_all.min(SCENARIOS_MAX) {
            let CommitScenario { committed, rows: Ok(rows) } = self.scenario(number) else {
                continue;
            };
            if committed.len() > TRANSACTIONS_MAX || !rows.fits_masks() {
                return GroupVerdict::Undecided(TOO_LARGE);
            }
            let constraints =
                match OrderConstraints::build((committed, rows), model, false, is_stopped) {
                    Ok(it) if it.points.len() > POINTS_MAX => {
                        return GroupVerdict::Undecided(TOO_LARGE);
                    }
                    Ok(constraints) => constraints,
                    Err(EncodingFailure::Defect(_)) => continue,
                    Err(EncodingFailure::Stopped) => {
                        return GroupVerdict::Undecided(STOPPED_REASON);
                    }
                };
            match PointOrderSolver::solve(&constraints, rows, &mut budget) {
                SolverResult::Order(points) => {
                    let commits = points.iter().filter_map(|it| committed.get(*it as usize));
                    let transactions = commits.map(|it| it.index).collect();
                    return GroupVerdict::Holds(CommitOrder { transactions, guess: None });
                }
                SolverResult::Refuted(_) => {}
                SolverResult::OutOfBudget => undecided = Some(OUT_OF_BUDGET),
            }
            if budget == 0 && number + 1 < n_all {
                return GroupVerdict::Undecided(OUT_OF_BUDGET);
            }
        }
        undecided.map_or(GroupVerdict::Violated, GroupVerdict::Undecided)
    }
}

/// The verdicts of one group, for the levels that were checked.
#[derive(Debug, Clone, Default)]
pub(super) struct GroupVerdicts(Vec<(SqlModel, GroupVerdict)>);

impl GroupVerdicts {
    /// Returns the verdict for `model`, which may follow from that of another model.
    pub(super) fn get(&self, model: SqlModel) -> Option<&GroupVerdict> {
        let decides = |(checked, verdict): &&(SqlModel, GroupVerdict)| match verdict {
            GroupVerdict::Holds(_) => checked.implies(model),
            GroupVerdict::Violated => model.implies(*checked),
            GroupVerdict::Undecided(_) => false,
        };
        let found = self.0.iter().find(decides);
        found.or_else(|| self.0.iter().rfind(|it| it.0 == model)).map(|it| &it.1)
    }

    pub(super) fn is_violated(&self, model: SqlModel) -> bool {
        self.get(model) == Some(&GroupVerdict::Violated)
    }

    /// Decides each of the `wanted` models that is not decided yet.
    pub(super) fn decide(
        &mut self,
        transactions: &[SqlTransaction],
        wanted: [bool; N_MODELS],
        budget: u64,
        is_stopped: StopPoll<'_>,
    ) {
        let has_lost_answers = has_unanswered_writes(transactions);
        let guesses: Vec<Vec<SqlTransaction>> = (0..N_GUESSES)
            .filter(|_| has_lost_answers)
            .map(|guess| guess_answers(transactions, guess))
            .collect();
        let mut checkers: Vec<GroupChecker<'_>> = match has_lost_answers {
            true => guesses.iter().map(|it| GroupChecker::new(it)).collect(),
            false => vec![GroupChecker::new(transactions)],
        };
        let mut decide = |model| match has_lost_answers {
            true => decide_by_guessing(&mut checkers, model, budget, is_stopped),
            false => checkers[0].decide(model, budget, is_stopped),
        };
        // A replica's final read excludes lost rows only if it is up to date.
        let if_up_to_date = promote_replica_reads(transactions).map(|promoted| {
            let mut verdicts = GroupVerdicts::default();
            verdicts.decide(&promoted, wanted, budget, is_stopped);
            verdicts
        });
        let mut decide = |model| match (decide(model), if_up_to_date.as_ref()) {
            (GroupVerdict::Holds(_), Some(strict)) => match strict.get(model) {
                None | Some(GroupVerdict::Violated) => GroupVerdict::Undecided(STALE_FINAL_READ),
                Some(verdict) => verdict.clone(),
            },
            (verdict, _) => verdict,
        };
        // Real time leaves few choices, so its models come first, from the strongest. One that holds
        // decides all that it implies. Of the others, one that is violated decides those above it.
        let real_time = SqlModel::all().rev().filter(|it| it.is_real_time);
        for model in real_time.chain(SqlModel::all().filter(|it| !it.is_real_time)) {
            let is_open = matches!(self.get(model), None | Some(GroupVerdict::Undecided(_)));
            if is_open && wanted[model.index()] {
                self.0.push((model, decide(model)));
            }
        }
    }
}

fn decide_by_guessing(
    checkers: &mut [GroupChecker<'_>],
    model: SqlModel,
    budget: u64,
    is_stopped: StopPoll<'_>,
) -> GroupVerdict {
    let holds =
        (0..).zip(checkers).find_map(|(guess, it)| match it.decide(model, budget, is_stopped) {
            GroupVerdict::Holds(order) => Some(CommitOrder { guess: Some(guess), ..order }),
            _ => None,
        });
    holds.map_or(GroupVerdict::Undecided(LOST_ANSWERS), GroupVerdict::Holds)
}
