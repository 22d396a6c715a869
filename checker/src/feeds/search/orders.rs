//! Enumerates, by backtracking, every order of the operations that timestamps and reads allow.

use super::matching::EventMatchingState;
use super::problem::{
    EventStream, FeedOrderConstraints, FeedSearchProblem, IndexMask, SIZE_MAX, indices_in,
};
use crate::history::feeds::FeedValue;

/// Selects the subscriptions that the solver checks. It also says whether the solver considers the
/// results of client reads, and whether it checks liveness.
#[derive(Clone, Copy)]
pub(super) struct SolverSettings<'a> {
    pub(super) streams: &'a [EventStream],
    pub(super) uses_reads: bool,
    /// Whether to check liveness: a feed that goes idle must first deliver all earlier changes.
    pub(super) checks_liveness: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SolverOutcome {
    Explained,
    Impossible,
    OutOfSteps,
}

/// The operations that the search has put in order so far, and the state that they produce.
#[derive(Clone, Copy, Default)]
pub(super) struct PartialExecution {
    operations: IndexMask,
    /// Earliest time at which the last operation of the prefix can have taken effect.
    time_ns: u64,
    pub(super) changes: IndexMask,
    /// The most recent write to each key, which determines the key's current value.
    latest_changes: IndexMask,
    /// Deletes of keys that were already absent.
    pub(super) noop_deletes: IndexMask,
    /// Deletes of keys that were absent when the delete's transaction began. For example, a
    /// transaction that creates a key and then deletes it leaves the key unchanged.
    pub(super) undoing_deletes: IndexMask,
}

/// One operation in the order that the search is currently trying.
#[derive(Clone, Copy)]
pub(super) struct LinearizedOperation {
    pub(super) operation: usize,
    pub(super) earliest_ns: u64,
    /// The changes of all earlier operations in the order.
    pub(super) changes_before: IndexMask,
}

pub(super) struct FeedSolver<'a> {
    pub(super) problem: &'a FeedSearchProblem,
    pub(super) settings: SolverSettings<'a>,
    constraints: FeedOrderConstraints,
    steps_left: u64,
    pub(super) order: Vec<LinearizedOperation>,
    /// Position in `order` of each operation that has been ordered.
    pub(super) positions: [usize; SIZE_MAX],
    pub(super) matching: EventMatchingState,
}

/// Searches for an execution that explains the feeds. Returns the outcome and the steps used.
pub(super) fn solve(
    problem: &FeedSearchProblem,
    settings: SolverSettings<'_>,
    steps_max: u64,
) -> (SolverOutcome, u64) {
    let mut solver = FeedSolver {
        problem,
        settings,
        constraints: FeedOrderConstraints::new(problem, settings.streams),
        steps_left: steps_max,
        order: Vec::new(),
        positions: [0; SIZE_MAX],
        matching: EventMatchingState::new(problem, settings.streams),
    };
    let outcome = match solver.try_complete_order(PartialExecution::default()) {
        true => SolverOutcome::Explained,
        false if solver.steps_left == 0 => SolverOutcome::OutOfSteps,
        false => SolverOutcome::Impossible,
    };
    (outcome, steps_max - solver.steps_left)
}

impl FeedSolver<'_> {
    /// Deducts `steps` from the budget. Returns false if the budget is exhausted.
    pub(super) fn consume_step_budget(&mut self, steps: usize) -> bool {
        self.steps_left = self.steps_left.saturating_sub(steps as u64);
        self.steps_left > 0
    }

    /// Tries every way of ordering the remaining operations after `prefix`. Returns whether one of
    /// these orders would produce the events that the feeds delivered.
    fn try_complete_order(&mut self, prefix: PartialExecution) -> bool {
        let problem = self.problem;
        let operations = &problem.operations;
        if !self.consume_step_budget(operations.len() + 1) {
            return false;
        }
        let missing = self.constraints.required & !prefix.operations;
        if missing == 0 && self.try_match_remaining_events(&prefix, 0) {
            return true;
        }
        let deadline_ns = indices_in(missing)
            .map(|it| self.constraints.deadlines_ns[it])
            .min()
            .unwrap_or(u64::MAX);
        let mut candidates: IndexMask = 0;
        for (index, operation) in operations.iter().enumerate() {
            let is_possible = prefix.operations & 1 << index == 0
                && self.constraints.predecessors[index] & !prefix.operations == 0
                && operation.earliest_ns <= deadline_ns
                && (!self.settings.uses_reads
                    || operation.reads.iter().all(|&(key, value, is_equal)| {
                        (self.value_written_or_initial(prefix.latest_changes & key) == value)
                            == is_equal
                    }));
            // A read that has been invoked and matches the state can be ordered now without
            // branching.
            if is_possible && operation.changes == 0 && operation.earliest_ns <= prefix.time_ns {
                candidates = 1 << index;
                break;
            }
            candidates |= IndexMask::from(is_possible) << index;
        }
        indices_in(candidates).any(|index| {
            let next = self.apply_operation(prefix, index);
            self.positions[index] = self.order.len();
            self.order.push(LinearizedOperation {
                operation: index,
                earliest_ns: next.time_ns,
                changes_before: prefix.changes,
            });
            let is_explained = self.try_complete_order(next);
            self.order.pop();
            is_explained
        })
    }

    /// Returns a key's value, given the last write to it. `last_change` is a bit set that contains
    /// only that write. If it is empty, the key still has its initial value.
    fn value_written_or_initial(&self, last_change: IndexMask) -> FeedValue {
        indices_in(last_change)
            .next()
            .map_or(self.problem.initial, |it| self.problem.changes[it].value)
    }

    fn apply_operation(&self, prefix: PartialExecution, number: usize) -> PartialExecution {
        let operation = &self.problem.operations[number];
        let mut next = PartialExecution {
            operations: prefix.operations | 1 << number,
            time_ns: prefix.time_ns.max(operation.earliest_ns),
            changes: prefix.changes | operation.changes,
            ..prefix
        };
        for index in indices_in(operation.changes) {
            let change = &self.problem.changes[index];
            let deletes_absent = |current: IndexMask| {
                let before = self.value_written_or_initial(current & change.same_key);
                IndexMask::from((before, change.value) == (FeedValue::Null, FeedValue::Null))
                    << index
            };
            next.noop_deletes |= deletes_absent(next.latest_changes);
            next.undoing_deletes |= deletes_absent(prefix.latest_changes);
            next.latest_changes = next.latest_changes & !change.same_key | 1 << index;
        }
        next
    }

    /// Returns two sets: the changes that a feed must deliver before the change at `index`, and
    /// those that it must deliver after it. Two changes of one transaction are ordered only if they
    /// have the same key.
    pub(super) fn changes_ordered_before_and_after(
        &self,
        prefix: &PartialExecution,
        index: usize,
    ) -> (IndexMask, IndexMask) {
        let change = &self.problem.changes[index];
        let earlier = self.order[self.positions[change.operation]].changes_before;
        let together = self.problem.operations[change.operation].changes;
        let (own, lower) = (together & change.same_key & !(1 << index), (1 << index) - 1);
        (earlier | own & lower, prefix.changes & !earlier & !together | own & !lower)
    }
}
