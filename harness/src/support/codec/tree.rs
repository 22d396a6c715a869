//! Deserialises types from a tree of JSON values, and tracks the path to any error.

use std::fmt;

use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Expected, IntoDeserializer,
    MapAccess, SeqAccess, Unexpected, VariantAccess, Visitor,
};
use serde::forward_to_deserialize_any;
use serde_json::{Map, Number, Value};

use crate::support::spelling::{did_you_mean, near_miss, synonym_or_near_miss};

/// Deserialises a type from `value`.
///
/// # Errors
/// Returns the problem with the path to the offending value.
pub(super) fn deserialise<T: DeserializeOwned>(value: &Value) -> Result<T, TreeError> {
    T::deserialize(ValueDeserializer(value))
}

/// One segment of a path into a value: a field name or an array index.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ValuePathSegment {
    Field(String),
    Item(usize),
}

/// A deserialisation error with the path to the offending value. It is boxed to keep the `Result`
/// of every deserialiser function small.
#[derive(Debug)]
pub(super) struct TreeError(Box<TreeErrorDetails>);

#[derive(Debug, Default)]
struct TreeErrorDetails {
    message: String,
    /// Path to the offending value, outermost segment first.
    path: Vec<ValuePathSegment>,
    /// Whether the error is in the name of the field at `path`, rather than in its value.
    is_in_field_name: bool,
}

impl TreeError {
    pub(super) fn message(&self) -> &str {
        &self.0.message
    }

    pub(super) fn path(&self) -> &[ValuePathSegment] {
        &self.0.path
    }

    pub(super) fn is_in_field_name(&self) -> bool {
        self.0.is_in_field_name
    }

    /// Prepends `field` to the error's path.
    pub(super) fn prepend_field_to_path(self, field: &str) -> TreeError {
        self.prepend_to_path(ValuePathSegment::Field(field.into()))
    }

    fn prepend_to_path(mut self, segment: ValuePathSegment) -> TreeError {
        self.0.path.insert(0, segment);
        self
    }

    fn at_key(mut self, key: &str) -> TreeError {
        self.0.is_in_field_name = true;
        self.prepend_field_to_path(key)
    }
}

impl fmt::Display for TreeError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0.message)?;
        for (index, segment) in self.0.path.iter().enumerate() {
            let before = if index == 0 { " in " } else { "." };
            match segment {
                ValuePathSegment::Field(name) => write!(formatter, "{before}{name}")?,
                ValuePathSegment::Item(at) => write!(formatter, "{before}{at}")?,
            }
        }
        Ok(())
    }
}

impl std::error::Error for TreeError {}

impl de::Error for TreeError {
    fn custom<T: fmt::Display>(what: T) -> TreeError {
        TreeError(Box::new(TreeErrorDetails {
            message: what.to_string(),
            ..TreeErrorDetails::default()
        }))
    }

    fn unknown_field(field: &str, expected: &'static [&'static str]) -> TreeError {
        let offered = || expected.iter().copied().filter(|it| !super::INTERNAL_FIELDS.contains(it));
        match near_miss(field, offered()) {
            Some(meant) => Self::custom(format!("unknown field `{field}`{}", did_you_mean(meant))),
            None if offered().count() < expected.len() => {
                let names = Vec::from_iter(offered()).join("`, `");
                Self::custom(format!("unknown field `{field}`, expected one of `{names}`"))
            }
            None => Self::custom(de::value::Error::unknown_field(field, expected)),
        }
    }

    fn unknown_variant(word: &str, expected: &'static [&'static str]) -> TreeError {
        match synonym_or_near_miss(word, expected) {
            Some(meant) => Self::custom(format!("unknown variant `{word}`{}", did_you_mean(meant))),
            None => Self::custom(de::value::Error::unknown_variant(word, expected)),
        }
    }
}

/// A deserialiser over a borrowed JSON value.
#[derive(Clone, Copy)]
struct ValueDeserializer<'a>(&'a Value);

impl ValueDeserializer<'_> {
    /// Returns the error for a value whose JSON type is not the expected one.
    fn type_mismatch(self, expected: &dyn Expected) -> TreeError {
        let found = match self.0 {
            Value::Null => Unexpected::Unit,
            Value::Bool(value) => Unexpected::Bool(*value),
            Value::Number(number) => match (number.as_u64(), number.as_i64(), number.as_f64()) {
                (Some(value), ..) => Unexpected::Unsigned(value),
                (_, Some(value), _) => Unexpected::Signed(value),
                (.., value) => Unexpected::Float(value.unwrap_or(f64::NAN)),
            },
            Value::String(text) => Unexpected::Str(text),
            Value::Array(_) => Unexpected::Seq,
            Value::Object(_) => Unexpected::Map,
        };
        de::Error::invalid_type(found, expected)
    }
}

