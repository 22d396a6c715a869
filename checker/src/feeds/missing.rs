//! Finds changes that a subscription failed to deliver, by comparing it with the clients' writes
//! and with all other feeds.

use rustc_hash::FxHashMap;

use super::clock::NEVER;
use super::context::{FeedContext, compacted_revision, first_required_revision};
use super::delivery::{DeliveryLog, ScopeProgress};
use super::revisions::{RevisionEvent, RevisionLog};
use super::sequence::LastDeliveries;
use super::writes::{ClientWrite, NONE, TwoLatestTimes, WriteMatch};
use super::{FeedRule, FeedViolation, explain, windows};
use crate::history::feeds::{FeedFilter, FeedPayload, FeedSubscription};

/// Returns the two latest write deadlines of each key. Empty unless feeds may coalesce changes.
pub(super) fn latest_write_deadlines(context: &FeedContext<'_>) -> Vec<TwoLatestTimes> {
    if !context.relaxed.coalesced {
        return Vec::new();
    }
    let mut by_key = vec![TwoLatestTimes::default(); context.table.keys.len()];
    for write in &context.table.writes {
        by_key[write.key as usize].add(write.deadline_ns);
    }
    by_key
}

/// Checks one subscription for missing events.
pub(super) struct MissingEventCheck<'a> {
    pub(super) context: &'a FeedContext<'a>,
    pub(super) index: usize,
    pub(super) log: &'a DeliveryLog,
    pub(super) revisions: &'a RevisionLog,
    pub(super) deliveries: &'a LastDeliveries,
    pub(super) last_writes: &'a [TwoLatestTimes],
}

