//! Holds the data that all change feed rules share: the history, its writes and the guarantees.

use super::clock::FeedClock;
use super::guarantees::FeedRelaxations;
use super::writes::{ClientWrite, WriteMatch, WriteTable};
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
    /// False if each key may have its own revision counter.
    pub(super) has_global_revisions: bool,
    /// Lowest revision at which a subscription started. All later changes are in the history.
    recording_revision: Option<i64>,
}

impl<'a> FeedContext<'a> {
    pub(super) fn new(history: &'a History, trust_reads: bool) -> FeedContext<'a> {
        let header = history.header.as_ref();
        let (relaxed, clock) = (FeedRelaxations::from_header(header), FeedClock::new(history));
        let subscriptions = &history.feeds.openings;
        // A revision that applies to several keys implies that they share a revision counter.
        let uses_shared_revision = |subscription: &FeedSubscription| {
            !matches!(subscription.filter, Some(FeedFilter::Key(_)))
                && (subscription
                    .from
                    .or(opened_revision(subscription))
                    .or(compacted_revision(subscription))
                    .is_some()
                    || subscription.items.iter().any(|item| item.what == FeedPayload::Bookmark))
        };
        FeedContext {
            history,
            table: WriteTable::new(history, clock, trust_reads),
            relaxed,
            clock,
            has_retries: header.and_then(|it| it.extra.get("retries")).is_some_and(|it| it == true),
            has_global_revisions: !relaxed.per_key
                || subscriptions.iter().any(uses_shared_revision),
            recording_revision: subscriptions.iter().filter_map(opened_revision).min(),
        }
    }

    pub(super) fn write(&self, index: u32) -> &ClientWrite {
        &self.table.writes[index as usize]
    }

    pub(super) fn operation(&self, index: u32) -> &'a Operation {
        &self.history.operations[index as usize]
    }

    pub(super) fn subscription(&self, index: usize) -> &'a FeedSubscription {
        &self.history.feeds.openings[index]
    }

    /// Returns whether the event may report a change made before the history began, provided that
    /// no newer change was delivered before it.
    pub(super) fn may_predate_history(
        &self,
        subscription: &FeedSubscription,
        item: &FeedItem,
        matched: WriteMatch,
    ) -> bool {
        let FeedPayload::Event { key, value, .. } = item.what else { return false };
        let table = &self.table;
        let is_unrecorded =
            matched == WriteMatch::Unwritten && !table.failed.contains_key(&(key, value));
        if !is_unrecorded && !table.may_predate_history(value) {
            return false;
        }
        let recording = match self.has_global_revisions {
            true => self.recording_revision,
            false => opened_revision(subscription),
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

    /// Returns whether the event predates the subscription's first revision, which `at-least-once`
    /// allows at any time.
    pub(super) fn is_redelivery(&self, subscription: &FeedSubscription, item: &FeedItem) -> bool {
        self.relaxed.duplicates
            && item
                .revision
                .zip(first_required_revision(subscription))
                .is_some_and(|(it, first)| it < first)
    }
}

fn opened_revision(subscription: &FeedSubscription) -> Option<i64> {
    subscription.opened?.1
}

/// Returns the first revision that the subscription must deliver.
pub(super) fn first_required_revision(subscription: &FeedSubscription) -> Option<i64> {
    let has_begun = subscription.opened.is_some() || !subscription.items.is_empty();
    let first =
        subscription.from.or_else(|| Some(opened_revision(subscription)?.saturating_add(1)));
    first.filter(|_| has_begun && subscription.filter.is_some())
}

/// Returns the revision up to which the store had compacted, so that no events are required.
pub(super) fn compacted_revision(subscription: &FeedSubscription) -> Option<i64> {
    subscription.closed.as_ref()?.compacted
}
