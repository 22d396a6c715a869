//! One event line of a client operation, borrowed from the file's bytes.
//!
//! [`HistoryEvent`] is the owned form with all fields. It costs ten
//! allocations, whereas this form costs none.

use std::borrow::Cow;
use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, Error, Visitor};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::event::{EventProcess, EventType, HistoryEvent};
use super::operation::MISMATCH;
use super::values::ValueId;
use super::vocabulary::FieldMeaning;

/// The fields of an event line that the checker needs. Other fields are skipped.
#[derive(Debug, Deserialize)]
pub struct ParsedEventLine<'a> {
    /// The time in nanoseconds.
    pub time: u64,
    /// Whether the line invokes or completes an operation.
    #[serde(rename = "type")]
    pub kind: EventType,
    /// Who wrote the line.
    #[serde(borrow)]
    pub process: ProcessRef<'a>,
    /// The operation's function name, such as `read`. A line may omit it, because a transaction is
    /// recognised by its value.
    #[serde(borrow, default = "default_function_name")]
    pub f: StringOrIntName<'a>,
    /// The object, if there are several.
    #[serde(borrow, default)]
    pub key: Option<StringOrIntName<'a>>,
    /// `None` only if the field is missing; an explicit `null` is a value.
    #[serde(borrow, default, deserialize_with = "deserialize_value_keeping_null")]
    pub value: Option<EventValue<'a>>,
    /// The node that was asked.
    #[serde(borrow, default)]
    pub node: Option<StringOrIntName<'a>>,
    /// The error as JSON text; `None` if it is missing or null.
    #[serde(borrow, default, deserialize_with = "deserialize_error_json")]
    pub error: Option<&'a str>,
}

/// The standard fields of an event in Squall's format.
pub const EVENT_FIELDS: [&str; 9] =
    ["index", "time", "type", "process", "f", "key", "value", "node", "error"];

/// Function name for an operation without an `f` field.
pub const UNNAMED: &str = "nil";

fn default_function_name() -> StringOrIntName<'static> {
    StringOrIntName(UNNAMED.into())
}

impl ParsedEventLine<'_> {
    /// Converts the line to an event that is not part of any operation. This is used for an `info`
    /// line that completes nothing, because its process has no pending operation.
    pub fn to_non_client_event(&self, process: u64) -> HistoryEvent {
        let value = |json: &str| serde_json::from_str(json).unwrap_or_default();
        let name = |text: &StringOrIntName<'_>| text.as_str().to_owned();
        HistoryEvent {
            index: 0,
            time: self.time,
            kind: self.kind,
            process: EventProcess::Client(process),
            f: name(&self.f),
            key: self.key.as_ref().map(name),
            value: match self.value {
                Some(EventValue::Text(json)) => value(json),
                Some(EventValue::Known(known)) => known.integer().map_or(Value::Null, Value::from),
                None => Value::Null,
            },
            node: self.node.as_ref().map(name),
            error: self.error.map(value),
            extra: Map::new(),
        }
    }
}

/// The `value` field of an event line: either raw JSON text, or the ID of a value that is already
/// parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventValue<'a> {
    /// Valid JSON text, as in the file.
    Text(&'a str),
    /// A value that already has an ID, such as an integer or null.
    Known(ValueId),
}

/// Deserialises a field so that an explicit `null` is a value, unlike a missing field.
fn deserialize_value_keeping_null<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<EventValue<'de>>, D::Error> {
    <&RawValue>::deserialize(deserializer).map(|json| Some(EventValue::Text(json.get())))
}

fn deserialize_error_json<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<&'de str>, D::Error> {
    Ok(Option::<&RawValue>::deserialize(deserializer)?.map(RawValue::get))
}

/// Deserialises a name, given as a string or an integer, into an owned string.
pub(crate) fn deserialize_name<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<String, D::Error> {
    StringOrIntName::deserialize(deserializer).map(|text| text.0.into_owned())
}

/// Deserialises an optional name, given as a string, an integer or null.
pub(crate) fn optional_name<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<String>, D::Error> {
    Ok(Option::<StringOrIntName<'_>>::deserialize(deserializer)?.map(|text| text.0.into_owned()))
}

/// The `process` field of an event: a number or a name.
#[derive(Debug)]
pub enum ProcessRef<'a> {
    /// A client's number.
    Client(u64),
    /// A client or another actor, such as the nemesis.
    Named(Cow<'a, str>),
}

/// A name given as a string or as an integer, since other tools often number their keys.
#[derive(Debug, PartialEq, Eq)]
pub struct StringOrIntName<'a>(pub Cow<'a, str>);

