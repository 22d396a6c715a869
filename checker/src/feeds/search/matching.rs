//! Enumerates, for one order of the operations, every assignment of events to changes.

use super::orders::{Prefix, Solver};
use super::problem::{Event, Problem, Set, Stream, members};
use crate::feeds::clock::NEVER;
use crate::history::feeds::Content;

/// The interpretation of one event in a matching.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Choice {
    /// The first delivery of the change with this index.
    Delivers(usize),
    /// A change made before the history began.
    Old,
    /// A duplicate delivery, which does not constrain the order.
    Repeats,
}

/// The changes that the events of one stream have been matched to so far.
#[derive(Clone, Copy, Default)]
pub(super) struct Delivered {
    /// Changes that were delivered in order.
    pub(super) in_order: Set,
    /// The changes in `in_order`, plus those that arrived only as redeliveries.
    pub(super) all: Set,
    /// Changes that are ordered after an event that predates the history.
    pub(super) after_old: Set,
}

pub(super) struct Matching {
    pub(super) streams: Vec<Delivered>,
    /// For each change: its revision, and the arrival time of its first event.
    pub(super) facts: Vec<(Option<i64>, u64)>,
    /// Revisions of events that predate the history, each with the changes that must exceed it.
    pub(super) old_revisions: Vec<(Set, i64)>,
    choices: Vec<Vec<Choice>>,
}

impl Matching {
    pub(super) fn new(problem: &Problem, streams: &[Stream]) -> Matching {
        Matching {
            streams: vec![Delivered::default(); streams.len()],
            facts: vec![(None, NEVER); problem.changes.len()],
            old_revisions: Vec::new(),
            choices: vec![Vec::new(); streams.len()],
        }
    }
}

impl Solver<'_> {
    /// Returns whether the order explains the streams from `index` on, given the matching so far.
    pub(super) fn match_streams(&mut self, prefix: &Prefix, number: usize) -> bool {
        let Some(stream) = self.settings.streams.get(number) else { return true };
        let Some(event) = stream.events.get(self.matching.choices[number].len()) else {
            return self.has_schedule(prefix, number + 1) && self.match_streams(prefix, number + 1);
        };
        if !self.spend(1 + event.candidates.count_ones() as usize) {
            return false;
        }
        members(event.candidates & prefix.changes)
            .any(|it| self.try_change(prefix, number, event, it))
            || self.try_old(prefix, number, event)
    }

    /// Records `assignment` for the current event, matches the remaining events, then backtracks.
    fn choose(&mut self, prefix: &Prefix, number: usize, choice: Choice, next: Delivered) -> bool {
        let before = std::mem::replace(&mut self.matching.streams[number], next);
        self.matching.choices[number].push(choice);
        let is_explained = self.match_streams(prefix, number);
        self.matching.choices[number].pop();
        self.matching.streams[number] = before;
        is_explained
    }

    fn try_change(&mut self, prefix: &Prefix, number: usize, event: &Event, change: usize) -> bool {
        let facts = self.matching.facts[change];
        let position = self.positions[self.problem.changes[change].operation];
        if self.order[position].earliest_ns > event.arrived_ns
            || facts.0.zip(event.revision).is_some_and(|(one, other)| one != other)
        {
            return false;
        }
        let mut next = self.matching.streams[number];
        next.all |= 1 << change;
        let is_repeated = next.in_order & 1 << change != 0;
        let choice = if event.is_redelivery || is_repeated && self.problem.allowed.again {
            Choice::Repeats
        } else if !is_repeated && self.may_come_next(prefix, number, event, change) {
            next.in_order |= 1 << change;
            Choice::Delivers(change)
        } else {
            return false;
        };
        self.matching.facts[change] = (facts.0.or(event.revision), facts.1.min(event.arrived_ns));
        let is_explained = self.choose(prefix, number, choice, next);
        self.matching.facts[change] = facts;
        is_explained
    }

    fn may_come_next(&self, prefix: &Prefix, number: usize, event: &Event, change: usize) -> bool {
        let (problem, stream) = (self.problem, &self.settings.streams[number]);
        let delivered = self.matching.streams[number];
        let (before, after) = self.around(prefix, change);
        if event.is_late || after & event.scope & delivered.in_order != 0 {
            return false;
        }
        let choices = self.matching.choices[number].iter().zip(&stream.events);
        let last = choices.rev().find_map(|(choice, other)| match *choice {
            Choice::Delivers(last) if other.scope == event.scope => Some((last, other)),
            _ => None,
        });
        let Some((last, last_event)) = last else { return true };
        if problem.changes[last].operation == problem.changes[change].operation {
            return event.position != Some(0) || last_event.position.is_none();
        }
        // The schedule would find this gap too, but only after matching all later events.
        let optional = prefix.undoing_deletes | prefix.idle_deletes | problem.intermediate;
        let between = before & self.around(prefix, last).1 & event.scope & stream.watched;
        problem.allowed.coalesced
            || stream.compacted.is_some()
            || between & !optional & !delivered.all == 0
    }

    fn try_old(&mut self, prefix: &Prefix, number: usize, event: &Event) -> bool {
        let mut next = self.matching.streams[number];
        let is_same = |other: &Event| {
            let values = [other.value, event.value];
            other.same_key == event.same_key
                && (values[0] == values[1] || values.contains(&Content::UNSTATED))
                && other.revision.zip(event.revision).is_none_or(|(one, other)| one == other)
        };
        let mut earlier =
            self.matching.choices[number].iter().zip(&self.settings.streams[number].events);
        let repeats = self.problem.allowed.again
            && earlier.any(|(choice, other)| *choice == Choice::Old && is_same(other));
        if !event.may_be_old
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
        let is_explained = self.choose(prefix, number, Choice::Old, next);
        self.matching.old_revisions.truncate(n_old);
        is_explained
    }
}