impl<'a> MissingEventCheck<'a> {
    fn subscription(&self) -> &'a FeedSubscription {
        self.context.subscription(self.index)
    }

    fn format_item(&self, item: u32) -> String {
        explain::format_item(self.context, &self.subscription().items[item as usize])
    }

    fn watches(&self, key: u32) -> bool {
        self.log.watches(self.context, self.subscription(), key)
    }

    fn progress(&self, key: u32) -> ScopeProgress {
        self.log.progress(self.context.relaxed.scope(key))
    }

    /// Returns the key of a single-key subscription, if any event has that key.
    fn only_key(&self) -> Option<u32> {
        let Some(FeedFilter::Key(key)) = &self.subscription().filter else { return None };
        self.context.history.feeds.keys.find(key).map(|key| key as u32)
    }

    /// Finds an event that another feed delivered and that this subscription skipped.
    pub(super) fn find_by_revision(&self) -> Option<FeedViolation> {
        let (context, subscription, log) = (self.context, self.subscription(), self.log);
        // If the start revision is unknown, every change after the first event is required.
        let first_required = |progress: &ScopeProgress| {
            let first = first_required_revision(subscription)
                .or(progress.lowest_revision.map(|it| it.saturating_add(1)))?;
            Some(
                compacted_revision(subscription)
                    .map_or(first, |compacted| first.max(compacted.saturating_add(1))),
            )
        };
        let complete = |key: u32| log.complete_up_to(context.relaxed.scope(key));
        let is_passed =
            |event: &RevisionEvent| complete(event.key).is_some_and(|it| event.revision <= it.0);
        // After a long idle period, events that other feeds delivered before it are required too.
        let idle_ns = context.clock.final_idle_period(subscription).map(|(_, from_ns)| from_ns);
        let is_overdue = |event: &RevisionEvent| {
            idle_ns.is_some_and(|from_ns| context.clock.arrived_ns(event.item(context)) < from_ns)
        };
        // With coalescing, a later change of the same key may replace an event.
        let mut last_revisions: FxHashMap<u32, i64> = FxHashMap::default();
        if context.relaxed.coalesced {
            idle_ns?;
            for item in &subscription.items {
                if let FeedPayload::Event { key, .. } = item.what {
                    let last = last_revisions.entry(key).or_insert(i64::MIN);
                    *last = item.revision.unwrap_or(i64::MAX).max(*last);
                }
            }
        }
        let is_required = |event: &RevisionEvent| match context.relaxed.coalesced {
            true => {
                is_overdue(event)
                    && last_revisions.get(&event.key).is_none_or(|last| *last < event.revision)
            }
            false => is_passed(event) || is_overdue(event),
        };
        let has_revisions = |key: u32| {
            let has_key = |what: FeedPayload| matches!(what, FeedPayload::Event { key: other, .. } if other == key);
            !subscription.items.iter().any(|item| item.revision.is_none() && has_key(item.what))
        };
        let is_lost = |event: &&RevisionEvent| {
            event.subscription as usize != self.index
                && self.watches(event.key)
                && log.find(event.revision, event.key).is_none()
                && first_required(&self.progress(event.key)).is_some_and(|it| it <= event.revision)
                && is_required(event)
        };
        let all = || log.scopes.values().copied().chain([ScopeProgress::default()]);
        let lowest = all().filter_map(|progress| first_required(&progress)).min()?;
        let highest =
            all().map(|progress| progress.highest_revision).chain([log.bookmark]).max()?;
        let highest = if idle_ns.is_some() { i64::MAX } else { highest?.0 };
        let event = self.revisions.events_between(self.only_key(), [lowest, highest]).find(is_lost);
        let event = event.filter(|event| has_revisions(event.key))?;
        let first = first_required(&self.progress(event.key))?;
        let (rule, lost) = match is_passed(event) && !context.relaxed.coalesced {
            true => (FeedRule::Lost, "lost"),
            false => (FeedRule::NeverDelivered, "never delivered"),
        };
        let next = log.first_item_after(event.revision).filter(|_| !context.relaxed.per_key);
        let next = next.or(complete(event.key).map(|(_, item)| item));
        let evidence = [
            format!(
                "line {}: the subscription started and must deliver every change from revision \
                 {first} on",
                subscription.line
            ),
            explain::format_item(context, event.item(context)),
        ];
        Some(FeedViolation {
            rule,
            message: format!(
                "{} {lost} {}, which {} delivered",
                explain::format_feed(subscription),
                explain::format_event(context, event.item(context)),
                explain::format_feed(context.subscription(event.subscription as usize))
            ),
            evidence: evidence.into_iter().chain(next.map(|item| self.format_item(item))).collect(),
        })
    }

    /// Finds an undelivered write that real-time order requires. Such a write was invoked after the
    /// subscription started or a delivered write completed. It completed before a delivered write
    /// was invoked, before a bookmark, or before the final idle period.
    pub(super) fn find_by_time(&self) -> Option<FeedViolation> {
        let (context, subscription, log) = (self.context, self.subscription(), self.log);
        let before_first =
            first_required_revision(subscription).map(|first| first.saturating_sub(1));
        let opened_ns = context.clock.required_after_ns(subscription).unwrap_or(NEVER);
        let opened_ns =
            opened_ns.min(before_first.map_or(NEVER, |it| self.revisions.reached_by_ns(it)));
        let compacted_ns =
            compacted_revision(subscription).map_or(0, |it| self.revisions.reached_by_ns(it));
        let bookmark_ns = log.bookmark.map_or(0, |(it, _)| self.revisions.not_passed_before_ns(it));
        let idle_ns =
            context.clock.final_idle_period(subscription).map_or(0, |(_, from_ns)| from_ns);
        let span = |progress: &ScopeProgress| {
            let passed_ns = progress.latest_write.map_or(0, |it| it.0).max(bookmark_ns);
            (opened_ns.min(progress.first_deadline_ns).max(compacted_ns), passed_ns)
        };
        let unseen = span(&ScopeProgress::default());
        let widen = |all: (u64, u64), one: (u64, u64)| (all.0.min(one.0), all.1.max(one.1));
        let widest = log.scopes.values().map(span).fold(unseen, widen);
        let span_of =
            |key| if context.relaxed.per_key { span(&self.progress(key)) } else { widest };

        // For each key, the latest time at which a delivered change can have taken effect.
        let mut delivered_ns: FxHashMap<u32, u64> = FxHashMap::default();
        for window in log.windows.iter().filter(|_| context.relaxed.coalesced) {
            let latest_ns = delivered_ns.entry(window.key).or_default();
            *latest_ns = window.deadline_ns.max(*latest_ns);
        }
        let is_replaced = |write: &ClientWrite| {
            let other_ns = self.last_writes[write.key as usize].latest_except(write.deadline_ns);
            delivered_ns.get(&write.key).is_some_and(|&by_ns| by_ns >= write.earliest_ns)
                || write.deadline_ns >= idle_ns && other_ns >= Some(write.earliest_ns)
        };
        let mut ambiguous = Vec::new();
        let mut is_lost = |&index: &u32| {
            let write = context.write(index);
            let (from_ns, passed_ns) = span_of(write.key);
            let is_delivered = self.deliveries.get(index).is_some_and(|it| it.0 == self.index);
            if is_delivered && write.group == NONE
                || !write.causes_event
                || write.earliest_ns <= from_ns
                || write.deadline_ns >= passed_ns.max(idle_ns)
                || !self.watches(write.key)
            {
                return false;
            }
            if context.relaxed.coalesced {
                return !is_delivered && !is_replaced(write);
            }
            if write.group != NONE {
                ambiguous.push(index);
            }
            write.group == NONE
        };
        let writes = &context.table.writes;
        let first = writes.partition_point(|write| write.earliest_ns <= widest.0) as u32;
        let end = writes.partition_point(|write| write.earliest_ns < widest.1.max(idle_ns)) as u32;
        let lost = match self.only_key().map(|key| context.table.writes_of_key(key)) {
            Some(all) => {
                let from_first = all[all.partition_point(|&it| it < first)..].iter().copied();
                from_first.take_while(|&it| it < end).find(&mut is_lost)
            }
            None => (first..end).find(&mut is_lost),
        };
        let write =
            context.write(lost.or_else(|| windows::find_unmatched_write(context, log, ambiguous))?);
        // With coalescing, a skipped change may just be waiting to be merged into a later one.
        let may_wait = context.relaxed.coalesced
            && self.last_writes[write.key as usize].latest_except(write.deadline_ns)
                >= Some(write.earliest_ns);
        self.lost_write_violation(write, write.deadline_ns < span_of(write.key).1 && !may_wait)
    }

    /// Builds the violation for an undelivered write. `is_passed` is true if the feed went on to
    /// later changes (safety), and false if it went idle (liveness).
    fn lost_write_violation(&self, write: &ClientWrite, is_passed: bool) -> Option<FeedViolation> {
        let (context, subscription) = (self.context, self.subscription());
        let mut evidence = vec![explain::format_operation(context, write.operation)];
        if write.confirmed_by != write.operation {
            evidence.push(explain::format_operation(context, write.confirmed_by));
        }
        if write.is_ambiguous {
            evidence.push(
                "other writes account for all delivered events that match this write, so this \
                 write has no event of its own"
                    .into(),
            );
        }
        let change = explain::format_change(context, write.key, write.value, None);
        if !is_passed {
            let (end, _) = context.clock.final_idle_period(subscription)?;
            evidence.push(format!(
                "line {}: the subscription was still open and had delivered nothing for {} ms",
                end.line,
                end.waited_ms.unwrap_or_default()
            ));
            let message =
                format!("{} never delivered {change}", explain::format_feed(subscription));
            return Some(FeedViolation { rule: FeedRule::NeverDelivered, message, evidence });
        }
        let scope = context.relaxed.scope(write.key);
        let is_later = |&(_, other): &(u32, u32)| {
            let other = context.write(other);
            context.relaxed.scope(other.key) == scope && write.deadline_ns < other.earliest_ns
        };
        let matches = (0..).zip(&context.table.matches[self.index]);
        let unique = matches.filter_map(|(item, found)| match found {
            WriteMatch::Unique(other) => Some((item, *other)),
            _ => None,
        });
        let latest = self.progress(write.key).latest_write.map(|(_, item, other)| (item, other));
        // Cite the first event that proves the loss, so that the reader can compare the two.
        evidence.push(match unique.chain(latest).find(is_later) {
            Some((item, later)) => {
                let invoked_ns = context.operation(context.write(later).operation).invoked_ns;
                format!(
                    "{}, written after {}",
                    self.format_item(item),
                    context.history.format_time(invoked_ns, 6)
                )
            }
            None => self.format_item(self.log.bookmark?.1),
        });
        let message = format!("{} lost {change}", explain::format_feed(subscription));
        Some(FeedViolation { rule: FeedRule::Lost, message, evidence })
    }
}
