//! Holds the data that all change feed rules share: the history, its writes and the guarantees.

use super::clock::FeedClock;
use super::guarantees::FeedRelaxations;
use super::writes::{CandidateWrites, ClientWrite, WriteTable};
use crate::history::History;
use crate::history::feeds::{FeedFilter, FeedItem, FeedPayload, FeedSubscription, FeedValue};
use crate::history::operation::Operation;

pub(super) struct FeedContext<'a> {
    pub(super) history: &'a History,
    pub(super) table: WriteTable<'a>,
    pub(super) relaxed: FeedRelaxations,
    pub(super) clock: FeedClock<'a>,
    /// Whether clients retried operations, so that one write may have taken effect twice.
    pub(super) has_retries: bool,
    /// Whether all keys share one revision counter, as in etcd. If false, each key may have its
    /// own.
    pub(super) has_global_revisions: bool,
    /// The store's revision when the first subscription was opened. Every change with a higher
    /// revision must come from a write that is in the history.
    earliest_opened_revision: Option<i64>,
}

impl<'a> FeedContext<'a> {
    pub(super) fn new(history: &'a History, reads_are_linearizable: bool) -> FeedContext<'a> {
        let header = history.header.as_ref();
        let (relaxed, clock) = (FeedRelaxations::from_header(header), FeedClock::new(history));
        let subscriptions = &history.feeds.openings;
        // A revision that applies to several keys implies that they share a revision counter.
        let uses_shared_revision = |subscription: &FeedSubscription| {
            !matches!(subscription.filter, Some(FeedFilter::Key(_)))
                && (subscription
                    .from
                    .or(revision_when_opened(subscription))
                    .or(compacted_revision(subscription))
                    .is_some()
                    || subscription.items.iter().any(|item| item.what == FeedPayload::Bookmark))
        };
        FeedContext {
            history,
            table: WriteTable::new(history, clock, reads_are_linearizable),
            relaxed,
            clock,
            has_retries: header.is_some_and(|it| it.retries),
            has_global_revisions: !relaxed.per_key
                || subscriptions.iter().any(uses_shared_revision),
            earliest_opened_revision: subscriptions.iter().filter_map(revision_when_opened).min(),
        }
    }

    pub(super) fn client_write(&self, index: u32) -> &ClientWrite {
        &self.table.writes[index as usize]
    }

    pub(super) fn operation(&self, index: u32) -> &'a Operation {
        &self.history.operations[index as usize]
    }

    pub(super) fn subscription(&self, index: usize) -> &'a FeedSubscription {
        &self.history.feeds.openings[index]
    }

    /// Returns whether the feed event `item` may report a change that was made before recording
    /// began. The caller must still rule out that the feed has already delivered a newer change.
    pub(super) fn event_may_predate_history(
        &self,
        subscription: &FeedSubscription,
        item: &FeedItem,
        matching_write: CandidateWrites,
    ) -> bool {
        let FeedPayload::Event { key, value, .. } = item.what else { return false };
        let table = &self.table;
        let is_unrecorded = matching_write == CandidateWrites::Unwritten
            && !table.failed.contains_key(&(key, value));
        if !is_unrecorded && !table.may_be_initial_value(value) {
            return false;
        }
        let recording = match self.has_global_revisions {
            true => self.earliest_opened_revision,
            false => revision_when_opened(subscription),
        };
        match (item.revision.or(subscription.from), recording) {
            (Some(revision), Some(recording)) => revision <= recording,
            _ => {
                let is_snapshot = value != FeedValue::Null && value == table.translator.initial;
                let starts_at_present = subscription.filter.is_some()
                    && subscription.opened.is_some()
                    && subscription.from.is_none();
                is_snapshot || !starts_at_present
            }
        }
    }

    /// Returns whether `item` is an old event that the store is allowed to send again. A store with
    /// `at-least-once` delivery may repeat events from before the subscription's start revision.
    pub(super) fn is_redelivery(&self, subscription: &FeedSubscription, item: &FeedItem) -> bool {
        self.relaxed.duplicates
            && item
                .revision
                .zip(first_revision_to_deliver(subscription))
                .is_some_and(|(it, first)| it < first)
    }
}

fn revision_when_opened(subscription: &FeedSubscription) -> Option<i64> {
    subscription.opened?.1
}

/// Returns the first revision that the subscription must deliver.
pub(super) fn first_revision_to_deliver(subscription: &FeedSubscription) -> Option<i64> {
    let has_begun = subscription.opened.is_some() || !subscription.items.is_empty();
    let first =
        subscription.from.or_else(|| Some(revision_when_opened(subscription)?.saturating_add(1)));
    first.filter(|_| has_begun && subscription.filter.is_some())
}

/// Returns the store's compaction revision, if it reported one when it closed the subscription.
/// Events up to that revision need not be delivered.
pub(super) fn compacted_revision(subscription: &FeedSubscription) -> Option<i64> {
    subscription.closed.as_ref()?.compacted
}
