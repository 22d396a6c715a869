//! Writes TOML that preserves the order of a type's fields, which `serde_json::Value` would lose.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::ser::{Serialize, SerializeMap, Serializer};

/// Converts JSON text to TOML. Null fields are omitted, since TOML has no null.
pub(super) fn json_to_toml(json: &str) -> String {
    let tree: OrderPreservingValue =
        serde_json::from_str(json).expect("the serialiser's output is valid JSON");
    toml::to_string_pretty(&tree).expect("user-editable types serialise to TOML tables")
}

enum OrderPreservingValue {
    Null,
    Bool(bool),
    Signed(i64),
    Unsigned(u64),
    Float(f64),
    Text(String),
    List(Vec<OrderPreservingValue>),
    Table(Vec<(String, OrderPreservingValue)>),
}

impl<'de> Deserialize<'de> for OrderPreservingValue {
    fn deserialize<D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<OrderPreservingValue, D::Error> {
        deserializer.deserialize_any(OrderedValueVisitor)
    }
}

struct OrderedValueVisitor;

impl<'de> Visitor<'de> for OrderedValueVisitor {
    type Value = OrderPreservingValue;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<OrderPreservingValue, E> {
        Ok(OrderPreservingValue::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<OrderPreservingValue, E> {
        Ok(OrderPreservingValue::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<OrderPreservingValue, E> {
        Ok(OrderPreservingValue::Signed(value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<OrderPreservingValue, E> {
        Ok(OrderPreservingValue::Unsigned(value))
    }

    fn visit_f64<E>(self, value: f64) -> Result<OrderPreservingValue, E> {
        Ok(OrderPreservingValue::Float(value))
    }

    fn visit_str<E>(self, value: &str) -> Result<OrderPreservingValue, E> {
        Ok(OrderPreservingValue::Text(value.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<OrderPreservingValue, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element()? {
            list.push(item);
        }
        Ok(OrderPreservingValue::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<OrderPreservingValue, A::Error> {
        let mut table = Vec::new();
        while let Some(field) = fields.next_entry()? {
            table.push(field);
        }
        Ok(OrderPreservingValue::Table(table))
    }
}

impl Serialize for OrderPreservingValue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            OrderPreservingValue::Null => serializer.serialize_none(),
            OrderPreservingValue::Bool(value) => serializer.serialize_bool(*value),
            OrderPreservingValue::Signed(value) => serializer.serialize_i64(*value),
            OrderPreservingValue::Unsigned(value) => serializer.serialize_u64(*value),
            OrderPreservingValue::Float(value) => serializer.serialize_f64(*value),
            OrderPreservingValue::Text(value) => serializer.serialize_str(value),
            OrderPreservingValue::List(list) => serializer.collect_seq(list),
            OrderPreservingValue::Table(table) => {
                let mut map = serializer.serialize_map(Some(table.len()))?;
                for (key, value) in table {
                    if !matches!(value, OrderPreservingValue::Null) {
                        map.serialize_entry(key, value)?;
                    }
                }
                map.end()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn fields_keep_their_order_and_null_is_left_out() {
        let json = r#"{"z":1,"none":null,"a":[{"y":"b","x":-2}],"m":{"q":0.5,"b":true}}"#;
        let toml = "z = 1\n\n[[a]]\ny = \"b\"\nx = -2\n\n[m]\nq = 0.5\nb = true\n";
        assert_eq!(super::json_to_toml(json), toml);
    }
}
