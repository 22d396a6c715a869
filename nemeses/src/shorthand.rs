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

/// An enum that can be deserialised from serde's externally tagged form, `{"variant": {…}}`. The
/// bare-name shorthand is built on top of that.
pub(crate) trait ExternallyTagged: Sized {
    /// Deserialises a unit variant's name, or a table that maps one variant name to its fields.
    fn deserialize_tagged<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error>;
}

/// Deserialises an enum from a bare variant name or a single-entry table.
pub(crate) fn deserialize_name_or_table<'de, T: ExternallyTagged, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    deserializer.deserialize_any(NameOrTableVisitor(PhantomData))
}

struct NameOrTableVisitor<T>(PhantomData<T>);

impl<'de, T: ExternallyTagged> Visitor<'de> for NameOrTableVisitor<T> {
    type Value = T;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a string, or a table with exactly one field")
    }

    fn visit_str<E: de::Error>(self, name: &str) -> Result<T, E> {
        let bare: de::value::StrDeserializer<'_, E> = name.into_deserializer();
        T::deserialize_tagged(bare).or_else(|error: E| {
            let no_fields: BTreeMap<&str, &str> = BTreeMap::new();
            let table = MapDeserializer::<_, E>::new(once((name, no_fields)));
            // If the variant is unknown or has required fields, report the first error.
            T::deserialize_tagged(MapAccessDeserializer::new(table)).map_err(|_| error)
        })
    }

    fn visit_map<A: MapAccess<'de>>(self, mut table: A) -> Result<T, A::Error> {
        let variant = T::deserialize_tagged(MapAccessDeserializer::new(&mut table))?;
        match table.next_key::<IgnoredAny>()? {
            None => Ok(variant),
            // Match the wording of the TOML parser's error.
            Some(_) => Err(A::Error::custom("wanted exactly 1 element, more than 1 element")),
        }
    }
}

/// Extends an enum's schema to accept the bare name of each variant without required fields.
pub(crate) fn add_bare_variant_names_to_schema(schema: &mut Schema) {
    let Some(Value::Array(variants)) = schema.get_mut("oneOf") else {
        return;
    };
    let bare_name = |variant: &Value| {
        let name = variant["required"].get(0)?.as_str()?;
        let inner = &variant["properties"][name];
        (inner["type"] == "object" && inner.get("required").is_none()).then(|| name.to_owned())
    };
    let names: Vec<String> = variants.iter().filter_map(bare_name).collect();
    variants.push(json!({
        "description": "A name on its own selects that option with its default settings.",
        "type": "string", "enum": names
    }));
}
