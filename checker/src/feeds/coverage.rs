//! Measures how many feed events could be compared with the clients' writes.
//!
//! If too few could, the verdict is not `VALID`. Uncompared events are listed in notes.

use rustc_hash::FxHashMap;

use super::context::FeedContext;
use super::writes::WriteMatch;
use super::{FEEDS, explain};
use crate::finding::{RuleFinding, vacuous_finding};
use crate::history::feeds::{FeedItem, FeedPayload};
use crate::verdict::Verdict;

/// A count of events, with the first event as an example.
#[derive(Default, Clone, Copy)]
struct EventTally<'a> {
    count: usize,
    first: Option<&'a FeedItem>,
}

impl<'a> EventTally<'a> {
    fn add(&mut self, item: &'a FeedItem) {
        self.count += 1;
        self.first.get_or_insert(item);
    }
}

#[derive(Default)]
pub(super) struct FeedCoverage<'a> {
    n_events: usize,
    /// Number of events that were matched to writes.
    n_matched: usize,
    /// Events on keys that no client used.
    unused_key: EventTally<'a>,
    /// Events on keys with operations whose effect is unknown, such as appends.
    opaque: EventTally<'a>,
    /// Events that match no write: they either predate the history or are violations.
    unwritten: EventTally<'a>,
    /// Whether some event has a revision, or a value that was written exactly once.
    identifies_a_change: bool,
    /// First non-empty subscription of a process that never received an event on a client's key.
    unrelated_subscription: Option<usize>,
}

