//! Parses a client program's response to an operation.

use serde_json::{Map, Value};

use crate::support::secrets::{excerpt, hide};

/// A client program's response to an operation.
#[derive(Debug, Clone, PartialEq)]
pub(in crate::stores::cluster_file) enum ProgramResponse {
    /// The operation took effect and returned this value.
    Ok(Value),
    /// A compare-and-set found this value instead of the expected one and changed nothing.
    Differs(Value),
    /// The operation definitely did not take effect.
    Failed(String),
    /// The operation may or may not have taken effect.
    Unknown(String),
    /// The operation did not take effect, and is to be sent to this node.
    Redirect(String),
}

impl ProgramResponse {
    /// Parses a response line. The `bool` is true if the program set `keep`, which asks Squall not
    /// to restart it after an unknown outcome.
    pub(in crate::stores::cluster_file) fn parse(
        line: &str,
    ) -> Result<(ProgramResponse, bool), String> {
        let short = || excerpt(line, 80);
        let mut object: Map<String, Value> = serde_json::from_str(line).map_err(|_| {
            format!(
                "the response is not a JSON object: `{}`; write logs to standard error, not \
                 to standard output",
                short()
            )
        })?;
        let text = |value: Value| match value {
            Value::String(text) => text,
            other => other.to_string(),
        };
        let keep = object.contains_key("unknown") && object.remove("keep") == Some(true.into());
        let mut fields = object.into_iter();
        if let (Some((name, value)), None) = (fields.next(), fields.next()) {
            let response = match name.as_str() {
                "ok" => Some(ProgramResponse::Ok(value)),
                "differs" => Some(ProgramResponse::Differs(value)),
                "failed" => Some(ProgramResponse::Failed(hide(&text(value)))),
                "unknown" => Some(ProgramResponse::Unknown(hide(&text(value)))),
                "redirect" => Some(ProgramResponse::Redirect(text(value))),
                _ => None,
            };
            if let Some(response) = response {
                return Ok((response, keep));
            }
        }
        Err(format!(
            "the response `{}` must have exactly one of the fields `ok`, `differs`, `failed`, \
             `unknown` and `redirect`",
            short()
        ))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_response_has_exactly_one_of_five_fields() {
        let unknown = || ProgramResponse::Unknown("reset".into());
        for (line, response, keep) in [
            (r#"{"ok": 17}"#, ProgramResponse::Ok(json!(17)), false),
            (r#"{"redirect": "n3"}"#, ProgramResponse::Redirect("n3".into()), false),
            (r#"{"unknown": "reset"}"#, unknown(), false),
            (r#"{"unknown": "reset", "keep": true}"#, unknown(), true),
            (r#"{"unknown": "reset", "keep": false}"#, unknown(), false),
            (r#"{"failed": {"a":1}}"#, ProgramResponse::Failed("{\"a\":1}".into()), false),
        ] {
            assert_eq!(ProgramResponse::parse(line), Ok((response, keep)));
        }
        for (line, expected) in [
            ("connecting…", "write logs to standard error"),
            ("17", "write logs to standard error"),
            ("{}", "must have exactly one of"),
            (r#"{"ok": 1, "failed": "x"}"#, "must have exactly one of"),
            (r#"{"error": "x"}"#, "must have exactly one of"),
        ] {
            let error = ProgramResponse::parse(line).expect_err("this is not an answer");
            assert!(error.contains(expected), "{error}");
        }
    }
}
