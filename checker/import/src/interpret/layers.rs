//! Detects and removes the wrappers that a client may leave around a value: `[7]`, `{"value":7}`
//! and `"7\n"` all contain 7.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde_json::value::RawValue;

/// Maximum number of nested wrappers around one value.
const LAYERS_MAX: usize = 4;

/// Maximum number of an object's fields that are tried.
const FIELDS_MAX: usize = 16;

/// One level of wrapping or encoding around a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum WrapperLayer {
    /// A one-element list, such as the rows of a query.
    List,
    /// An object that holds the value in the field with this name.
    Field(String),
    /// White space around a string.
    Whitespace,
    /// JSON serialised into a string.
    JsonString,
    /// Quoting within a string: `'a'`, Python's `b'a'`, or the keyword `:a`.
    Quotes,
    /// A printed option: Java's `Optional[a]` or Rust's `Some(1)`.
    Optional,
    /// A base64-encoded string.
    Base64,
    /// A hex-encoded string.
    Hex,
    /// A string as an array of byte values.
    Bytes,
    /// A list or set whose elements are each wrapped in the following layers, as in
    /// `[{"v":1},{"v":2}]`.
    EachElement,
}

/// The wrappers around a value, outermost first.
pub(super) type WrapperLayers = Vec<WrapperLayer>;

impl WrapperLayer {
    /// Removes this wrapper from `json`, turning `[7]` into `7` for example. Returns `None` if
    /// `json` does not have this wrapper.
    fn peel(&self, json: &str) -> Option<String> {
        match self {
            WrapperLayer::List => match &array_items(json)?[..] {
                [] => Some("null".to_owned()),
                [only] => Some((*only).to_owned()),
                _ => None,
            },
            WrapperLayer::Field(name) => {
                let fields: BTreeMap<String, &RawValue> = serde_json::from_str(json).ok()?;
                match fields.get(name) {
                    Some(value) => Some(value.get().to_owned()),
                    None => fields.is_empty().then(|| "null".to_owned()),
                }
            }
            WrapperLayer::Bytes => {
                let bytes: Vec<u8> = serde_json::from_str(json).ok()?;
                if bytes.is_empty() { Some("null".to_owned()) } else { utf8_to_json_string(bytes) }
            }
            WrapperLayer::EachElement => None,
            WrapperLayer::Whitespace
            | WrapperLayer::JsonString
            | WrapperLayer::Quotes
            | WrapperLayer::Optional
            | WrapperLayer::Base64
            | WrapperLayer::Hex => {
                let text: String = serde_json::from_str(json).ok()?;
                self.peel_string(&text)
            }
        }
    }

    fn peel_string(&self, text: &str) -> Option<String> {
        match self {
            WrapperLayer::Whitespace => {
                Some(text.trim()).filter(|inner| *inner != text).map(to_json_string)
            }
            WrapperLayer::JsonString => {
                let is_more_than_a_number = text.starts_with(['{', '[', '"']) || text == "null";
                let json: &RawValue = serde_json::from_str(text).ok()?;
                is_more_than_a_number.then(|| json.get().to_owned())
            }
            WrapperLayer::Quotes => {
                let inside = |text: &str, quote| {
                    text.strip_prefix(quote)?.strip_suffix(quote).map(to_json_string)
                };
                let text_of_bytes = text.strip_prefix('b').unwrap_or(text);
                inside(text_of_bytes, '\'')
                    .or_else(|| inside(text_of_bytes, '"').filter(|_| text_of_bytes != text))
                    .or_else(|| text.strip_prefix(':').map(to_json_string))
            }
            WrapperLayer::Optional => {
                let inside = |(start, end)| text.strip_prefix(start)?.strip_suffix(end);
                let inner = [("Optional[", ']'), ("Some(", ')')].into_iter().find_map(inside)?;
                let is_json = serde_json::from_str::<&RawValue>(inner).is_ok();
                Some(if is_json { inner.to_owned() } else { to_json_string(inner) })
            }
            WrapperLayer::Base64 => utf8_to_json_string(decode_base64(text)?),
            WrapperLayer::Hex => {
                let digits = text.strip_prefix("0x").or_else(|| text.strip_prefix("\\x"));
                utf8_to_json_string(decode_hex(digits.unwrap_or(text))?)
            }
            _ => None,
        }
    }
}

