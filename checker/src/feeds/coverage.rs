//! Measures how many feed events could be compared with the clients' writes.
//!
//! If too few could, the verdict is not `VALID`. Uncompared events are listed in notes.

use rustc_hash::FxHashMap;

use super::context::FeedContext;
use super::explain;
use super::writes::CandidateWrites;
use crate::finding::{Rule, RuleFinding, vacuous_finding};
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
    /// Events that cannot be checked, because their key was also changed by an operation whose
    /// effect is unknown, such as an append.
    opaque: EventTally<'a>,
    /// Events whose value no client wrote. Either the value was written before recording began, or
    /// the event is a violation.
    unwritten: EventTally<'a>,
    /// Whether at least one event can be tied to a specific change, either by its revision or by a
    /// value that was written only once.
    has_identifiable_event: bool,
    /// Index of the first subscription that seems to watch the wrong keys: its process received
    /// events, but only for keys that no client used.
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
                coverage.has_identifiable_event |= item.revision.is_some()
                    || match *matched {
                        CandidateWrites::Unique(_) => true,
                        CandidateWrites::Ambiguous(it) => {
                            context.table.groups[it as usize].writes.len() == 1
                        }
                        CandidateWrites::NotApplicable | CandidateWrites::Unwritten => false,
                    };
                match matched {
                    CandidateWrites::Unique(_) | CandidateWrites::Ambiguous(_) => {
                        coverage.n_matched += 1
                    }
                    CandidateWrites::Unwritten => coverage.unwritten.add(item),
                    CandidateWrites::NotApplicable if context.table.keys[key as usize].is_used => {
                        coverage.opaque.add(item);
                    }
                    CandidateWrites::NotApplicable => coverage.unused_key.add(item),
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

    /// Returns whether the feeds delivered events only for keys that no client used.
    ///
    /// This suggests that the history spells keys differently in events and in operations. A write
    /// without a matching event is then not reported as lost.
    pub(super) fn all_events_are_on_unused_keys(&self) -> bool {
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
            return Some(vacuous_finding(Rule::Feeds, message, remedy).with_evidence(why));
        }
        let unknown = |message: String, item: Option<&FeedItem>| {
            let finding = RuleFinding::new(Rule::Feeds, Verdict::Unknown, message);
            Some(finding.with_evidence(item.map(|item| explain::format_item(context, item))))
        };
        // A run whose workload uses other objects may open feeds just to compare them.
        let is_recorded = history.is_recorded_by_squall();
        if self.n_matched == 0 && !(is_recorded && feeds_share_a_revision(context)) {
            let (why, item) = if let Some(operation) = context.table.translator.unknown_global_write
            {
                let line = operation.invoke_line();
                (format!("the operation on line {line} may have changed any key"), None)
            } else if self.all_events_are_on_unused_keys() {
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
        if self.has_identifiable_event {
            return None;
        }
        let message = "change feeds cannot be checked: their events have no revisions, and none has a value \
             that was written exactly once";
        unknown(message.to_owned(), None)
    }

    /// Returns notes for the report on which feed events were checked. `n_unsearched` counts the
    /// events that were only partly checked: each matches several writes, and not all orders of
    /// those writes were tried.
    pub(super) fn report_notes(
        &self,
        context: &FeedContext<'_>,
        n_unsearched: usize,
    ) -> Vec<String> {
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

/// Returns whether two different processes received an event with the same revision, which lets
/// their feeds be checked against each other.
fn feeds_share_a_revision(context: &FeedContext<'_>) -> bool {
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
