//! Detects and removes the wrappers that a client may leave around a value: `[7]`, `{"value":7}`
//! and `"7\n"` all contain 7.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

/// Maximum number of nested wrappers around one value.
const LAYERS_MAX: usize = 4;

/// Maximum number of an object's fields that are tried.
const FIELDS_MAX: usize = 16;

/// One level of wrapping or encoding around a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Layer {
    /// A one-element list, such as the rows of a query.
    List,
    /// An object that holds the value in the field with this name.
    Field(String),
    /// White space around a string.
    Space,
    /// JSON serialised into a string.
    Printed,
    /// Quoting within a string: `'a'`, Python's `b'a'`, or the keyword `:a`.
    Marks,
    /// A base64-encoded string.
    Base64,
    /// A hex-encoded string.
    Hex,
    /// A string as an array of byte values.
    Bytes,
    /// A collection, with the remaining layers around each of its elements.
    Each,
}

/// The wrappers around a value, outermost first.
pub(super) type Layers = Vec<Layer>;

impl Layer {
    /// Removes this layer and returns the inner JSON text, or `None` if `json` is not wrapped so.
    fn open(&self, json: &str) -> Option<String> {
        match self {
            Layer::List => match &items(json)?[..] {
                [] => Some("null".to_owned()),
                [only] => Some((*only).to_owned()),
                _ => None,
            },
            Layer::Field(name) => {
                let fields: BTreeMap<String, &RawValue> = serde_json::from_str(json).ok()?;
                match fields.get(name) {
                    Some(value) => Some(value.get().to_owned()),
                    None => fields.is_empty().then(|| "null".to_owned()),
                }
            }
            Layer::Bytes => {
                let bytes: Vec<u8> = serde_json::from_str(json).ok()?;
                if bytes.is_empty() { Some("null".to_owned()) } else { text_of(bytes) }
            }
            Layer::Each => None,
            Layer::Space | Layer::Printed | Layer::Marks | Layer::Base64 | Layer::Hex => {
                let text: String = serde_json::from_str(json).ok()?;
                self.open_text(&text)
            }
        }
    }

    fn open_text(&self, text: &str) -> Option<String> {
        match self {
            Layer::Space => Some(text.trim()).filter(|inner| *inner != text).map(quoted),
            Layer::Printed => {
                let is_more_than_a_number = text.starts_with(['{', '[', '"']) || text == "null";
                let json: &RawValue = serde_json::from_str(text).ok()?;
                is_more_than_a_number.then(|| json.get().to_owned())
            }
            Layer::Marks => {
                let inside =
                    |text: &str, mark| text.strip_prefix(mark)?.strip_suffix(mark).map(quoted);
                let text_of_bytes = text.strip_prefix('b').unwrap_or(text);
                inside(text_of_bytes, '\'')
                    .or_else(|| inside(text_of_bytes, '"').filter(|_| text_of_bytes != text))
                    .or_else(|| text.strip_prefix(':').map(quoted))
            }
            Layer::Base64 => text_of(from_base64(text)?),
            Layer::Hex => {
                let digits = text.strip_prefix("0x").or_else(|| text.strip_prefix("\\x"));
                text_of(from_hex(digits.unwrap_or(text))?)
            }
            _ => None,
        }
    }
}

/// Returns the candidates for the outermost layer of `json`.
fn outermost(json: &str) -> Layers {
    match json.as_bytes().first() {
        Some(b'[') => vec![Layer::List, Layer::Bytes],
        Some(b'{') => {
            let fields: BTreeMap<String, &RawValue> =
                serde_json::from_str(json).unwrap_or_default();
            fields.into_keys().take(FIELDS_MAX).map(Layer::Field).collect()
        }
        Some(b'"') => {
            vec![Layer::Space, Layer::Printed, Layer::Marks, Layer::Base64, Layer::Hex]
        }
        _ => Vec::new(),
    }
}

/// Returns every sequence of layers whose removal yields a value that satisfies `is_wanted`. With
/// `in_lists`, that value must be an element of a collection.
pub(super) fn layers_around(
    json: &str,
    in_lists: bool,
    is_wanted: &dyn Fn(&str) -> bool,
) -> Vec<Layers> {
    let mut found = Vec::new();
    let each = if in_lists { EachList::Ahead } else { EachList::Never };
    search(json, each, is_wanted, &mut Vec::new(), &mut found);
    found
}

/// Whether the wrapper search must still descend into a collection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EachList {
    Never,
    Ahead,
    Behind,
}

fn search(
    json: &str,
    each: EachList,
    is_wanted: &dyn Fn(&str) -> bool,
    layers: &mut Layers,
    found: &mut Vec<Layers>,
) {
    if each != EachList::Ahead && !layers.is_empty() && is_wanted(json) {
        found.push(layers.clone());
        return;
    }
    if layers.len() == LAYERS_MAX {
        return;
    }
    if let Some(first) = elements(json).filter(|_| each == EachList::Ahead).and_then(first) {
        layers.push(Layer::Each);
        search(first, EachList::Behind, is_wanted, layers, found);
        layers.pop();
    }
    for layer in outermost(json) {
        if let Some(inner) = layer.open(json) {
            layers.push(layer);
            search(&inner, each, is_wanted, layers, found);
            layers.pop();
        }
    }
}

