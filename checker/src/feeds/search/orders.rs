//! Enumerates, by backtracking, every order of the operations that timestamps and reads allow.

use super::matching::EventMatching;
use super::problem::{EventStream, FeedProblem, IndexMask, OrderConstraints, SIZE_MAX, members};
use crate::history::feeds::FeedValue;

/// The observations that an execution has to explain.
#[derive(Clone, Copy)]
pub(super) struct SolverSettings<'a> {
    pub(super) streams: &'a [EventStream],
    pub(super) uses_reads: bool,
    /// Whether a feed that went idle must have delivered every change made before that.
    pub(super) liveness: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SolverOutcome {
    Explained,
    Impossible,
    OutOfSteps,
}

/// State after a prefix of a candidate execution.
#[derive(Clone, Copy, Default)]
pub(super) struct ExecutionPrefix {
    operations: IndexMask,
    /// Earliest time at which the last operation of the prefix can have taken effect.
    time_ns: u64,
    pub(super) changes: IndexMask,
    /// The last change of each key.
    current: IndexMask,
    /// Deletes of keys that were already absent.
    pub(super) noop_deletes: IndexMask,
    /// Deletes of keys that were absent before their transaction.
    pub(super) undoing_deletes: IndexMask,
}

/// An operation at its position in a candidate order.
#[derive(Clone, Copy)]
pub(super) struct OrderedOperation {
    pub(super) operation: usize,
    pub(super) earliest_ns: u64,
    /// The changes of all earlier operations in the order.
    pub(super) changes_before: IndexMask,
}

pub(super) struct FeedSolver<'a> {
    pub(super) problem: &'a FeedProblem,
    pub(super) settings: SolverSettings<'a>,
    constraints: OrderConstraints,
    steps_left: u64,
    pub(super) order: Vec<OrderedOperation>,
    /// Position in `order` of each operation that has been ordered.
    pub(super) positions: [usize; SIZE_MAX],
    pub(super) matching: EventMatching,
}

/// Searches for an execution that explains the feeds. Returns the outcome and the steps used.
pub(super) fn solve(
    problem: &FeedProblem,
    settings: SolverSettings<'_>,
    steps_max: u64,
) -> (SolverOutcome, u64) {
    let mut solver = FeedSolver {
        problem,
        settings,
        constraints: OrderConstraints::new(problem, settings.streams),
        steps_left: steps_max,
        order: Vec::new(),
        positions: [0; SIZE_MAX],
        matching: EventMatching::new(problem, settings.streams),
    };
    let outcome = match solver.try_extend(ExecutionPrefix::default()) {
        true => SolverOutcome::Explained,
        false if solver.steps_left == 0 => SolverOutcome::OutOfSteps,
        false => SolverOutcome::Impossible,
    };
    (outcome, steps_max - solver.steps_left)
}

impl FeedSolver<'_> {
    /// Deducts `steps` from the budget. Returns false if the budget is exhausted.
    pub(super) fn spend_steps(&mut self, steps: usize) -> bool {
        self.steps_left = self.steps_left.saturating_sub(steps as u64);
        self.steps_left > 0
    }

    /// Returns whether some order that starts with `prefix` explains the feeds.
    fn try_extend(&mut self, prefix: ExecutionPrefix) -> bool {
        let problem = self.problem;
        let operations = &problem.operations;
        if !self.spend_steps(operations.len() + 1) {
            return false;
        }
        let missing = self.constraints.required & !prefix.operations;
        if missing == 0 && self.match_streams(&prefix, 0) {
            return true;
        }
        let deadline_ns =
            members(missing).map(|it| self.constraints.deadlines_ns[it]).min().unwrap_or(u64::MAX);
        let mut candidates: IndexMask = 0;
        for (index, operation) in operations.iter().enumerate() {
            let is_possible = prefix.operations & 1 << index == 0
                && self.constraints.predecessors[index] & !prefix.operations == 0
                && operation.earliest_ns <= deadline_ns
                && (!self.settings.uses_reads
                    || operation.reads.iter().all(|&(key, value, is_equal)| {
                        (self.value_after(prefix.current & key) == value) == is_equal
                    }));
            // A read that has been invoked and matches the state can be ordered now without
            // branching.
            if is_possible && operation.changes == 0 && operation.earliest_ns <= prefix.time_ns {
                candidates = 1 << index;
                break;
            }
            candidates |= IndexMask::from(is_possible) << index;
        }
        members(candidates).any(|index| {
            let next = self.apply_operation(prefix, index);
            self.positions[index] = self.order.len();
            self.order.push(OrderedOperation {
                operation: index,
                earliest_ns: next.time_ns,
                changes_before: prefix.changes,
            });
            let is_explained = self.try_extend(next);
            self.order.pop();
            is_explained
        })
    }

    /// Returns the value of a key, given a set with its last change (empty if it has none).
    fn value_after(&self, last: IndexMask) -> FeedValue {
        members(last).next().map_or(self.problem.initial, |it| self.problem.changes[it].value)
    }

    fn apply_operation(&self, prefix: ExecutionPrefix, number: usize) -> ExecutionPrefix {
        let operation = &self.problem.operations[number];
        let mut next = ExecutionPrefix {
            operations: prefix.operations | 1 << number,
            time_ns: prefix.time_ns.max(operation.earliest_ns),
            changes: prefix.changes | operation.changes,
            ..prefix
        };
        for index in members(operation.changes) {
            let change = &self.problem.changes[index];
            let deletes_absent = |current: IndexMask| {
                let before = self.value_after(current & change.same_key);
                IndexMask::from((before, change.value) == (FeedValue::Null, FeedValue::Null))
                    << index
            };
            next.noop_deletes |= deletes_absent(next.current);
            next.undoing_deletes |= deletes_absent(prefix.current);
            next.current = next.current & !change.same_key | 1 << index;
        }
        next
    }

    /// Returns the changes that every feed must deliver before change `index`, and those after it.
    /// The changes of one transaction are ordered only if they have the same key.
    pub(super) fn before_and_after(
        &self,
        prefix: &ExecutionPrefix,
        index: usize,
    ) -> (IndexMask, IndexMask) {
        let change = &self.problem.changes[index];
        let earlier = self.order[self.positions[change.operation]].changes_before;
        let together = self.problem.operations[change.operation].changes;
        let (own, lower) = (together & change.same_key & !(1 << index), (1 << index) - 1);
        (earlier | own & lower, prefix.changes & !earlier & !together | own & !lower)
    }
}
