//! A duration in a cluster file, such as `6s`.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::support::parse::duration::{format_time_ms, parse_time_ms};

/// Longest duration accepted; with a longer one, a run would practically never finish.
const MAX_MS: u64 = 600_000;

/// A duration of at most ten minutes, written like `6s` or `1500ms`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ClusterFileDuration(u64);

impl ClusterFileDuration {
    /// Returns the duration in milliseconds.
    pub(crate) fn as_ms(self) -> u64 {
        self.0
    }
}

impl TryFrom<String> for ClusterFileDuration {
    type Error = String;

    fn try_from(text: String) -> Result<ClusterFileDuration, String> {
        match parse_time_ms(&text) {
            Ok(ms) if ms > MAX_MS => Err(format!("`{text}` exceeds the maximum of 10 minutes")),
            Ok(ms) => Ok(ClusterFileDuration(ms)),
            Err(why) => Err(format!("`{text}`: {why}")),
        }
    }
}

impl From<ClusterFileDuration> for String {
    fn from(span: ClusterFileDuration) -> String {
        format_time_ms(span.0)
    }
}

impl JsonSchema for ClusterFileDuration {
    fn schema_name() -> Cow<'static, str> {
        "Span".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "pattern": "^[0-9]+(ms|s|m|h)?$" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_is_a_time_of_minutes_at_the_most() {
        let span = |text: &str| ClusterFileDuration::try_from(text.to_owned());
        assert_eq!(span("6s").map(ClusterFileDuration::as_ms), Ok(6_000));
        assert_eq!(span("1500ms").map(String::from), Ok("1500ms".to_owned()));
        assert_eq!(span("2m").map(String::from), Ok("120s".to_owned()));
        assert!(span("2h").unwrap_err().contains("exceeds the maximum"));
        assert!(span("soon").unwrap_err().starts_with("`soon`: "));
    }
}
