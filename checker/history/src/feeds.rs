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

use super::line::{ProcessRef, StringOrIntName};
use super::names::NameTable;

mod fast_event;
mod lines;
mod revision;

pub(crate) use self::fast_event::FastFeedEvent;
use self::revision::{FeedRevision, RawFeedBookmark, RawSubscriptionClosed, RawSubscriptionOpened};

/// All change feeds of a history.
#[derive(Debug, Clone, Default)]
pub struct ChangeFeeds {
    /// All subscriptions, in the order in which they start in the history file.
    pub openings: Vec<FeedSubscription>,
    /// Interned keys of the events.
    pub keys: NameTable,
    /// Interned event values that are neither integers nor null.
    texts: NameTable,
    /// Index of each process's latest subscription. Never iterated, as its order is arbitrary.
    latest: FxHashMap<String, usize>,
}

/// One subscription to a change feed, from the `watch` request until it closes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeedSubscription {
    /// Name of the subscribing process.
    pub process: String,
    /// The node that served the subscription, if known.
    pub node: Option<String>,
    /// Line number at which the subscription starts.
    pub line: u64,
    /// The keys that were subscribed to, or `None` if there is no `watch` line.
    pub filter: Option<FeedFilter>,
    /// The requested start revision, or `None` to start with the next change.
    pub from: Option<i64>,
    /// The store's confirmation of the subscription: its time in nanoseconds, and the store's
    /// current revision if it reported one.
    pub opened: Option<(u64, Option<i64>)>,
    /// The delivered events and bookmarks, in arrival order.
    pub items: Vec<FeedItem>,
    /// How the subscription ended, or `None` if there is no `closed` line.
    pub closed: Option<SubscriptionEnd>,
}

/// The keys that a subscription covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FeedFilter {
    /// All keys.
    Everything,
    /// A single key.
    Key(String),
    /// All keys with this prefix.
    Prefix(String),
}

impl FeedFilter {
    /// Returns whether the filter covers `key`.
    pub fn allows(&self, key: &str) -> bool {
        match self {
            FeedFilter::Everything => true,
            FeedFilter::Key(only) => only == key,
            FeedFilter::Prefix(prefix) => key.starts_with(prefix.as_str()),
        }
    }
}

/// When and why a subscription ended.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SubscriptionEnd {
    /// Time at which the subscription closed.
    pub time_ns: u64,
    /// Line number of the `closed` line.
    pub line: u64,
    /// The reason given by the store or the recorder.
    pub why: String,
    /// The revision up to which the store had compacted its changes.
    pub compacted: Option<i64>,
    /// How long the subscriber kept waiting without receiving anything before it closed the feed.
    /// Counted only after all faults were healed.
    pub waited_ms: Option<u64>,
}

/// An event or bookmark that a subscription delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FeedItem {
    /// Time at which the client received the item.
    pub time_ns: u64,
    /// The store's revision for the item, if it has one.
    pub revision: Option<i64>,
    /// Line number in the history file.
    pub line: u32,
    /// The content of the item: a change to a key, or a progress notification.
    pub what: FeedPayload,
}

/// The payload of a feed item: a change event or a bookmark.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FeedPayload {
    /// A change of one key.
    Event {
        /// Index of the key in [`ChangeFeeds::keys`].
        key: u32,
        /// The new value of the key.
        value: FeedValue,
        /// Index of this event among those that the store delivered in the same message, or `None`
        /// if the history does not record messages.
        place: Option<u32>,
    },
    /// A notice that all changes up to the item's revision have been sent.
    Bookmark,
}

/// A value in a change feed event, normalised so that it can be compared with written values. For
/// example, `"17"` equals `17`, because many stores keep numbers as strings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum FeedValue {
    /// No value: the key was deleted.
    Null,
    /// An integer, or a string that spells one, such as `"17"` (but not `"017"`).
    Integer(i64),
    /// Any other value, by its interned ID.
    Text(u32),
}

