//! The steps of a scenario, as a history records them, and what a step may expect.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::mark::OperationId;

/// A step that has ended. A request that stays open has a second record, with its result.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct StepRecord {
    /// The number of its line, from 1.
    pub line: u32,
    /// The line, without its comment.
    pub step: String,
    /// The nodes that it chose.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    /// The result of its request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub response: Option<StepResponse>,
    /// The results of which the request must have one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub expected: Vec<ExpectedResult>,
    /// Why the step could not be done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// How a request of a scenario ended.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StepResponse {
    /// The kind of result.
    pub result: RequestOutcome,
    /// What the request read. For a transaction, it is the list of its reads.
    #[serde(default)]
    pub value: Value,
    /// The error of a request that did not succeed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// Whether the store itself answered. If not, the result says nothing about it.
    pub is_answer: bool,
    /// The operation in the history.
    pub operation: OperationId,
}

/// The kinds of result that a request can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum RequestOutcome {
    /// It succeeded.
    Ok,
    /// A compare-and-set found another value.
    Mismatch,
    /// It certainly had no effect.
    Refused,
    /// It timed out, or its outcome is unknown for another reason.
    Unknown,
}

/// One result that a step accepts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ExpectedResult {
    /// Any result of this kind.
    Outcome(RequestOutcome),
    /// A success that reads this.
    Value(Value),
}

/// What a response says about an expectation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpectationStatus {
    /// It is one of the expected results, or the step expects nothing.
    Met,
    /// The store gave another answer.
    Broken,
    /// The store gave no answer to compare.
    Unanswered,
}

impl StepResponse {
    /// Compares this response with the `expected` results.
    ///
    /// A store may refuse any request, so a refusal breaks only the expectation `ok`.
    pub fn compare(&self, expected: &[ExpectedResult]) -> ExpectationStatus {
        if expected.is_empty() || expected.iter().any(|it| self.is(it)) {
            return ExpectationStatus::Met;
        }
        let must_succeed = expected.contains(&ExpectedResult::Outcome(RequestOutcome::Ok));
        match self.result {
            RequestOutcome::Ok | RequestOutcome::Mismatch => ExpectationStatus::Broken,
            RequestOutcome::Refused if self.is_answer && must_succeed => ExpectationStatus::Broken,
            RequestOutcome::Refused | RequestOutcome::Unknown => ExpectationStatus::Unanswered,
        }
    }

    fn is(&self, expected: &ExpectedResult) -> bool {
        match expected {
            ExpectedResult::Outcome(outcome) => self.result == *outcome,
            ExpectedResult::Value(value) => {
                self.result == RequestOutcome::Ok && self.value == *value
            }
        }
    }
}

/// Formats a value as a scenario writes it.
pub fn format_value(value: &Value) -> String {
    match value {
        Value::Null => "nothing".into(),
        Value::Array(items) => {
            format!("[{}]", Vec::from_iter(items.iter().map(format_value)).join(", "))
        }
        other => other.to_string(),
    }
}

impl fmt::Display for ExpectedResult {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ExpectedResult::Outcome(outcome) => outcome.fmt(formatter),
            ExpectedResult::Value(value) => formatter.write_str(&format_value(value)),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::ExpectationStatus::{Broken, Met, Unanswered};
    use super::RequestOutcome::{Mismatch, Ok, Refused, Unknown};
    use super::*;

    #[test]
    fn only_an_answer_of_the_store_breaks_an_expectation() {
        let (one, outcome) = (ExpectedResult::Value(json!(1)), ExpectedResult::Outcome);
        for (result, value, is_answer, expected, status) in [
            (Ok, json!(1), true, vec![one.clone()], Met),
            (Ok, json!(2), true, vec![one.clone()], Broken),
            (Ok, json!(null), true, vec![one.clone(), outcome(Refused)], Broken),
            (Ok, json!(2), true, vec![], Met),
            (Ok, json!(null), true, vec![outcome(Refused), outcome(Unknown)], Broken),
            (Mismatch, json!(1), true, vec![outcome(Ok)], Broken),
            (Refused, json!(null), true, vec![one.clone()], Unanswered),
            (Refused, json!(null), true, vec![ExpectedResult::Value(json!(null))], Unanswered),
            (Refused, json!(null), true, vec![outcome(Ok)], Broken),
            (Refused, json!(null), false, vec![outcome(Ok)], Unanswered),
            (Refused, json!(null), false, vec![outcome(Refused)], Met),
            (Unknown, json!(null), true, vec![outcome(Ok)], Unanswered),
            (Unknown, json!(null), false, vec![outcome(Refused)], Unanswered),
            (Unknown, json!(null), false, vec![one, outcome(Unknown)], Met),
        ] {
            let response =
                StepResponse { result, value, message: None, is_answer, operation: (0, 0) };
            assert_eq!(response.compare(&expected), status, "{response:?} {expected:?}");
        }
    }
}
