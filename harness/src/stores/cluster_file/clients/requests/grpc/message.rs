//! Converts between JSON and the wire format, by protobuf's JSON mapping. Only `bytes` fields differ
//! from that: they are plain text instead of base64.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::prost::Message;
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor};
use serde_json::Value;

/// Returns `text` as it must stand between the quotes of a JSON string.
pub(super) fn escape_for_string(text: &str) -> String {
    let quoted = Value::from(text).to_string();
    quoted[1..quoted.len() - 1].to_owned()
}

/// # Errors
/// If `json` is not a message of the type `descriptor`. The error lists the fields.
pub(super) fn encode(json: &str, descriptor: &MessageDescriptor) -> Result<Vec<u8>, String> {
    let mut json: Value = serde_json::from_str(json)
        .map_err(|error| format!("the message is not JSON, with its texts in quotes: {error}"))?;
    convert_scalars(&mut json, &Kind::Message(descriptor.clone()), scalar_for_request);
    match DynamicMessage::deserialize(descriptor.clone(), json) {
        Ok(message) => Ok(message.encode_to_vec()),
        Err(error) => {
            let fields = Vec::from_iter(descriptor.fields().map(|it| it.name().to_owned()));
            Err(format!("{error}; `{}` has the fields {}", descriptor.name(), fields.join(", ")))
        }
    }
}

/// Returns a message as JSON without spaces. It omits the fields that have their default value.
pub(super) fn decode(bytes: &[u8], descriptor: &MessageDescriptor) -> Result<String, String> {
    let wrong = |why: String| format!("the response is no `{}`: {why}", descriptor.name());
    let message = DynamicMessage::decode(descriptor.clone(), bytes);
    let message = message.map_err(|error| wrong(error.to_string()))?;
    let mut json = serde_json::to_value(&message).map_err(|error| wrong(error.to_string()))?;
    convert_scalars(&mut json, &Kind::Message(descriptor.clone()), scalar_of_response);
    Ok(json.to_string())
}

/// A field for text also takes a number, so that `$VALUE` needs no quotes.
fn scalar_for_request(json: &mut Value, kind: &Kind) {
    if json.is_number() && matches!(kind, Kind::String | Kind::Bytes) {
        *json = json.to_string().into();
    }
    if let (Value::String(text), Kind::Bytes) = (json, kind) {
        *text = STANDARD.encode(&text);
    }
}

/// Bytes that are no text become one hexadecimal word, so that they do not change the response's form.
fn scalar_of_response(json: &mut Value, kind: &Kind) {
    let (Value::String(text), Kind::Bytes) = (json, kind) else { return };
    let bytes = STANDARD.decode(&text).unwrap_or_default();
    let is_binary = |it: char| it.is_control() && !it.is_ascii_whitespace();
    *text = match str::from_utf8(&bytes) {
        Ok(plain) if !plain.contains(is_binary) => plain.to_owned(),
        _ => format!("0x{}", hex::encode(&bytes)),
    };
}

/// Applies `convert` to each scalar in `json`, which holds one or more values of `kind`.
fn convert_scalars(json: &mut Value, kind: &Kind, convert: fn(&mut Value, &Kind)) {
    if let Value::Array(items) = json {
        return items.iter_mut().for_each(|item| convert_scalars(item, kind, convert));
    }
    let Kind::Message(message) = kind else { return convert(json, kind) };
    match message.full_name() {
        "google.protobuf.BytesValue" => convert(json, &Kind::Bytes),
        "google.protobuf.StringValue" => convert(json, &Kind::String),
        "google.protobuf.Any" => {
            let name = json["@type"].as_str().and_then(|url| url.rsplit('/').next());
            let packed = name.and_then(|name| message.parent_pool().get_message_by_name(name));
            match packed {
                Some(packed) if packed.package_name() != "google.protobuf" => {
                    convert_fields(json, &packed, convert)
                }
                Some(packed) => {
                    if let Some(value) = json.get_mut("value") {
                        convert_scalars(value, &Kind::Message(packed), convert);
                    }
                }
                None => {}
            }
        }
        _ if message.package_name() == "google.protobuf" => {}
        _ => convert_fields(json, message, convert),
    }
}

fn convert_fields(json: &mut Value, message: &MessageDescriptor, convert: fn(&mut Value, &Kind)) {
    for (name, value) in json.as_object_mut().into_iter().flatten() {
        let field = if message.is_map_entry() {
            Some(message.map_entry_value_field())
        } else {
            message.get_field_by_json_name(name).or_else(|| message.get_field_by_name(name))
        };
        if let Some(field) = field {
            convert_scalars(value, &field.kind(), convert);
        }
    }
}
