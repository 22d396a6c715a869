//! Parses the elements of a set read directly from JSON text, and maps integer elements to ids.
//! Most elements are small integers, and one read may list a million.

use rustc_hash::FxHashMap;
use serde_json::value::RawValue;

use crate::model::ModelValue;

/// A set element, parsed from canonical JSON text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum JsonElement<'t> {
    /// An integer that fits 64 bits.
    Integer(i64),
    /// The JSON text of any other value.
    Text(&'t str),
}

impl<'t> JsonElement<'t> {
    /// Parses an element from its canonical JSON text.
    pub(super) fn from_json(json: &'t str) -> JsonElement<'t> {
        json.parse().map_or(JsonElement::Text(json), JsonElement::Integer)
    }

    pub(super) fn to_model_value(self) -> ModelValue {
        match self {
            JsonElement::Integer(integer) => ModelValue::Integer(integer),
            JsonElement::Text(json) => ModelValue::from_json(json),
        }
    }
}

/// Maximum length of integer text that always fits an `i64`.
const I64_SAFE_LEN: usize = 18;

/// Calls `visit` on each element of the collection `json`. Accepts a list, a set in the form
/// `{"set":[…]}`, or null, which counts as empty. Returns `None` for any other value.
pub(super) fn for_each_element<'t>(
    json: &'t str,
    mut visit: impl FnMut(JsonElement<'t>),
) -> Option<()> {
    let Some(inner) = strip_integer_list_brackets(json)? else {
        let list: Vec<&RawValue> = serde_json::from_str(strip_set_wrapper(json)).ok()?;
        list.into_iter().for_each(|item| visit(JsonElement::from_json(item.get())));
        return Some(());
    };
    let (mut begin, mut number) = (0, 0_i64);
    for (index, byte) in inner.bytes().chain(*b",").enumerate() {
        if byte.is_ascii_digit() {
            // This wraps for long numbers, but those are parsed again below.
            number = number.wrapping_mul(10).wrapping_add(i64::from(byte - b'0'));
        } else if byte == b',' {
            let text = &inner[begin..index];
            match text.len() {
                0 => {}
                1..=I64_SAFE_LEN if text.as_bytes()[0] == b'-' => {
                    visit(JsonElement::Integer(-number))
                }
                1..=I64_SAFE_LEN => visit(JsonElement::Integer(number)),
                _ => visit(JsonElement::from_json(text)),
            }
            (begin, number) = (index + 1, 0);
        }
    }
    Some(())
}

/// Returns the number of elements that [`for_each_element`] would visit.
pub(super) fn count_elements(json: &str) -> Option<usize> {
    match strip_integer_list_brackets(json)? {
        Some("") => Some(0),
        Some(inner) => Some(memchr::memchr_iter(b',', inner.as_bytes()).count() + 1),
        None => serde_json::from_str::<Vec<&RawValue>>(strip_set_wrapper(json))
            .ok()
            .map(|items| items.len()),
    }
}

fn strip_set_wrapper(json: &str) -> &str {
    json.strip_prefix("{\"set\":").and_then(|rest| rest.strip_suffix('}')).unwrap_or(json)
}

/// Strips the brackets from a list of integers: `[1,2]` gives `Some(Some("1,2"))`. Returns
/// `Some(None)` if the list has other elements, and `None` if `json` is not a list.
fn strip_integer_list_brackets(json: &str) -> Option<Option<&str>> {
    if json == "null" {
        return Some(Some(""));
    }
    let inner = strip_set_wrapper(json).strip_prefix('[')?.strip_suffix(']')?;
    // No early exit, so that the loop vectorises.
    let is_integer_byte = |byte: u8| byte.is_ascii_digit() | (byte == b',') | (byte == b'-');
    Some(inner.bytes().fold(true, |all, byte| all & is_integer_byte(byte)).then_some(inner))
}

/// A map from integers to ids: an array for small non-negative keys, a hash map for the rest.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct IntegerIdMap {
    dense: Vec<u32>,
    sparse: FxHashMap<i64, u32>,
}

/// Sentinel for an integer without an id.
pub(super) const NONE: u32 = u32::MAX;

/// Limits how sparse the array of an [`IntegerIdMap`] may get: about this many slots per stored
/// integer.
const SLOTS_PER_ENTRY: usize = 8;

impl IntegerIdMap {
    /// Returns the id of `integer`, or [`NONE`].
    pub(super) fn get(&self, integer: i64) -> u32 {
        let near = usize::try_from(integer).ok().and_then(|index| self.dense.get(index));
        match near {
            Some(&id) if id != NONE || self.sparse.is_empty() => id,
            _ => self.sparse.get(&integer).copied().unwrap_or(NONE),
        }
    }

    /// Maps `integer` to `id`, which must not be [`NONE`]. `len` is the number of integers already
    /// mapped.
    pub(super) fn insert(&mut self, integer: i64, id: u32, len: usize) {
        if let Some(known) = self.sparse.get_mut(&integer) {
            *known = id;
            return;
        }
        match usize::try_from(integer) {
            Ok(index)
                if index < self.dense.len().max(SLOTS_PER_ENTRY * (len + SLOTS_PER_ENTRY)) =>
            {
                if index >= self.dense.len() {
                    self.dense.resize(index + 1, NONE);
                }
                self.dense[index] = id;
            }
            _ => drop(self.sparse.insert(integer, id)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_come_out_as_they_are_written() {
        let items = |json| {
            let mut items = Vec::new();
            for_each_element(json, |item| items.push(item)).map(|()| {
                assert_eq!(count_elements(json), Some(items.len()), "{json}");
                items
            })
        };
        use JsonElement::{Integer, Text};
        assert_eq!(items("null"), Some(vec![]));
        assert_eq!(items("[]"), Some(vec![]));
        assert_eq!(items("[1,-20,0]"), Some(vec![Integer(1), Integer(-20), Integer(0)]));
        assert_eq!(items(r#"{"set":[3]}"#), Some(vec![Integer(3)]));
        assert_eq!(items(r#"[3,"a,b",[4]]"#), Some(vec![Integer(3), Text("\"a,b\""), Text("[4]")]));
        let long =
            "[9223372036854775807,-9223372036854775808,9223372036854775808,123456789012345678]";
        let expected = [
            Integer(i64::MAX),
            Integer(i64::MIN),
            Text("9223372036854775808"),
            Integer(123_456_789_012_345_678),
        ];
        assert_eq!(items(long), Some(expected.to_vec()));
        for other in ["7", "true", r#""a""#, r#"{"a":[1]}"#] {
            assert_eq!((items(other), count_elements(other)), (None, None), "{other}");
        }
    }

    #[test]
    fn a_table_holds_near_and_far_integers() {
        let mut table = IntegerIdMap::default();
        let integers = [5, -1, i64::MAX, 0, 1_000_000, 70, 1_000, i64::MIN, 64, 63];
        for (number, &integer) in (0..).zip(&integers) {
            assert_eq!(table.get(integer), NONE);
            table.insert(integer, number, number as usize);
        }
        for (number, &integer) in (0..).zip(&integers) {
            assert_eq!(table.get(integer), number);
            table.insert(integer, number + 1, integers.len());
            assert_eq!(table.get(integer), number + 1);
        }
        assert_eq!(table.get(6), NONE);
    }
}
