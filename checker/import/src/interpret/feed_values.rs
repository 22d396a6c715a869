//! Detects feed events that encode values differently from the writes: `{"v":1}` or `1.0` for a
//! written 1, or 1 for a written `{"v":1}`.
//!
//! As with reads, either the recorder changed the encoding or the store changed the value, so both
//! interpretations are checked. A single event that has a written value verbatim rules out
//! wrapping.

use rustc_hash::{FxHashMap, FxHashSet};
use squall_history::History;
use squall_history::escape::printable;
use squall_history::feeds::{ChangeFeeds, FeedItem, FeedPayload, FeedValue, parse_feed_value};
use squall_history::micro_operations::{MicroOpKind, parse_micro_ops};
use squall_history::operation::Operation;
use squall_history::value_text::unquote_scalar;

use super::layers::strip_layers;
use super::transactions::TXN;
use super::wrapped::ValueWrapping;

/// Number of values sampled to detect a wrapper.
const SAMPLE_SIZE: usize = 32;

/// Maximum length of a value in a message, in characters.
const EXCERPT_CHARS_MAX: usize = 40;

/// A history's feeds, with the event values converted to the encoding of the writes.
pub(super) struct ReencodedFeeds {
    pub(super) feeds: ChangeFeeds,
    /// Explanation of the encoding mismatch for the user.
    pub(super) note: String,
    /// Whether to prefer these change feeds to the originals. True if no original event has a value
    /// exactly as it was written.
    pub(super) is_preferred: bool,
}

/// Converts the values in change feed events to the encoding that the writes use, such as `1.0` to
/// `1`. Returns `None` if no conversion is needed, or none makes the values match.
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
        feeds.interned_values().any(|text| canonical_integer(text).is_some_and(|it| it != text));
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
        return reencode_event_values(feeds, false, &|json| Some(reencode(json)));
    }
    match ValueWrapping::from_sample(&sample, false, 1, &|json| is_written(&reencode(json))) {
        ValueWrapping::Found(layers) => {
            reencode_event_values(feeds, true, &|json| Some(reencode(&strip_layers(&layers, json))))
        }
        ValueWrapping::Ambiguous => reencode_event_values(feeds, true, &|_| None),
        ValueWrapping::NotFound | ValueWrapping::Bare => {
            let delivered: FxHashSet<String> =
                event_values(feeds).map(|it| comparison_key(&it.1)).collect();
            let is_delivered = |json: &str| delivered.contains(&comparison_key(json));
            let sample: Vec<String> = all_written().take(SAMPLE_SIZE).collect();
            let ValueWrapping::Found(layers) =
                ValueWrapping::from_sample(&sample, false, 1, &is_delivered)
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
            reencode_event_values(feeds, true, &|json| {
                originals.get(&comparison_key(json)).cloned().unwrap_or(Some(json.into()))
            })
        }
    }
}

/// Returns a copy of `feeds` with `reencode` applied to the value of every event, or `None` if no
/// value changes. `is_preferred` says whether the copy is more plausible than the original.
fn reencode_event_values(
    feeds: &ChangeFeeds,
    is_preferred: bool,
    reencode: &dyn Fn(&str) -> Option<String>,
) -> Option<ReencodedFeeds> {
    let (line, json) =
        event_values(feeds).find(|(_, json)| reencode(json).as_ref() != Some(json))?;
    let meaning = reencode(&json).map_or_else(
        || "which could match several written values".to_owned(),
        |other| format!("which may mean {}", printable(&other, EXCERPT_CHARS_MAX)),
    );
    let json = printable(&json, EXCERPT_CHARS_MAX);
    let note = format!(
        "change feed events encode values differently from writes: line {line} has {json}, \
             {meaning}"
    );
    let mut feeds = feeds.clone();
    feeds.replace_values(reencode);
    Some(ReencodedFeeds { feeds, note, is_preferred })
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

/// Normalises a JSON value for comparison. Two values give the same string if and only if the
/// change feed checker treats them as equal.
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
