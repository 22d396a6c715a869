//! Checks the events of one subscription for spurious, duplicate and out-of-order deliveries.

use rustc_hash::{FxHashMap, FxHashSet};

use super::clock::NEVER;
use super::context::FeedContext;
use super::delivery::{DeliveryLog, ScopeProgress};
use super::windows::{self, ChangeWindow};
use super::writes::{ClientWrite, NONE, WriteMatch};
use super::{FeedRule, FeedViolation, explain};
use crate::history::feeds::{FeedItem, FeedPayload, FeedSubscription, FeedValue};

/// The last event that delivered each write. Shared by all subscriptions to avoid rebuilding it.
pub(super) struct LastDeliveries(Vec<[u32; 2]>);

impl LastDeliveries {
    pub(super) fn new(n_writes: usize) -> LastDeliveries {
        LastDeliveries(vec![[0; 2]; n_writes])
    }

    /// Returns the (subscription, item) that last delivered `write`.
    pub(super) fn get(&self, write: u32) -> Option<(usize, u32)> {
        let [subscription, item] = self.0[write as usize];
        Some((subscription.checked_sub(1)? as usize, item))
    }

    fn set(&mut self, write: u32, subscription: usize, item: u32) {
        self.0[write as usize] = [subscription as u32 + 1, item];
    }
}

/// An event of the subscription under check, with the writes that it matches.
#[derive(Clone, Copy)]
struct MatchedEvent {
    item: u32,
    key: u32,
    value: FeedValue,
    revision: Option<i64>,
    starts_message: bool,
    matched: WriteMatch,
}

/// Checks the event sequence of one subscription, and returns its delivery log.
pub(super) fn check_sequence(
    context: &FeedContext<'_>,
    index: usize,
    deliveries: &mut LastDeliveries,
    violations: &mut Vec<FeedViolation>,
) -> DeliveryLog {
    let subscription = context.subscription(index);
    let lacks_revision = |item: &FeedItem| item.revision.is_none();
    let mut checker = SequenceChecker {
        context,
        index,
        subscription,
        deliveries,
        violations,
        may_repeat_anything: context.relaxed.duplicates
            && subscription.items.iter().any(lacks_revision),
        log: DeliveryLog::default(),
        reads: FxHashMap::default(),
        transactions: FxHashMap::default(),
        groups: FxHashSet::default(),
        pre_history: FxHashSet::default(),
    };
    let mut scopes: FxHashMap<u32, ScopeProgress> = FxHashMap::default();
    for ((item, line), &matched) in
        (0..).zip(&subscription.items).zip(&context.table.matches[index])
    {
        let revision = line.revision;
        let FeedPayload::Event { key, value, place: position } = line.what else {
            checker.log.bookmark = checker.log.bookmark.max(revision.map(|it| (it, item)));
            continue;
        };
        let event = MatchedEvent {
            item,
            key,
            value,
            revision,
            starts_message: position == Some(0),
            matched,
        };
        checker.check_event(event, scopes.entry(context.relaxed.scope(key)).or_default());
    }
    checker.log.scopes = scopes;
    checker.log
}

struct SequenceChecker<'a> {
    context: &'a FeedContext<'a>,
    index: usize,
    subscription: &'a FeedSubscription,
    deliveries: &'a mut LastDeliveries,
    violations: &'a mut Vec<FeedViolation>,
    /// Whether duplicates are allowed and some events lack the revision that would identify them.
    may_repeat_anything: bool,
    log: DeliveryLog,
    /// Per key, the latest read of a delivered value, as (invocation time, read, item).
    reads: FxHashMap<u32, (u64, u32, u32)>,
    /// Last delivered item of each operation that has several writes.
    transactions: FxHashMap<u32, u32>,
    /// Write groups from which a write has been delivered.
    groups: FxHashSet<u32>,
    /// Keys and values of the events that may predate the history.
    pre_history: FxHashSet<(u32, FeedValue)>,
}

