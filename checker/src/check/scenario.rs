//! Checks the steps of a scenario: each was done, and each request had the result that it expects.

use std::collections::HashSet;

use crate::escape::printable;
use crate::finding::{Rule, RuleFinding, ViolationClass, vacuous_finding};
use crate::history::History;
use crate::history::mark::{HarnessEvent, OperationId};
use crate::history::operation::Outcome;
use crate::history::steps::{
    ExpectationStatus, RequestOutcome, StepRecord, StepResponse, format_value,
};

const STEP_CHARS_MAX: usize = 100;
const REASON_CHARS_MAX: usize = 300;
const EVIDENCE_LINES_MAX: usize = 10;

/// Returns the recorded steps of the run's scenario, each with the time at which it ended.
pub fn recorded_steps(history: &History) -> impl Iterator<Item = (u64, &StepRecord)> {
    history.events().filter_map(|(time_ns, event)| match event {
        HarnessEvent::Step(step) => Some((time_ns, step)),
        _ => None,
    })
}

pub(super) fn has_scenario(history: &History) -> bool {
    recorded_steps(history).next().is_some()
}

/// Returns a finding for the broken expectations, and one for the first step that proves nothing.
pub(super) fn check_steps(history: &History) -> Vec<RuleFinding> {
    if !has_scenario(history) {
        return Vec::new();
    }
    let decided = history.operations.iter().filter(|it| it.outcome != Outcome::Unknown);
    let decided: HashSet<OperationId> = decided.map(|it| (it.process, it.invoked_ns)).collect();
    let mut broken = Vec::new();
    let mut gaps = Vec::new();
    for (_, step) in recorded_steps(history) {
        if let Some(why) = &step.error {
            let why = printable(why, REASON_CHARS_MAX);
            let remedy = if step.step == "end" { NO_END_REMEDY } else { NOT_DONE_REMEDY };
            gaps.push((format!("{} was not done: {why}", name_of(step)), remedy));
            continue;
        }
        let Some(response) = &step.response else { continue };
        match response.compare(&step.expected) {
            ExpectationStatus::Met => {}
            // A doubt about the records makes an outcome unknown.
            ExpectationStatus::Broken if decided.contains(&response.operation) => {
                broken.push(format!("{} {}", name_of(step), describe_response(step, response)));
            }
            ExpectationStatus::Broken | ExpectationStatus::Unanswered => {
                let result = describe_response(step, response);
                let message = format!("{} got no result to compare: it {result}", name_of(step));
                gaps.push((message, UNANSWERED_REMEDY));
            }
        }
    }
    let mut findings = Vec::new();
    if let Some((first, others)) = broken.split_first() {
        let finding = RuleFinding::violation(Rule::Expectation, ViolationClass::Safety, first);
        findings.push(finding.with_evidence(others.iter().take(EVIDENCE_LINES_MAX).cloned()));
    }
    if let Some((message, remedy)) = gaps.first() {
        findings.push(vacuous_finding(Rule::Vacuity, message, remedy));
    }
    findings
}

const NO_END_REMEDY: &str = "send `end` before you close the input";

const NOT_DONE_REMEDY: &str = "change that step, or the steps before it";

const UNANSWERED_REMEDY: &str = "if the store may fail this request, add `or refused or unknown`; \
    if it needs time, begin the step with `wait for`";

fn name_of(step: &StepRecord) -> String {
    format!("line {} (`{}`)", step.line, printable(&step.step, STEP_CHARS_MAX))
}

/// Returns a predicate such as `returned 2 at n1`.
pub fn describe_response(step: &StepRecord, response: &StepResponse) -> String {
    let is_write = response.value.is_null() && !step.step.split(' ').any(|word| word == "read");
    let mut text = match response.result {
        RequestOutcome::Ok if is_write => "succeeded".to_owned(),
        RequestOutcome::Ok => format!("returned {}", format_value(&response.value)),
        RequestOutcome::Mismatch => "found another value".to_owned(),
        RequestOutcome::Refused if response.is_answer => "was refused".to_owned(),
        RequestOutcome::Refused => "failed".to_owned(),
        RequestOutcome::Unknown => "had an unknown outcome".to_owned(),
    };
    if let Some(node) = step.nodes.first() {
        text += &format!(" at {node}");
    }
    if let Some(message) = &response.message {
        text += &format!(" ({message})");
    }
    printable(&text, REASON_CHARS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::{NodeTraceAvailability, check_history};
    use crate::verdict::Verdict;

    const READ: &str = r#"{"time":1,"type":"invoke","process":0,"f":"read","key":"x","value":null}
{"time":2,"type":"ok","process":0,"f":"read","key":"x","value":null}
"#;

    fn event(name: &str, value: &str) -> String {
        format!(r#"{{"time":3,"type":"info","process":"harness","f":"{name}","value":{value}}}"#)
            + "\n"
    }

    fn read_step(expected: &str) -> String {
        let response = r#"{"result":"ok","is_answer":true,"operation":[0,1]}"#;
        let step = r#""line":4,"step":"read x","nodes":["n2"]"#;
        event("step", &format!(r#"{{{step},"response":{response},"expected":[{expected}]}}"#))
    }

    fn check(events: &str) -> (Verdict, String) {
        let history = History::read(format!("{READ}{events}").as_bytes()).unwrap();
        let result = check_history(&history, NodeTraceAvailability::Missing);
        (
            result.verdict,
            result.most_severe_finding().map(|it| it.message.clone()).unwrap_or_default(),
        )
    }

    #[test]
    fn another_answer_is_a_violation_that_names_its_line() {
        assert_eq!(check(&read_step(r#"{"value":null}"#)).0, Verdict::Valid);
        assert_eq!(
            check(&read_step(r#"{"value":1}"#)),
            (Verdict::Invalid, "line 4 (`read x`) returned nothing at n2".into())
        );
    }

    #[test]
    fn an_answer_whose_meaning_is_a_guess_is_no_violation() {
        let guess = event("guess", r#"{"operation":[0,1],"form":0}"#);
        assert_eq!(check(&(guess + &read_step(r#"{"value":1}"#))).0, Verdict::Unknown);
    }

    #[test]
    fn a_step_that_was_not_done_hides_no_violation() {
        let undone = event("step", r#"{"line":5,"step":"kill L","error":"n1 is down"}"#);
        assert_eq!(
            check(&undone),
            (Verdict::Vacuous, "line 5 (`kill L`) was not done: n1 is down".into())
        );
        assert_eq!(check(&(read_step(r#"{"value":1}"#) + &undone)).0, Verdict::Invalid);
    }
}
