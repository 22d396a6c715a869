//! Checks the events of one subscription for spurious, duplicate and out-of-order deliveries.

use rustc_hash::{FxHashMap, FxHashSet};

use super::clock::NEVER;
use super::context::FeedContext;
use super::delivery::{DeliveryLog, DeliveryProgress};
use super::windows::{self, ChangeTimeWindow};
use super::writes::{CandidateWrites, ClientWrite, NONE};
use super::{FeedRule, FeedViolation, explain};
use crate::history::feeds::{FeedFilter, FeedItem, FeedPayload, FeedSubscription, FeedValue};

/// Remembers, for each client write, which feed event delivered it most recently. All subscriptions
/// share one table, to avoid rebuilding it.
pub(super) struct LastDeliveryTable(Vec<[u32; 2]>);

impl LastDeliveryTable {
    pub(super) fn new(n_writes: usize) -> LastDeliveryTable {
        LastDeliveryTable(vec![[0; 2]; n_writes])
    }

    /// Returns the subscription index and item index of the event that last delivered a write, or
    /// `None` if no event has.
    pub(super) fn get(&self, write_index: u32) -> Option<(usize, u32)> {
        let [subscription, item] = self.0[write_index as usize];
        Some((subscription.checked_sub(1)? as usize, item))
    }

    fn set(&mut self, write_index: u32, subscription_index: usize, item_index: u32) {
        self.0[write_index as usize] = [subscription_index as u32 + 1, item_index];
    }
}

/// A feed event, together with the client writes that could have caused it.
#[derive(Clone, Copy)]
struct EventWithWrites {
    item: u32,
    key: u32,
    value: FeedValue,
    revision: Option<i64>,
    starts_message: bool,
    matched: CandidateWrites,
}

/// Checks one subscription for spurious, duplicate and out-of-order events. Returns a summary of
/// what it delivered, for use by later checks.
pub(super) fn check_subscription_events(
    context: &FeedContext<'_>,
    subscription_index: usize,
    deliveries: &mut LastDeliveryTable,
    violations: &mut Vec<FeedViolation>,
) -> DeliveryLog {
    let subscription = context.subscription(subscription_index);
    let lacks_revision = |item: &FeedItem| item.revision.is_none();
    let mut checker = SequenceChecker {
        context,
        index: subscription_index,
        subscription,
        deliveries,
        violations,
        any_event_may_repeat: context.relaxed.duplicates
            && subscription.items.iter().any(lacks_revision),
        log: DeliveryLog::default(),
        latest_reads: FxHashMap::default(),
        last_item_by_transaction: FxHashMap::default(),
        delivered_groups: FxHashSet::default(),
        pre_history: FxHashSet::default(),
    };
    let mut scopes: FxHashMap<u32, DeliveryProgress> = FxHashMap::default();
    for ((item, line), &matched) in
        (0..).zip(&subscription.items).zip(&context.table.matches[subscription_index])
    {
        let revision = line.revision;
        let FeedPayload::Event { key, value, place: position } = line.what else {
            checker.log.bookmark = checker.log.bookmark.max(revision.map(|it| (it, item)));
            continue;
        };
        let event = EventWithWrites {
            item,
            key,
            value,
            revision,
            starts_message: position == Some(0),
            matched,
        };
        checker.check_event(
            event,
            scopes.entry(context.relaxed.ordering_scope_of_key(key)).or_default(),
        );
    }
    checker.log.scopes = scopes;
    checker.log
}

struct SequenceChecker<'a> {
    context: &'a FeedContext<'a>,
    index: usize,
    subscription: &'a FeedSubscription,
    deliveries: &'a mut LastDeliveryTable,
    violations: &'a mut Vec<FeedViolation>,
    /// Whether every event must be treated as a possible duplicate. True if the feed may send
    /// duplicates and some events lack a revision, so that duplicates cannot be recognised.
    any_event_may_repeat: bool,
    log: DeliveryLog,
    /// For each key, the latest client read that returned a value which the feed has delivered. The
    /// tuple is (invocation time of the read, index of the read, index of the feed item).
    latest_reads: FxHashMap<u32, (u64, u32, u32)>,
    /// Maps a transaction's operation index to the feed item that last delivered one of its writes.
    /// Covers only transactions with several writes.
    last_item_by_transaction: FxHashMap<u32, u32>,
    /// Indices of the groups of indistinguishable writes for which the feed has delivered an event.
    delivered_groups: FxHashSet<u32>,
    /// Key and value of each delivered event that no recorded write need have caused, because the
    /// change may be older than the history.
    pre_history: FxHashSet<(u32, FeedValue)>,
}

