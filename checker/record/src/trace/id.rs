//! Identifies a message or a client operation across the events of a trace.

use std::fmt;

use serde::de::{self, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::SharedStr;

/// The ID of a Raft message or a quorum operation, written as `<name>/<incarnation>/<number>`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TraceId {
    /// The member that sent the message, or the node that coordinates the operation.
    pub name: SharedStr,
    /// The incarnation of that member or node.
    pub incarnation: u64,
    /// The Lamport timestamp of the message, or the operation's number within the incarnation.
    pub number: u64,
}

impl TraceId {
    fn parse(text: &str) -> Option<TraceId> {
        let (rest, number) = text.rsplit_once('/')?;
        let (name, incarnation) = rest.rsplit_once('/')?;
        Some(TraceId {
            name: name.into(),
            incarnation: incarnation.parse().ok()?,
            number: number.parse().ok()?,
        })
    }
}

impl fmt::Display for TraceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.name, self.incarnation, self.number)
    }
}

impl Serialize for TraceId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for TraceId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<TraceId, D::Error> {
        deserializer.deserialize_str(ParsedText {
            expected: "an ID such as `n1/2/3`",
            parse: TraceId::parse,
        })
    }
}

/// Deserialises a string with a function, without copying the string first.
pub(super) struct ParsedText<T> {
    pub(super) expected: &'static str,
    pub(super) parse: fn(&str) -> Option<T>,
}

impl<T> Visitor<'_> for ParsedText<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.expected)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<T, E> {
        (self.parse)(text).ok_or_else(|| E::invalid_value(Unexpected::Str(text), &self))
    }
}