impl FeedValue {
    /// Placeholder for an event that says that a key changed, but not to which value. Such an event
    /// can match any write to the key.
    pub const UNSPECIFIED: FeedValue = FeedValue::Text(u32::MAX);
}

/// Normalises JSON text to a feed value. `intern` assigns IDs to values other than null and
/// integers.
pub fn parse_feed_value(json: &str, mut intern: impl FnMut(&str) -> u32) -> FeedValue {
    let integer = |text: &str| {
        let is_canonical =
            text != "-0" && (text == "0" || !text.trim_start_matches('-').starts_with('0'));
        text.parse::<i64>().ok().filter(|_| is_canonical && !text.starts_with('+'))
    };
    if json == "null" {
        return FeedValue::Null;
    }
    let text: Cow<'_, str> = match json.as_bytes().first() {
        Some(b'"') => match serde_json::from_str::<StringOrIntName<'_>>(json) {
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
        Some(integer) => FeedValue::Integer(integer),
        None => FeedValue::Text(intern(&text)),
    }
}

#[derive(Deserialize)]
struct RawFeedLine<'a> {
    time: u64,
    #[serde(borrow, rename = "type")]
    kind: StringOrIntName<'a>,
    #[serde(borrow, default)]
    process: Option<ProcessRef<'a>>,
    #[serde(borrow, default)]
    f: Option<StringOrIntName<'a>>,
    #[serde(borrow, default)]
    key: Option<StringOrIntName<'a>>,
    #[serde(borrow, default)]
    prefix: Option<StringOrIntName<'a>>,
    #[serde(default)]
    from: Option<FeedRevision>,
    #[serde(borrow, default)]
    node: Option<StringOrIntName<'a>>,
    #[serde(default)]
    opened: Option<RawSubscriptionOpened>,
    #[serde(borrow, default)]
    event: Option<RawFeedEvent<'a>>,
    #[serde(borrow, default)]
    events: Option<Vec<RawFeedEvent<'a>>>,
    #[serde(default)]
    bookmark: Option<RawFeedBookmark>,
    #[serde(default)]
    closed: Option<RawSubscriptionClosed>,
}

#[derive(Deserialize)]
struct RawFeedEvent<'a> {
    #[serde(borrow, default)]
    key: Option<StringOrIntName<'a>>,
    #[serde(borrow, default, deserialize_with = "deserialize_keeping_null")]
    value: Option<&'a RawValue>,
    #[serde(default)]
    revision: Option<FeedRevision>,
}

/// Deserialises an explicit JSON `null` as `Some(null)` rather than `None`. A null value means that
/// the key was deleted, so it must be distinguishable from a missing field.
fn deserialize_keeping_null<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<&'de RawValue>, D::Error> {
    <&RawValue>::deserialize(deserializer).map(Some)
}

/// Cheaply tests whether `text` may be a feed line. Has false positives but no false negatives.
fn may_be_feed_line(text: &[u8]) -> bool {
    memchr::memmem::find(text, b"\"feed\"").is_some()
}

/// Returns whether `text` is a JSON object whose `type` is `feed`.
pub fn is_feed_line(text: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct LineWithTypeOnly<'a> {
        #[serde(borrow, rename = "type")]
        kind: StringOrIntName<'a>,
    }
    may_be_feed_line(text)
        && serde_json::from_slice::<LineWithTypeOnly<'_>>(text)
            .is_ok_and(|line| line.kind.as_str() == "feed")
}

