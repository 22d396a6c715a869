//! Defines the representation in which models compare the values of a history.

use std::fmt;
use std::sync::Arc;

use serde_json::value::RawValue;

use crate::History;
use crate::list_items::ListItems;
use crate::values::ValueId;

/// A JSON value in canonical form, so that equality does not depend on its spelling in the file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ModelValue {
    /// JSON null, or no value.
    Null,
    /// An integer that fits in 64 bits.
    Integer(i64),
    /// Any other value, as canonical JSON text.
    Json(Arc<str>),
}

impl ModelValue {
    /// Looks up an interned value of `history`.
    #[inline]
    pub fn from_id(history: &History, value: ValueId) -> ModelValue {
        match value.integer() {
            Some(integer) => ModelValue::Integer(integer),
            None => ModelValue::from_canonical_json(&history.value(value)),
        }
    }

    /// Creates a value from canonical JSON text, as returned by [`History::value`].
    #[inline]
    pub fn from_json(json: &str) -> ModelValue {
        ModelValue::from_canonical_json(json)
    }

    fn from_canonical_json(json: &str) -> ModelValue {
        if json == "null" {
            return ModelValue::Null;
        }
        json.parse().map_or_else(|_| ModelValue::Json(json.into()), ModelValue::Integer)
    }

    /// Returns the integer, or `None` for any other type.
    #[inline]
    pub fn integer(&self) -> Option<i64> {
        match self {
            ModelValue::Integer(integer) => Some(*integer),
            _ => None,
        }
    }

    /// Returns the decoded string, or `None` for any other type.
    #[inline]
    pub fn text(&self) -> Option<String> {
        match self {
            ModelValue::Json(json) => serde_json::from_str(json).ok(),
            _ => None,
        }
    }

    /// Creates a JSON string value from unescaped text.
    #[inline]
    pub fn from_text(text: &str) -> ModelValue {
        ModelValue::Json(serde_json::Value::from(text).to_string().into())
    }

    /// Returns the boolean, or `None` for any other type.
    #[inline]
    pub fn boolean(&self) -> Option<bool> {
        match self {
            ModelValue::Json(json) => json.parse().ok(),
            _ => None,
        }
    }

    /// Returns the items of a list, or `None` for any other type.
    #[inline]
    pub fn items(&self) -> Option<Vec<ModelValue>> {
        let ModelValue::Json(json) = self else { return None };
        items_of_json(json)
    }

    /// Returns the items of a list, or of a set as the EDN importer encodes it (`{"set":[1,2]}`).
    pub fn members(&self) -> Option<Vec<ModelValue>> {
        let ModelValue::Json(json) = self else { return None };
        ModelValue::members_of_json(json)
    }

    /// Returns the [members](ModelValue::members) of a value that is given as canonical JSON.
    pub fn members_of_json(json: &str) -> Option<Vec<ModelValue>> {
        #[derive(serde::Deserialize)]
        #[serde(deny_unknown_fields)]
        struct EdnSetWrapper<'a> {
            #[serde(borrow)]
            set: &'a RawValue,
        }
        items_of_json(json).or_else(|| {
            let EdnSetWrapper { set } = serde_json::from_str(json).ok()?;
            items_of_json(set.get())
        })
    }

    /// Returns the items of a two-element list, or `None` for anything else.
    #[inline]
    pub fn pair(&self) -> Option<(ModelValue, ModelValue)> {
        let [first, second] = <[ModelValue; 2]>::try_from(self.items()?).ok()?;
        Some((first, second))
    }

    /// Returns the value as a key name: a string without its quotes, anything else as JSON text.
    #[inline]
    pub fn name(&self) -> String {
        match self {
            ModelValue::Json(json) => {
                serde_json::from_str(json).unwrap_or_else(|_| json.to_string())
            }
            other => other.to_string(),
        }
    }
}

/// The items of a canonical list are canonical.
fn items_of_json(json: &str) -> Option<Vec<ModelValue>> {
    let texts = ListItems::new(json)?;
    let n_commas = memchr::memchr_iter(b',', json.as_bytes()).count();
    let mut items = Vec::with_capacity(n_commas + 1);
    items.extend(texts.map(ModelValue::from_canonical_json));
    Some(items)
}

impl fmt::Display for ModelValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ModelValue::Null => f.write_str("null"),
            ModelValue::Integer(integer) => integer.fmt(f),
            ModelValue::Json(json) => f.write_str(json),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_lists_and_sets_into_items() {
        let list = ModelValue::from_canonical_json(r#"[1,null,"a",[2,3]]"#);
        let items = list.items().unwrap();
        assert_eq!(items[..2], [ModelValue::Integer(1), ModelValue::Null]);
        assert_eq!(items[2].name(), "a");
        assert_eq!(items[3].pair(), Some((ModelValue::Integer(2), ModelValue::Integer(3))));
        assert_eq!(ModelValue::Integer(1).items(), None);
        assert_eq!(ModelValue::from_canonical_json("true").boolean(), Some(true));
        assert_eq!(list.members(), list.items());
        let set = ModelValue::from_canonical_json(r#"{"set":[1,"a"]}"#);
        assert_eq!((set.items(), set.members().map(|items| items.len())), (None, Some(2)));
        assert_eq!(ModelValue::from_canonical_json(r#"{"set":[1],"b":2}"#).members(), None);
    }
}
