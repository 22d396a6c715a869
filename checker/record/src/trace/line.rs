//! A line of a trace: the fields that all events have, followed by those of the event.

use std::borrow::Cow;
use std::fmt;
use std::io::BufRead;
use std::marker::PhantomData;

use serde::de::value::{BorrowedStrDeserializer, MapAccessDeserializer};
use serde::de::{DeserializeOwned, DeserializeSeed, Error, IntoDeserializer, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use super::NodeTraceEvent;
use super::quorum::QuorumEvent;
use super::raft::RaftEvent;

/// An event with its place in its node's trace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TraceEntry<E> {
    /// The node's incarnation, from 1. It increases with each restart.
    pub incarnation: u64,
    /// The event's number within the incarnation, from 0.
    pub seq: u64,
    /// Time on the node's monotonic clock; see [`host_time_ns`].
    pub mono_ns: u64,
    /// The Lamport timestamp, above that of every causally earlier event on another node.
    pub lamport: u64,
    /// The traced event.
    #[serde(flatten)]
    pub event: E,
}

impl<E> TraceEntry<E> {
    /// Returns an entry for `event` at the same place.
    pub fn with_event<T>(&self, event: T) -> TraceEntry<T> {
        let TraceEntry { incarnation, seq, mono_ns, lamport, .. } = *self;
        TraceEntry { incarnation, seq, mono_ns, lamport, event }
    }
}

/// One line of a trace file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TraceLine<'a, E> {
    /// The node that wrote the line.
    pub node: Cow<'a, str>,
    /// The event and its place.
    #[serde(flatten)]
    pub entry: TraceEntry<E>,
}

impl TraceLine<'_, RaftEvent> {
    /// Parses a line of a Raft node's trace, or says why it is malformed.
    pub fn parse_raft(line: &[u8]) -> Result<TraceLine<'_, RaftEvent>, String> {
        parse_line(line)
    }
}

impl TraceLine<'_, QuorumEvent> {
    /// Parses a line of a quorum node's trace, or says why it is malformed.
    pub fn parse_quorum(line: &[u8]) -> Result<TraceLine<'_, QuorumEvent>, String> {
        parse_line(line)
    }
}

impl TraceEntry<NodeTraceEvent> {
    /// Parses a line of either store's trace. Returns `None` if it is malformed.
    pub fn parse(line: &[u8]) -> Option<TraceEntry<NodeTraceEvent>> {
        let raft = TraceLine::parse_raft(line).ok()?.entry;
        let place = raft.with_event(());
        let event = match raft.event {
            RaftEvent::Other => {
                NodeTraceEvent::Quorum(TraceLine::parse_quorum(line).ok()?.entry.event)
            }
            event => NodeTraceEvent::Raft(event),
        };
        Some(place.with_event(event))
    }
}

/// Converts a reading of a node's monotonic clock to the host's clock. `mono_offset_ns` comes from
/// the first event of the incarnation.
#[inline]
pub fn host_time_ns(mono_ns: u64, mono_offset_ns: i64) -> u64 {
    mono_ns.saturating_add_signed(mono_offset_ns.saturating_neg())
}

/// Finds the `kind` of a line that a node wrote, at a fraction of the cost of parsing it.
pub fn sniff_kind(line: &str) -> Option<&str> {
    let (_, rest) = line.split_once(r#""kind":""#)?;
    rest.split('"').next()
}

/// Reads the start events of either store's trace, and the events whose kind `is_wanted`, with
/// `mono_ns` on the host's clock. Malformed lines are skipped, because the checker reports them.
pub fn read_entries(
    source: impl BufRead,
    is_wanted: impl Fn(&str) -> bool,
) -> impl Iterator<Item = TraceEntry<NodeTraceEvent>> {
    let mut lines = source.lines();
    let mut mono_offset_ns = 0;
    std::iter::from_fn(move || {
        loop {
            let line = lines.next()?.ok()?;
            let is_skipped = |kind| !matches!(kind, "start" | "raft_start") && !is_wanted(kind);
            if sniff_kind(&line).is_some_and(is_skipped) {
                continue;
            }
            let Some(mut entry) = TraceEntry::parse(line.as_bytes()) else { continue };
            mono_offset_ns = entry.event.mono_offset_ns().unwrap_or(mono_offset_ns);
            entry.mono_ns = host_time_ns(entry.mono_ns, mono_offset_ns);
            return Some(entry);
        }
    })
}

fn parse_line<E: DeserializeOwned>(line: &[u8]) -> Result<TraceLine<'_, E>, String> {
    let line = str::from_utf8(line).map_err(|_| "the line is not valid UTF-8")?;
    if !line.trim_start().starts_with('{') {
        return Err("expected a JSON object".to_owned());
    }
    serde_json::from_str(line).map_err(|error| {
        // serde counts lines from the start of this one, so only the caller knows the position.
        let message = error.to_string();
        match message.rsplit_once(" at line ") {
            Some((reason, _)) => reason.to_owned(),
            None => message,
        }
    })
}

// Not derived, because `flatten` would copy the event's fields into two more buffers.
impl<'de, E: Deserialize<'de>> Deserialize<'de> for TraceLine<'de, E> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(TraceLineVisitor(PhantomData))
    }
}

struct TraceLineVisitor<E>(PhantomData<E>);

impl<'de, E: Deserialize<'de>> Visitor<'de> for TraceLineVisitor<E> {
    type Value = TraceLine<'de, E>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
        let mut fields = TraceLineFields {
            map,
            node: None,
            incarnation: None,
            seq: None,
            mono_ns: None,
            lamport: None,
        };
        let event = E::deserialize(MapAccessDeserializer::new(&mut fields))?;
        let missing = A::Error::missing_field;
        Ok(TraceLine {
            node: fields.node.ok_or_else(|| missing("node"))?.0,
            entry: TraceEntry {
                incarnation: fields.incarnation.ok_or_else(|| missing("incarnation"))?,
                seq: fields.seq.ok_or_else(|| missing("seq"))?,
                mono_ns: fields.mono_ns.ok_or_else(|| missing("mono_ns"))?,
                lamport: fields.lamport.ok_or_else(|| missing("lamport"))?,
                event,
            },
        })
    }
}

/// Passes the fields of a line on to its event, and keeps those that all lines have.
struct TraceLineFields<'de, A> {
    map: A,
    node: Option<TraceLineText<'de>>,
    incarnation: Option<u64>,
    seq: Option<u64>,
    mono_ns: Option<u64>,
    lamport: Option<u64>,
}

/// A string that is borrowed from the line, unless it has escapes.
#[derive(Deserialize)]
struct TraceLineText<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de, A: MapAccess<'de>> MapAccess<'de> for TraceLineFields<'de, A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, A::Error> {
        while let Some(TraceLineText(name)) = self.map.next_key()? {
            match &*name {
                "node" => self.node = Some(self.map.next_value()?),
                "incarnation" => self.incarnation = Some(self.map.next_value()?),
                "seq" => self.seq = Some(self.map.next_value()?),
                "mono_ns" => self.mono_ns = Some(self.map.next_value()?),
                "lamport" => self.lamport = Some(self.map.next_value()?),
                _ => {
                    let key = match name {
                        Cow::Borrowed(name) => seed.deserialize(BorrowedStrDeserializer::new(name)),
                        Cow::Owned(name) => seed.deserialize(name.into_deserializer()),
                    };
                    return key.map(Some);
                }
            }
        }
        Ok(None)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.map.next_value_seed(seed)
    }
}
