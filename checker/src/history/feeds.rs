//! Parses the change feed lines of a history: subscriptions, and the events that they delivered.
//!
//! ```text
//! {"time":1,"type":"feed","process":"w1","f":"watch","prefix":"k","from":12,"node":"n2"}
//! {"time":2,"type":"feed","process":"w1","opened":{"revision":14}}
//! {"time":3,"type":"feed","process":"w1","event":{"key":"k1","value":7,"revision":12}}
//! {"time":4,"type":"feed","process":"w1","events":[{"key":"k1","value":8,"revision":13}]}
//! {"time":5,"type":"feed","process":"w1","bookmark":{"revision":20}}
//! {"time":6,"type":"feed","process":"w1","closed":{"why":"compacted","compacted":15}}
//! ```
//!
//! Feeds intern their keys and values separately, so normalising the operations does not change
//! them. A process has one subscription at a time, and `watch` starts a new one.

use std::borrow::Cow;

use rustc_hash::FxHashMap;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::line::{Actor, Text};
use super::names::Names;

mod fast_event;
mod lines;
mod revision;

pub(super) use self::fast_event::FastEvent;
use self::revision::{Bookmark, Closed, Opened, Revision};

/// All change feeds of a history.
#[derive(Debug, Clone, Default)]
pub struct Feeds {
    /// All subscriptions, in line order.
    pub openings: Vec<Opening>,
    /// Interned keys of the events.
    pub keys: Names,
    /// Interned event values that are neither integers nor null.
    texts: Names,
    /// Index of each process's latest subscription. Never iterated, as its order is arbitrary.
    latest: FxHashMap<String, usize>,
}

/// One subscription to a change feed, from the `watch` request until it closes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Opening {
    /// Name of the subscribing process.
    pub process: String,
    /// The node that served the subscription, if known.
    pub node: Option<String>,
    /// Line number at which the subscription starts.
    pub line: u64,
    /// The keys that were subscribed to, or `None` if there is no `watch` line.
    pub filter: Option<Filter>,
    /// The requested start revision, or `None` to start with the next change.
    pub from: Option<i64>,
    /// Time in nanoseconds at which the store confirmed the subscription, and its revision then.
    pub opened: Option<(u64, Option<i64>)>,
    /// The delivered events and bookmarks, in arrival order.
    pub items: Vec<Item>,
    /// How the subscription ended, or `None` if there is no `closed` line.
    pub closed: Option<End>,
}

/// The keys that a subscription covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Filter {
    /// All keys.
    Everything,
    /// A single key.
    Key(String),
    /// All keys with this prefix.
    Prefix(String),
}

impl Filter {
    /// Returns whether the filter covers `key`.
    pub fn allows(&self, key: &str) -> bool {
        match self {
            Filter::Everything => true,
            Filter::Key(only) => only == key,
            Filter::Prefix(prefix) => key.starts_with(prefix.as_str()),
        }
    }
}

/// When and why a subscription ended.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct End {
    /// Time at which the subscription closed.
    pub time_ns: u64,
    /// Line number of the `closed` line.
    pub line: u64,
    /// The reason given by the store or the recorder.
    pub why: String,
    /// The revision up to which the store had compacted its changes.
    pub compacted: Option<i64>,
    /// How long the feed had been idle at the end, after all faults were healed.
    pub waited_ms: Option<u64>,
}

/// An event or bookmark that a subscription delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Item {
    /// Time at which the client received the item.
    pub time_ns: u64,
    /// The store's revision for the item, if it has one.
    pub revision: Option<i64>,
    /// Line number in the history file.
    pub line: u32,
    /// The event's key and value, or that the item is a bookmark.
    pub what: What,
}

/// The payload of a feed item: a change event or a bookmark.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum What {
    /// A change of one key.
    Event {
        /// Index of the key in [`ChangeFeeds::keys`].
        key: u32,
        /// The new value of the key.
        value: Content,
        /// Position of the event in its message, or `None` if message boundaries are unknown.
        place: Option<u32>,
    },
    /// A notice that all changes up to the item's revision have been sent.
    Bookmark,
}

