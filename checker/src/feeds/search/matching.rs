//! Enumerates, for one order of the operations, every assignment of events to changes.

use super::orders::{FeedSolver, PartialExecution};
use super::problem::{EventStream, FeedSearchEvent, FeedSearchProblem, IndexMask, indices_in};
use crate::feeds::clock::NEVER;
use crate::history::feeds::FeedValue;

/// The cause that the search assumes for a delivered event: a write in the history, a write from
/// before the history, or a duplicate delivery.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EventMatch {
    /// The first delivery of the change with this index.
    FirstDelivery(usize),
    /// A change made before the history began.
    PreHistory,
    /// A duplicate delivery, which does not constrain the order.
    Duplicate,
}

/// The writes that one subscription has delivered, according to the events matched so far.
#[derive(Clone, Copy, Default)]
pub(super) struct DeliveredChanges {
    /// The changes (writes to a key) that the subscription delivered in the correct order.
    pub(super) in_order: IndexMask,
    /// All changes that the subscription delivered. Unlike `in_order`, this includes changes that
    /// arrived only as redeliveries.
    pub(super) all: IndexMask,
    /// The changes that are known to come after the subscription's start, because it has already
    /// delivered a write from before the history began.
    pub(super) after_pre_history_event: IndexMask,
}

pub(super) struct EventMatchingState {
    pub(super) streams: Vec<DeliveredChanges>,
    /// For each change: its revision, and the arrival time of its first event.
    pub(super) observed: Vec<(Option<i64>, u64)>,
    /// Revisions of the delivered events that predate the history. In each `(changes, revision)`
    /// pair, all of `changes` came later, so they must have a higher revision.
    pub(super) pre_history_revisions: Vec<(IndexMask, i64)>,
    assignments: Vec<Vec<EventMatch>>,
}

impl EventMatchingState {
    pub(super) fn new(problem: &FeedSearchProblem, streams: &[EventStream]) -> EventMatchingState {
        EventMatchingState {
            streams: vec![DeliveredChanges::default(); streams.len()],
            observed: vec![(None, NEVER); problem.changes.len()],
            pre_history_revisions: Vec::new(),
            assignments: vec![Vec::new(); streams.len()],
        }
    }
}

