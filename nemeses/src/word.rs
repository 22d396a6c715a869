//! Serde support for plan enums whose variants can be written as a bare string if all their fields
//! are optional: `"majority"` means `{ majority = {} }`.
//!
//! The enums stay externally tagged, and a string is tried first as a unit variant, then as a
//! variant with an empty table. An untagged enum is unsuitable, because its errors name neither the
//! invalid variant nor the valid ones.

use std::collections::BTreeMap;
use std::fmt;
use std::iter::once;
use std::marker::PhantomData;

use schemars::Schema;
use serde::Deserializer;
use serde::de::value::{MapAccessDeserializer, MapDeserializer};
use serde::de::{self, Error, IgnoredAny, IntoDeserializer, MapAccess, Visitor};
use serde_json::{Value, json};

/// An enum that exposes its derived, externally tagged deserialiser.
pub(crate) trait Tagged: Sized {
    /// Deserialises a unit variant's name, or a table that maps one variant name to its fields.
    fn tagged<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error>;
}

/// Deserialises an enum from a bare variant name or a single-entry table.
pub(crate) fn word_or_table<'de, T: Tagged, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    deserializer.deserialize_any(WordOrTable(PhantomData))
}

struct WordOrTable<T>(PhantomData<T>);

impl<'de, T: Tagged> Visitor<'de> for WordOrTable<T> {
    type Value = T;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a string, or a table with exactly one field")
    }

    fn visit_str<E: de::Error>(self, word: &str) -> Result<T, E> {
        let alone: de::value::StrDeserializer<'_, E> = word.into_deserializer();
        T::tagged(alone).or_else(|error: E| {
            let nothing_said: BTreeMap<&str, &str> = BTreeMap::new();
            let table = MapDeserializer::<_, E>::new(once((word, nothing_said)));
            // If the variant is unknown or has required fields, report the first error.
            T::tagged(MapAccessDeserializer::new(table)).map_err(|_| error)
        })
    }

    fn visit_map<A: MapAccess<'de>>(self, mut table: A) -> Result<T, A::Error> {
        let read = T::tagged(MapAccessDeserializer::new(&mut table))?;
        match table.next_key::<IgnoredAny>()? {
            None => Ok(read),
            // Match the wording of the TOML parser's error.
            Some(_) => Err(A::Error::custom("wanted exactly 1 element, more than 1 element")),
        }
    }
}

/// Extends an enum's schema to accept the bare name of each variant without required fields.
pub(crate) fn also_words(schema: &mut Schema) {
    let Some(Value::Array(ways)) = schema.get_mut("oneOf") else {
        return;
    };
    let alone = |way: &Value| {
        let word = way["required"].get(0)?.as_str()?;
        let inner = &way["properties"][word];
        (inner["type"] == "object" && inner.get("required").is_none()).then(|| word.to_owned())
    };
    let words: Vec<String> = ways.iter().filter_map(alone).collect();
    ways.push(json!({"description": "A name on its own selects that option with its default settings.", "type": "string", "enum": words}));
}