/// Implements methods that accept only one JSON type, so that other visitor methods are not
/// compiled.
macro_rules! only {
    ($kind:ident($value:ident) $visit:expr; $($name:ident)+) => {$(
        fn $name<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TreeError> {
            match self.0 {
                Value::$kind($value) => $visit($value, visitor),
                _ => Err(self.type_mismatch(&visitor)),
            }
        }
    )+};
}

impl<'de> Deserializer<'de> for ValueDeserializer<'_> {
    type Error = TreeError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TreeError> {
        match self.0 {
            Value::Null => visitor.visit_unit(),
            Value::Bool(value) => visitor.visit_bool(*value),
            Value::Number(value) => visit_number(value, visitor),
            Value::String(value) => visitor.visit_str(value),
            Value::Array(value) => visit_array(value, visitor),
            Value::Object(value) => visit_object(value, visitor),
        }
    }

    only! { Bool(value) |value: &bool, visitor: V| visitor.visit_bool(*value); deserialize_bool }
    only! {
        Number(value) visit_number;
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
        deserialize_f32 deserialize_f64
    }
    only! {
        String(value) |value: &str, visitor: V| visitor.visit_str(value);
        deserialize_char deserialize_str deserialize_string deserialize_identifier
    }
    only! { Array(value) visit_array; deserialize_seq }
    only! { Object(value) visit_object; deserialize_map }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TreeError> {
        self.deserialize_any(visitor)
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TreeError> {
        self.deserialize_any(visitor)
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TreeError> {
        match self.0 {
            Value::Null => visitor.visit_unit(),
            _ => Err(self.type_mismatch(&visitor)),
        }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, TreeError> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TreeError> {
        match self.0 {
            Value::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, TreeError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        _length: usize,
        visitor: V,
    ) -> Result<V::Value, TreeError> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _length: usize,
        visitor: V,
    ) -> Result<V::Value, TreeError> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, TreeError> {
        self.deserialize_map(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, TreeError> {
        let (name, value) = match self.0 {
            Value::String(name) => (name, None),
            Value::Object(fields) => match fields.iter().next() {
                Some((name, value)) if fields.len() == 1 => (name, Some(value)),
                _ => return Err(de::Error::custom(field_count_message(fields.len()))),
            },
            _ => return Err(self.type_mismatch(&visitor)),
        };
        visitor.visit_enum(EnumVariantAccess { name, value })
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TreeError> {
        visitor.visit_unit()
    }
}

/// Returns the error message for a JSON object that should encode an enum variant. Such an object
/// needs exactly one field, but has `n_fields`.
fn field_count_message(n_fields: usize) -> String {
    let found = if n_fields == 0 { "none" } else { "several" };
    format!(
        "expected exactly one field here, found {found}: specify one fault per injection, one \
         event per `when`, and one node selector per target"
    )
}

fn visit_number<'de, V: Visitor<'de>>(number: &Number, visitor: V) -> Result<V::Value, TreeError> {
    if let Some(value) = number.as_u64() {
        visitor.visit_u64(value)
    } else if let Some(value) = number.as_i64() {
        visitor.visit_i64(value)
    } else {
        visitor.visit_f64(number.as_f64().unwrap_or(f64::NAN))
    }
}

fn visit_array<'de, V: Visitor<'de>>(items: &[Value], visitor: V) -> Result<V::Value, TreeError> {
    let mut left = JsonSeqAccess { items, index: 0 };
    let value = visitor.visit_seq(&mut left)?;
    if left.index < items.len() {
        return Err(de::Error::invalid_length(items.len(), &"fewer elements in array"));
    }
    Ok(value)
}

struct JsonSeqAccess<'a> {
    items: &'a [Value],
    index: usize,
}

impl<'de> SeqAccess<'de> for &mut JsonSeqAccess<'_> {
    type Error = TreeError;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, TreeError> {
        let at = self.index;
        let Some(item) = self.items.get(at) else { return Ok(None) };
        self.index += 1;
        seed.deserialize(ValueDeserializer(item))
            .map(Some)
            .map_err(|error| error.prepend_to_path(ValuePathSegment::Item(at)))
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.items.len() - self.index)
    }
}

fn visit_object<'de, V: Visitor<'de>>(
    fields: &Map<String, Value>,
    visitor: V,
) -> Result<V::Value, TreeError> {
    visitor.visit_map(JsonMapAccess { fields: fields.iter(), current: None })
}

struct JsonMapAccess<'a> {
    fields: serde_json::map::Iter<'a>,
    current: Option<(&'a str, &'a Value)>,
}

impl<'de> MapAccess<'de> for JsonMapAccess<'_> {
    type Error = TreeError;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, TreeError> {
        let Some((key, value)) = self.fields.next() else { return Ok(None) };
        self.current = Some((key, value));
        seed.deserialize(KeyDeserializer(key)).map(Some).map_err(|error| error.at_key(key))
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, TreeError> {
        let (key, value) = self.current.expect("a map key is read before its value");
        seed.deserialize(ValueDeserializer(value)).map_err(|error| error.prepend_field_to_path(key))
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.fields.len())
    }
}

