//! Merges the events of all feeds into revision order, and derives time bounds for each revision.

use std::cell::OnceCell;

use rustc_hash::FxHashMap;

use super::clock::NEVER;
use super::context::{Context, compacted};
use super::written::Match;
use super::{Broken, Rule, words};
use crate::history::feeds::{Content, Item, Opening, What};

/// Reference to a delivered event that has a revision. Sorts by revision first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Event {
    pub(super) revision: i64,
    pub(super) key: u32,
    pub(super) opening: u32,
    item: u32,
}

impl Event {
    pub(super) fn item<'a>(&self, context: &Context<'a>) -> &'a Item {
        &context.opening(self.opening as usize).items[self.item as usize]
    }

    fn value(&self, context: &Context<'_>) -> Content {
        match self.item(context).what {
            What::Event { value, .. } => value,
            What::Bookmark => Content::UNSTATED,
        }
    }

    /// Returns the time interval in which the event's change took effect.
    fn interval(&self, context: &Context<'_>) -> (u64, u64) {
        let arrived_ns = context.clock.arrived(self.item(context));
        match context.written.matches[self.opening as usize][self.item as usize] {
            Match::Unique(write) if !context.has_retries => {
                let write = context.write(write);
                (write.after_ns, write.by_ns.min(arrived_ns))
            }
            _ => (0, arrived_ns),
        }
    }
}

/// The events of all feeds in revision order, with one event per revision and key.
pub(super) struct Known {
    events: Vec<Event>,
    by_key: OnceCell<FxHashMap<u32, Vec<u32>>>,
    /// Per event: the latest invocation up to that event, and the earliest deadline from it on.
    bounds: Vec<(u64, u64)>,
    /// Start revisions of subscriptions, each with the time by which the store had reached it.
    opened: Vec<(i64, u64)>,
}

impl Known {
    /// Merges all feeds, and records a violation where two disagree on a key and revision.
    pub(super) fn new(context: &Context<'_>, broken: &mut Vec<Broken>) -> Known {
        let openings = &context.history.feeds.openings;
        let needs_bounds = |opening: &Opening| {
            compacted(opening).is_some()
                || opening.from.is_some() && context.clock.owes_after(opening).is_none()
                || opening.items.iter().any(|item| item.what == What::Bookmark)
        };
        let mut events = Vec::new();
        if openings.len() > 1 || openings.iter().any(needs_bounds) {
            for (opening, items) in (0..).zip(openings.iter().map(|it| &it.items)) {
                for (item, line) in (0..).zip(items) {
                    if let (What::Event { key, .. }, Some(revision)) = (line.what, line.revision) {
                        events.push(Event { revision, key, opening, item });
                    }
                }
            }
        }
        // Each subscription contributes one sorted run, and the stable sort merges the runs.
        events.sort();
        events.dedup_by_key(|event| (event.revision, event.key, event.opening));
        events.dedup_by(|event, first| {
            let is_same = (event.revision, event.key) == (first.revision, first.key);
            if is_same {
                broken.extend(contradiction(context, first, event));
            }
            is_same
        });
        let mut known =
            Known { events, by_key: OnceCell::new(), bounds: Vec::new(), opened: Vec::new() };
        if context.has_global_revisions {
            known.compute_bounds(context);
        }
        known
    }

    fn compute_bounds(&mut self, context: &Context<'_>) {
        self.bounds = self.events.iter().map(|event| event.interval(context)).collect();
        for next in 1..self.bounds.len() {
            self.bounds[next].0 = self.bounds[next].0.max(self.bounds[next - 1].0);
        }
        for next in (1..self.bounds.len()).rev() {
            self.bounds[next - 1].1 = self.bounds[next - 1].1.min(self.bounds[next].1);
        }
        let openings = context.history.feeds.openings.iter();
        let opened = openings.filter_map(|opening| context.clock.opened_at(opening));
        self.opened = opened.map(|(time_ns, revision)| (revision, time_ns)).collect();
        self.opened.sort_unstable();
        for next in (1..self.opened.len()).rev() {
            self.opened[next - 1].1 = self.opened[next - 1].1.min(self.opened[next].1);
        }
    }