impl<'a> SequenceChecker<'a> {
    fn check_event(&mut self, event: MatchedEvent, progress: &mut ScopeProgress) {
        let (context, item) = (self.context, self.item(event.item));
        if self.subscription.filter.is_none() {
            self.log.keys.insert(event.key);
        }
        let group = match event.matched {
            WriteMatch::Unique(write) => context.write(write).group,
            WriteMatch::Ambiguous(group) => group,
            WriteMatch::Uncompared | WriteMatch::Unwritten => NONE,
        };
        let before = event.revision.and_then(|it| self.log.insert(it, event.key, event.item));
        if before.is_some_and(|before| self.check_repeated_revision(before, event)) {
            return;
        }
        let is_redelivery = context.is_redelivery(self.subscription, item);
        let may_repeat = context.relaxed.duplicates
            && group != NONE
            && !self.groups.insert(group)
            && (self.may_repeat_anything || before.is_some());
        if let WriteMatch::Unique(write) = event.matched {
            self.check_arrival_time(event, context.write(write));
            if self.check_repeated_write(event, write) {
                return;
            }
        }
        if let Some(revision) = event.revision.filter(|_| !is_redelivery && !may_repeat) {
            self.check_revision_order(revision, event, progress);
            progress.highest_revision = progress.highest_revision.max(Some((revision, event.item)));
            progress.lowest_revision =
                Some(progress.lowest_revision.map_or(revision, |lowest| lowest.min(revision)));
        }
        let may_be_old = !matches!(event.matched, WriteMatch::Unique(_) | WriteMatch::Uncompared)
            && (progress.last_new_item.is_none()
                || is_redelivery
                || context.relaxed.duplicates
                    && self.pre_history.contains(&(event.key, event.value)))
            && context.may_predate_history(self.subscription, item, event.matched);
        if may_be_old {
            self.pre_history.insert((event.key, event.value));
        }
        let is_new_change = !may_be_old && !may_repeat;
        let mut deadline_ns = if is_new_change { context.clock.arrived_ns(item) } else { NEVER };
        match event.matched {
            WriteMatch::Unwritten if !may_be_old => return self.report_spurious(event, progress),
            WriteMatch::Unwritten | WriteMatch::Uncompared => return,
            _ if is_redelivery => return,
            _ if !is_new_change => {}
            WriteMatch::Unique(write) => {
                self.check_write_order(event, write, progress);
                deadline_ns = deadline_ns.min(context.write(write).deadline_ns);
            }
            WriteMatch::Ambiguous(group) => {
                let from_ns = progress.latest_write.map_or(0, |(earliest_ns, ..)| earliest_ns);
                let first = windows::first_candidate(&context.table, group, from_ns);
                let first =
                    first.map(|write| (context.write(write).earliest_ns, event.item, write));
                progress.latest_write = progress.latest_write.max(first);
            }
        }
        if is_new_change {
            progress.last_new_item = Some(event.item);
            progress.first_deadline_ns = progress.first_deadline_ns.min(deadline_ns);
        }
        if context.relaxed.coalesced || !context.table.groups.is_empty() {
            let earliest_ns = progress.latest_write.map_or(0, |(earliest_ns, ..)| earliest_ns);
            let MatchedEvent { item, key, .. } = event;
            self.log.windows.push(ChangeWindow {
                earliest_ns,
                deadline_ns,
                item,
                key,
                group,
                is_new_change,
            });
        }
    }

