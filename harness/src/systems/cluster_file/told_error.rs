//! Finds an error in the JSON body of a response whose HTTP status is a success. Stores that speak
//! SQL over HTTP report errors this way: `{"results": [{"error": "database is locked"}]}`.

use serde_json::Value;

/// JSON field names under which stores report errors.
const NAMES: [&str; 2] = ["error", "errors"];

/// JSON field names under which an error object holds its message.
const WORDS: [&str; 4] = ["message", "msg", "reason", "description"];

/// Returns the first error in `response`, skipping the user data at JSON pointer `value_pointer`.
pub(super) fn find<'a>(answer: &'a Value, value: Option<&str>) -> Option<&'a Value> {
    let unescaped = |step: &str| step.replace("~1", "/").replace("~0", "~");
    let steps = value.map(|pointer| pointer.split('/').skip(1).map(unescaped).collect::<Vec<_>>());
    find_beside(answer, steps.as_deref())
}

/// Searches `json` recursively, skipping the value at `skip_path` if that lies inside `json`.
fn find_beside<'a>(here: &'a Value, steps: Option<&[String]>) -> Option<&'a Value> {
    if steps.is_some_and(<[String]>::is_empty) {
        return None;
    }
    let beyond = |name: &str| {
        let (first, rest) = steps?.split_first()?;
        (first == name).then_some(rest)
    };
    match here {
        Value::Object(fields) => fields.iter().find_map(|(name, field)| {
            let steps = beyond(name);
            let tells = steps.is_none() && NAMES.contains(&name.as_str()) && says_something(field);
            if tells { Some(field) } else { find_beside(field, steps) }
        }),
        Value::Array(items) => {
            let mut items = items.iter().enumerate();
            items.find_map(|(number, item)| find_beside(item, beyond(&number.to_string())))
        }
        _ => None,
    }
}

/// Returns whether an error field is set. Many stores always send it, empty on success.
fn says_something(error: &Value) -> bool {
    match error {
        Value::Null => false,
        Value::Bool(is_error) => *is_error,
        Value::Number(code) => code.as_f64() != Some(0.0),
        Value::String(text) => !text.trim().is_empty(),
        Value::Array(items) => items.iter().any(says_something),
        Value::Object(fields) => fields.values().any(says_something),
    }
}

/// Returns the message of an error value, or its JSON text if it has no message.
pub(super) fn words(error: &Value) -> String {
    let found = match error {
        Value::String(text) => Some(text.clone()),
        Value::Array(items) => items.iter().find(|item| says_something(item)).map(words),
        Value::Object(fields) => {
            WORDS.iter().find_map(|name| fields.get(*name)?.as_str()).map(Into::into)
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
    fn an_error_is_found_wherever_it_stands() {
        for (answer, said) in [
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
            assert_eq!(find(&answer, None).map(words).as_deref(), Some(said), "{answer}");
        }
    }

    #[test]
    fn a_store_that_names_the_field_and_leaves_it_empty_tells_of_no_error() {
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
            let answer = json!({"value": 7, "error": empty, "results": [{"errors": empty}]});
            assert_eq!(find(&answer, Some("/value")), None, "{answer}");
        }
        assert_eq!(find(&json!({"errata": "x", "message": "error"}), None), None);
        assert_eq!(find(&json!(7), None), None);
    }

    #[test]
    fn what_was_read_is_data_even_if_it_is_called_an_error() {
        let answer = json!({"rows": [{"v": {"error": "mine"}}, {"error": "theirs"}], "error": [7]});
        assert_eq!(find(&answer["rows"][0], Some("/v")), None);
        assert_eq!(find(&answer, Some("/rows/0/v")).map(words).as_deref(), Some("7"));
        assert_eq!(find(&json!({"error": [7]}), Some("/error/0")), None);
        assert_eq!(find(&json!({"a/b": {"error": 1}}), Some("/a~1b")), None);
    }
}