/// A deserialiser for a map key or a variant name.
#[derive(Clone, Copy)]
struct KeyDeserializer<'a>(&'a str);

/// Implements the methods for numeric and boolean keys, which JSON stores as strings.
macro_rules! parsed {
    ($($name:ident $visit:ident $type:ty;)+) => {$(
        fn $name<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TreeError> {
            match self.0.parse::<$type>() {
                Ok(value) => visitor.$visit(value),
                Err(_) => Err(de::Error::invalid_type(Unexpected::Str(self.0), &visitor)),
            }
        }
    )+};
}

impl<'de> Deserializer<'de> for KeyDeserializer<'_> {
    type Error = TreeError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TreeError> {
        visitor.visit_str(self.0)
    }

    parsed! {
        deserialize_bool visit_bool bool;
        deserialize_i8 visit_i64 i64;
        deserialize_i16 visit_i64 i64;
        deserialize_i32 visit_i64 i64;
        deserialize_i64 visit_i64 i64;
        deserialize_u8 visit_u64 u64;
        deserialize_u16 visit_u64 u64;
        deserialize_u32 visit_u64 u64;
        deserialize_u64 visit_u64 u64;
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TreeError> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, TreeError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, TreeError> {
        visitor.visit_enum(self.0.into_deserializer())
    }

    forward_to_deserialize_any! {
        i128 u128 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple tuple_struct map
        struct identifier ignored_any
    }
}

/// The name and payload of an enum variant being deserialised.
struct EnumVariantAccess<'a> {
    name: &'a str,
    value: Option<&'a Value>,
}

impl<'de> EnumAccess<'de> for EnumVariantAccess<'_> {
    type Error = TreeError;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), TreeError> {
        let variant =
            seed.deserialize(KeyDeserializer(self.name)).map_err(|error| match self.value {
                Some(_) => error.at_key(self.name),
                None => error,
            })?;
        Ok((variant, self))
    }
}

impl<'a> EnumVariantAccess<'a> {
    /// Returns the variant's payload, or an error if it has none.
    fn payload(&self, expected: &str) -> Result<ValueDeserializer<'a>, TreeError> {
        self.value
            .map(ValueDeserializer)
            .ok_or_else(|| de::Error::invalid_type(Unexpected::UnitVariant, &expected))
    }
}

impl<'de> VariantAccess<'de> for EnumVariantAccess<'_> {
    type Error = TreeError;

    fn unit_variant(self) -> Result<(), TreeError> {
        match self.value {
            None | Some(Value::Null) => Ok(()),
            Some(value) => Err(ValueDeserializer(value)
                .type_mismatch(&"unit variant")
                .prepend_field_to_path(self.name)),
        }
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, TreeError> {
        seed.deserialize(self.payload("newtype variant")?)
            .map_err(|error| error.prepend_field_to_path(self.name))
    }

    fn tuple_variant<V: Visitor<'de>>(
        self,
        _length: usize,
        visitor: V,
    ) -> Result<V::Value, TreeError> {
        let payload = self.payload("tuple variant")?;
        payload.deserialize_seq(visitor).map_err(|error| error.prepend_field_to_path(self.name))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, TreeError> {
        let payload = self.payload("struct variant")?;
        payload.deserialize_map(visitor).map_err(|error| error.prepend_field_to_path(self.name))
    }
}