impl ChangeFeeds {
    /// Adds `text` if it is a feed line, and returns whether it is one.
    ///
    /// # Errors
    /// If it is a malformed feed line.
    pub fn try_add_line(
        &mut self,
        text: &[u8],
        line_number: u64,
    ) -> Result<bool, serde_json::Error> {
        if !may_be_feed_line(text) {
            return Ok(false);
        }
        let line = match serde_json::from_slice::<RawFeedLine<'_>>(text) {
            Ok(line) if line.kind.as_str() == "feed" => line,
            Err(error) if is_feed_line(text) => return Err(error),
            Ok(_) | Err(_) => return Ok(false),
        };
        let process = match &line.process {
            Some(ProcessRef::Client(process)) => Cow::Owned(process.to_string()),
            Some(ProcessRef::Named(name)) => Cow::Borrowed(name.as_ref()),
            None => Cow::Borrowed("0"),
        };
        if line.f.is_some() {
            let owned = |text: &StringOrIntName<'_>| text.as_str().to_owned();
            let filter = match (&line.key, &line.prefix) {
                (Some(key), _) => FeedFilter::Key(owned(key)),
                (None, Some(prefix)) => FeedFilter::Prefix(owned(prefix)),
                (None, None) => FeedFilter::Everything,
            };
            self.start_subscription(&process, line_number, Some(filter));
            let subscription = self.openings.last_mut().expect("the subscription was just added");
            subscription.from = line.from.map(|from| from.0);
            subscription.node = line.node.as_ref().map(owned);
        }
        let index = self.current_subscription(&process, line_number);
        if let Some(opened) = line.opened {
            self.openings[index].opened = Some((line.time, opened.revision));
        }
        if let Some(event) = &line.event {
            self.push_event(index, (line.time, line_number), event, None);
        }
        for (position, event) in line.events.iter().flatten().enumerate() {
            self.push_event(index, (line.time, line_number), event, u32::try_from(position).ok());
        }
        let items = &mut self.openings[index].items;
        if let Some(bookmark) = line.bookmark {
            let (revision, item_line) = (Some(bookmark.revision), clamp_line_number(line_number));
            let what = FeedPayload::Bookmark;
            items.push(FeedItem { time_ns: line.time, revision, line: item_line, what });
        }
        if let Some(closed) = line.closed {
            let RawSubscriptionClosed { why, compacted, waited_ms } = closed;
            let end = SubscriptionEnd {
                time_ns: line.time,
                line: line_number,
                why,
                compacted,
                waited_ms,
            };
            self.openings[index].closed = Some(end);
        }
        Ok(true)
    }

    /// Returns the index of the open subscription of `process`, starting one if there is none.
    #[inline]
    fn current_subscription(&mut self, process: &str, line: u64) -> usize {
        match self.latest.get(process) {
            Some(&index) if self.openings[index].closed.is_none() => index,
            // Without a `watch` line, the filter is unknown.
            _ => self.start_subscription(process, line, None),
        }
    }

    /// Converts JSON text to a [`FeedValue`]. Values other than integers and null are interned.
    fn intern(&mut self, json: &str) -> FeedValue {
        parse_feed_value(json, |text| self.texts.intern(text) as u32)
    }

    /// Rewrites all event values. `replacement` returns the new JSON text, or `None` for no value.
    pub fn replace_values(&mut self, replacement: impl Fn(&str) -> Option<String>) {
        let mut replaced: FxHashMap<FeedValue, FeedValue> = FxHashMap::default();
        let mut subscriptions = std::mem::take(&mut self.openings);
        for item in subscriptions.iter_mut().flat_map(|subscription| &mut subscription.items) {
            if let FeedPayload::Event { value, .. } = &mut item.what {
                *value = *replaced.entry(*value).or_insert_with(|| {
                    let Some(json) = self.value_json(*value) else { return *value };
                    replacement(&json).map_or(FeedValue::UNSPECIFIED, |json| self.intern(&json))
                });
            }
        }
        self.openings = subscriptions;
    }

    /// Returns `value` as JSON text, or `None` for a delete or an event without a value.
    pub fn value_json(&self, value: FeedValue) -> Option<String> {
        if [FeedValue::Null, FeedValue::UNSPECIFIED].contains(&value) {
            return None;
        }
        let text = self.display_value(value);
        let is_json = text != "null" && serde_json::from_str::<&RawValue>(&text).is_ok();
        let is_bare = is_json && text.trim() == text && !text.starts_with('"');
        Some(if is_bare { text.into_owned() } else { serde_json::Value::from(text).to_string() })
    }

    fn start_subscription(
        &mut self,
        process: &str,
        line: u64,
        filter: Option<FeedFilter>,
    ) -> usize {
        let index = self.openings.len();
        self.openings.push(FeedSubscription {
            process: process.to_owned(),
            node: None,
            line,
            filter,
            from: None,
            opened: None,
            items: Vec::new(),
            closed: None,
        });
        self.latest.insert(process.to_owned(), index);
        index
    }

    fn push_event(
        &mut self,
        subscription: usize,
        (time_ns, line): (u64, u64),
        event: &RawFeedEvent<'_>,
        position: Option<u32>,
    ) {
        let key = self.keys.intern(event.key.as_ref().map_or("", StringOrIntName::as_str)) as u32;
        let value = event.value.map_or(FeedValue::UNSPECIFIED, |value| self.intern(value.get()));
        let what = FeedPayload::Event { key, value, place: position };
        let revision = event.revision.map(|revision| revision.0);
        self.openings[subscription].items.push(FeedItem {
            time_ns,
            revision,
            line: clamp_line_number(line),
            what,
        });
    }

    /// Returns the interned ID of `text`, if some event has this value.
    pub fn find_text_id(&self, text: &str) -> Option<u32> {
        self.texts.find(text).map(|index| index as u32)
    }

    /// Returns the distinct interned event values. Integers and null are never interned.
    pub fn interned_values(&self) -> impl Iterator<Item = &str> {
        self.texts.iter()
    }

    /// Returns the number of distinct interned event values.
    pub fn n_interned_values(&self) -> usize {
        self.texts.len()
    }

    /// Formats an event value for display.
    pub fn display_value(&self, value: FeedValue) -> Cow<'_, str> {
        match value {
            FeedValue::Null => "null".into(),
            FeedValue::Integer(integer) => integer.to_string().into(),
            FeedValue::Text(id) => self.texts.get(id as usize).unwrap_or_default().into(),
        }
    }

    /// Returns the total number of delivered events, not counting bookmarks.
    pub fn event_count(&self) -> usize {
        let count_events = |subscription: &FeedSubscription| {
            subscription.items.iter().filter(|item| item.what != FeedPayload::Bookmark).count()
        };
        self.openings.iter().map(count_events).sum()
    }
}

