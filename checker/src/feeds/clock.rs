//! Maps the timestamps of operations and of feed events to one time axis.
//!
//! Every upper bound includes the history's clock error, so the rules can compare times directly.

use crate::history::History;
use crate::history::feeds::{FeedItem, FeedSubscription, SubscriptionEnd};
use crate::history::operation::{Operation, Outcome};
use crate::history::time_mapping::TimeMapping;

/// Sentinel for "no deadline": the change may take effect arbitrarily late, or never.
pub(super) const NEVER: u64 = u64::MAX;

/// Idle time after which a healthy store must have delivered every pending event. etcd and
/// PostgreSQL need milliseconds.
const IDLE_MS_MIN: u64 = 5_000;

#[derive(Clone, Copy)]
pub(super) struct FeedClock<'a> {
    moments: &'a TimeMapping,
    error_ns: u64,
    /// Whether the timestamps in the history file are used. They are ignored if operations are
    /// ordered by line number.
    pub(super) uses_file_times: bool,
}

impl<'a> FeedClock<'a> {
    pub(super) fn new(history: &'a History) -> FeedClock<'a> {
        let moments = &history.moments;
        let uses_file_times = matches!(moments, TimeMapping::Recorded | TimeMapping::Moved(_))
            || moments.line_order_only_breaks_ties();
        FeedClock { moments, error_ns: history.clock_error_ns(), uses_file_times }
    }

    fn convert_operation_time(self, time_ns: u64) -> u64 {
        if self.uses_file_times { self.moments.to_file_time_ns(time_ns) } else { time_ns }
    }

    fn convert_event_time(self, time_ns: u64) -> Option<u64> {
        self.uses_file_times.then(|| time_ns.saturating_add(self.error_ns))
    }

    /// Returns the earliest time at which `operation` can have taken effect.
    pub(super) fn earliest_effect_ns(self, operation: &Operation) -> u64 {
        self.convert_operation_time(operation.invoked_ns)
    }

    /// Returns the latest time at which `operation` can have taken effect, or [`NEVER`] if the
    /// operation is indeterminate or did not complete.
    pub(super) fn returned_ns(self, operation: &Operation) -> u64 {
        let returned_ns = operation.returned_ns().filter(|_| operation.outcome != Outcome::Unknown);
        returned_ns
            .map_or(NEVER, |ns| self.convert_operation_time(ns).saturating_add(self.error_ns))
    }

    /// Returns the event's arrival time, by which its change must have taken effect.
    pub(super) fn arrived_ns(self, item: &FeedItem) -> u64 {
        self.convert_event_time(item.time_ns).unwrap_or(NEVER)
    }

    /// Returns the time at which the store confirmed the subscription, and the store's revision at
    /// that time.
    pub(super) fn opened_time_and_revision(
        self,
        subscription: &FeedSubscription,
    ) -> Option<(u64, i64)> {
        let (time_ns, revision) = subscription.opened?;
        self.convert_event_time(time_ns).zip(revision)
    }

    /// Returns the time from which every change to the watched keys must be delivered. This is when
    /// the store confirmed the subscription.
    ///
    /// Returns `None` if that time or the watched keys are unknown. Also returns `None` if the
    /// subscription asked to start at a revision that the store may not have reached yet.
    pub(super) fn delivery_required_from_ns(self, subscription: &FeedSubscription) -> Option<u64> {
        let (time_ns, revision) = subscription.opened.filter(|_| subscription.filter.is_some())?;
        let is_past = |from: i64| revision.is_some_and(|at| from <= at.saturating_add(1));
        self.convert_event_time(time_ns).filter(|_| subscription.from.is_none_or(is_past))
    }

    /// Returns the event that closed the subscription, and the time since which it had been idle.
    /// Returns `None` if the client did not wait long enough to conclude that no more events would
    /// come.
    pub(super) fn idle_period_before_close(
        self,
        subscription: &FeedSubscription,
    ) -> Option<(&SubscriptionEnd, u64)> {
        let end = subscription.closed.as_ref().filter(|_| self.uses_file_times)?;
        let waited_ms = end.waited_ms.filter(|&ms| ms >= IDLE_MS_MIN)?;
        Some((end, end.time_ns.saturating_sub(waited_ms.saturating_mul(1_000_000))))
    }
}
