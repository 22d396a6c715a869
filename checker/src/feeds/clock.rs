//! Maps the timestamps of operations and of feed events to one time axis.
//!
//! Every upper bound includes the history's clock error, so the rules can compare times directly.

use crate::history::History;
use crate::history::feeds::{FeedItem, FeedSubscription, SubscriptionEnd};
use crate::history::operation::{Operation, Outcome};
use crate::history::time_mapping::TimeMapping;

/// Upper time bound of a change that may take effect arbitrarily late, or never.
pub(super) const NEVER: u64 = u64::MAX;

/// Idle time after which a healthy store must have delivered every pending event. etcd and
/// PostgreSQL need milliseconds.
const IDLE_MS_MIN: u64 = 5_000;

#[derive(Clone, Copy)]
pub(super) struct FeedClock<'a> {
    moments: &'a TimeMapping,
    error_ns: u64,
    /// False if operations are ordered by line, which makes the file's timestamps meaningless.
    pub(super) uses_file_times: bool,
}

impl<'a> FeedClock<'a> {
    pub(super) fn new(history: &'a History) -> FeedClock<'a> {
        let moments = &history.moments;
        let uses_file_times = matches!(moments, TimeMapping::Recorded | TimeMapping::Moved(_))
            || moments.only_break_ties();
        FeedClock { moments, error_ns: history.clock_error_ns(), uses_file_times }
    }

    fn operation_time(self, time_ns: u64) -> u64 {
        if self.uses_file_times { self.moments.recorded_ns(time_ns) } else { time_ns }
    }

    fn feed_time(self, time_ns: u64) -> Option<u64> {
        self.uses_file_times.then(|| time_ns.saturating_add(self.error_ns))
    }

    /// Returns the earliest time at which `operation` can have taken effect.
    pub(super) fn invoked_ns(self, operation: &Operation) -> u64 {
        self.operation_time(operation.invoked_ns)
    }

    /// Returns the latest time at which `operation` can have taken effect, or [`NEVER`].
    pub(super) fn returned_ns(self, operation: &Operation) -> u64 {
        let returned_ns = operation.returned_ns().filter(|_| operation.outcome != Outcome::Unknown);
        returned_ns.map_or(NEVER, |ns| self.operation_time(ns).saturating_add(self.error_ns))
    }

    /// Returns the event's arrival time, by which its change must have taken effect.
    pub(super) fn arrived_ns(self, item: &FeedItem) -> u64 {
        self.feed_time(item.time_ns).unwrap_or(NEVER)
    }

    /// Returns the time at which the store confirmed the subscription, and its revision then.
    pub(super) fn start_point(self, subscription: &FeedSubscription) -> Option<(u64, i64)> {
        let (time_ns, revision) = subscription.opened?;
        self.feed_time(time_ns).zip(revision)
    }

    /// Returns the time after which the subscription must deliver every change, of any revision.
    pub(super) fn required_after_ns(self, subscription: &FeedSubscription) -> Option<u64> {
        let (time_ns, revision) = subscription.opened.filter(|_| subscription.filter.is_some())?;
        let is_past = |from: i64| revision.is_some_and(|at| from <= at.saturating_add(1));
        self.feed_time(time_ns).filter(|_| subscription.from.is_none_or(is_past))
    }

    /// If the subscription ended idle for long enough to check liveness, returns its end and the
    /// time at which it became idle.
    pub(super) fn final_idle_period(
        self,
        subscription: &FeedSubscription,
    ) -> Option<(&SubscriptionEnd, u64)> {
        let end = subscription.closed.as_ref().filter(|_| self.uses_file_times)?;
        let waited_ms = end.waited_ms.filter(|&ms| ms >= IDLE_MS_MIN)?;
        Some((end, end.time_ns.saturating_sub(waited_ms.saturating_mul(1_000_000))))
    }
}