/// Returns the wrappers that could be outermost in `json`, judging by its first character. A
/// string, for example, could be base64 or hex.
fn possible_outer_layers(json: &str) -> WrapperLayers {
    match json.as_bytes().first() {
        Some(b'[') => vec![WrapperLayer::List, WrapperLayer::Bytes],
        Some(b'{') => {
            let fields: BTreeMap<String, &RawValue> =
                serde_json::from_str(json).unwrap_or_default();
            fields.into_keys().take(FIELDS_MAX).map(WrapperLayer::Field).collect()
        }
        Some(b'"') => {
            vec![
                WrapperLayer::Whitespace,
                WrapperLayer::JsonString,
                WrapperLayer::Quotes,
                WrapperLayer::Optional,
                WrapperLayer::Base64,
                WrapperLayer::Hex,
            ]
        }
        _ => Vec::new(),
    }
}

/// Finds all ways to unwrap `json` into a value that satisfies `is_wanted`, and returns the
/// wrappers removed by each. If `is_in_collection` is true, the value must be an element of a list
/// or set.
pub(super) fn find_wrappers(
    json: &str,
    is_in_collection: bool,
    is_wanted: &dyn Fn(&str) -> bool,
) -> Vec<WrapperLayers> {
    let mut found = Vec::new();
    let state = if is_in_collection {
        TargetNesting::InUnopenedCollection
    } else {
        TargetNesting::OutsideCollections
    };
    find_wrappers_recursively(json, state, is_wanted, &mut Vec::new(), &mut found);
    found
}

/// Where the value being sought is, relative to the JSON text that is being unwrapped.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TargetNesting {
    OutsideCollections,
    InUnopenedCollection,
    InOpenedCollection,
}

fn find_wrappers_recursively(
    json: &str,
    nesting: TargetNesting,
    is_wanted: &dyn Fn(&str) -> bool,
    removed_layers: &mut WrapperLayers,
    found: &mut Vec<WrapperLayers>,
) {
    if nesting != TargetNesting::InUnopenedCollection
        && !removed_layers.is_empty()
        && is_wanted(json)
    {
        found.push(removed_layers.clone());
        return;
    }
    if removed_layers.len() == LAYERS_MAX {
        return;
    }
    if let Some(first) = parse_list_or_set(json)
        .filter(|_| nesting == TargetNesting::InUnopenedCollection)
        .and_then(first_non_null)
    {
        removed_layers.push(WrapperLayer::EachElement);
        find_wrappers_recursively(
            first,
            TargetNesting::InOpenedCollection,
            is_wanted,
            removed_layers,
            found,
        );
        removed_layers.pop();
    }
    for layer in possible_outer_layers(json) {
        if let Some(inner) = layer.peel(json) {
            removed_layers.push(layer);
            find_wrappers_recursively(&inner, nesting, is_wanted, removed_layers, found);
            removed_layers.pop();
        }
    }
}

fn first_non_null((_, items): (bool, Vec<&str>)) -> Option<&str> {
    items.into_iter().find(|item| *item != "null")
}

/// Removes `layers` from `json`. A value that is wrapped differently is returned unchanged.
pub(super) fn strip_layers(layers: &[WrapperLayer], json: &str) -> String {
    try_strip_layers(layers, json).unwrap_or_else(|| json.to_owned())
}

fn try_strip_layers(layers: &[WrapperLayer], json: &str) -> Option<String> {
    let Some((layer, rest)) = layers.split_first() else { return Some(json.to_owned()) };
    if json == "null" {
        return Some(json.to_owned());
    }
    if *layer != WrapperLayer::EachElement {
        return try_strip_layers(rest, &layer.peel(json)?);
    }
    let (is_set, items) = parse_list_or_set(json)?;
    let items: Vec<String> = items.into_iter().map(|item| strip_layers(rest, item)).collect();
    let list = format!("[{}]", items.join(","));
    Some(if is_set { format!("{{\"set\":{list}}}") } else { list })
}

