//! Canonicalises JSON, so that model states that differ only in white space or key order compare
//! equal.
//!
//! Numbers and strings keep their text, so the program gets back exactly what it wrote: integers of
//! any size, and `1.0` as a float.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

/// Maximum nesting depth of arrays and objects.
const DEPTH_MAX: usize = 128;

/// Returns `value` without white space and with sorted keys. Fails if it is nested too deeply.
pub(super) fn canonical_json(value: &RawValue) -> Result<String, String> {
    if nesting_depth(value.get()) > DEPTH_MAX {
        return Err(format!("a value may be nested at most {DEPTH_MAX} levels deep"));
    }
    let mut text = String::with_capacity(value.get().len());
    write_canonical(&mut text, value.get())?;
    Ok(text)
}

/// Measures valid JSON in one pass, whereas [`write_canonical`] makes one for each level.
fn nesting_depth(json: &str) -> usize {
    let mut depth = 0;
    let mut deepest = 0;
    let mut is_in_string = false;
    let mut bytes = json.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_in_string = !is_in_string,
            b'[' | b'{' if !is_in_string => depth += 1,
            b']' | b'}' if !is_in_string => depth -= 1,
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    deepest
}

fn write_canonical(text: &mut String, json: &str) -> Result<(), String> {
    let unreadable = |error| format!("it contains a value that cannot be parsed ({error})");
    match json.as_bytes().first() {
        Some(b'[') => {
            let items: Vec<&RawValue> = serde_json::from_str(json).map_err(unreadable)?;
            text.push('[');
            for (index, item) in items.into_iter().enumerate() {
                text.push_str(if index > 0 { "," } else { "" });
                write_canonical(text, item.get())?;
            }
            text.push(']');
        }
        Some(b'{') => {
            let fields: BTreeMap<String, &RawValue> =
                serde_json::from_str(json).map_err(unreadable)?;
            text.push('{');
            for (index, (name, value)) in fields.into_iter().enumerate() {
                text.push_str(if index > 0 { "," } else { "" });
                text.push_str(&serde_json::Value::from(name).to_string());
                text.push(':');
                write_canonical(text, value.get())?;
            }
            text.push('}');
        }
        _ => text.push_str(json),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_sorted_numbers_are_kept_and_depth_is_limited() {
        let of = |json: &str| canonical_json(serde_json::from_str(json).unwrap());
        let state =
            r#" { "b": [2, {"y": 1.0, "x": "a, b"}], "a": 123456789012345678901234567890 }"#;
        let expected = r#"{"a":123456789012345678901234567890,"b":[2,{"x":"a, b","y":1.0}]}"#;
        assert_eq!(of(state).unwrap(), expected);
        assert!(of(&format!(r#"["\"{}"]"#, "[".repeat(DEPTH_MAX))).is_ok());
        let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
        assert!(of(&nested(DEPTH_MAX)).is_ok() && of(&nested(DEPTH_MAX + 1)).is_err());
    }
}
