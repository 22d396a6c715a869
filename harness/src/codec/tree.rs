//! Deserialises types from a tree of JSON values, and tracks the path to any error.

use std::fmt;

use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Expected, IntoDeserializer,
    MapAccess, SeqAccess, Unexpected, VariantAccess, Visitor,
};
use serde::forward_to_deserialize_any;
use serde_json::{Map, Number, Value};

/// Deserialises a type from `value`.
///
/// # Errors
/// Returns the problem with the path to the offending value.
pub(super) fn read<T: DeserializeOwned>(value: &Value) -> Result<T, Mistake> {
    T::deserialize(Node(value))
}

/// One segment of a path into a value: a field name or an array index.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Field(String),
    Item(usize),
}

/// A deserialisation error with its path. Boxed, since every function of every type returns it.
#[derive(Debug)]
pub(super) struct Mistake(Box<Inner>);

#[derive(Debug, Default)]
struct Inner {
    what: String,
    /// Path to the offending value, outermost segment first.
    steps: Vec<Step>,
    /// Whether the error is in the key of the last segment rather than in its value.
    is_about_key: bool,
}

impl Mistake {
    pub(super) fn what(&self) -> &str {
        &self.0.what
    }

    pub(super) fn steps(&self) -> &[Step] {
        &self.0.steps
    }

    pub(super) fn is_about_key(&self) -> bool {
        self.0.is_about_key
    }

    /// Prepends `field` to the error's path.
    pub(super) fn below(self, field: &str) -> Mistake {
        self.after(Step::Field(field.into()))
    }

    fn after(mut self, step: Step) -> Mistake {
        self.0.steps.insert(0, step);
        self
    }

    fn about_key(mut self, key: &str) -> Mistake {
        self.0.is_about_key = true;
        self.below(key)
    }
}

impl fmt::Display for Mistake {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0.what)?;
        for (place, step) in self.0.steps.iter().enumerate() {
            let before = if place == 0 { " in " } else { "." };
            match step {
                Step::Field(name) => write!(formatter, "{before}{name}")?,
                Step::Item(at) => write!(formatter, "{before}{at}")?,
            }
        }
        Ok(())
    }
}

impl std::error::Error for Mistake {}

impl de::Error for Mistake {
    fn custom<T: fmt::Display>(what: T) -> Mistake {
        Mistake(Box::new(Inner { what: what.to_string(), ..Inner::default() }))
    }
}

/// A deserialiser over a borrowed JSON value.
#[derive(Clone, Copy)]
struct Node<'a>(&'a Value);

impl Node<'_> {
    /// Returns the error for a value whose JSON type is not the expected one.
    fn unfit(self, expected: &dyn Expected) -> Mistake {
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
        fn $name<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mistake> {
            match self.0 {
                Value::$kind($value) => $visit($value, visitor),
                _ => Err(self.unfit(&visitor)),
            }
        }
    )+};
}

