//! Enumerates, for one order of the operations, every assignment of events to changes.

use super::orders::{ExecutionPrefix, FeedSolver};
use super::problem::{EventStream, FeedProblem, IndexMask, ProblemEvent, members};
use crate::feeds::clock::NEVER;
use crate::history::feeds::FeedValue;

/// The interpretation of one event in a matching.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EventAssignment {
    /// The first delivery of the change with this index.
    FirstDelivery(usize),
    /// A change made before the history began.
    PreHistory,
    /// A duplicate delivery, which does not constrain the order.
    Duplicate,
}

/// The changes that the events of one stream have been matched to so far.
#[derive(Clone, Copy, Default)]
pub(super) struct DeliveredChanges {
    /// Changes that were delivered in order.
    pub(super) in_order: IndexMask,
    /// The changes in `in_order`, plus those that arrived only as redeliveries.
    pub(super) all: IndexMask,
    /// Changes that are ordered after an event that predates the history.
    pub(super) after_old: IndexMask,
}

pub(super) struct EventMatching {
    pub(super) streams: Vec<DeliveredChanges>,
    /// For each change: its revision, and the arrival time of its first event.
    pub(super) observed: Vec<(Option<i64>, u64)>,
    /// Revisions of events that predate the history, each with the changes that must exceed it.
    pub(super) old_revisions: Vec<(IndexMask, i64)>,
    assignments: Vec<Vec<EventAssignment>>,
}

impl EventMatching {
    pub(super) fn new(problem: &FeedProblem, streams: &[EventStream]) -> EventMatching {
        EventMatching {
            streams: vec![DeliveredChanges::default(); streams.len()],
            observed: vec![(None, NEVER); problem.changes.len()],
            old_revisions: Vec::new(),
            assignments: vec![Vec::new(); streams.len()],
        }
    }
}

impl FeedSolver<'_> {
    /// Returns whether the order explains the streams from `index` on, given the matching so far.
    pub(super) fn match_streams(&mut self, prefix: &ExecutionPrefix, index: usize) -> bool {
        let Some(stream) = self.settings.streams.get(index) else { return true };
        let Some(event) = stream.events.get(self.matching.assignments[index].len()) else {
            return self.has_schedule(prefix, index + 1) && self.match_streams(prefix, index + 1);
        };
        if !self.spend_steps(1 + event.candidates.count_ones() as usize) {
            return false;
        }
        members(event.candidates & prefix.changes)
            .any(|it| self.try_change(prefix, index, event, it))
            || self.try_pre_history(prefix, index, event)
    }

    /// Records `assignment` for the current event, matches the remaining events, then backtracks.
    fn try_assignment(
        &mut self,
        prefix: &ExecutionPrefix,
        index: usize,
        assignment: EventAssignment,
        next: DeliveredChanges,
    ) -> bool {
        let before = std::mem::replace(&mut self.matching.streams[index], next);
        self.matching.assignments[index].push(assignment);
        let is_explained = self.match_streams(prefix, index);
        self.matching.assignments[index].pop();
        self.matching.streams[index] = before;
        is_explained
    }

    fn try_change(
        &mut self,
        prefix: &ExecutionPrefix,
        index: usize,
        event: &ProblemEvent,
        change: usize,
    ) -> bool {
        let observed = self.matching.observed[change];
        let position = self.positions[self.problem.changes[change].operation];
        if self.order[position].earliest_ns > event.arrived_ns
            || observed.0.zip(event.revision).is_some_and(|(one, other)| one != other)
        {
            return false;
        }
        let mut next = self.matching.streams[index];
        next.all |= 1 << change;
        let is_repeated = next.in_order & 1 << change != 0;
        let assignment = if event.is_redelivery || is_repeated && self.problem.relaxed.duplicates {
            EventAssignment::Duplicate
        } else if !is_repeated && self.may_come_next(prefix, index, event, change) {
            next.in_order |= 1 << change;
            EventAssignment::FirstDelivery(change)
        } else {
            return false;
        };
        self.matching.observed[change] =
            (observed.0.or(event.revision), observed.1.min(event.arrived_ns));
        let is_explained = self.try_assignment(prefix, index, assignment, next);
        self.matching.observed[change] = observed;
        is_explained
    }

    fn may_come_next(
        &self,
        prefix: &ExecutionPrefix,
        index: usize,
        event: &ProblemEvent,
        change: usize,
    ) -> bool {
        let (problem, stream) = (self.problem, &self.settings.streams[index]);
        let delivered = self.matching.streams[index];
        let (before, after) = self.before_and_after(prefix, change);
        if event.is_late || after & event.scope & delivered.in_order != 0 {
            return false;
        }
        let choices = self.matching.assignments[index].iter().zip(&stream.events);
        let last = choices.rev().find_map(|(assignment, other)| match *assignment {
            EventAssignment::FirstDelivery(last) if other.scope == event.scope => {
                Some((last, other))
            }
            _ => None,
        });
        let Some((last, last_event)) = last else { return true };
        if problem.changes[last].operation == problem.changes[change].operation {
            return event.position != Some(0) || last_event.position.is_none();
        }
        // The schedule would find this gap too, but only after matching all later events.
        let optional = prefix.undoing_deletes | prefix.noop_deletes | problem.intermediate;
        let between = before & self.before_and_after(prefix, last).1 & event.scope & stream.watched;
        problem.relaxed.coalesced
            || stream.compacted.is_some()
            || between & !optional & !delivered.all == 0
    }

    fn try_pre_history(
        &mut self,
        prefix: &ExecutionPrefix,
        index: usize,
        event: &ProblemEvent,
    ) -> bool {
        let mut next = self.matching.streams[index];
        let is_same = |other: &ProblemEvent| {
            let values = [other.value, event.value];
            other.same_key == event.same_key
                && (values[0] == values[1] || values.contains(&FeedValue::UNSTATED))
                && other.revision.zip(event.revision).is_none_or(|(one, other)| one == other)
        };
        let mut earlier =
            self.matching.assignments[index].iter().zip(&self.settings.streams[index].events);
        let repeats = self.problem.relaxed.duplicates
            && earlier.any(|(assignment, other)| {
                *assignment == EventAssignment::PreHistory && is_same(other)
            });
        if !event.may_predate_history
            || !(repeats || event.is_redelivery || next.in_order & event.scope == 0)
        {
            return false;
        }
        if !event.is_redelivery {
            next.after_old |= event.scope;
        }
        let n_old = self.matching.old_revisions.len();
        let counter =
            members(event.same_key).next().map(|it| self.problem.changes[it].same_counter);
        self.matching.old_revisions.extend(counter.zip(event.revision));
        let is_explained = self.try_assignment(prefix, index, EventAssignment::PreHistory, next);
        self.matching.old_revisions.truncate(n_old);
        is_explained
    }
}
