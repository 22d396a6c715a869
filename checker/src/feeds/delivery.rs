//! Records the events that one subscription delivered, indexed for the missing-event rules.

use rustc_hash::{FxHashMap, FxHashSet};

use super::clock::NEVER;
use super::context::FeedContext;
use super::windows::ChangeWindow;
use crate::history::feeds::FeedSubscription;

/// Delivery progress within one ordering scope. Items are identified by their index in the
/// subscription.
#[derive(Clone, Copy)]
pub(super) struct ScopeProgress {
    pub(super) lowest_revision: Option<i64>,
    /// The highest delivered revision, with the index of its item.
    pub(super) highest_revision: Option<(i64, u32)>,
    /// The delivered write that was invoked last, as (invocation time, item, write).
    pub(super) latest_write: Option<(u64, u32, u32)>,
    /// Time by which the first delivered change had taken effect.
    pub(super) first_deadline_ns: u64,
    /// Last item whose change was definitely made after the history began.
    pub(super) last_new_item: Option<u32>,
    /// Operation of the last event that matched exactly one write.
    pub(super) last_operation: Option<u32>,
}

impl Default for ScopeProgress {
    fn default() -> ScopeProgress {
        ScopeProgress {
            lowest_revision: None,
            highest_revision: None,
            latest_write: None,
            first_deadline_ns: NEVER,
            last_new_item: None,
            last_operation: None,
        }
    }
}

#[derive(Default)]
pub(super) struct DeliveryLog {
    /// Events as (revision, key, item), sorted by revision. Out-of-order events are in `late`.
    sorted: Vec<(i64, u32, u32)>,
    /// Events that arrived after a higher revision, by (revision, key).
    late: FxHashMap<(i64, u32), u32>,
    /// Index by (revision, key) for revisions with too many events to scan linearly.
    overflow: FxHashMap<(i64, u32), u32>,
    /// The highest bookmark, as (revision, item).
    pub(super) bookmark: Option<(i64, u32)>,
    pub(super) scopes: FxHashMap<u32, ScopeProgress>,
    /// Keys of the delivered events. Filled only if the subscription's filter is unknown.
    pub(super) keys: FxHashSet<u32>,
    /// Time window of each event's change. Filled only if some rule needs it.
    pub(super) windows: Vec<ChangeWindow>,
    /// Delivered writes whose events have no revision, as (write, item).
    pub(super) without_revision: Vec<(u32, u32)>,
}

/// Maximum number of events of one revision that are scanned linearly.
const SCANNED_MAX: usize = 16;

impl DeliveryLog {
    /// Returns the first item that delivered `revision` of `key`.
    pub(super) fn find(&self, revision: i64, key: u32) -> Option<u32> {
        let from = self.sorted.partition_point(|&(it, ..)| it < revision);
        let same = self.sorted[from..].iter().take_while(|&&(it, ..)| it == revision);
        let found = same.take(SCANNED_MAX).find(|&&(_, other, _)| other == key);
        let elsewhere = || self.overflow.get(&(revision, key)).or(self.late.get(&(revision, key)));
        found.map(|&(.., item)| item).or_else(|| elsewhere().copied())
    }

    /// Returns the first item with a revision above `revision`.
    pub(super) fn first_item_after(&self, revision: i64) -> Option<u32> {
        let index = self.sorted.partition_point(|&(it, ..)| it <= revision);
        self.sorted.get(index).map(|&(.., item)| item)
    }

    /// Records an event. Returns the earlier item with the same revision and key, if any.
    pub(super) fn insert(&mut self, revision: i64, key: u32, item: u32) -> Option<u32> {
        let highest = self.sorted.last().map(|&(highest, ..)| highest);
        if highest >= Some(revision)
            && let Some(before) = self.find(revision, key)
        {
            return Some(before);
        }
        if highest > Some(revision) {
            self.late.insert((revision, key), item);
            return None;
        }
        let far_back = self.sorted.len().checked_sub(SCANNED_MAX);
        if far_back.is_some_and(|index| self.sorted[index].0 == revision) {
            self.overflow.insert((revision, key), item);
        }
        self.sorted.push((revision, key, item));
        None
    }

    /// Drops the revision indexes and the windows, to save memory.
    pub(super) fn into_summary(self) -> DeliveryLog {
        let DeliveryLog { bookmark, scopes, keys, without_revision, .. } = self;
        DeliveryLog { bookmark, scopes, keys, without_revision, ..DeliveryLog::default() }
    }

    pub(super) fn progress(&self, scope: u32) -> ScopeProgress {
        self.scopes.get(&scope).copied().unwrap_or_default()
    }

    /// Returns the revision up to which `scope` is complete, and the item that proves it. A feed
    /// may end in the middle of a transaction, so its last revision may be incomplete.
    pub(super) fn complete_up_to(&self, scope: u32) -> Option<(i64, u32)> {
        let highest = self.progress(scope).highest_revision;
        highest.map(|(revision, item)| (revision.saturating_sub(1), item)).max(self.bookmark)
    }

    /// Returns whether the subscription covers `key`. If its filter is unknown, it is assumed to
    /// cover exactly the keys that it delivered.
    pub(super) fn watches(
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
