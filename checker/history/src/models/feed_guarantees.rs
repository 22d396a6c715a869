//! The words with which a header relaxes the guarantees of a store's change feeds.

use crate::mark::HistoryHeader;

/// An event may be delivered more than once.
pub const AT_LEAST_ONCE: &str = "at-least-once";
/// Several changes of a key may be merged.
pub const COALESCED: &str = "coalesced";
/// Events are ordered only within each key.
pub const PER_KEY: &str = "per-key";

/// All guarantee names that a header may use. The first, `exactly-once`, relaxes nothing.
pub const GUARANTEE_NAMES: [&str; 4] = ["exactly-once", AT_LEAST_ONCE, COALESCED, PER_KEY];

/// Returns the guarantee names in the header field `feeds`.
pub fn declared_guarantees(header: &HistoryHeader) -> Vec<String> {
    let words = header.feeds.as_deref().unwrap_or_default().split([',', ' ']);
    words.filter(|word| !word.is_empty()).map(str::to_owned).collect()
}
