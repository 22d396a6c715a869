//! Detects feed events that encode values differently from the writes: `{"v":1}` or `1.0` for a
//! written 1, or 1 for a written `{"v":1}`.
//!
//! As with reads, either the recorder changed the encoding or the store changed the value, so both
//! interpretations are checked. A single event that has a written value verbatim rules out
//! wrapping.

use rustc_hash::{FxHashMap, FxHashSet};

use super::layers::without;
use super::transactions::TXN;
use super::wrapped::Around;
use crate::escape::visible;
use crate::history::History;
use crate::history::feeds::{Content, Feeds, Item, What, content};
use crate::history::micro_operations::{Part, steps};
use crate::history::operation::Operation;
use crate::history::value_text::number_of;

/// Number of values sampled to detect a wrapper.
const SAMPLE: usize = 32;

/// Maximum length of a value in a message, in characters.
const SHOWN_CHARS_MAX: usize = 40;

/// A history's feeds, with the event values converted to the encoding of the writes.
pub(super) struct Respelled {
    pub(super) feeds: Feeds,
    /// Explanation of the encoding mismatch for the user.
    pub(super) note: String,
    /// Whether this interpretation is more likely, because no event fits the exact encoding.
    pub(super) is_likelier: bool,
}

/// Converts event values to the writes' encoding. Returns `None` if they already match the written
/// values, or are unrelated to them.
pub(super) fn respelled(history: &History) -> Option<Respelled> {
    let feeds = &history.feeds;
    let sample: Vec<String> = event_values(feeds).take(SAMPLE).map(|(_, json)| json).collect();
    if sample.is_empty() {
        return None;
    }
    let all_written = || history.operations.iter().flat_map(|it| written_values(history, it));
    // Fast path: usually one of the first writes matches one of the first events.
    let sampled: FxHashSet<String> = sample.iter().map(|json| comparable(json)).collect();
    let has_fractions = feeds.texts().any(|text| as_number(text).is_some_and(|it| it != text));
    if !has_fractions && all_written().any(|json| sampled.contains(&comparable(&json))) {
        return None;
    }
    let written: FxHashSet<String> = all_written().map(|json| comparable(&json)).collect();
    let is_written = |json: &str| written.contains(&comparable(json));
    let respell = |json: &str| {
        let number = as_number(&comparable(json)).filter(|it| !is_written(json) && is_written(it));
        number.unwrap_or_else(|| json.to_owned())
    };
    if event_values(feeds).any(|(_, json)| is_written(&respell(&json))) {
        return replaced(feeds, false, &|json| Some(respell(json)));
    }
    match Around::best(&sample, false, 1, &|json| is_written(&respell(json))) {
        Around::These(layers) => {
            replaced(feeds, true, &|json| Some(respell(&without(&layers, json))))
        }
        Around::Unclear => replaced(feeds, true, &|_| None),
        Around::Nothing | Around::Alone => {
            let shown: FxHashSet<String> =
                event_values(feeds).map(|it| comparable(&it.1)).collect();
            let is_shown = |json: &str| shown.contains(&comparable(json));
            let sample: Vec<String> = all_written().take(SAMPLE).collect();
            let Around::These(layers) = Around::best(&sample, false, 1, &is_shown) else {
                return None;
            };
            // An inner value that several written values share identifies none of them.
            let mut whole: FxHashMap<String, Option<String>> = FxHashMap::default();
            for json in all_written() {
                let inner = comparable(&without(&layers, &json));
                let known = whole.entry(inner).or_insert_with(|| Some(json.clone()));
                known.take_if(|known| *known != json);
            }
            replaced(feeds, true, &|json| {
                whole.get(&comparable(json)).cloned().unwrap_or(Some(json.into()))
            })
        }
    }
}

/// Applies `replacement` to all event values, or returns `None` if it changes none.
fn replaced(
    feeds: &Feeds,
    is_likelier: bool,
    replacement: &dyn Fn(&str) -> Option<String>,
) -> Option<Respelled> {
    let (line, json) =
        event_values(feeds).find(|(_, json)| replacement(json).as_ref() != Some(json))?;
    let meaning = replacement(&json).map_or_else(
        || "which could match several written values".to_owned(),
        |other| format!("which may mean {}", visible(&other, SHOWN_CHARS_MAX)),
    );
    let json = visible(&json, SHOWN_CHARS_MAX);
    let note = format!(
        "change feed events encode values differently from writes: line {line} has {json}, \
             {meaning}"
    );
    let mut feeds = feeds.clone();
    feeds.replace_values(replacement);
    Some(Respelled { feeds, note, is_likelier })
}

/// Returns the line and JSON text of each event that has a value.
fn event_values(feeds: &Feeds) -> impl Iterator<Item = (u32, String)> {
    let value = |item: &Item| match item.what {
        What::Event { value, .. } => Some((item.line, feeds.json(value)?)),
        What::Bookmark => None,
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
            let all = steps(&request).unwrap_or_default().into_iter();
            all.filter(|[f, ..]| Part::of(f) == Some(Part::Write)).map(|it| it[2].into()).collect()
        }
        _ => Vec::new(),
    };
    values.retain(|json| json != "null");
    values
}

/// Returns a string that is equal for exactly the values that the feed rules treat as equal.
fn comparable(json: &str) -> String {
    let mut comparable = String::new();
    let keep = |text: &str| {
        text.clone_into(&mut comparable);
        0
    };
    match content(json, keep) {
        Content::Integer(integer) => integer.to_string(),
        _ => comparable,
    }
}

/// Returns the integer that a string such as `1.0` or `1\n` represents.
fn as_number(text: &str) -> Option<String> {
    let may_be_one =
        text.trim_start().starts_with(|first: char| first == '-' || first.is_ascii_digit());
    let quoted = may_be_one.then(|| serde_json::Value::from(text).to_string())?;
    number_of(&quoted).map(str::to_owned)
}