/// A value normalised for matching events to writes. `"17"` equals 17, as many stores keep strings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Content {
    /// No value: the key was deleted.
    Null,
    /// An integer, or a string that is the canonical form of one.
    Integer(i64),
    /// Any other value, by its interned ID.
    Text(u32),
}

impl Content {
    /// Placeholder for an event without a value, which matches any change of its key.
    pub(crate) const UNSTATED: Content = Content::Text(u32::MAX);
}

/// Normalises JSON text to a feed value. `intern` assigns IDs to values other than null and
/// integers.
pub(crate) fn content(json: &str, mut number: impl FnMut(&str) -> u32) -> Content {
    let integer = |text: &str| {
        let is_plain =
            text != "-0" && (text == "0" || !text.trim_start_matches('-').starts_with('0'));
        text.parse::<i64>().ok().filter(|_| is_plain && !text.starts_with('+'))
    };
    if json == "null" {
        return Content::Null;
    }
    let text: Cow<'_, str> = match json.as_bytes().first() {
        Some(b'"') => match serde_json::from_str::<Text<'_>>(json) {
            Ok(text) => text.0,
            Err(_) => json.into(),
        },
        // Serialise again, so that white space does not affect equality.
        Some(b'{' | b'[') => match serde_json::from_str::<serde_json::Value>(json) {
            Ok(value) => value.to_string().into(),
            Err(_) => json.into(),
        },
        _ => json.into(),
    };
    match integer(&text) {
        Some(integer) => Content::Integer(integer),
        None => Content::Text(number(&text)),
    }
}

#[derive(Deserialize)]
struct Line<'a> {
    time: u64,
    #[serde(borrow, rename = "type")]
    kind: Text<'a>,
    #[serde(borrow, default)]
    process: Option<Actor<'a>>,
    #[serde(borrow, default)]
    f: Option<Text<'a>>,
    #[serde(borrow, default)]
    key: Option<Text<'a>>,
    #[serde(borrow, default)]
    prefix: Option<Text<'a>>,
    #[serde(default)]
    from: Option<Revision>,
    #[serde(borrow, default)]
    node: Option<Text<'a>>,
    #[serde(default)]
    opened: Option<Opened>,
    #[serde(borrow, default)]
    event: Option<Change<'a>>,
    #[serde(borrow, default)]
    events: Option<Vec<Change<'a>>>,
    #[serde(default)]
    bookmark: Option<Bookmark>,
    #[serde(default)]
    closed: Option<Closed>,
}

#[derive(Deserialize)]
struct Change<'a> {
    #[serde(borrow, default)]
    key: Option<Text<'a>>,
    #[serde(borrow, default, deserialize_with = "even_if_null")]
    value: Option<&'a RawValue>,
    #[serde(default)]
    revision: Option<Revision>,
}

/// Deserialises null as `Some`, because null means a delete and a missing value does not.
fn even_if_null<'de, D: Deserializer<'de>>(from: D) -> Result<Option<&'de RawValue>, D::Error> {
    <&RawValue>::deserialize(from).map(Some)
}

/// Cheaply tests whether `text` may be a feed line. Has false positives but no false negatives.
fn may_be_feed(text: &[u8]) -> bool {
    memchr::memmem::find(text, b"\"feed\"").is_some()
}

/// Returns whether `text` is a JSON object whose `type` is `feed`.
pub(crate) fn is_feed(text: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Kind<'a> {
        #[serde(borrow, rename = "type")]
        kind: Text<'a>,
    }
    may_be_feed(text)
        && serde_json::from_slice::<Kind<'_>>(text).is_ok_and(|line| line.kind.as_str() == "feed")
}

