//! The words with which a header says what a store's feeds do not promise.

use serde_json::Value;

use super::FEEDS;
use crate::history::mark::Header;

const AT_LEAST_ONCE: &str = "at-least-once";
const COALESCED: &str = "coalesced";
const PER_KEY: &str = "per-key";

/// Every word that a header may use. The first one relaxes nothing.
pub(crate) const WORDS: [&str; 4] = ["exactly-once", AT_LEAST_ONCE, COALESCED, PER_KEY];

/// What a store's feeds do not promise.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Allowed {
    /// An event may come again.
    pub(super) again: bool,
    /// Of several changes of a key the last one may be enough.
    pub(super) coalesced: bool,
    /// Only the changes of one key have an order.
    pub(super) per_key: bool,
}

impl Allowed {
    pub(super) fn from_header(header: Option<&Header>) -> Allowed {
        let words = header.map(words).unwrap_or_default();
        let has = |wanted: &str| words.iter().any(|word| word == wanted);
        Allowed { again: has(AT_LEAST_ONCE), coalesced: has(COALESCED), per_key: has(PER_KEY) }
    }

    /// A number that is equal for keys whose events are ordered with each other.
    pub(super) fn scope(self, key: u32) -> u32 {
        if self.per_key { key } else { 0 }
    }
}

/// The words in the header's field [`FEEDS`], which is a text or a list of texts.
pub(crate) fn words(header: &Header) -> Vec<String> {
    let split = |value: &Value| match value {
        Value::Null => Vec::new(),
        Value::String(text) => {
            text.split([',', ' ']).filter(|word| !word.is_empty()).map(str::to_owned).collect()
        }
        other => vec![other.to_string()],
    };
    match header.extra.get(FEEDS) {
        Some(Value::Array(items)) => items.iter().flat_map(split).collect(),
        value => value.map(split).unwrap_or_default(),
    }
}