impl StringOrIntName<'_> {
    /// Returns the name as text.
    #[inline]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for ProcessRef<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct ProcessRefVisitor;
        impl<'de> Visitor<'de> for ProcessRefVisitor {
            type Value = ProcessRef<'de>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a process number or a name")
            }
            fn visit_u64<E: Error>(self, number: u64) -> Result<Self::Value, E> {
                Ok(ProcessRef::Client(number))
            }
            fn visit_borrowed_str<E: Error>(self, name: &'de str) -> Result<Self::Value, E> {
                Ok(ProcessRef::Named(name.into()))
            }
            fn visit_str<E: Error>(self, name: &str) -> Result<Self::Value, E> {
                Ok(ProcessRef::Named(name.to_owned().into()))
            }
        }
        deserializer.deserialize_any(ProcessRefVisitor)
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for StringOrIntName<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct NameTextVisitor;
        impl<'de> Visitor<'de> for NameTextVisitor {
            type Value = StringOrIntName<'de>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string or an integer")
            }
            fn visit_u64<E: Error>(self, number: u64) -> Result<Self::Value, E> {
                Ok(StringOrIntName(number.to_string().into()))
            }
            fn visit_i64<E: Error>(self, number: i64) -> Result<Self::Value, E> {
                Ok(StringOrIntName(number.to_string().into()))
            }
            fn visit_borrowed_str<E: Error>(self, text: &'de str) -> Result<Self::Value, E> {
                Ok(StringOrIntName(text.into()))
            }
            fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
                Ok(StringOrIntName(text.to_owned().into()))
            }
        }
        deserializer.deserialize_any(NameTextVisitor)
    }
}

/// The parts of an `error` field that affect checking, as in `{"kind": "mismatch", "seen": 5}`.
#[derive(Debug, Default)]
pub struct ParsedError<'a> {
    /// The kind of error, such as `timeout`.
    pub kind: Option<Cow<'a, str>>,
    pub(crate) seen: Option<EventValue<'a>>,
}

impl<'a> ParsedError<'a> {
    /// Parses the JSON text of an `error` field. A bare string is taken as the kind.
    pub fn parse(error: &'a str) -> ParsedError<'a> {
        #[derive(Deserialize)]
        struct ErrorObject<'a> {
            #[serde(borrow, default)]
            kind: Option<StringOrIntName<'a>>,
            #[serde(borrow, default, alias = "Code")]
            code: Option<&'a RawValue>,
            #[serde(borrow, default, deserialize_with = "deserialize_value_keeping_null")]
            seen: Option<EventValue<'a>>,
        }
        if error.starts_with('{')
            && let Ok(ErrorObject { kind, code, seen }) = serde_json::from_str(error)
        {
            // Object store SDKs put the kind in `code`.
            let code =
                code.and_then(|code| serde_json::from_str::<StringOrIntName<'_>>(code.get()).ok());
            let kind = kind.or_else(|| find_status_word(error)).or(code);
            return ParsedError { kind: kind.map(|kind| kind.0), seen };
        }
        // Jepsen writes `["mismatch", 5]` and `["timeout", "details"]`.
        let items = serde_json::from_str::<Vec<&RawValue>>(error).unwrap_or_default();
        let kind = items.first().map_or(error, |first| first.get());
        let kind = serde_json::from_str::<StringOrIntName<'_>>(kind).ok().map(|text| text.0);
        let kind = kind.map(|kind| match kind.strip_prefix(':') {
            Some(keyword) => keyword.to_owned().into(),
            None => kind,
        });
        let is_mismatch = kind.as_deref() == Some(MISMATCH) && items.len() == 2;
        ParsedError { kind, seen: is_mismatch.then(|| EventValue::Text(items[1].get())) }
    }
}

/// Returns the member of an error object that is a known status, as in `{"name":"NoSuchKey"}`.
fn find_status_word(error: &str) -> Option<StringOrIntName<'_>> {
    let members = super::extra_fields::object_fields(error.as_bytes()).ok()?;
    members.into_iter().find_map(|(name, value)| {
        if value.get().starts_with('{') {
            return find_status_word(value.get());
        }
        let word: StringOrIntName<'_> = serde_json::from_str(value.get()).ok()?;
        // Any other number may be a count or a duration.
        let is_code = ["code", "status"].iter().any(|it| name.as_str().to_lowercase().contains(it));
        let is_status = FieldMeaning::from_response_text(word.as_str()).is_some();
        (is_status && (is_code || value.get().starts_with('"'))).then_some(word)
    })
}
