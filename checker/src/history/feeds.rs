//! Lines of change feeds: what a client asked a store to tell it, and what the store then told.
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
//! They have names and values of their own, so that nothing that is made of the operations changes
//! them. A process has one feed at a time: `watch` begins a new opening.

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

/// All feeds of a history.
#[derive(Debug, Clone, Default)]
pub struct Feeds {
    /// Each time that a feed was opened, in the order of the lines.
    pub openings: Vec<Opening>,
    /// The keys of the events.
    pub keys: Names,
    /// Their values that are neither integers nor null.
    texts: Names,
    /// The last opening of each process. Never iterated: its order is nobody's.
    latest: FxHashMap<String, usize>,
}

/// A feed from its opening to its end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Opening {
    /// Whose it is.
    pub process: String,
    /// The node that was asked, if it is known.
    pub node: Option<String>,
    /// The line that asked for it.
    pub line: u64,
    /// Which changes were asked for; `None` if no line says it.
    pub filter: Option<Filter>,
    /// The first revision that was asked for; `None` if it is what comes next.
    pub from: Option<i64>,
    /// When the store said that it begins, in nanoseconds, and at which revision it then was.
    pub opened: Option<(u64, Option<i64>)>,
    /// What came, in its order.
    pub items: Vec<Item>,
    /// How it ended; `None` if no line says it.
    pub closed: Option<End>,
}

/// Which changes a feed shows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Filter {
    /// All.
    Everything,
    /// Those of one key.
    Key(String),
    /// Those of the keys that begin so.
    Prefix(String),
}

impl Filter {
    /// Whether changes of this key are shown.
    pub fn allows(&self, key: &str) -> bool {
        match self {
            Filter::Everything => true,
            Filter::Key(only) => only == key,
            Filter::Prefix(prefix) => key.starts_with(prefix.as_str()),
        }
    }
}

/// How a feed ended.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct End {
    /// When, in nanoseconds.
    pub time_ns: u64,
    /// Its line.
    pub line: u64,
    /// Why, as the store or the recorder said it.
    pub why: String,
    /// Up to this revision the store had forgotten the changes.
    pub compacted: Option<i64>,
    /// For how long nothing more came after everything was healed, in milliseconds.
    pub waited_ms: Option<u64>,
}

/// One thing that came.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Item {
    /// When it was read, in nanoseconds.
    pub time_ns: u64,
    /// Its revision, if it has one.
    pub revision: Option<i64>,
    /// Its line.
    pub line: u32,
    /// What it is.
    pub what: What,
}

/// What a feed sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum What {
    /// A change of the key at this place of [`Feeds::keys`].
    Event {
        /// The key.
        key: u32,
        /// What it was changed to.
        value: Content,
        /// Which one it is in its message; `None` if nobody knows what came together.
        place: Option<u32>,
    },
    /// All changes up to its revision have been sent.
    Bookmark,
}

/// A value as events and operations are compared: `"17"` is 17, as many stores keep texts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Content {
    /// A key that was deleted.
    Null,
    /// An integer.
    Integer(i64),
    /// A text, by its number.
    Text(u32),
}

impl Content {
    /// The value of an event that has none: it may be any change of its key.
    pub(crate) const UNSTATED: Content = Content::Text(u32::MAX);
}

/// The text of a value of JSON that is neither null nor an integer.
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
        // White space says nothing.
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

/// A null is a delete, which a missing value is not.
fn even_if_null<'de, D: Deserializer<'de>>(from: D) -> Result<Option<&'de RawValue>, D::Error> {
    <&RawValue>::deserialize(from).map(Some)
}

/// Whether a line may be one of a feed. Cheap, and sure only where it says no.
fn may_be_feed(text: &[u8]) -> bool {
    memchr::memmem::find(text, b"\"feed\"").is_some()
}

/// Whether a text of JSON says that it is a line of a feed.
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
    /// Takes up a line of a feed. Returns false if it is not one.
    ///
    /// # Errors
    /// If it is one that cannot be read.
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

    /// The opening to which a line of this process belongs.
    #[inline]
    fn current_opening(&mut self, process: &str, line: u64) -> usize {
        match self.latest.get(process) {
            Some(&place) if self.openings[place].closed.is_none() => place,
            // Nobody knows what it shows.
            _ => self.open(process, line, None),
        }
    }

    /// The value with this JSON text.
    fn intern(&mut self, json: &str) -> Content {
        content(json, |text| self.texts.intern(text) as u32)
    }

    /// Replaces the values of events. `replacement` gives the JSON text of the new one, or none.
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

    /// A value as JSON text; `None` for a delete and for an event without a value.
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

    /// The number of a text, if an event has it.
    pub(crate) fn text_number(&self, text: &str) -> Option<u32> {
        self.texts.find(text).map(|place| place as u32)
    }

    /// The values of events that are neither integers nor null.
    pub(crate) fn texts(&self) -> impl Iterator<Item = &str> {
        self.texts.iter()
    }

    /// How many texts the events have.
    pub(crate) fn text_count(&self) -> usize {
        self.texts.len()
    }

    /// A value as a person reads it.
    pub fn shown(&self, value: Content) -> Cow<'_, str> {
        match value {
            Content::Null => "null".into(),
            Content::Integer(integer) => integer.to_string().into(),
            Content::Text(place) => self.texts.get(place as usize).unwrap_or_default().into(),
        }
    }

    /// How many events came in all.
    pub fn event_count(&self) -> usize {
        let of = |opening: &Opening| {
            opening.items.iter().filter(|item| item.what != What::Bookmark).count()
        };
        self.openings.iter().map(of).sum()
    }
}

/// Nothing but a sentence names lines past four thousand million.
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
        // After its end nobody knows what a feed is to show.
        assert_eq!((&second.filter, second.items.len()), (&None, 1));
    }
}