impl Feeds {
    /// Adds `text` if it is a feed line, and returns whether it is one.
    ///
    /// # Errors
    /// If it is a malformed feed line.
    pub(crate) fn take(&mut self, text: &[u8], number: u64) -> Result<bool, serde_json::Error> {
        if !may_be_feed(text) {
            return Ok(false);
        }
        let line = match serde_json::from_slice::<Line<'_>>(text) {
            Ok(line) if line.kind.as_str() == "feed" => line,
            Err(error) if is_feed(text) => return Err(error),
            Ok(_) | Err(_) => return Ok(false),
        };
        let process = match &line.process {
            Some(Actor::Client(process)) => Cow::Owned(process.to_string()),
            Some(Actor::Named(name)) => Cow::Borrowed(name.as_ref()),
            None => Cow::Borrowed("0"),
        };
        if line.f.is_some() {
            let owned = |text: &Text<'_>| text.as_str().to_owned();
            let filter = match (&line.key, &line.prefix) {
                (Some(key), _) => Filter::Key(owned(key)),
                (None, Some(prefix)) => Filter::Prefix(owned(prefix)),
                (None, None) => Filter::Everything,
            };
            self.open(&process, number, Some(filter));
            let opening = self.openings.last_mut().expect("it was just added");
            opening.from = line.from.map(|from| from.0);
            opening.node = line.node.as_ref().map(owned);
        }
        let place = self.current_opening(&process, number);
        if let Some(opened) = line.opened {
            self.openings[place].opened = Some((line.time, opened.revision));
        }
        if let Some(event) = &line.event {
            self.event(place, (line.time, number), event, None);
        }
        for (among, event) in line.events.iter().flatten().enumerate() {
            self.event(place, (line.time, number), event, u32::try_from(among).ok());
        }
        let items = &mut self.openings[place].items;
        if let Some(bookmark) = line.bookmark {
            let (revision, line_number) = (Some(bookmark.revision), short(number));
            let what = What::Bookmark;
            items.push(Item { time_ns: line.time, revision, line: line_number, what });
        }
        if let Some(closed) = line.closed {
            let Closed { why, compacted, waited_ms } = closed;
            let end = End { time_ns: line.time, line: number, why, compacted, waited_ms };
            self.openings[place].closed = Some(end);
        }
        Ok(true)
    }

    /// Returns the index of the open subscription of `process`, starting one if there is none.
    #[inline]
    fn current_opening(&mut self, process: &str, line: u64) -> usize {
        match self.latest.get(process) {
            Some(&place) if self.openings[place].closed.is_none() => place,
            // Without a `watch` line, the filter is unknown.
            _ => self.open(process, line, None),
        }
    }

    /// Converts JSON text to a feed value, interning it if needed.
    fn intern(&mut self, json: &str) -> Content {
        content(json, |text| self.texts.intern(text) as u32)
    }

    /// Rewrites all event values. `replacement` returns the new JSON text, or `None` for no value.
    pub(crate) fn replace_values(&mut self, replacement: impl Fn(&str) -> Option<String>) {
        let mut replaced: FxHashMap<Content, Content> = FxHashMap::default();
        let mut openings = std::mem::take(&mut self.openings);
        for item in openings.iter_mut().flat_map(|opening| &mut opening.items) {
            if let What::Event { value, .. } = &mut item.what {
                *value = *replaced.entry(*value).or_insert_with(|| {
                    let Some(json) = self.json(*value) else { return *value };
                    replacement(&json).map_or(Content::UNSTATED, |json| self.intern(&json))
                });
            }
        }
        self.openings = openings;
    }

    /// Returns `value` as JSON text, or `None` for a delete or an event without a value.
    pub(crate) fn json(&self, value: Content) -> Option<String> {
        if [Content::Null, Content::UNSTATED].contains(&value) {
            return None;
        }
        let text = self.shown(value);
        let is_json = text != "null" && serde_json::from_str::<&RawValue>(&text).is_ok();
        let is_bare = is_json && text.trim() == text && !text.starts_with('"');
        Some(if is_bare { text.into_owned() } else { serde_json::Value::from(text).to_string() })
    }

    fn open(&mut self, process: &str, line: u64, filter: Option<Filter>) -> usize {
        let place = self.openings.len();
        self.openings.push(Opening {
            process: process.to_owned(),
            node: None,
            line,
            filter,
            from: None,
            opened: None,
            items: Vec::new(),
            closed: None,
        });
        self.latest.insert(process.to_owned(), place);
        place
    }

    fn event(
        &mut self,
        opening: usize,
        (time_ns, line): (u64, u64),
        event: &Change<'_>,
        place: Option<u32>,
    ) {
        let key = self.keys.intern(event.key.as_ref().map_or("", Text::as_str)) as u32;
        let value = event.value.map_or(Content::UNSTATED, |value| self.intern(value.get()));
        let what = What::Event { key, value, place };
        let revision = event.revision.map(|revision| revision.0);
        self.openings[opening].items.push(Item { time_ns, revision, line: short(line), what });
    }

    /// Returns the interned ID of `text`, if some event has this value.
    pub(crate) fn text_number(&self, text: &str) -> Option<u32> {
        self.texts.find(text).map(|place| place as u32)
    }

    /// Returns the event values that are neither integers nor null.
    pub(crate) fn texts(&self) -> impl Iterator<Item = &str> {
        self.texts.iter()
    }

    /// Returns the number of distinct interned event values.
    pub(crate) fn text_count(&self) -> usize {
        self.texts.len()
    }

    /// Formats an event value for display.
    pub fn shown(&self, value: Content) -> Cow<'_, str> {
        match value {
            Content::Null => "null".into(),
            Content::Integer(integer) => integer.to_string().into(),
            Content::Text(place) => self.texts.get(place as usize).unwrap_or_default().into(),
        }
    }

    /// Returns the total number of delivered events, not counting bookmarks.
    pub fn event_count(&self) -> usize {
        let of = |opening: &Opening| {
            opening.items.iter().filter(|item| item.what != What::Bookmark).count()
        };
        self.openings.iter().map(of).sum()
    }
}

