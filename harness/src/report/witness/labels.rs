//! Builds the short labels that describe operations and their results in the witness diagram.

use squall_checker::history::History;
use squall_checker::history::operation::{OpFunction, Operation, Outcome};
use squall_checker::model::ModelValue;

use super::content::OperationRole;
use super::linearize::parse_cas_argument;
use super::short_text::abbreviate;

/// Maximum number of a transaction's micro-operations that a label lists.
const MICRO_OPS_MAX: usize = 4;

/// Stands for null, which a register holds before the first write and after a delete.
const NO_VALUE: &str = "no value";

/// Formats the JSON text of a register's value for display.
pub(super) fn register_value(history: &History, json: &str) -> String {
    match &*history.display_json(json) {
        "null" => NO_VALUE.to_owned(),
        value => value.to_owned(),
    }
}

/// Returns the label of a register operation, such as `cas 1→2`.
pub(super) fn register_label(
    history: &History,
    operation: &Operation,
    role: OperationRole,
) -> String {
    let argument = || abbreviate(&history.display_value(operation.argument));
    let is_absent = |value| history.display_value(value) == "null";
    let text = match operation.f {
        OpFunction::Write if is_absent(operation.argument) => "delete".to_owned(),
        OpFunction::Write => format!("write {}", argument()),
        OpFunction::Read => match operation.observed() {
            Some(result) if is_absent(result) => format!("read → {NO_VALUE}"),
            Some(result) if role == OperationRole::Context => {
                format!("read {}", abbreviate(&history.display_value(result)))
            }
            Some(result) => format!("read → {}", abbreviate(&history.display_value(result))),
            None => "read".to_owned(),
        },
        OpFunction::Cas => match parse_cas_argument(&history.display_value(operation.argument)) {
            Some((expected, new)) if new == "null" && expected != "null" => {
                format!("delete if {}", abbreviate(&expected))
            }
            Some((expected, new)) => format!("cas {}→{}", abbreviate(&expected), abbreviate(&new)),
            None => "cas".to_owned(),
        },
        OpFunction::Other(_) => {
            format!("{} {}", abbreviate(history.function(operation)), argument())
        }
    };
    match operation.outcome {
        Outcome::Ok => text,
        Outcome::Fail => format!("{text}, failed"),
        Outcome::Unknown => format!("{text}, unknown"),
    }
}

/// Returns the label of an operation on any object other than a register. If `result` is given, it
/// is shown instead of the result in the history.
pub(super) fn generic_label(
    history: &History,
    operation: &Operation,
    result: Option<&str>,
) -> String {
    let f = abbreviate(history.function(operation));
    let argument = history.value(operation.argument);
    let observed = observed_json(history, operation);
    let result = result.or(observed.as_deref()).filter(|_| operation.outcome == Outcome::Ok);
    let text = match (history.function(operation), result) {
        ("acquire" | "inc" | "dec" | "increment" | "decrement", Some(result))
            if argument == "null" && is_json_number_or_object(result) =>
        {
            format!("{f} → {}", abbreviate(result))
        }
        ("inc" | "dec" | "increment" | "decrement" | "add" | "remove", Some(result))
            if result != argument && is_json_number_or_object(result) =>
        {
            format!("{f} {} → {}", abbreviate(&argument), abbreviate(result))
        }
        ("upsert", Some(result)) => {
            format!("{f} {} → {}", abbreviate(&argument), abbreviate(result))
        }
        ("acquire" | "release", _) => f,
        ("inc" | "dec" | "increment" | "decrement", _) if argument == "null" => f,
        ("write" | "put", _) if argument == "null" => "delete".to_owned(),
        ("read" | "get", Some("null")) => format!("{f} → {NO_VALUE}"),
        ("dequeue", Some("null")) => format!("{f} → nothing"),
        ("dequeue" | "read" | "drain" | "generate", Some(result)) => {
            format!("{f} → {}", abbreviate(result))
        }
        ("dequeue" | "read" | "drain" | "generate", None) => f,
        ("contains", Some(result)) => {
            format!("{f} {} → {}", abbreviate(&argument), abbreviate(result))
        }
        ("txn", result) => format!("{f} {}", format_transaction(result.unwrap_or(&argument))),
        (_, Some(result)) if argument == "null" => format!("{f} → {}", abbreviate(result)),
        _ => format!("{f} {}", abbreviate(&argument)),
    };
    match operation.outcome {
        Outcome::Ok => text,
        Outcome::Fail => format!("{text}, failed"),
        Outcome::Unknown => format!("{text}, unknown"),
    }
}

/// Returns whether a result is a number or an object, such as a counter's sum or a lock's token.
fn is_json_number_or_object(result: &str) -> bool {
    result.starts_with(|first: char| first.is_ascii_digit() || matches!(first, '-' | '{'))
}

/// Returns the operation's untruncated result or, if that is null, its argument.
pub(super) fn untruncated_value(
    history: &History,
    operation: &Operation,
    result: Option<&str>,
) -> Option<String> {
    let result = result
        .map(str::to_owned)
        .or_else(|| observed_json(history, operation))
        .filter(|result| result != "null");
    let argument =
        Some(history.value(operation.argument).into_owned()).filter(|argument| argument != "null");
    result.or(argument)
}

fn observed_json(history: &History, operation: &Operation) -> Option<String> {
    operation.observed().map(|result| history.value(result).into_owned())
}

/// Formats a transaction's micro-operations, such as `r x 1, w y 2`.
fn format_transaction(json: &str) -> String {
    let Some(micro_ops) = ModelValue::from_json(json).items() else {
        return abbreviate(json);
    };
    let words = |micro_op: &ModelValue| match micro_op.items().as_deref() {
        Some([f, key, ModelValue::Null]) if matches!(f.name().as_str(), "w" | "write") => {
            format!("delete {}", abbreviate(&key.name()))
        }
        Some(items) => {
            items.iter().map(|item| abbreviate(&item.name())).collect::<Vec<_>>().join(" ")
        }
        None => abbreviate(&micro_op.to_string()),
    };
    let more = micro_ops.len().saturating_sub(MICRO_OPS_MAX);
    let more = (more > 0).then(|| format!("{more} more"));
    let words: Vec<String> = micro_ops.iter().take(MICRO_OPS_MAX).map(words).chain(more).collect();
    words.join(", ")
}
