//! Parses a client program's response to an operation.

use serde_json::{Map, Value};

/// A client program's response to an operation.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Answer {
    /// The operation took effect and returned this value.
    Ok(Value),
    /// A compare-and-set found this value instead of the expected one and changed nothing.
    Differs(Value),
    /// The operation definitely did not take effect.
    Failed(String),
    /// The operation may or may not have taken effect.
    Unknown(String),
}

impl Answer {
    /// Parses a response line. The flag is set if the program asks to be kept running despite an
    /// unknown outcome.
    pub(super) fn parse(line: &str) -> Result<(Answer, bool), String> {
        let short: String = line.chars().take(80).collect();
        let mut object: Map<String, Value> = serde_json::from_str(line).map_err(|_| {
            format!(
                "the response is not a JSON object: `{short}`; write logs to standard error, not \
                 to standard output"
            )
        })?;
        let text = |value: Value| match value {
            Value::String(text) => text,
            other => other.to_string(),
        };
        let stays = object.contains_key("unknown") && object.remove("keep") == Some(true.into());
        let mut fields = object.into_iter();
        if let (Some((name, value)), None) = (fields.next(), fields.next()) {
            let answer = match name.as_str() {
                "ok" => Some(Answer::Ok(value)),
                "differs" => Some(Answer::Differs(value)),
                "failed" => Some(Answer::Failed(text(value))),
                "unknown" => Some(Answer::Unknown(text(value))),
                _ => None,
            };
            if let Some(answer) = answer {
                return Ok((answer, stays));
            }
        }
        Err(format!(
            "the response `{short}` must have exactly one of the fields `ok`, `differs`, `failed` \
             and `unknown`"
        ))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_answer_has_one_of_four_words() {
        let unknown = || Answer::Unknown("reset".into());
        for (line, answer, stays) in [
            (r#"{"ok": 17}"#, Answer::Ok(json!(17)), false),
            (r#"{"unknown": "reset"}"#, unknown(), false),
            (r#"{"unknown": "reset", "keep": true}"#, unknown(), true),
            (r#"{"unknown": "reset", "keep": false}"#, unknown(), false),
            (r#"{"failed": {"a":1}}"#, Answer::Failed("{\"a\":1}".into()), false),
        ] {
            assert_eq!(Answer::parse(line), Ok((answer, stays)));
        }
        for (line, said) in [
            ("connecting…", "write logs to standard error"),
            ("17", "write logs to standard error"),
            ("{}", "must have exactly one of"),
            (r#"{"ok": 1, "failed": "x"}"#, "must have exactly one of"),
            (r#"{"error": "x"}"#, "must have exactly one of"),
        ] {
            let error = Answer::parse(line).expect_err("this is not an answer");
            assert!(error.contains(said), "{error}");
        }
    }
}
