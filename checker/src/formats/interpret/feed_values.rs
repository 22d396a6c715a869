//! Detects feed events that encode values differently from the writes: `{"v":1}` or `1.0` for a
//! written 1, or 1 for a written `{"v":1}`.
//!
//! As with reads, either the recorder changed the encoding or the store changed the value, so both
//! interpretations are checked. A single event that has a written value verbatim rules out
//! wrapping.

use rustc_hash::{FxHashMap, FxHashSet};

use super::layers::strip_layers;
use super::transactions::TXN;
use super::wrapped::Wrapping;
use crate::escape::printable;
use crate::history::History;
use crate::history::feeds::{ChangeFeeds, FeedItem, FeedPayload, FeedValue, parse_feed_value};
use crate::history::micro_operations::{MicroOpKind, parse_micro_ops};
use crate::history::operation::Operation;
use crate::history::value_text::unquote_scalar;

/// Number of values sampled to detect a wrapper.
const SAMPLE_SIZE: usize = 32;

/// Maximum length of a value in a message, in characters.
const EXCERPT_CHARS_MAX: usize = 40;

/// A history's feeds, with the event values converted to the encoding of the writes.
pub(super) struct ReencodedFeeds {
    pub(super) feeds: ChangeFeeds,
    /// Explanation of the encoding mismatch for the user.
    pub(super) note: String,
    /// Whether this interpretation is more likely, because no event fits the exact encoding.
    pub(super) is_likelier: bool,
}

/// Converts event values to the writes' encoding. Returns `None` if they already match the written
/// values, or are unrelated to them.
pub(super) fn reencode_feeds(history: &History) -> Option<ReencodedFeeds> {
    let feeds = &history.feeds;
    let sample: Vec<String> = event_values(feeds).take(SAMPLE_SIZE).map(|(_, json)| json).collect();
    if sample.is_empty() {
        return None;
    }
    let all_written = || history.operations.iter().flat_map(|it| written_values(history, it));
    // Fast path: usually one of the first writes matches one of the first events.
    let sampled: FxHashSet<String> = sample.iter().map(|json| comparison_key(json)).collect();
    let has_fractions =
        feeds.texts().any(|text| canonical_integer(text).is_some_and(|it| it != text));
    if !has_fractions && all_written().any(|json| sampled.contains(&comparison_key(&json))) {
        return None;
    }
    let written: FxHashSet<String> = all_written().map(|json| comparison_key(&json)).collect();
    let is_written = |json: &str| written.contains(&comparison_key(json));
    let reencode = |json: &str| {
        let number = canonical_integer(&comparison_key(json))
            .filter(|it| !is_written(json) && is_written(it));
        number.unwrap_or_else(|| json.to_owned())
    };
    if event_values(feeds).any(|(_, json)| is_written(&reencode(&json))) {
        return replace_event_values(feeds, false, &|json| Some(reencode(json)));
    }
    match Wrapping::best_fit(&sample, false, 1, &|json| is_written(&reencode(json))) {
        Wrapping::Found(layers) => {
            replace_event_values(feeds, true, &|json| Some(reencode(&strip_layers(&layers, json))))
        }
        Wrapping::Ambiguous => replace_event_values(feeds, true, &|_| None),
        Wrapping::NotFound | Wrapping::Bare => {
            let delivered: FxHashSet<String> =
                event_values(feeds).map(|it| comparison_key(&it.1)).collect();
            let is_delivered = |json: &str| delivered.contains(&comparison_key(json));
            let sample: Vec<String> = all_written().take(SAMPLE_SIZE).collect();
            let Wrapping::Found(layers) = Wrapping::best_fit(&sample, false, 1, &is_delivered)
            else {
                return None;
            };
            // An inner value that several written values share identifies none of them.
            let mut originals: FxHashMap<String, Option<String>> = FxHashMap::default();
            for json in all_written() {
                let inner = comparison_key(&strip_layers(&layers, &json));
                let known = originals.entry(inner).or_insert_with(|| Some(json.clone()));
                known.take_if(|known| *known != json);
            }
            replace_event_values(feeds, true, &|json| {
                originals.get(&comparison_key(json)).cloned().unwrap_or(Some(json.into()))
            })
        }
    }
}

/// Applies `replacement` to all event values, or returns `None` if it changes none.
fn replace_event_values(
    feeds: &ChangeFeeds,
    is_likelier: bool,
    replacement: &dyn Fn(&str) -> Option<String>,
) -> Option<ReencodedFeeds> {
    let (line, json) =
        event_values(feeds).find(|(_, json)| replacement(json).as_ref() != Some(json))?;
    let meaning = replacement(&json).map_or_else(
        || "which could match several written values".to_owned(),
        |other| format!("which may mean {}", printable(&other, EXCERPT_CHARS_MAX)),
    );
    let json = printable(&json, EXCERPT_CHARS_MAX);
    let note = format!(
        "change feed events encode values differently from writes: line {line} has {json}, \
             {meaning}"
    );
    let mut feeds = feeds.clone();
    feeds.replace_values(replacement);
    Some(ReencodedFeeds { feeds, note, is_likelier })
}

/// Returns the line and JSON text of each event that has a value.
fn event_values(feeds: &ChangeFeeds) -> impl Iterator<Item = (u32, String)> {
    let value = |item: &FeedItem| match item.what {
        FeedPayload::Event { value, .. } => Some((item.line, feeds.value_json(value)?)),
        FeedPayload::Bookmark => None,
    };
    feeds.openings.iter().flat_map(|opening| &opening.items).filter_map(value)
}

/// Returns the JSON text of each non-null value that `operation` writes.
fn written_values(history: &History, operation: &Operation) -> Vec<String> {
    let argument = operation.argument;
    let mut values = match history.function(operation) {
        "write" | "put" => vec![history.value(argument).into_owned()],
        "cas" => Vec::from_iter(history.values.pair(argument).map(|it| history.value(it.1).into())),
        TXN => {
            let request = history.value(argument);
            let all = parse_micro_ops(&request).unwrap_or_default().into_iter();
            all.filter(|[f, ..]| MicroOpKind::from_json(f) == Some(MicroOpKind::Write))
                .map(|it| it[2].into())
                .collect()
        }
        _ => Vec::new(),
    };
    values.retain(|json| json != "null");
    values
}

/// Returns a string that is equal for exactly the values that the feed rules treat as equal.
fn comparison_key(json: &str) -> String {
    let mut comparable = String::new();
    let keep = |text: &str| {
        text.clone_into(&mut comparable);
        0
    };
    match parse_feed_value(json, keep) {
        FeedValue::Integer(integer) => integer.to_string(),
        _ => comparable,
    }
}

/// Returns the integer that a string such as `1.0` or `1\n` represents.
fn canonical_integer(text: &str) -> Option<String> {
    let may_be_number =
        text.trim_start().starts_with(|first: char| first == '-' || first.is_ascii_digit());
    let quoted = may_be_number.then(|| serde_json::Value::from(text).to_string())?;
    unquote_scalar(&quoted).map(str::to_owned)
}
