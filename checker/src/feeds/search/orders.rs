//! Enumerates, by backtracking, every order of the operations that timestamps and reads allow.

use super::matching::Matching;
use super::problem::{Constraints, Problem, SIZE_MAX, Set, Stream, members};
use crate::history::feeds::Content;

/// The observations that an execution has to explain.
#[derive(Clone, Copy)]
pub(super) struct Settings<'a> {
    pub(super) streams: &'a [Stream],
    pub(super) uses_reads: bool,
    /// Whether a feed that went idle must have delivered every change made before that.
    pub(super) liveness: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Explained,
    Impossible,
    OutOfSteps,
}

/// State after a prefix of a candidate execution.
#[derive(Clone, Copy, Default)]
pub(super) struct Prefix {
    operations: Set,
    /// Earliest time at which the last operation of the prefix can have taken effect.
    time_ns: u64,
    pub(super) changes: Set,
    /// The last change of each key.
    current: Set,
    /// Deletes of keys that were already absent.
    pub(super) idle_deletes: Set,
    /// Deletes of keys that were absent before their transaction.
    pub(super) undoing_deletes: Set,
}

/// An operation at its position in a candidate order.
#[derive(Clone, Copy)]
pub(super) struct Placed {
    pub(super) operation: usize,
    pub(super) earliest_ns: u64,
    /// The changes of all earlier operations in the order.
    pub(super) changes_before: Set,
}

pub(super) struct Solver<'a> {
    pub(super) problem: &'a Problem,
    pub(super) settings: Settings<'a>,
    constraints: Constraints,
    steps_left: u64,
    pub(super) order: Vec<Placed>,
    /// Position in `order` of each operation that has been ordered.
    pub(super) positions: [usize; SIZE_MAX],
    pub(super) matching: Matching,
}

/// Searches for an execution that explains the feeds. Returns the outcome and the steps used.
pub(super) fn solve(problem: &Problem, settings: Settings<'_>, steps_max: u64) -> (Outcome, u64) {
    let mut solver = Solver {
        problem,
        settings,
        constraints: Constraints::new(problem, settings.streams),
        steps_left: steps_max,
        order: Vec::new(),
        positions: [0; SIZE_MAX],
        matching: Matching::new(problem, settings.streams),
    };
    let outcome = match solver.extend(Prefix::default()) {
        true => Outcome::Explained,
        false if solver.steps_left == 0 => Outcome::OutOfSteps,
        false => Outcome::Impossible,
    };
    (outcome, steps_max - solver.steps_left)
}

impl Solver<'_> {
    /// Deducts `steps` from the budget. Returns false if the budget is exhausted.
    pub(super) fn spend(&mut self, steps: usize) -> bool {
        self.steps_left = self.steps_left.saturating_sub(steps as u64);
        self.steps_left > 0
    }

    /// Returns whether some order that starts with `prefix` explains the feeds.
    fn extend(&mut self, prefix: Prefix) -> bool {
        let problem = self.problem;
        let operations = &problem.operations;
        if !self.spend(operations.len() + 1) {
            return false;
        }
        let missing = self.constraints.required & !prefix.operations;
        if missing == 0 && self.match_streams(&prefix, 0) {
            return true;
        }
        let deadline_ns =
            members(missing).map(|it| self.constraints.by_ns[it]).min().unwrap_or(u64::MAX);
        let mut candidates: Set = 0;
        for (number, operation) in operations.iter().enumerate() {
            let is_possible = prefix.operations & 1 << number == 0
                && self.constraints.predecessors[number] & !prefix.operations == 0
                && operation.after_ns <= deadline_ns
                && (!self.settings.uses_reads
                    || operation.reads.iter().all(|&(key, value, is_equal)| {
                        (self.value(prefix.current & key) == value) == is_equal
                    }));
            // A read that has been invoked and matches the state can be ordered now without
            // branching.
            if is_possible && operation.changes == 0 && operation.after_ns <= prefix.time_ns {
                candidates = 1 << number;
                break;
            }
            candidates |= Set::from(is_possible) << number;
        }
        members(candidates).any(|number| {
            let next = self.apply(prefix, number);
            self.positions[number] = self.order.len();
            self.order.push(Placed {
                operation: number,
                earliest_ns: next.time_ns,
                changes_before: prefix.changes,
            });
            let is_explained = self.extend(next);
            self.order.pop();
            is_explained
        })
    }

    /// Returns the value of a key, given a set with its last change (empty if it has none).
    fn value(&self, last: Set) -> Content {
        members(last).next().map_or(self.problem.initial, |it| self.problem.changes[it].value)
    }

    fn apply(&self, prefix: Prefix, number: usize) -> Prefix {
        let operation = &self.problem.operations[number];
        let mut next = Prefix {
            operations: prefix.operations | 1 << number,
            time_ns: prefix.time_ns.max(operation.after_ns),
            changes: prefix.changes | operation.changes,
            ..prefix
        };
        for index in members(operation.changes) {
            let change = &self.problem.changes[index];
            let deletes_absent = |current: Set| {
                let before = self.value(current & change.same_key);
                Set::from((before, change.value) == (Content::Null, Content::Null)) << index
            };
            next.idle_deletes |= deletes_absent(next.current);
            next.undoing_deletes |= deletes_absent(prefix.current);
            next.current = next.current & !change.same_key | 1 << index;
        }
        next
    }

    /// Returns the changes that every feed must deliver before change `index`, and those after it.
    /// The changes of one transaction are ordered only if they have the same key.
    pub(super) fn around(&self, prefix: &Prefix, index: usize) -> (Set, Set) {
        let change = &self.problem.changes[index];
        let earlier = self.order[self.positions[change.operation]].changes_before;
        let together = self.problem.operations[change.operation].changes;
        let (own, lower) = (together & change.same_key & !(1 << index), (1 << index) - 1);
        (earlier | own & lower, prefix.changes & !earlier & !together | own & !lower)
    }
}