/// Clamps a line number to `u32`. That is harmless, as item lines are only used in messages.
fn short(line: u64) -> u32 {
    u32::try_from(line).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_the_same_as_its_text() {
        let of = |json: &str| content(json, |_| 9);
        assert_eq!(of("17"), Content::Integer(17));
        assert_eq!(of("\"17\""), Content::Integer(17));
        assert_eq!(of("null"), Content::Null);
        for other in ["\"017\"", "\"null\"", "1.5", "\"-0\"", "\"+3\"", "{\"a\": 1}"] {
            assert_eq!(of(other), Content::Text(9), "{other}");
        }
    }

    #[test]
    fn a_feed_is_read_from_its_opening_to_its_end() {
        let mut feeds = Feeds::default();
        for (line, number) in [
            r#"{"time":1,"type":"feed","process":3,"f":"watch","prefix":"k","from":"12","node":"n2"}"#,
            r#"{"time":2,"type":"feed","process":3,"opened":{"revision":14}}"#,
            r#"{"time":3,"type":"feed","process":3,"events":[{"key":"k1","value":"7","revision":12},{"key":"k2","revision":"0/D"}]}"#,
            r#"{"time":4,"type":"feed","process":3,"bookmark":20}"#,
            r#"{"time":5,"type":"feed","process":3,"closed":{"why":"it is old","compacted":15}}"#,
            r#"{"time":6,"type":"feed","process":3,"event":{"key":"k1","value":8}}"#,
        ]
        .into_iter()
        .zip(1..)
        {
            assert!(is_feed(line.as_bytes()));
            feeds.take(line.as_bytes(), number).expect("it is a line of a feed");
        }
        let [first, second] = &feeds.openings[..] else { panic!("{feeds:?}") };
        assert_eq!(first.filter, Some(Filter::Prefix("k".into())));
        assert_eq!((first.from, first.opened), (Some(12), Some((2, Some(14)))));
        let revisions: Vec<_> = first.items.iter().map(|item| item.revision).collect();
        assert_eq!(revisions, [Some(12), Some(13), Some(20)]);
        assert_eq!(first.closed.as_ref().and_then(|end| end.compacted), Some(15));
        // An event after the close starts a subscription with an unknown filter.
        assert_eq!((&second.filter, second.items.len()), (&None, 1));
    }
}