    fn item(&self, item: u32) -> &'a FeedItem {
        &self.subscription.items[item as usize]
    }

    fn format_item(&self, item: u32) -> String {
        explain::format_item(self.context, self.item(item))
    }

    fn format_operation(&self, index: u32) -> String {
        explain::format_operation(self.context, index)
    }

    fn format_change(&self, event: MatchedEvent) -> String {
        explain::format_change(self.context, event.key, event.value, event.revision)
    }

    /// Records a violation whose message is the feed's name followed by `detail`.
    fn report(&mut self, rule: FeedRule, detail: String, evidence: Vec<String>) {
        let message = format!("{} {detail}", explain::format_feed(self.subscription));
        self.violations.push(FeedViolation { rule, message, evidence });
    }

    fn report_duplicate(&mut self, before: u32, event: MatchedEvent) {
        if !self.context.relaxed.duplicates {
            let detail =
                format!("delivered {} twice within one subscription", self.format_change(event));
            self.report(
                FeedRule::Duplicate,
                detail,
                vec![self.format_item(before), self.format_item(event.item)],
            );
        }
    }

    /// Checks an event that has the same key and revision as item `before`. Returns true if it
    /// definitely is not a further change of the same transaction.
    fn check_repeated_revision(&mut self, before: u32, event: MatchedEvent) -> bool {
        let FeedPayload::Event { value, .. } = self.item(before).what else { return false };
        let table = &self.context.table;
        let has_values = ![value, event.value].contains(&FeedValue::UNSTATED);
        if !table.is_comparable(event.key) {
            let is_same = has_values && value == event.value;
            if is_same {
                self.report_duplicate(before, event);
            }
            return is_same;
        }
        if table.keys[event.key as usize].is_rewritten {
            return false;
        }
        if has_values && value != event.value {
            let detail = format!(
                "delivered {} and also a different value at the same revision",
                self.format_change(event)
            );
            self.report(
                FeedRule::Contradiction,
                detail,
                vec![self.format_item(before), self.format_item(event.item)],
            );
        } else {
            self.report_duplicate(before, event);
        }
        true
    }

    /// Records the delivery of `write`. Returns whether this subscription had already delivered it.
    fn check_repeated_write(&mut self, event: MatchedEvent, write: u32) -> bool {
        let context = self.context;
        let Some((subscription, before)) = self.deliveries.get(write) else {
            self.deliveries.set(write, self.index, event.item);
            return false;
        };
        let earlier = &context.subscription(subscription).items[before as usize];
        let is_same_feed = subscription == self.index;
        let revisions = earlier.revision.zip(event.revision);
        if revisions.is_some_and(|(one, other)| one != other) {
            if !context.has_retries {
                let detail = format!(
                    "delivered {}, but the same write was also delivered with a different \
                         revision",
                    self.format_change(event)
                );
                let operation = self.format_operation(context.write(write).operation);
                let evidence = vec![
                    explain::format_item(context, earlier),
                    self.format_item(event.item),
                    operation,
                ];
                let rule = if is_same_feed { FeedRule::Duplicate } else { FeedRule::Contradiction };
                self.report(rule, detail, evidence);
            }
        } else if is_same_feed && (revisions.is_some() || !context.has_retries) {
            self.report_duplicate(before, event);
        }
        if !is_same_feed || earlier.revision.is_none() {
            self.deliveries.set(write, self.index, event.item);
        }
        is_same_feed
    }

    fn check_arrival_time(&mut self, event: MatchedEvent, write: &ClientWrite) {
        let item = self.item(event.item);
        if self.context.clock.arrived_ns(item) < write.earliest_ns {
            let detail =
                format!("delivered {} before that write was invoked", self.format_change(event));
            let evidence = vec![
                explain::format_arrival(self.context, item),
                self.format_operation(write.operation),
            ];
            self.report(FeedRule::Spurious, detail, evidence);
        }
    }

    /// Checks the revision of a new event against the bookmark, the start and earlier events.
    fn check_revision_order(
        &mut self,
        revision: i64,
        event: MatchedEvent,
        progress: &ScopeProgress,
    ) {
        if let Some((bookmark, item)) = self.log.bookmark.filter(|(it, _)| revision <= *it) {
            let detail = format!(
                "delivered {} after its bookmark at revision {bookmark}, which guarantees that \
                 all changes up to that revision were already delivered",
                self.format_change(event)
            );
            let evidence = vec![self.format_item(item), self.format_item(event.item)];
            return self.report(FeedRule::AfterBookmark, detail, evidence);
        }
        if let Some(from) = self.subscription.from.filter(|&from| revision < from) {
            let detail = format!(
                "delivered {}, although the subscription started at revision {from}",
                self.format_change(event)
            );
            let line = self.subscription.line;
            let start = format!("line {line}: the subscription started at revision {from}");
            return self.report(
                FeedRule::OutOfOrder,
                detail,
                vec![start, self.format_item(event.item)],
            );
        }
        let Some((highest, item)) = progress.highest_revision else { return };
        if revision < highest {
            let detail = format!(
                "delivered revisions out of order: {} arrived after revision {highest}",
                self.format_change(event)
            );
            self.report(
                FeedRule::OutOfOrder,
                detail,
                vec![self.format_item(item), self.format_item(event.item)],
            );
        } else if revision == highest && self.is_next_message(item, event) {
            let detail = format!(
                "split the changes of one transaction (revision {revision}) across two messages"
            );
            self.report(
                FeedRule::SplitTransaction,
                detail,
                vec![self.format_item(item), self.format_item(event.item)],
            );
        }
    }

    fn is_next_message(&self, before: u32, event: MatchedEvent) -> bool {
        event.starts_message
            && matches!(self.item(before).what, FeedPayload::Event { place: Some(_), .. })
    }

    fn report_spurious(&mut self, event: MatchedEvent, progress: &ScopeProgress) {
        let failed = self.context.table.failed.get(&(event.key, event.value));
        let failed_write = failed.map(|&operation| self.format_operation(operation));
        let why = match (failed, event.value) {
            (Some(_), _) => "although that write definitely failed",
            (None, FeedValue::Null) => "which no client requested",
            (None, _) => "which no client wrote",
        };
        let before =
            progress.last_new_item.filter(|_| failed.is_none()).map(|item| self.format_item(item));
        let evidence =
            before.into_iter().chain([self.format_item(event.item)]).chain(failed_write).collect();
        self.report(
            FeedRule::Spurious,
            format!("delivered {}, {why}", self.format_change(event)),
            evidence,
        );
    }

    /// Checks the first event of a uniquely matched write against real-time order and reads.
    fn check_write_order(&mut self, event: MatchedEvent, index: u32, progress: &mut ScopeProgress) {
        let context = self.context;
        let write = context.write(index);
        if event.revision.is_none() {
            self.log.without_revision.push((index, event.item));
        }
        // A change that took effect before another was invoked must be delivered first.
        if let Some((_, item, later)) = progress.latest_write.filter(|it| write.deadline_ns < it.0)
        {
            let detail = format!(
                "delivered changes out of order: {} took effect before another write was invoked, \
                 but arrived after that write's event",
                self.format_change(event)
            );
            let evidence = vec![
                self.format_item(item),
                self.format_item(event.item),
                self.format_operation(write.confirmed_by),
                self.format_operation(context.write(later).operation),
            ];
            self.report(FeedRule::OutOfOrder, detail, evidence);
        }
        progress.latest_write =
            progress.latest_write.max(Some((write.earliest_ns, event.item, index)));
        if write.has_siblings && !context.relaxed.per_key {
            self.check_atomicity(event, write, progress);
        }
        progress.last_operation = Some(write.operation);
        if let Some(&(_, read, before)) =
            self.reads.get(&event.key).filter(|it| write.deadline_ns < it.0)
        {
            let detail = format!(
                "disagrees with reads on the order of changes: {} had already taken effect, but a \
                 later read still returned a value that comes earlier in the feed",
                self.format_change(event)
            );
            let evidence = vec![
                self.format_item(before),
                self.format_item(event.item),
                self.format_operation(write.confirmed_by),
                self.format_operation(read),
            ];
            self.report(FeedRule::OutOfOrder, detail, evidence);
        }
        if write.last_read != NONE {
            let read_ns = context.clock.invoked_ns(context.operation(write.last_read));
            let latest = self.reads.entry(event.key).or_default();
            *latest = (*latest).max((read_ns, write.last_read, event.item));
        }
    }

    /// Checks that the changes of one transaction are consecutive and arrive in one message.
    fn check_atomicity(
        &mut self,
        event: MatchedEvent,
        write: &ClientWrite,
        progress: &ScopeProgress,
    ) {
        let Some(before) = self.transactions.insert(write.operation, event.item) else { return };
        let is_found_by_revision =
            event.revision.is_some() && self.item(before).revision == event.revision;
        let how = if progress.last_operation != Some(write.operation) {
            "with another change between them"
        } else if self.is_next_message(before, event) && !is_found_by_revision {
            "in two separate messages"
        } else {
            return;
        };
        let evidence = vec![
            self.format_item(before),
            self.format_item(event.item),
            self.format_operation(write.operation),
        ];
        self.report(
            FeedRule::SplitTransaction,
            format!("delivered the changes of one transaction {how}"),
            evidence,
        );
    }
}
