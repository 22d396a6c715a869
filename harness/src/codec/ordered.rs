//! Writes TOML that preserves the order of a type's fields, which `serde_json::Value` would lose.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::ser::{Serialize, SerializeMap, Serializer};

/// Converts JSON text to TOML. Null fields are omitted, since TOML has no null.
pub(super) fn json_to_toml(json: &str) -> String {
    let tree: OrderedValue = serde_json::from_str(json).expect("what was written is JSON");
    toml::to_string_pretty(&tree).expect("the types that people edit are tables")
}

enum OrderedValue {
    Null,
    Bool(bool),
    Signed(i64),
    Unsigned(u64),
    Float(f64),
    Text(String),
    List(Vec<OrderedValue>),
    Table(Vec<(String, OrderedValue)>),
}

impl<'de> Deserialize<'de> for OrderedValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<OrderedValue, D::Error> {
        deserializer.deserialize_any(OrderedValueVisitor)
    }
}

struct OrderedValueVisitor;

impl<'de> Visitor<'de> for OrderedValueVisitor {
    type Value = OrderedValue;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<OrderedValue, E> {
        Ok(OrderedValue::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<OrderedValue, E> {
        Ok(OrderedValue::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<OrderedValue, E> {
        Ok(OrderedValue::Signed(value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<OrderedValue, E> {
        Ok(OrderedValue::Unsigned(value))
    }

    fn visit_f64<E>(self, value: f64) -> Result<OrderedValue, E> {
        Ok(OrderedValue::Float(value))
    }

    fn visit_str<E>(self, value: &str) -> Result<OrderedValue, E> {
        Ok(OrderedValue::Text(value.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<OrderedValue, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element()? {
            list.push(item);
        }
        Ok(OrderedValue::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<OrderedValue, A::Error> {
        let mut table = Vec::new();
        while let Some(field) = fields.next_entry()? {
            table.push(field);
        }
        Ok(OrderedValue::Table(table))
    }
}

impl Serialize for OrderedValue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            OrderedValue::Null => serializer.serialize_none(),
            OrderedValue::Bool(value) => serializer.serialize_bool(*value),
            OrderedValue::Signed(value) => serializer.serialize_i64(*value),
            OrderedValue::Unsigned(value) => serializer.serialize_u64(*value),
            OrderedValue::Float(value) => serializer.serialize_f64(*value),
            OrderedValue::Text(value) => serializer.serialize_str(value),
            OrderedValue::List(list) => serializer.collect_seq(list),
            OrderedValue::Table(table) => {
                let mut map = serializer.serialize_map(Some(table.len()))?;
                for (key, value) in table {
                    if !matches!(value, OrderedValue::Null) {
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
