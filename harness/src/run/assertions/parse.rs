//! Reads assertion lines in the format of the Antithesis SDKs.

use std::sync::LazyLock;

use regex::{Captures, Regex};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use serde_json::value::RawValue;
use squall_checker::escape::printable;
use squall_checker::history::driver_events::{AssertionKind, AssertionReport};

use crate::support::secrets::hide;

/// Maximum recorded length of a message or a location, in characters.
const TEXT_CHARS_MAX: usize = 1_000;

/// Maximum recorded length of the details of a failure, in characters.
const DETAILS_CHARS_MAX: usize = 16_000;

/// Matches strings, and the numbers that Python writes although JSON has none for them.
static STRING_OR_NON_FINITE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#""(?:[^"\\]|\\.)*"|-?Infinity|NaN"#).expect("the pattern is valid")
});

/// A line. Other keys than these are events of the SDK or of the user.
#[derive(Deserialize)]
struct SdkLine<'a> {
    #[serde(borrow)]
    antithesis_assert: Option<SdkAssertion<'a>>,
    /// Present if the line is an assertion without the key around it.
    assert_type: Option<IgnoredAny>,
}

#[derive(Deserialize)]
struct SdkAssertion<'a> {
    message: String,
    assert_type: String,
    #[serde(borrow)]
    condition: Option<&'a RawValue>,
    hit: Option<bool>,
    must_hit: Option<bool>,
    #[serde(borrow)]
    location: Option<&'a RawValue>,
    #[serde(borrow)]
    details: Option<&'a RawValue>,
}

/// Returns the assertions on a line that `source` wrote.
///
/// # Errors
/// Why the line cannot be understood.
pub(super) fn parse_line(source: &str, line: &[u8]) -> Result<Vec<AssertionReport>, String> {
    let text = String::from_utf8_lossy(line);
    let text = text.trim_start_matches(['\0', '\u{feff}']);
    parse_values(source, text).or_else(|error| {
        let quote = |found: &Captures<'_>| match &found[0] {
            string if string.starts_with('"') => string.to_owned(),
            number => format!("\"{number}\""),
        };
        parse_values(source, &STRING_OR_NON_FINITE.replace_all(text, quote)).map_err(|_| error)
    })
}

/// Returns whether a line is the signal that the system under test is ready for the workload.
pub(super) fn is_setup_complete(line: &[u8]) -> bool {
    let text = String::from_utf8_lossy(line);
    let text = text.trim_start_matches(['\0', '\u{feff}']);
    let mut values =
        serde_json::Deserializer::from_str(text).into_iter::<Value>().map_while(Result::ok);
    text.contains("antithesis_setup")
        && values.any(|it| it["antithesis_setup"]["status"] == "complete")
}

fn parse_values(source: &str, text: &str) -> Result<Vec<AssertionReport>, String> {
    let mut reports = Vec::new();
    for value in serde_json::Deserializer::from_str(text).into_iter::<&RawValue>() {
        let value = value.map_err(describe_error)?.get();
        if !value.starts_with('{') {
            return Err("not a JSON object".into());
        }
        let line: SdkLine<'_> = serde_json::from_str(value).map_err(describe_error)?;
        let assertion = match line.antithesis_assert {
            Some(assertion) => assertion,
            None if line.assert_type.is_some() => {
                serde_json::from_str(value).map_err(describe_error)?
            }
            None if value.contains("\"assert_type\"")
                || value.contains("\"antithesis_assert\"") =>
            {
                return Err("expected an object under the key `antithesis_assert`".into());
            }
            None => continue,
        };
        reports.push(assertion.into_report(source)?);
    }
    Ok(reports)
}

fn describe_error(error: serde_json::Error) -> String {
    let text = error.to_string();
    printable(text.split(" at line ").next().unwrap_or_default(), 100)
}

impl SdkAssertion<'_> {
    fn into_report(self, source: &str) -> Result<AssertionReport, String> {
        let kind = match (&*self.assert_type, self.must_hit.unwrap_or(true)) {
            ("always", true) => AssertionKind::Always,
            ("always", false) => AssertionKind::AlwaysOrUnreachable,
            ("sometimes", _) => AssertionKind::Sometimes,
            ("reachability", true) | ("reachable", _) => AssertionKind::Reachable,
            ("reachability", false) | ("unreachable", _) => AssertionKind::Unreachable,
            (other, _) => return Err(format!("unknown `assert_type` `{}`", printable(other, 40))),
        };
        let condition = match kind {
            _ if self.hit == Some(false) => None,
            AssertionKind::Reachable | AssertionKind::Unreachable => Some(true),
            _ => {
                let text = self.condition.ok_or("missing field `condition`")?.get();
                let advice = "`condition` must be true or false; in Python, use `bool()`";
                Some(text.parse().map_err(|_| advice)?)
            }
        };
        let message = shorten(&self.message, TEXT_CHARS_MAX);
        let mut report = AssertionReport::new(source.to_owned(), message, kind, condition);
        if report.is_failure() {
            report.location = shorten(&format_location(&to_value(self.location)), TEXT_CHARS_MAX);
            report.details = to_value(self.details);
            if report.details.as_object().is_some_and(serde_json::Map::is_empty) {
                report.details = Value::Null;
            }
        }
        Ok(report)
    }
}

/// Converts JSON to a value, or to a shortened string if it is too long or too deep for a history.
fn to_value(raw: Option<&RawValue>) -> Value {
    const BRACKETS_MAX: usize = 64;
    let Some(text) = raw.map(RawValue::get) else { return Value::Null };
    let is_small =
        text.len() <= DETAILS_CHARS_MAX && text.matches(['{', '[']).count() <= BRACKETS_MAX;
    let value = is_small.then(|| serde_json::from_str(&hide(text)).ok()).flatten();
    value.unwrap_or_else(|| shorten(text, DETAILS_CHARS_MAX).into())
}

fn shorten(text: &str, chars_max: usize) -> String {
    let text = hide(text);
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

/// Formats a location such as `bank.py:31 in transfer`.
fn format_location(location: &Value) -> String {
    let text = |name: &str| location[name].as_str().filter(|it| !it.is_empty());
    let line = location["begin_line"].as_u64().filter(|line| *line > 0);
    let line = line.map(|line| format!(":{line}")).unwrap_or_default();
    let file = text("file").or(location.as_str()).map(|file| format!("{file}{line}"));
    Vec::from_iter(file.as_deref().into_iter().chain(text("function"))).join(" in ")
}