fn first((_, items): (bool, Vec<&str>)) -> Option<&str> {
    items.into_iter().find(|item| *item != "null")
}

/// Removes `layers` from `json`. A value that is wrapped differently is returned unchanged.
pub(super) fn without(layers: &[Layer], json: &str) -> String {
    opened(layers, json).unwrap_or_else(|| json.to_owned())
}

fn opened(layers: &[Layer], json: &str) -> Option<String> {
    let Some((layer, rest)) = layers.split_first() else { return Some(json.to_owned()) };
    if json == "null" {
        return Some(json.to_owned());
    }
    if *layer != Layer::Each {
        return opened(rest, &layer.open(json)?);
    }
    let (is_set, items) = elements(json)?;
    let items: Vec<String> = items.into_iter().map(|item| without(rest, item)).collect();
    let list = format!("[{}]", items.join(","));
    Some(if is_set { format!("{{\"set\":{list}}}") } else { list })
}

/// Returns whether `json` is a set rather than a list, and its elements.
pub(super) fn elements(json: &str) -> Option<(bool, Vec<&str>)> {
    let inside = json.strip_prefix("{\"set\":").and_then(|rest| rest.strip_suffix('}'));
    Some((inside.is_some(), items(inside.unwrap_or(json))?))
}

fn items(json: &str) -> Option<Vec<&str>> {
    let items: Vec<&RawValue> = serde_json::from_str(json).ok()?;
    Some(items.into_iter().map(RawValue::get).collect())
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

fn text_of(bytes: Vec<u8>) -> Option<String> {
    String::from_utf8(bytes).ok().map(|text| quoted(&text))
}

/// Decodes base64 in the standard or the URL-safe alphabet.
fn from_base64(text: &str) -> Option<Vec<u8>> {
    let digits = text.trim_end_matches('=');
    if digits.is_empty() || digits.len() % 4 == 1 || text.len() - digits.len() > 2 {
        return None;
    }
    let mut bytes = Vec::with_capacity(digits.len() * 3 / 4);
    let (mut bits, mut n_bits) = (0_u32, 0);
    for digit in digits.bytes() {
        let value = match digit {
            b'A'..=b'Z' => digit - b'A',
            b'a'..=b'z' => digit - b'a' + 26,
            b'0'..=b'9' => digit - b'0' + 52,
            b'+' | b'-' => 62,
            b'/' | b'_' => 63,
            _ => return None,
        };
        bits = (bits << 6 | u32::from(value)) & 0xffff;
        n_bits += 6;
        if n_bits >= 8 {
            n_bits -= 8;
            bytes.push((bits >> n_bits) as u8);
        }
    }
    Some(bytes)
}

fn from_hex(digits: &str) -> Option<Vec<u8>> {
    if digits.is_empty() || digits.len() % 2 == 1 || !digits.is_ascii() {
        return None;
    }
    let byte = |place: usize| u8::from_str_radix(&digits[place..place + 2], 16).ok();
    (0..digits.len()).step_by(2).map(byte).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inside(json: &str, in_lists: bool, wanted: &str) -> Option<String> {
        let found = layers_around(json, in_lists, &|inner| inner == wanted);
        found.first().map(|layers| without(layers, json))
    }

    #[test]
    fn a_value_is_found_behind_what_stands_around_it() {
        for json in [
            "[7]",
            r#"{"value":7}"#,
            r#"[{"v":7}]"#,
            r#"{"data":{"value":7,"version":3}}"#,
            r#""{\"value\":7}""#,
        ] {
            assert_eq!(inside(json, false, "7").as_deref(), Some("7"), "{json}");
        }
        for json in [
            r#""fig\n""#,
            r#""\"fig\"""#,
            r#""'fig'""#,
            r#""b'fig'""#,
            r#"":fig""#,
            r#""Zmln""#,
            r#""\\x666967""#,
            "[102,105,103]",
            r#"["fig"]"#,
        ] {
            assert_eq!(inside(json, false, r#""fig""#).as_deref(), Some(r#""fig""#), "{json}");
        }
    }

    #[test]
    fn elements_lose_what_stands_around_each_and_around_all() {
        for json in [r#"[[1],[2]]"#, r#"{"rows":[1,2]}"#, r#"[{"id":1},{"id":2}]"#, "[[1,2]]"] {
            assert_eq!(inside(json, true, "1").as_deref(), Some("[1,2]"), "{json}");
        }
        let set = r#"{"set":["b'a'"]}"#;
        assert_eq!(inside(set, true, r#""a""#).as_deref(), Some(r#"{"set":["a"]}"#));
    }

    #[test]
    fn another_value_has_no_such_layers() {
        for json in ["7", "[7,8]", r#""77""#, r#""fig tree""#, r#"{"value":8}"#, "[]", "null"] {
            assert_eq!(inside(json, false, "7"), None, "{json}");
            assert_eq!(inside(json, false, r#""fig""#), None, "{json}");
        }
        let layers = [Layer::Field("value".to_owned())];
        assert_eq!(without(&layers, r#"{"error":8}"#), r#"{"error":8}"#);
        assert_eq!(without(&layers, "{}"), "null");
        assert_eq!(without(&[Layer::List], "[]"), "null");
    }
}
