//! Decides all isolation levels of a history with few checks.
//!
//! A history that satisfies a level satisfies all weaker ones, and one that violates a level
//! violates all stronger ones. The search therefore descends from the strongest isolation to the
//! first that holds, and repeats that for each weaker order constraint. A correct store needs a
//! single check.

use super::check_level::{LevelResult, ViolationCause, check_level};
use super::facts::TxnFacts;
use super::level::{Isolation, IsolationLevel, OrderConstraint};

/// The results of the levels that were checked, from which the other levels follow.
#[derive(Debug, Clone, Default)]
pub(super) struct LevelResults {
    /// Each level that was checked, with its result.
    pub(super) checked: Vec<(IsolationLevel, LevelResult)>,
}

impl LevelResults {
    /// Checks the isolation levels, each with a budget of `budget_per_level` edge visits. No check
    /// starts after the caller has cancelled.
    pub(super) fn check_all_levels(facts: &TxnFacts<'_>, budget_per_level: u64) -> LevelResults {
        LevelResults::bisect_levels(Isolation::Serializable, |level| {
            match facts.is_check_cancelled() {
                true => LevelResult::Unknown,
                false => check_level(facts, level, &mut budget_per_level.clone()),
            }
        })
    }

    /// Checks strict serializability, and then `promised` unless that follows.
    pub(super) fn screen(
        facts: &TxnFacts<'_>,
        promised: IsolationLevel,
        budget_per_level: u64,
    ) -> LevelResults {
        let mut results = LevelResults::default();
        for level in [IsolationLevel::STRICT_SERIALIZABLE, promised] {
            let is_checkable = Isolation::DISTINCT.contains(&level.isolation);
            if is_checkable && results.holds(level).is_none() {
                let result = check_level(facts, level, &mut budget_per_level.clone());
                results.checked.push((level, result));
            }
        }
        results
    }

    /// Decides all isolation levels with as few calls to `check` as it can, using the fact that a
    /// level implies all weaker ones. It binary-searches the levels up to `bisect_up_to`, and
    /// checks stronger ones one by one.
    pub(super) fn bisect_levels(
        bisect_up_to: Isolation,
        mut check: impl FnMut(IsolationLevel) -> LevelResult,
    ) -> LevelResults {
        let n_bisected =
            Isolation::DISTINCT.partition_point(|isolation| *isolation <= bisect_up_to);
        let mut results = LevelResults { checked: Vec::new() };
        for order in OrderConstraint::ALL.into_iter().rev() {
            let level =
                |index: usize| IsolationLevel { isolation: Isolation::DISTINCT[index], order };
            if order == OrderConstraint::Session {
                results.try_without_real_time(&mut check);
            }
            // Levels below `low` hold; levels from `high` up are violated or unknown.
            let (mut low, mut high) = (0, Isolation::DISTINCT.len());
            let mut next = high - 1;
            while low < high {
                let holds = results.holds(level(next)).or_else(|| {
                    results.checked.push((level(next), check(level(next))));
                    results.holds(level(next))
                });
                if holds == Some(true) {
                    low = next + 1;
                } else {
                    high = next;
                }
                next = if high > n_bisected { high - 1 } else { low + (high - low) / 2 };
            }
        }
        results
    }

    /// Repeats the weakest violated real-time level with session order, if it needs no search. A
    /// violation there saves the searches of all stronger levels.
    fn try_without_real_time(&mut self, check: impl FnOnce(IsolationLevel) -> LevelResult) {
        let Some(&(violated, _)) = self.weakest_violated().first() else { return };
        if violated.isolation >= Isolation::Prefix {
            return;
        }
        let level = IsolationLevel { order: OrderConstraint::Session, ..violated };
        if let result @ LevelResult::Violated(_) = check(level) {
            self.checked.push((level, result));
        }
    }

    /// Removes uncommitted transactions from the proofs. The proof that a level holds is an order
    /// of transactions.
    pub(super) fn remove_uncommitted_from_proofs(
        mut self,
        is_txn_committed: &[bool],
    ) -> LevelResults {
        for (level, result) in &mut self.checked {
            let has_snapshots =
                matches!(level.isolation, Isolation::Prefix | Isolation::SnapshotIsolation);
            let vertices_per_txn = if has_snapshots { 2 } else { 1 };
            if let LevelResult::Holds(order) = result {
                let is_committed =
                    |vertex: &u32| is_txn_committed.get((*vertex / vertices_per_txn) as usize);
                order.retain(|vertex| {
                    is_committed(vertex).is_some_and(|is_txn_committed| *is_txn_committed)
                });
            }
        }
        self
    }

    /// Merges the results of alternative interpretations of a history. A level holds if it holds in
    /// any of them, and is violated if it is violated in all.
    pub(super) fn merge_alternatives(alternatives: &[LevelResults]) -> LevelResults {
        let holding = alternatives.iter().flat_map(|alternative| &alternative.checked);
        let holding =
            holding.filter(|(_, result)| matches!(result, LevelResult::Holds(_))).cloned();
        let mut any = LevelResults { checked: holding.collect() };
        for order in OrderConstraint::ALL {
            for isolation in Isolation::DISTINCT {
                let level = IsolationLevel { isolation, order };
                if any.holds(level).is_some() {
                    continue;
                }
                let is_broken =
                    alternatives.iter().all(|alternative| alternative.holds(level) == Some(false));
                let result = if is_broken {
                    LevelResult::Violated(ViolationCause::Anomaly)
                } else {
                    LevelResult::Unknown
                };
                any.checked.push((level, result));
            }
        }
        any
    }

    /// Returns whether `level` holds, or `None` if it is undecided.
    pub(super) fn holds(&self, level: IsolationLevel) -> Option<bool> {
        self.checked.iter().find_map(|(checked, result)| match result {
            LevelResult::Holds(_) if checked.implies(level) => Some(true),
            LevelResult::Violated(_) if level.implies(*checked) => Some(false),
            _ => None,
        })
    }

    /// Returns the levels that were checked but remain undecided.
    pub(super) fn undecided(&self) -> Vec<IsolationLevel> {
        let is_undecided = |(level, result): &(IsolationLevel, LevelResult)| {
            let is_undecided =
                matches!(result, LevelResult::Unknown) && self.holds(*level).is_none();
            is_undecided.then_some(*level)
        };
        self.checked.iter().filter_map(is_undecided).collect()
    }

    /// Returns the strongest levels that are known to hold.
    pub(super) fn strongest_satisfied(&self) -> Vec<IsolationLevel> {
        let holding =
            self.checked.iter().filter(|(_, result)| matches!(result, LevelResult::Holds(_)));
        let levels: Vec<IsolationLevel> = holding.map(|(level, _)| *level).collect();
        let is_top = |level: &IsolationLevel| {
            !levels.iter().any(|other| other != level && other.implies(*level))
        };
        levels.iter().copied().filter(is_top).collect()
    }

    /// Returns the weakest violated levels, each with the cause of its violation.
    pub(super) fn weakest_violated(&self) -> Vec<(IsolationLevel, &ViolationCause)> {
        let violated: Vec<(IsolationLevel, &ViolationCause)> = self
            .checked
            .iter()
            .filter_map(|(level, result)| match result {
                LevelResult::Violated(cause) => Some((*level, cause)),
                _ => None,
            })
            .collect();
        let is_bottom = |(level, _): &(IsolationLevel, &ViolationCause)| {
            !violated.iter().any(|(other, _)| other != level && level.implies(*other))
        };
        violated.iter().copied().filter(is_bottom).collect()
    }
}