impl FeedSolver<'_> {
    /// Tries to match every remaining event of the subscriptions from `first_stream` on to a write.
    /// Returns whether that is possible under the current order of operations.
    pub(super) fn try_match_remaining_events(
        &mut self,
        prefix: &PartialExecution,
        first_stream: usize,
    ) -> bool {
        let Some(stream) = self.settings.streams.get(first_stream) else { return true };
        let Some(event) = stream.events.get(self.matching.assignments[first_stream].len()) else {
            return self.are_missing_events_allowed(prefix, first_stream + 1)
                && self.try_match_remaining_events(prefix, first_stream + 1);
        };
        if !self.consume_step_budget(1 + event.candidates.count_ones() as usize) {
            return false;
        }
        indices_in(event.candidates & prefix.changes)
            .any(|it| self.try_match_event_to_change(prefix, first_stream, event, it))
            || self.try_match_pre_history_write(prefix, first_stream, event)
    }

    /// Assumes `event_match` for the subscription's next event, and returns whether the remaining
    /// events can then be matched too. Undoes the assumption before it returns.
    fn try_continue_with_match(
        &mut self,
        prefix: &PartialExecution,
        stream_index: usize,
        event_match: EventMatch,
        delivered: DeliveredChanges,
    ) -> bool {
        let before = std::mem::replace(&mut self.matching.streams[stream_index], delivered);
        self.matching.assignments[stream_index].push(event_match);
        let is_explained = self.try_match_remaining_events(prefix, stream_index);
        self.matching.assignments[stream_index].pop();
        self.matching.streams[stream_index] = before;
        is_explained
    }

    fn try_match_event_to_change(
        &mut self,
        prefix: &PartialExecution,
        stream_index: usize,
        event: &FeedSearchEvent,
        change: usize,
    ) -> bool {
        let observed = self.matching.observed[change];
        let position = self.positions[self.problem.changes[change].operation];
        if self.order[position].earliest_ns > event.arrived_ns
            || observed.0.zip(event.revision).is_some_and(|(one, other)| one != other)
        {
            return false;
        }
        let mut next = self.matching.streams[stream_index];
        next.all |= 1 << change;
        let is_repeated = next.in_order & 1 << change != 0;
        let assignment = if event.is_redelivery || is_repeated && self.problem.relaxed.duplicates {
            EventMatch::Duplicate
        } else if !is_repeated && self.can_deliver_change_next(prefix, stream_index, event, change)
        {
            next.in_order |= 1 << change;
            EventMatch::FirstDelivery(change)
        } else {
            return false;
        };
        self.matching.observed[change] =
            (observed.0.or(event.revision), observed.1.min(event.arrived_ns));
        let is_explained = self.try_continue_with_match(prefix, stream_index, assignment, next);
        self.matching.observed[change] = observed;
        is_explained
    }

    fn can_deliver_change_next(
        &self,
        prefix: &PartialExecution,
        stream_index: usize,
        event: &FeedSearchEvent,
        change: usize,
    ) -> bool {
        let (problem, stream) = (self.problem, &self.settings.streams[stream_index]);
        let delivered = self.matching.streams[stream_index];
        let (before, after) = self.changes_ordered_before_and_after(prefix, change);
        if event.is_late || after & event.scope & delivered.in_order != 0 {
            return false;
        }
        let choices = self.matching.assignments[stream_index].iter().zip(&stream.events);
        let last = choices.rev().find_map(|(assignment, other)| match *assignment {
            EventMatch::FirstDelivery(last) if other.scope == event.scope => Some((last, other)),
            _ => None,
        });
        let Some((last, last_event)) = last else { return true };
        if problem.changes[last].operation == problem.changes[change].operation {
            return event.position != Some(0) || last_event.position.is_none();
        }
        // The schedule would find this gap too, but only after matching all later events.
        let optional = prefix.undoing_deletes | prefix.noop_deletes | problem.intermediate;
        let between = before
            & self.changes_ordered_before_and_after(prefix, last).1
            & event.scope
            & stream.watched;
        problem.relaxed.coalesced
            || stream.compacted.is_some()
            || between & !optional & !delivered.all == 0
    }

    fn try_match_pre_history_write(
        &mut self,
        prefix: &PartialExecution,
        stream_index: usize,
        event: &FeedSearchEvent,
    ) -> bool {
        let mut next = self.matching.streams[stream_index];
        let is_same = |other: &FeedSearchEvent| {
            let values = [other.value, event.value];
            other.same_key == event.same_key
                && (values[0] == values[1] || values.contains(&FeedValue::UNSPECIFIED))
                && other.revision.zip(event.revision).is_none_or(|(one, other)| one == other)
        };
        let mut earlier = self.matching.assignments[stream_index]
            .iter()
            .zip(&self.settings.streams[stream_index].events);
        let repeats = self.problem.relaxed.duplicates
            && earlier
                .any(|(assignment, other)| *assignment == EventMatch::PreHistory && is_same(other));
        if !event.may_predate_history
            || !(repeats || event.is_redelivery || next.in_order & event.scope == 0)
        {
            return false;
        }
        if !event.is_redelivery {
            next.after_pre_history_event |= event.scope;
        }
        let n_old = self.matching.pre_history_revisions.len();
        let counter =
            indices_in(event.same_key).next().map(|it| self.problem.changes[it].same_counter);
        self.matching.pre_history_revisions.extend(counter.zip(event.revision));
        let is_explained =
            self.try_continue_with_match(prefix, stream_index, EventMatch::PreHistory, next);
        self.matching.pre_history_revisions.truncate(n_old);
        is_explained
    }
}
