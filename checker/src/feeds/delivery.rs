//! Records the events that one subscription delivered, indexed for the missing-event rules.

use rustc_hash::{FxHashMap, FxHashSet};

use super::clock::NEVER;
use super::context::FeedContext;
use super::windows::ChangeTimeWindow;
use crate::history::feeds::FeedSubscription;

/// A summary of the events that a subscription has delivered so far.
///
/// There is one summary per key if the store orders events only per key, and otherwise one for all
/// keys. An "item" is a position in the subscription's list of events and bookmarks.
#[derive(Clone, Copy)]
pub(super) struct DeliveryProgress {
    pub(super) lowest_revision: Option<i64>,
    /// The highest revision delivered, and the position of that event in the subscription.
    pub(super) highest_revision: Option<(i64, u32)>,
    /// The most recently invoked write that the feed has delivered. The tuple is (invocation time,
    /// position of the event in the subscription, index of the write).
    pub(super) latest_write: Option<(u64, u32, u32)>,
    /// A time by which at least one delivered change had taken effect. Each change has a latest
    /// possible time, and this is the minimum of those times.
    pub(super) earliest_deadline_ns: u64,
    /// Position of the latest event whose change was certainly made after recording began.
    pub(super) last_new_item: Option<u32>,
    /// Index of the client operation whose write the feed delivered last. Events that match no
    /// write, or several, are skipped.
    pub(super) last_operation: Option<u32>,
}

impl Default for DeliveryProgress {
    fn default() -> DeliveryProgress {
        DeliveryProgress {
            lowest_revision: None,
            highest_revision: None,
            latest_write: None,
            earliest_deadline_ns: NEVER,
            last_new_item: None,
            last_operation: None,
        }
    }
}

#[derive(Default)]
pub(super) struct DeliveryLog {
    /// The events that arrived in revision order, as (revision, key, index in the subscription).
    sorted: Vec<(i64, u32, u32)>,
    /// Events that arrived after a higher revision, by (revision, key).
    late: FxHashMap<(i64, u32), u32>,
    /// Position in the subscription of each event, by (revision, key). Filled only for revisions
    /// that have too many events for a linear scan.
    overflow: FxHashMap<(i64, u32), u32>,
    /// The highest revision up to which the store has declared the feed complete (a bookmark, or
    /// progress notification), and that message's position in the subscription.
    pub(super) bookmark: Option<(i64, u32)>,
    pub(super) scopes: FxHashMap<u32, DeliveryProgress>,
    /// Keys of the delivered events. Filled only if the subscription's filter is unknown.
    pub(super) keys: FxHashSet<u32>,
    /// For each feed event, the time interval in which the reported write must have taken effect.
    /// Left empty unless a later check needs the intervals.
    pub(super) windows: Vec<ChangeTimeWindow>,
    /// The events that carry no revision, as (index of the matching write, index of the event in
    /// the subscription).
    pub(super) without_revision: Vec<(u32, u32)>,
}

/// Maximum number of events of one revision that are scanned linearly.
const SCANNED_MAX: usize = 16;

impl DeliveryLog {
    /// Finds the first event delivered for `key` at `revision`, and returns its position in the
    /// subscription.
    pub(super) fn find(&self, revision: i64, key: u32) -> Option<u32> {
        let from = self.sorted.partition_point(|&(it, ..)| it < revision);
        let same = self.sorted[from..].iter().take_while(|&&(it, ..)| it == revision);
        let found = same.take(SCANNED_MAX).find(|&&(_, other, _)| other == key);
        let elsewhere = || self.overflow.get(&(revision, key)).or(self.late.get(&(revision, key)));
        found.map(|&(.., item)| item).or_else(|| elsewhere().copied())
    }

    /// Returns the position in the subscription of the first event with a revision above
    /// `revision`.
    pub(super) fn first_item_after(&self, revision: i64) -> Option<u32> {
        let index = self.sorted.partition_point(|&(it, ..)| it <= revision);
        self.sorted.get(index).map(|&(.., item)| item)
    }

    /// Records the event at `position` in the subscription. If it duplicates an earlier event's
    /// revision and key, returns the position of that event instead.
    pub(super) fn record_event(&mut self, revision: i64, key: u32, position: u32) -> Option<u32> {
        let highest = self.sorted.last().map(|&(highest, ..)| highest);
        if highest >= Some(revision)
            && let Some(before) = self.find(revision, key)
        {
            return Some(before);
        }
        if highest > Some(revision) {
            self.late.insert((revision, key), position);
            return None;
        }
        let far_back = self.sorted.len().checked_sub(SCANNED_MAX);
        if far_back.is_some_and(|index| self.sorted[index].0 == revision) {
            self.overflow.insert((revision, key), position);
        }
        self.sorted.push((revision, key, position));
        None
    }

    /// Returns the log without its per-event lookup tables and time intervals, to save memory.
    pub(super) fn without_lookup_tables(self) -> DeliveryLog {
        let DeliveryLog { bookmark, scopes, keys, without_revision, .. } = self;
        DeliveryLog { bookmark, scopes, keys, without_revision, ..DeliveryLog::default() }
    }

    pub(super) fn progress_in(&self, ordering_group: u32) -> DeliveryProgress {
        self.scopes.get(&ordering_group).copied().unwrap_or_default()
    }

    /// Returns the highest revision up to which the feed should have delivered everything, and the
    /// position of the event or bookmark that shows this. `ordering_group` identifies the keys
    /// whose events are ordered with each other.
    ///
    /// The revision of the last event does not count, because a feed may end in the middle of a
    /// transaction.
    pub(super) fn last_complete_revision(&self, ordering_group: u32) -> Option<(i64, u32)> {
        let highest = self.progress_in(ordering_group).highest_revision;
        highest.map(|(revision, item)| (revision.saturating_sub(1), item)).max(self.bookmark)
    }

    /// Returns whether the subscription covers `key`. If its filter is unknown, it is assumed to
    /// cover exactly the keys that it delivered.
    pub(super) fn is_key_watched(
        &self,
        context: &FeedContext<'_>,
        subscription: &FeedSubscription,
        key: u32,
    ) -> bool {
        match &subscription.filter {
            Some(filter) => filter.allows(context.table.translator.key_name(key)),
            None => self.keys.contains(&key),
        }
    }
}