impl<'a> SequenceChecker<'a> {
    fn check_event(&mut self, event: EventWithWrites, progress: &mut DeliveryProgress) {
        let (context, item) = (self.context, self.item(event.item));
        if self.subscription.filter.is_none() {
            self.log.keys.insert(event.key);
        } else if !self.log.is_key_watched(context, self.subscription, event.key) {
            self.report_unwatched_key(event);
        }
        let group = match event.matched {
            CandidateWrites::Unique(write) => context.client_write(write).group,
            CandidateWrites::Ambiguous(group) => group,
            CandidateWrites::NotApplicable | CandidateWrites::Unwritten => NONE,
        };
        let before = event.revision.and_then(|it| self.log.record_event(it, event.key, event.item));
        if before.is_some_and(|before| self.report_if_duplicate_or_conflicting(before, event)) {
            return;
        }
        let is_redelivery = context.is_redelivery(self.subscription, item);
        let may_repeat = context.relaxed.duplicates
            && group != NONE
            && !self.delivered_groups.insert(group)
            && (self.any_event_may_repeat || before.is_some());
        if let CandidateWrites::Unique(write) = event.matched {
            self.check_arrival_time(event, context.client_write(write));
            if self.check_redelivery(event, write) {
                return;
            }
        }
        if let Some(revision) = event.revision.filter(|_| !is_redelivery && !may_repeat) {
            self.check_revision_order(revision, event, progress);
            progress.highest_revision = progress.highest_revision.max(Some((revision, event.item)));
            progress.lowest_revision =
                Some(progress.lowest_revision.map_or(revision, |lowest| lowest.min(revision)));
        }
        let may_be_old =
            !matches!(event.matched, CandidateWrites::Unique(_) | CandidateWrites::NotApplicable)
                && (progress.last_new_item.is_none()
                    || is_redelivery
                    || context.relaxed.duplicates
                        && self.pre_history.contains(&(event.key, event.value)))
                && context.event_may_predate_history(self.subscription, item, event.matched);
        if may_be_old {
            self.pre_history.insert((event.key, event.value));
        }
        let is_new_change = !may_be_old && !may_repeat;
        let mut deadline_ns = if is_new_change { context.clock.arrived_ns(item) } else { NEVER };
        match event.matched {
            CandidateWrites::Unwritten if !may_be_old => {
                return self.report_spurious_event(event, progress);
            }
            CandidateWrites::Unwritten | CandidateWrites::NotApplicable => return,
            _ if is_redelivery => return,
            _ if !is_new_change => {}
            CandidateWrites::Unique(write) => {
                self.check_write_order(event, write, progress);
                deadline_ns = deadline_ns.min(context.client_write(write).deadline_ns);
            }
            CandidateWrites::Ambiguous(group) => {
                let from_ns = progress.latest_write.map_or(0, |(earliest_ns, ..)| earliest_ns);
                let first = windows::first_write_possibly_after(&context.table, group, from_ns);
                let first =
                    first.map(|write| (context.client_write(write).earliest_ns, event.item, write));
                progress.latest_write = progress.latest_write.max(first);
            }
        }
        if is_new_change {
            progress.last_new_item = Some(event.item);
            progress.earliest_deadline_ns = progress.earliest_deadline_ns.min(deadline_ns);
        }
        if context.relaxed.coalesced || !context.table.groups.is_empty() {
            let earliest_ns = progress.latest_write.map_or(0, |(earliest_ns, ..)| earliest_ns);
            let EventWithWrites { item, key, .. } = event;
            self.log.windows.push(ChangeTimeWindow {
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

    fn format_change(&self, event: EventWithWrites) -> String {
        explain::format_change(self.context, event.key, event.value, event.revision)
    }

    /// Records a violation whose message is the feed's name followed by `detail`.
    fn report(&mut self, rule: FeedRule, detail: String, evidence: Vec<String>) {
        let message = format!("{} {detail}", explain::format_feed(self.subscription));
        self.violations.push(FeedViolation { rule, message, evidence });
    }

    fn report_unwatched_key(&mut self, event: EventWithWrites) {
        let key = self.context.table.translator.key_name(event.key);
        let (rule, why) = match &self.subscription.filter {
            Some(FeedFilter::Key(watched)) if key.starts_with(watched.as_str()) => (
                FeedRule::UnderWatchedKey,
                "; if the feed watches a prefix, record it as `prefix` instead of `key`",
            ),
            _ => (FeedRule::Unwatched, ""),
        };
        let change = self.format_change(event);
        let detail = format!("delivered {change}, whose key is outside its subscription{why}");
        let watch = format!("line {}: the subscription starts", self.subscription.line);
        self.report(rule, detail, vec![watch, self.format_item(event.item)]);
    }

    fn report_duplicate_event(&mut self, earlier_item: u32, event: EventWithWrites) {
        if !self.context.relaxed.duplicates {
            let detail =
                format!("delivered {} twice within one subscription", self.format_change(event));
            self.report(
                FeedRule::Duplicate,
                detail,
                vec![self.format_item(earlier_item), self.format_item(event.item)],
            );
        }
    }

    /// Reports `event` if it duplicates or contradicts `earlier_item`, which has the same key and
    /// revision. Returns whether it did. One transaction may write a key twice, which is no
    /// violation.
    fn report_if_duplicate_or_conflicting(
        &mut self,
        earlier_item: u32,
        event: EventWithWrites,
    ) -> bool {
        let FeedPayload::Event { value, .. } = self.item(earlier_item).what else { return false };
        let table = &self.context.table;
        let has_values = ![value, event.value].contains(&FeedValue::UNSPECIFIED);
        if !table.has_only_known_writes(event.key) {
            let is_same = has_values && value == event.value;
            if is_same {
                self.report_duplicate_event(earlier_item, event);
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
                vec![self.format_item(earlier_item), self.format_item(event.item)],
            );
        } else {
            self.report_duplicate_event(earlier_item, event);
        }
        true
    }

    /// Records that `event` delivered a write, and reports a violation if that conflicts with an
    /// earlier delivery. Returns whether this subscription had already delivered the write.
    fn check_redelivery(&mut self, event: EventWithWrites, write_index: u32) -> bool {
        let context = self.context;
        let Some((subscription, before)) = self.deliveries.get(write_index) else {
            self.deliveries.set(write_index, self.index, event.item);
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
                let operation = self.format_operation(context.client_write(write_index).operation);
                let evidence = vec![
                    explain::format_item(context, earlier),
                    self.format_item(event.item),
                    operation,
                ];
                let rule = if is_same_feed { FeedRule::Duplicate } else { FeedRule::Contradiction };
                self.report(rule, detail, evidence);
            }
        } else if is_same_feed && (revisions.is_some() || !context.has_retries) {
            self.report_duplicate_event(before, event);
        }
        if !is_same_feed || earlier.revision.is_none() {
            self.deliveries.set(write_index, self.index, event.item);
        }
        is_same_feed
    }

    fn check_arrival_time(&mut self, event: EventWithWrites, write: &ClientWrite) {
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

    /// Checks that revisions do not go backwards, or below the subscription's start revision. After
    /// the feed has announced that it is complete up to some revision, they must be higher than
    /// that.
    fn check_revision_order(
        &mut self,
        revision: i64,
        event: EventWithWrites,
        progress: &DeliveryProgress,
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
        } else if revision == highest && self.arrived_in_later_message(item, event) {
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

    fn arrived_in_later_message(&self, earlier_item: u32, event: EventWithWrites) -> bool {
        event.starts_message
            && matches!(self.item(earlier_item).what, FeedPayload::Event { place: Some(_), .. })
    }

    fn report_spurious_event(&mut self, event: EventWithWrites, progress: &DeliveryProgress) {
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

    /// Checks that the feed delivers a write in an order consistent with real time and with client
    /// reads. Call it only for the write's first event, and only if no other write could have
    /// caused that event.
    fn check_write_order(
        &mut self,
        event: EventWithWrites,
        write_index: u32,
        progress: &mut DeliveryProgress,
    ) {
        let context = self.context;
        let write = context.client_write(write_index);
        if event.revision.is_none() {
            self.log.without_revision.push((write_index, event.item));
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
                self.format_operation(context.client_write(later).operation),
            ];
            self.report(FeedRule::OutOfOrder, detail, evidence);
        }
        progress.latest_write =
            progress.latest_write.max(Some((write.earliest_ns, event.item, write_index)));
        if write.has_siblings && !context.relaxed.per_key {
            self.check_atomicity(event, write, progress);
        }
        progress.last_operation = Some(write.operation);
        if let Some(&(_, read, before)) =
            self.latest_reads.get(&event.key).filter(|it| write.deadline_ns < it.0)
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
            let read_ns = context.clock.earliest_effect_ns(context.operation(write.last_read));
            let latest = self.latest_reads.entry(event.key).or_default();
            *latest = (*latest).max((read_ns, write.last_read, event.item));
        }
    }

    /// Checks that the feed does not split a transaction: its events must arrive together, with no
    /// other event between them.
    fn check_atomicity(
        &mut self,
        event: EventWithWrites,
        write: &ClientWrite,
        progress: &DeliveryProgress,
    ) {
        let Some(before) = self.last_item_by_transaction.insert(write.operation, event.item) else {
            return;
        };
        let is_found_by_revision =
            event.revision.is_some() && self.item(before).revision == event.revision;
        let how = if progress.last_operation != Some(write.operation) {
            "with another change between them"
        } else if self.arrived_in_later_message(before, event) && !is_found_by_revision {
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
