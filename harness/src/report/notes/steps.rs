//! Lists what the steps of a scenario did.

use std::collections::BTreeMap;

use squall_checker::check::{describe_response, recorded_steps};
use squall_checker::escape::printable;
use squall_checker::history::History;
use squall_checker::history::steps::StepRecord;

use crate::support::console::formatting::plural;

/// Only the last steps are listed.
const STEPS_MAX: usize = 40;

const STEP_CHARS_MAX: usize = 60;
const NODES_CHARS_MAX: usize = 100;

/// Returns a row for each step, such as `4  read x at F  returned nothing at n2`.
pub(in crate::report) fn describe_steps(history: &History) -> Vec<String> {
    let mut steps: BTreeMap<u32, &StepRecord> = BTreeMap::new();
    for (_, step) in recorded_steps(history) {
        let known = steps.entry(step.line).or_insert(step);
        // Of the two records of an open request, one has its result.
        if step.response.is_some() || step.error.is_some() {
            *known = step;
        }
    }
    let n_omitted = steps.len().saturating_sub(STEPS_MAX);
    let shown = Vec::from_iter(steps.into_values().skip(n_omitted));
    let text = |step: &StepRecord| printable(&step.step, STEP_CHARS_MAX);
    let width = shown.iter().map(|step| text(step).chars().count()).max().unwrap_or(0);
    let mut rows = Vec::new();
    if n_omitted > 0 {
        rows.push(format!("   … {}", plural(n_omitted as u64, "earlier step")));
    }
    for step in shown {
        let row = format!("{:4}  {:width$}  {}", step.line, text(step), describe_effect(step));
        rows.push(row.trim_end().to_owned());
    }
    rows
}

fn describe_effect(step: &StepRecord) -> String {
    match &step.response {
        _ if step.error.is_some() => "not done".into(),
        Some(response) => describe_response(step, response),
        None => printable(&step.nodes.join(", "), NODES_CHARS_MAX),
    }
}
