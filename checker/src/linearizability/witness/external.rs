//! Builds the witness for an external model. Squall cannot know which fields matter to the model,
//! so operations are shown with all of them.

use std::collections::BTreeMap;

use super::model::build_witness_row;
use super::{
    FailingOperation, LinearizabilityWitness, SHOWN_CHARS_MAX, format_processes_and_times,
};
use crate::escape::printable;
use crate::history::History;
use crate::history::operation::{Operation, Outcome};
use crate::linearizability::general::ExternalCounterexample;
use crate::model::{final_and_overwritten_extra_fields, standard_fields};
use crate::seconds::digits_to_distinguish;
use crate::sorting::LightSort as _;

/// Maximum characters of a model state quoted in a sentence.
const STATE_CHARS_MAX: usize = 120;

/// Number of operations that are sampled to find out which fields of the input file hold the key,
/// process and so on. The witness table has columns for those, so they are not printed twice.
const SAMPLE_LEN: usize = 200;

/// History fields that are left out of an operation's description, because the witness table
/// already conveys them.
const BOOKKEEPING_FIELDS: [&str; 3] = ["type", "time", "index"];

impl LinearizabilityWitness {
    pub(crate) fn from_external(
        history: &History,
        counterexample: &ExternalCounterexample,
    ) -> LinearizabilityWitness {
        let mut operations: Vec<_> = counterexample
            .operations
            .iter()
            .map(|&index| build_witness_row(history, index, None))
            .collect();
        operations.light_sort_by_key(|operation| (operation.invoked_ns, operation.invoke_line));
        let times = operations.iter().flat_map(|it| [Some(it.invoked_ns), it.returned_ns]);
        let digits = digits_to_distinguish(&times.flatten().collect::<Vec<u64>>());
        format_processes_and_times(history, &mut operations, digits);
        let sources = infer_source_fields(history);
        let describe = |&index: &usize| {
            let operation = &history.operations[index];
            (operation.invoke_line(), describe_operation_in_full(history, operation, &sources))
        };
        let descriptions: BTreeMap<u64, String> =
            counterexample.operations.iter().map(describe).collect();
        let line = history.operations[counterexample.stuck].invoke_line();
        let name = Some(counterexample.partition.clone()).filter(|name| !name.is_empty());
        LinearizabilityWitness {
            key: None,
            object_label: Some((if name.is_some() { "partition" } else { "history" }, name)),
            violation: None,
            heart: Some(FailingOperation {
                line,
                words: "not allowed by the model".to_owned(),
                gap: None,
            }),
            sentence: format!(
                "the model allows no order of operations that includes `{}` on line {line}",
                descriptions[&line]
            ),
            because: [
                Some(explain_model_rejection(counterexample)),
                describe_assumptions(counterexample),
            ]
            .into_iter()
            .flatten()
            .collect(),
            operations,
            time_decimals: digits,
            clock_error_ns: history.clock_error_ns(),
            value_returning_functions: Vec::new(),
            edn_notations: Vec::new(),
            context: Default::default(),
            descriptions,
        }
    }

    /// Returns the operation invoked on `line` with all its fields, if an
    /// [`ExternalModel`](crate::model::ExternalModel) checked this witness. Control characters are
    /// escaped.
    pub fn description(&self, line: u64) -> Option<&str> {
        self.descriptions.get(&line).map(String::as_str)
    }
}

fn explain_model_rejection(counterexample: &ExternalCounterexample) -> String {
    let states: Vec<String> =
        counterexample.states.iter().map(|it| printable(it, STATE_CHARS_MAX)).collect();
    let which = match counterexample.state_count {
        1 => "the state".to_owned(),
        count if count == states.len() => format!("each of these {count} states:"),
        count => format!("each of {count} states, such as"),
    };
    format!(
        "the model rejects this operation however the operations that returned earlier are \
         ordered; it was rejected in {which} {}",
        states.join(", ")
    )
}

/// Returns a sentence that says whether the counterexample stands alone or also depends on earlier
/// operations that the witness omits. Returns `None` for a single operation that stands alone.
fn describe_assumptions(counterexample: &ExternalCounterexample) -> Option<String> {
    match (counterexample.n_unlisted_early_ops, counterexample.operations.len()) {
        (0, 1) => None,
        (0, _) => Some(
            "the operations below contradict each other, regardless of which other operations \
             took effect"
                .to_owned(),
        ),
        (1, _) => Some(
            "the counterexample also relies on the earliest completed operation of the history"
                .to_owned(),
        ),
        (count, _) => Some(format!(
            "the counterexample also relies on the {count} earliest completed operations of the \
             history"
        )),
    }
}

/// Guesses which field of the input file supplied each operation's key, process and so on. The
/// result maps, for example, `process` to `client_id` if that field most often equals the process.
fn infer_source_fields(history: &History) -> BTreeMap<&'static str, &str> {
    let mut counts: BTreeMap<&'static str, BTreeMap<&str, usize>> = BTreeMap::new();
    for operation in history.operations.iter().take(SAMPLE_LEN) {
        let (fields, _) = final_and_overwritten_extra_fields(history, operation);
        for (member, json) in standard_fields(history, operation) {
            for (name, _) in fields.iter().filter(|field| is_same_json_value(&field.1, &json)) {
                *counts.entry(member).or_default().entry(name).or_default() += 1;
            }
        }
    }
    let likeliest = |(member, counts): (_, BTreeMap<_, usize>)| {
        Some((member, counts.into_iter().max_by_key(|&(_, count)| count)?.0))
    };
    counts.into_iter().filter_map(likeliest).collect()
}

/// Returns whether a value in the input file equals a value that Squall parsed, such as an
/// operation's key. `null` equals nothing. Quotes are ignored, because Squall stores numeric keys
/// as strings.
fn is_same_json_value(file_value: &str, parsed_value: &str) -> bool {
    let parsed = |json| serde_json::from_str::<serde_json::Value>(json).ok();
    parsed_value != "null"
        && (file_value == parsed_value.trim_matches('"')
            || parsed(file_value) == parsed(parsed_value))
}

/// Formats function, key, input, output and any remaining fields, as in
/// `put a "new" -> true if_match="e1"`.
fn describe_operation_in_full(
    history: &History,
    operation: &Operation,
    source_fields: &BTreeMap<&str, &str>,
) -> String {
    let short = |text: &str| printable(text, SHOWN_CHARS_MAX);
    let members = standard_fields(history, operation);
    let mut parts = vec![short(history.function(operation))];
    parts.extend(history.key(operation).map(short));
    let input = history.display_value(operation.argument);
    parts.extend((input != "null").then(|| short(&input)));
    let output = operation.observed().filter(|_| operation.outcome != Outcome::Unknown);
    if let Some(output) = output.map(|value| history.display_value(value))
        && (input == "null" || output != input && output != "null")
    {
        parts.push(format!("-> {}", short(&output)));
    }
    for (name, json) in final_and_overwritten_extra_fields(history, operation).0 {
        let repeats = |(member, value): &(&str, String)| {
            *member != "_error"
                && source_fields.get(member) == Some(&name)
                && (json == *value || is_same_json_value(&json, value))
        };
        if !BOOKKEEPING_FIELDS.contains(&name) && !members.iter().any(repeats) {
            parts.push(format!("{}={}", short(name), short(&json)));
        }
    }
    parts.extend((operation.outcome == Outcome::Fail).then(|| "(failed)".to_owned()));
    parts.join(" ")
}