/// Clamps a line number to `u32`. That is harmless, as item lines are only used in messages.
fn clamp_line_number(line: u64) -> u32 {
    u32::try_from(line).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_the_same_as_its_text() {
        let parse = |json: &str| parse_feed_value(json, |_| 9);
        assert_eq!(parse("17"), FeedValue::Integer(17));
        assert_eq!(parse("\"17\""), FeedValue::Integer(17));
        assert_eq!(parse("null"), FeedValue::Null);
        for other in ["\"017\"", "\"null\"", "1.5", "\"-0\"", "\"+3\"", "{\"a\": 1}"] {
            assert_eq!(parse(other), FeedValue::Text(9), "{other}");
        }
    }

    #[test]
    fn reads_a_subscription_from_watch_to_close() {
        let mut feeds = ChangeFeeds::default();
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
            assert!(is_feed_line(line.as_bytes()));
            feeds.try_add_line(line.as_bytes(), number).expect("it is a line of a feed");
        }
        let [first, second] = &feeds.openings[..] else { panic!("{feeds:?}") };
        assert_eq!(first.filter, Some(FeedFilter::Prefix("k".into())));
        assert_eq!((first.from, first.opened), (Some(12), Some((2, Some(14)))));
        let revisions: Vec<_> = first.items.iter().map(|item| item.revision).collect();
        assert_eq!(revisions, [Some(12), Some(13), Some(20)]);
        assert_eq!(first.closed.as_ref().and_then(|end| end.compacted), Some(15));
        // An event after the close starts a subscription with an unknown filter.
        assert_eq!((&second.filter, second.items.len()), (&None, 1));
    }
}