impl<'a> FeedCoverage<'a> {
    pub(super) fn new(context: &FeedContext<'a>) -> FeedCoverage<'a> {
        let mut coverage = FeedCoverage::default();
        let mut unrelated: FxHashMap<&str, Option<usize>> = FxHashMap::default();
        for (index, matches) in context.table.matches.iter().enumerate() {
            let subscription = context.subscription(index);
            let before = (coverage.n_events, coverage.unused_key.count);
            for (item, matched) in subscription.items.iter().zip(matches) {
                let FeedPayload::Event { key, .. } = item.what else { continue };
                coverage.n_events += 1;
                coverage.identifies_a_change |= item.revision.is_some()
                    || match *matched {
                        WriteMatch::Unique(_) => true,
                        WriteMatch::Ambiguous(it) => {
                            context.table.groups[it as usize].writes.len() == 1
                        }
                        WriteMatch::Uncompared | WriteMatch::Unwritten => false,
                    };
                match matched {
                    WriteMatch::Unique(_) | WriteMatch::Ambiguous(_) => coverage.n_matched += 1,
                    WriteMatch::Unwritten => coverage.unwritten.add(item),
                    WriteMatch::Uncompared if context.table.keys[key as usize].is_used => {
                        coverage.opaque.add(item);
                    }
                    WriteMatch::Uncompared => coverage.unused_key.add(item),
                }
            }
            let n_events = coverage.n_events - before.0;
            if n_events > coverage.unused_key.count - before.1 {
                unrelated.insert(&subscription.process, None);
            } else if n_events > 0 {
                unrelated.entry(&subscription.process).or_insert(Some(index));
            }
        }
        coverage.unrelated_subscription = unrelated.into_values().flatten().min();
        coverage
    }

    /// Returns whether there are events but none has a key that a client used. The recorder then
    /// probably encodes keys in two ways, so a write without an event does not count as lost.
    pub(super) fn has_only_unused_keys(&self) -> bool {
        self.n_events > 0 && self.unused_key.count == self.n_events
    }

    /// Returns an inconclusive finding if too few events were compared to call the feeds valid.
    pub(super) fn inconclusive_finding(&self, context: &FeedContext<'_>) -> Option<RuleFinding> {
        let history = context.history;
        if self.n_events == 0 {
            let message = "no change feed delivered an event, so change feeds were not tested";
            let last = history.feeds.openings.iter().rev().find_map(|it| it.closed.as_ref());
            let why = last
                .map(|end| format!("line {}: the subscription was closed: {}", end.line, end.why));
            let remedy =
                "check that the client subscribes to a change feed and that the workload writes";
            return Some(vacuous_finding(FEEDS, message, remedy).with_evidence(why));
        }
        let unknown = |message: String, item: Option<&FeedItem>| {
            let finding = RuleFinding::new(FEEDS, Verdict::Unknown, message);
            Some(finding.with_evidence(item.map(|item| explain::format_item(context, item))))
        };
        // A run whose workload uses other objects may open feeds just to compare them.
        let is_recorded = history.is_native();
        if self.n_matched == 0 && !(is_recorded && feeds_overlap(context)) {
            let (why, item) = if let Some(operation) = context.table.translator.opaque_for_all {
                let line = operation.invoke_line();
                (format!("the operation on line {line} may have changed any key"), None)
            } else if self.has_only_unused_keys() {
                ("no event has a key that a client used".to_owned(), self.unused_key.first)
            } else if self.opaque.count > 0 {
                (format!("the events' keys have {OTHER_OPERATIONS}"), self.opaque.first)
            } else {
                ("no event has a value that a client wrote".to_owned(), self.unwritten.first)
            };
            return unknown(
                format!("no change feed event could be matched to a write: {why}"),
                item,
            );
        }
        if let Some(subscription) =
            self.unrelated_subscription.filter(|_| !is_recorded).map(|it| context.subscription(it))
        {
            let message = format!(
                "{} could not be compared with any write: none of its events has a key that a \
                 client used",
                explain::format_feed(subscription)
            );
            return unknown(
                message,
                subscription.items.iter().find(|it| it.what != FeedPayload::Bookmark),
            );
        }
        if self.identifies_a_change {
            return None;
        }
        let message = "change feeds cannot be checked: their events have no revisions, and none has a value \
             that was written exactly once";
        unknown(message.to_owned(), None)
    }

    /// Returns notes on which events were checked. `n_unsearched` counts the events that match
    /// several writes and were not covered by a complete search.
    pub(super) fn notes(&self, context: &FeedContext<'_>, n_unsearched: usize) -> Vec<String> {
        if self.n_events == 0 {
            return Vec::new();
        }
        let events = |count| explain::format_count(count, "event");
        let openings = explain::format_count(context.history.feeds.openings.len(), "subscription");
        let mut notes = vec![format!(
            "change feeds were also checked: {} in {openings}",
            events(self.n_events)
        )];
        let uncompared = [
            (self.unused_key, "on keys that no client used".to_owned()),
            (self.opaque, format!("on keys with {OTHER_OPERATIONS}")),
            (self.unwritten, "with values that no client wrote".to_owned()),
        ];
        for (EventTally { count, first }, which) in uncompared {
            notes.extend(first.map(|first| {
                let (events, line) = (events(count), first.line);
                format!(
                    "change feed events that were not compared with writes: {events} {which}; the \
                     first is on line {line}"
                )
            }));
        }
        if n_unsearched > 0 {
            notes.push(format!(
                "{} in change feeds could match more than one write; the history is too large to \
                 try every order, so only the number and timing of such events were checked",
                events(n_unsearched)
            ));
        }
        if !context.clock.uses_file_times {
            let note = "the timestamps of change feed events were not used, because operations are \
                 ordered by line";
            notes.push(note.to_owned());
        }
        notes
    }
}

const OTHER_OPERATIONS: &str = "operations other than reads, writes and deletes";

/// Returns whether two processes received the same revision, so that their feeds were compared.
fn feeds_overlap(context: &FeedContext<'_>) -> bool {
    let subscriptions = &context.history.feeds.openings;
    let mut first_receiver: FxHashMap<i64, &str> = FxHashMap::default();
    subscriptions.iter().any(|subscription| {
        let events = subscription.items.iter().filter(|item| item.what != FeedPayload::Bookmark);
        let mut revisions = events.filter_map(|item| item.revision);
        revisions.any(|it| {
            *first_receiver.entry(it).or_insert(&subscription.process) != subscription.process
        })
    })
}