    /// Returns a time after which every new change has a revision above `revision`.
    pub(super) fn reached_by_ns(&self, revision: i64) -> u64 {
        let event = self.bounds.get(self.events.partition_point(|it| it.revision < revision));
        let opened = self.opened.get(self.opened.partition_point(|it| it.0 < revision));
        event.map_or(NEVER, |it| it.1).min(opened.map_or(NEVER, |it| it.1))
    }

    /// Returns a time before which no change has a revision above `revision`.
    pub(super) fn not_passed_before_ns(&self, revision: i64) -> u64 {
        let count = self.events.partition_point(|it| it.revision <= revision.saturating_add(1));
        count.checked_sub(1).and_then(|last| self.bounds.get(last)).map_or(0, |it| it.0)
    }

    /// Finds two changes, from any feeds, whose revision order contradicts their real-time order.
    pub(super) fn revisions_against_time(&self, context: &Context<'_>) -> Option<Broken> {
        let is_crossed = |&next: &usize| {
            self.events[next - 1].revision < self.events[next].revision
                && self.bounds[next].1 < self.bounds[next - 1].0
        };
        let next = (1..self.bounds.len()).find(is_crossed)?;
        let (lower, higher) = self.events.split_at(next);
        let lower = lower.iter().max_by_key(|event| event.interval(context).0)?;
        let higher = higher.iter().min_by_key(|event| event.interval(context).1)?;
        let operation = |event: &Event| match context.written.matches[event.opening as usize]
            [event.item as usize]
        {
            Match::Unique(write) => Some(words::operation(context, context.write(write).operation)),
            _ => None,
        };
        let lines = [higher, lower].map(|event| words::arrival(context, event.item(context)));
        Some(Broken {
            rule: Rule::OutOfOrder,
            message: format!(
                "change feeds delivered revisions out of order: {} was written after {}",
                words::event(context, lower.item(context)),
                words::event(context, higher.item(context))
            ),
            evidence: lines
                .into_iter()
                .chain([higher, lower].into_iter().filter_map(operation))
                .collect(),
        })
    }

    /// Returns the events with revisions in `first..=last`, for one key or for all keys.
    pub(super) fn between(
        &self,
        key: Option<u32>,
        [first, last]: [i64; 2],
    ) -> impl Iterator<Item = &Event> {
        let of_key = key.map(|key| self.by_key().get(&key).map_or(&[][..], Vec::as_slice));
        let indices = match of_key {
            Some(all) => {
                all.partition_point(|&it| self.events[it as usize].revision < first)..all.len()
            }
            None => self.events.partition_point(|it| it.revision < first)..self.events.len(),
        };
        let event = move |index: usize| &self.events[of_key.map_or(index, |it| it[index] as usize)];
        indices.map(event).take_while(move |event| event.revision <= last)
    }

    fn by_key(&self) -> &FxHashMap<u32, Vec<u32>> {
        self.by_key.get_or_init(|| {
            let mut by_key: FxHashMap<u32, Vec<u32>> = FxHashMap::default();
            for (index, event) in (0..).zip(&self.events) {
                by_key.entry(event.key).or_default().push(index);
            }
            by_key
        })
    }
}

/// Returns a violation if two feeds' first events for one key and revision differ in value.
fn contradiction(context: &Context<'_>, first: &Event, other: &Event) -> Option<Broken> {
    let values = [first.value(context), other.value(context)];
    let may_be_rewritten = match context.written.is_compared(first.key) {
        true => context.written.keys[first.key as usize].is_rewritten,
        false => context.allowed.coalesced,
    };
    let differ = values[0] != values[1] && !values.contains(&Content::UNSTATED);
    (differ && !may_be_rewritten).then(|| Broken {
        rule: Rule::Contradicted,
        message: format!(
            "two change feeds disagree on the value of `{}` at revision {}",
            words::key(context, first.key),
            first.revision
        ),
        evidence: [first, other].map(|event| words::item(context, event.item(context))).into(),
    })
}
