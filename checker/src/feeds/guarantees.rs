//! Parses the header field that relaxes the delivery guarantees of a store's change feeds.

use crate::history::mark::HistoryHeader;
use crate::history::models::feed_guarantees::{
    AT_LEAST_ONCE, COALESCED, PER_KEY, declared_guarantees,
};

/// The ways in which a store's feeds may deviate from exactly-once, totally ordered delivery.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct FeedRelaxations {
    /// An event may be delivered more than once.
    pub(super) duplicates: bool,
    /// Several changes of a key may be merged, so that only the last is delivered.
    pub(super) coalesced: bool,
    /// Events are ordered only within each key.
    pub(super) per_key: bool,
}

impl FeedRelaxations {
    pub(super) fn from_header(header: Option<&HistoryHeader>) -> FeedRelaxations {
        let names = header.map(declared_guarantees).unwrap_or_default();
        let has = |name: &str| names.iter().any(|declared| declared == name);
        FeedRelaxations {
            duplicates: has(AT_LEAST_ONCE),
            coalesced: has(COALESCED),
            per_key: has(PER_KEY),
        }
    }

    /// Returns the ID of the group of keys among which events must be ordered: `key` itself if the
    /// store orders events only per key, and otherwise 0 for all keys.
    pub(super) fn ordering_scope_of_key(self, key: u32) -> u32 {
        if self.per_key { key } else { 0 }
    }
}