impl<'de> Deserializer<'de> for Node<'_> {
    type Error = Mistake;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mistake> {
        match self.0 {
            Value::Null => visitor.visit_unit(),
            Value::Bool(value) => visitor.visit_bool(*value),
            Value::Number(value) => number(value, visitor),
            Value::String(value) => visitor.visit_str(value),
            Value::Array(value) => list(value, visitor),
            Value::Object(value) => table(value, visitor),
        }
    }

    only! { Bool(value) |value: &bool, visitor: V| visitor.visit_bool(*value); deserialize_bool }
    only! {
        Number(value) number;
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
        deserialize_f32 deserialize_f64
    }
    only! {
        String(value) |value: &str, visitor: V| visitor.visit_str(value);
        deserialize_char deserialize_str deserialize_string deserialize_identifier
    }
    only! { Array(value) list; deserialize_seq }
    only! { Object(value) table; deserialize_map }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mistake> {
        self.deserialize_any(visitor)
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mistake> {
        self.deserialize_any(visitor)
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mistake> {
        match self.0 {
            Value::Null => visitor.visit_unit(),
            _ => Err(self.unfit(&visitor)),
        }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Mistake> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mistake> {
        match self.0 {
            Value::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Mistake> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        _length: usize,
        visitor: V,
    ) -> Result<V::Value, Mistake> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _length: usize,
        visitor: V,
    ) -> Result<V::Value, Mistake> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Mistake> {
        self.deserialize_map(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Mistake> {
        let (word, value) = match self.0 {
            Value::String(word) => (word, None),
            Value::Object(fields) => match fields.iter().next() {
                Some((word, value)) if fields.len() == 1 => (word, Some(value)),
                _ => return Err(de::Error::custom(counted(fields.len()))),
            },
            _ => return Err(self.unfit(&visitor)),
        };
        visitor.visit_enum(Choice { word, value })
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mistake> {
        visitor.visit_unit()
    }
}

/// Returns the error message for an enum object that does not have exactly one field.
fn counted(fields: usize) -> String {
    let found = if fields == 0 { "none" } else { "several" };
    format!(
        "expected exactly one field here, found {found}: specify one fault per injection, one \
         event per `when`, and one node selector per target"
    )
}

fn number<'de, V: Visitor<'de>>(number: &Number, visitor: V) -> Result<V::Value, Mistake> {
    if let Some(value) = number.as_u64() {
        visitor.visit_u64(value)
    } else if let Some(value) = number.as_i64() {
        visitor.visit_i64(value)
    } else {
        visitor.visit_f64(number.as_f64().unwrap_or(f64::NAN))
    }
}

fn list<'de, V: Visitor<'de>>(items: &[Value], visitor: V) -> Result<V::Value, Mistake> {
    let mut left = Items { items, at: 0 };
    let value = visitor.visit_seq(&mut left)?;
    if left.at < items.len() {
        return Err(de::Error::invalid_length(items.len(), &"fewer elements in array"));
    }
    Ok(value)
}

struct Items<'a> {
    items: &'a [Value],
    at: usize,
}

impl<'de> SeqAccess<'de> for &mut Items<'_> {
    type Error = Mistake;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Mistake> {
        let at = self.at;
        let Some(item) = self.items.get(at) else { return Ok(None) };
        self.at += 1;
        seed.deserialize(Node(item)).map(Some).map_err(|mistake| mistake.after(Step::Item(at)))
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.items.len() - self.at)
    }
}

fn table<'de, V: Visitor<'de>>(
    fields: &Map<String, Value>,
    visitor: V,
) -> Result<V::Value, Mistake> {
    visitor.visit_map(Fields { fields: fields.iter(), now: None })
}

struct Fields<'a> {
    fields: serde_json::map::Iter<'a>,
    now: Option<(&'a str, &'a Value)>,
}

impl<'de> MapAccess<'de> for Fields<'_> {
    type Error = Mistake;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Mistake> {
        let Some((key, value)) = self.fields.next() else { return Ok(None) };
        self.now = Some((key, value));
        seed.deserialize(Word(key)).map(Some).map_err(|mistake| mistake.about_key(key))
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Mistake> {
        let (key, value) = self.now.expect("its key was read");
        seed.deserialize(Node(value)).map_err(|mistake| mistake.below(key))
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.fields.len())
    }
}

/// A deserialiser for a map key or a variant name.
#[derive(Clone, Copy)]
struct Word<'a>(&'a str);

/// Implements the methods for numeric and boolean keys, which JSON stores as strings.
macro_rules! parsed {
    ($($name:ident $visit:ident $type:ty;)+) => {$(
        fn $name<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mistake> {
            match self.0.parse::<$type>() {
                Ok(value) => visitor.$visit(value),
                Err(_) => Err(de::Error::invalid_type(Unexpected::Str(self.0), &visitor)),
            }
        }
    )+};
}

impl<'de> Deserializer<'de> for Word<'_> {
    type Error = Mistake;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mistake> {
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

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mistake> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Mistake> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Mistake> {
        visitor.visit_enum(self.0.into_deserializer())
    }

    forward_to_deserialize_any! {
        i128 u128 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple tuple_struct map
        struct identifier ignored_any
    }
}

/// The name and payload of an enum variant being deserialised.
struct Choice<'a> {
    word: &'a str,
    value: Option<&'a Value>,
}

impl<'de> EnumAccess<'de> for Choice<'_> {
    type Error = Mistake;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Mistake> {
        let variant = seed.deserialize(Word(self.word)).map_err(|mistake| match self.value {
            Some(_) => mistake.about_key(self.word),
            None => mistake,
        })?;
        Ok((variant, self))
    }
}

impl<'a> Choice<'a> {
    /// Returns the variant's payload, or an error if it has none.
    fn held(&self, expected: &str) -> Result<Node<'a>, Mistake> {
        self.value
            .map(Node)
            .ok_or_else(|| de::Error::invalid_type(Unexpected::UnitVariant, &expected))
    }
}

impl<'de> VariantAccess<'de> for Choice<'_> {
    type Error = Mistake;

    fn unit_variant(self) -> Result<(), Mistake> {
        match self.value {
            None | Some(Value::Null) => Ok(()),
            Some(value) => Err(Node(value).unfit(&"unit variant").below(self.word)),
        }
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Mistake> {
        seed.deserialize(self.held("newtype variant")?).map_err(|mistake| mistake.below(self.word))
    }

    fn tuple_variant<V: Visitor<'de>>(
        self,
        _length: usize,
        visitor: V,
    ) -> Result<V::Value, Mistake> {
        let held = self.held("tuple variant")?;
        held.deserialize_seq(visitor).map_err(|mistake| mistake.below(self.word))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Mistake> {
        let held = self.held("struct variant")?;
        held.deserialize_map(visitor).map_err(|mistake| mistake.below(self.word))
    }
}
