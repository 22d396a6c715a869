//! Finds an error in the JSON body of a response whose HTTP status is a success. Stores that speak
//! SQL over HTTP report errors this way: `{"results": [{"error": "database is locked"}]}`.

use serde_json::Value;

/// JSON field names under which stores report errors.
const ERROR_FIELDS: [&str; 2] = ["error", "errors"];

/// JSON field names under which an error object holds its message.
const MESSAGE_FIELDS: [&str; 4] = ["message", "msg", "reason", "description"];

/// Returns the first error in `response`, skipping the user data at JSON pointer `value_pointer`.
pub(super) fn find_embedded_error<'a>(
    response: &'a Value,
    value_pointer: Option<&str>,
) -> Option<&'a Value> {
    let unescaped = |step: &str| step.replace("~1", "/").replace("~0", "~");
    let steps =
        value_pointer.map(|pointer| pointer.split('/').skip(1).map(unescaped).collect::<Vec<_>>());
    find_error_skipping_path(response, steps.as_deref())
}

/// Searches `json` recursively, skipping the value at `skip_path` if that lies inside `json`.
fn find_error_skipping_path<'a>(
    json: &'a Value,
    skip_path: Option<&[String]>,
) -> Option<&'a Value> {
    if skip_path.is_some_and(<[String]>::is_empty) {
        return None;
    }
    let path_below = |name: &str| {
        let (first, rest) = skip_path?.split_first()?;
        (first == name).then_some(rest)
    };
    match json {
        Value::Object(fields) => fields.iter().find_map(|(name, field)| {
            let skip_path = path_below(name);
            let is_error =
                skip_path.is_none() && ERROR_FIELDS.contains(&name.as_str()) && is_error_set(field);
            if is_error { Some(field) } else { find_error_skipping_path(field, skip_path) }
        }),
        Value::Array(items) => {
            let mut items = items.iter().enumerate();
            items.find_map(|(number, item)| {
                find_error_skipping_path(item, path_below(&number.to_string()))
            })
        }
        _ => None,
    }
}

/// Returns whether an error field is set. Many stores always send it, empty on success.
fn is_error_set(error: &Value) -> bool {
    match error {
        Value::Null => false,
        Value::Bool(is_error) => *is_error,
        Value::Number(code) => code.as_f64() != Some(0.0),
        Value::String(text) => !text.trim().is_empty(),
        Value::Array(items) => items.iter().any(is_error_set),
        Value::Object(fields) => fields.values().any(is_error_set),
    }
}

/// Returns the message of an error value, or its JSON text if it has no message.
pub(super) fn error_message(error: &Value) -> String {
    let found = match error {
        Value::String(text) => Some(text.clone()),
        Value::Array(items) => items.iter().find(|item| is_error_set(item)).map(error_message),
        Value::Object(fields) => {
            MESSAGE_FIELDS.iter().find_map(|name| fields.get(*name)?.as_str()).map(Into::into)
        }
        _ => None,
    };
    found.unwrap_or_else(|| error.to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_error_is_found_at_any_depth() {
        for (response, expected) in [
            (json!({"error": "disk"}), "disk"),
            (
                json!({"results": [{"rows": 1}, {"error": "database is locked"}]}),
                "database is locked",
            ),
            (json!({"errors": [{"code": 5, "message": "busy"}]}), "busy"),
            (json!({"error": true}), "true"),
            (json!({"error": 17}), "17"),
            (json!({"error": {"code": 17}}), "{\"code\":17}"),
        ] {
            assert_eq!(
                find_embedded_error(&response, None).map(error_message).as_deref(),
                Some(expected),
                "{response}"
            );
        }
    }

    #[test]
    fn an_empty_error_field_is_not_an_error() {
        for empty in [
            json!(null),
            json!(false),
            json!(0),
            json!(0.0),
            json!(""),
            json!([]),
            json!({}),
            json!([null]),
        ] {
            let response = json!({"value": 7, "error": empty, "results": [{"errors": empty}]});
            assert_eq!(find_embedded_error(&response, Some("/value")), None, "{response}");
        }
        assert_eq!(find_embedded_error(&json!({"errata": "x", "message": "error"}), None), None);
        assert_eq!(find_embedded_error(&json!(7), None), None);
    }

    #[test]
    fn what_was_read_is_data_even_if_it_is_called_an_error() {
        let response =
            json!({"rows": [{"v": {"error": "mine"}}, {"error": "theirs"}], "error": [7]});
        assert_eq!(find_embedded_error(&response["rows"][0], Some("/v")), None);
        assert_eq!(
            find_embedded_error(&response, Some("/rows/0/v")).map(error_message).as_deref(),
            Some("7")
        );
        assert_eq!(find_embedded_error(&json!({"error": [7]}), Some("/error/0")), None);
        assert_eq!(find_embedded_error(&json!({"a/b": {"error": 1}}), Some("/a~1b")), None);
    }
}
