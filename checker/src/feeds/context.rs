//! Holds the data that all change feed rules share: the history, its writes and the guarantees.

use super::clock::Clock;
use super::promises::Allowed;
use super::written::{Match, Write, Written};
use crate::history::History;
use crate::history::feeds::{Content, Filter, Item, Opening, What};
use crate::history::operation::Operation;

pub(super) struct Context<'a> {
    pub(super) history: &'a History,
    pub(super) written: Written<'a>,
    pub(super) allowed: Allowed,
    pub(super) clock: Clock<'a>,
    /// Whether clients retried operations, so that one write may have taken effect twice.
    pub(super) has_retries: bool,
    /// False if each key may have its own revision counter.
    pub(super) has_global_revisions: bool,
    /// Lowest revision at which a subscription started. All later changes are in the history.
    recording_revision: Option<i64>,
}

impl<'a> Context<'a> {
    pub(super) fn new(history: &'a History, reads_hold: bool) -> Context<'a> {
        let header = history.header.as_ref();
        let (allowed, clock) = (Allowed::from_header(header), Clock::new(history));
        let openings = &history.feeds.openings;
        // A revision that applies to several keys implies that they share a revision counter.
        let names_shared_revision = |opening: &Opening| {
            !matches!(opening.filter, Some(Filter::Key(_)))
                && (opening.from.or(opened_revision(opening)).or(compacted(opening)).is_some()
                    || opening.items.iter().any(|item| item.what == What::Bookmark))
        };
        Context {
            history,
            written: Written::new(history, clock, reads_hold),
            allowed,
            clock,
            has_retries: header.and_then(|it| it.extra.get("retries")).is_some_and(|it| it == true),
            has_global_revisions: !allowed.per_key || openings.iter().any(names_shared_revision),
            recording_revision: openings.iter().filter_map(opened_revision).min(),
        }
    }

    pub(super) fn write(&self, number: u32) -> &Write {
        &self.written.writes[number as usize]
    }

    pub(super) fn operation(&self, number: u32) -> &'a Operation {
        &self.history.operations[number as usize]
    }

    pub(super) fn opening(&self, number: usize) -> &'a Opening {
        &self.history.feeds.openings[number]
    }

    /// Returns whether the event may report a change made before the history began, provided that
    /// no newer change was delivered before it.
    pub(super) fn may_be_old(&self, opening: &Opening, item: &Item, found: Match) -> bool {
        let What::Event { key, value, .. } = item.what else { return false };
        let written = &self.written;
        let is_unrecorded =
            found == Match::Unwritten && !written.failed.contains_key(&(key, value));
        if !is_unrecorded && !written.may_predate_recording(value) {
            return false;
        }
        let recording = match self.has_global_revisions {
            true => self.recording_revision,
            false => opened_revision(opening),
        };
        match (item.revision.or(opening.from), recording) {
            (Some(revision), Some(recording)) => revision <= recording,
            _ => {
                let is_snapshot = value != Content::Null && value == written.names.initial;
                let shows_what_comes_next =
                    opening.filter.is_some() && opening.opened.is_some() && opening.from.is_none();
                is_snapshot || !shows_what_comes_next
            }
        }
    }

    /// Returns whether the event predates the subscription's first revision, which `at-least-once`
    /// allows at any time.
    pub(super) fn is_redelivery(&self, opening: &Opening, item: &Item) -> bool {
        self.allowed.again
            && item.revision.zip(first_revision(opening)).is_some_and(|(it, first)| it < first)
    }
}

fn opened_revision(opening: &Opening) -> Option<i64> {
    opening.opened?.1
}

/// Returns the first revision that the subscription must deliver.
pub(super) fn first_revision(opening: &Opening) -> Option<i64> {
    let has_begun = opening.opened.is_some() || !opening.items.is_empty();
    let first = opening.from.or_else(|| Some(opened_revision(opening)?.saturating_add(1)));
    first.filter(|_| has_begun && opening.filter.is_some())
}

/// Returns the revision up to which the store had compacted, so that no events are required.
pub(super) fn compacted(opening: &Opening) -> Option<i64> {
    opening.closed.as_ref()?.compacted
}