/// Parses a JSON list, or a set written as `{"set":[…]}`. Returns `(is_set, elements)`.
pub(super) fn parse_list_or_set(json: &str) -> Option<(bool, Vec<&str>)> {
    let inside = json.strip_prefix("{\"set\":").and_then(|rest| rest.strip_suffix('}'));
    Some((inside.is_some(), array_items(inside.unwrap_or(json))?))
}

fn array_items(json: &str) -> Option<Vec<&str>> {
    let items: Vec<&RawValue> = serde_json::from_str(json).ok()?;
    Some(items.into_iter().map(RawValue::get).collect())
}

fn to_json_string(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

fn utf8_to_json_string(bytes: Vec<u8>) -> Option<String> {
    String::from_utf8(bytes).ok().map(|text| to_json_string(&text))
}

/// Decodes base64 in the standard or the URL-safe alphabet.
fn decode_base64(text: &str) -> Option<Vec<u8>> {
    const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true);
    const ENGINES: [GeneralPurpose; 2] =
        [GeneralPurpose::new(&STANDARD, LENIENT), GeneralPurpose::new(&URL_SAFE, LENIENT)];
    ENGINES.iter().find_map(|engine| engine.decode(text).ok()).filter(|bytes| !bytes.is_empty())
}

fn decode_hex(digits: &str) -> Option<Vec<u8>> {
    hex::decode(digits).ok().filter(|bytes| !bytes.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find_and_strip(json: &str, in_lists: bool, wanted: &str) -> Option<String> {
        let found = find_wrappers(json, in_lists, &|inner| inner == wanted);
        found.first().map(|layers| strip_layers(layers, json))
    }

    #[test]
    fn finds_a_value_inside_its_wrappers() {
        for json in [
            "[7]",
            r#"{"value":7}"#,
            r#"[{"v":7}]"#,
            r#"{"data":{"value":7,"version":3}}"#,
            r#""{\"value\":7}""#,
        ] {
            assert_eq!(find_and_strip(json, false, "7").as_deref(), Some("7"), "{json}");
        }
        for json in [
            r#""fig\n""#,
            r#""\"fig\"""#,
            r#""'fig'""#,
            r#""b'fig'""#,
            r#"":fig""#,
            r#""Optional[fig]""#,
            r#""Some(\"fig\")""#,
            r#""Zmln""#,
            r#""\\x666967""#,
            "[102,105,103]",
            r#"["fig"]"#,
        ] {
            assert_eq!(
                find_and_strip(json, false, r#""fig""#).as_deref(),
                Some(r#""fig""#),
                "{json}"
            );
        }
    }

    #[test]
    fn strips_wrappers_of_a_collection_and_of_its_elements() {
        for json in [r#"[[1],[2]]"#, r#"{"rows":[1,2]}"#, r#"[{"id":1},{"id":2}]"#, "[[1,2]]"] {
            assert_eq!(find_and_strip(json, true, "1").as_deref(), Some("[1,2]"), "{json}");
        }
        let set = r#"{"set":["b'a'"]}"#;
        assert_eq!(find_and_strip(set, true, r#""a""#).as_deref(), Some(r#"{"set":["a"]}"#));
    }

    #[test]
    fn another_value_has_no_such_layers() {
        for json in ["7", "[7,8]", r#""77""#, r#""fig tree""#, r#"{"value":8}"#, "[]", "null"] {
            assert_eq!(find_and_strip(json, false, "7"), None, "{json}");
            assert_eq!(find_and_strip(json, false, r#""fig""#), None, "{json}");
        }
        let layers = [WrapperLayer::Field("value".to_owned())];
        assert_eq!(strip_layers(&layers, r#"{"error":8}"#), r#"{"error":8}"#);
        assert_eq!(strip_layers(&layers, "{}"), "null");
        assert_eq!(strip_layers(&[WrapperLayer::List], "[]"), "null");
    }
}
