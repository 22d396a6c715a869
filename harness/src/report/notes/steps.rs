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
const EFFECTS_CHARS_MAX: usize = 400;

/// Returns a row for each line, such as `4  read x at F  returned nothing at n2`.
pub(in crate::report) fn describe_steps(history: &History) -> Vec<String> {
    let mut lines: BTreeMap<u32, Vec<&StepRecord>> = BTreeMap::new();
    for (_, step) in recorded_steps(history) {
        lines.entry(step.line).or_default().push(step);
    }
    let repeat = lines.iter().find(|(_, records)| records[0].step.starts_with("repeat "));
    let repeat_line = repeat.map(|(line, _)| *line);
    let n_omitted = lines.len().saturating_sub(STEPS_MAX);
    let shown = Vec::from_iter(lines.into_values().skip(n_omitted));
    let text = |records: &[&StepRecord]| printable(&records[0].step, STEP_CHARS_MAX);
    let width = shown.iter().map(|step| text(step).chars().count()).max().unwrap_or(0);
    let mut rows = Vec::new();
    if n_omitted > 0 {
        rows.push(format!("   … {}", plural(n_omitted as u64, "earlier step")));
    }
    for records in shown {
        let line = records[0].line;
        let effects = describe_effects(&records, repeat_line.is_some_and(|it| it < line));
        let row = format!("{line:4}  {:width$}  {effects}", text(&records));
        rows.push(row.trim_end().to_owned());
    }
    rows
}

/// Describes what one line did. If it was repeated, each effect has its count.
fn describe_effects(records: &[&StepRecord], is_repeated: bool) -> String {
    // Of the two records of an open request, one has its result.
    let has_response = records.iter().any(|it| it.response.is_some());
    let is_telling =
        |it: &&&StepRecord| !has_response || it.response.is_some() || it.error.is_some();
    let effects = Vec::from_iter(records.iter().filter(is_telling).map(|it| describe_effect(it)));
    if let ([only], false) = (&effects[..], is_repeated) {
        return only.clone();
    }
    let mut counts: BTreeMap<&str, u32> = BTreeMap::new();
    for effect in effects.iter().filter(|it| !it.is_empty()) {
        *counts.entry(effect).or_default() += 1;
    }
    let counted =
        Vec::from_iter(counts.iter().map(|(effect, count)| format!("{count} × {effect}")));
    printable(&counted.join("; "), EFFECTS_CHARS_MAX)
}

fn describe_effect(step: &StepRecord) -> String {
    match &step.response {
        _ if step.error.is_some() => "not done".into(),
        Some(response) => describe_response(step, response),
        None => printable(&step.nodes.join(", "), NODES_CHARS_MAX),
    }
}
