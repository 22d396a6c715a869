//! Describes one operation of any model briefly, as in `enqueue 5`, `dequeue -> nothing` or
//! `read -> [1,2]`.

use super::{Outcome, SHOWN_CHARS_MAX, WitnessRow};
use crate::escape::printable;
use crate::model::ModelValue;

/// Returns a short description of `operation`, with untrusted text escaped and truncated.
pub(super) fn describe_operation(operation: &WitnessRow) -> String {
    let f = printable(&operation.f, SHOWN_CHARS_MAX);
    let argument = operation.asked.as_deref().unwrap_or(&operation.value);
    let (argument, seen) =
        (printable(argument, SHOWN_CHARS_MAX), printable(&operation.value, SHOWN_CHARS_MAX));
    let is_ok = operation.outcome == Outcome::Ok;
    // The result is a number or object produced by the store, not a mere acknowledgement.
    let has_result = seen != argument
        && seen.starts_with(|first: char| first == '-' || first == '{' || first.is_ascii_digit());
    let text = match operation.f.as_str() {
        "write" | "put" if argument == "null" => "delete".to_owned(),
        "read" | "get" if is_ok && seen == "null" => format!("{f} -> null"),
        "cas" => describe_cas(operation.asked.as_deref().unwrap_or(&operation.value)),
        "upsert" if is_ok => format!("{f} {argument} -> {seen}"),
        "acquire" if is_ok && has_result => format!("{f} -> {seen}"),
        "inc" | "dec" | "increment" | "decrement" if is_ok && has_result && argument == "null" => {
            format!("{f} -> {seen}")
        }
        "add" | "remove" | "inc" | "dec" | "increment" | "decrement" if is_ok && has_result => {
            format!("{f} {argument} -> {seen}")
        }
        "acquire" | "release" => f,
        "inc" | "dec" | "increment" | "decrement" if argument == "null" => f,
        "dequeue" if is_ok && seen == "null" => format!("{f} -> nothing"),
        "dequeue" | "read" | "drain" | "generate" if is_ok => format!("{f} -> {seen}"),
        "dequeue" | "read" | "drain" | "generate" => f,
        "contains" if is_ok => format!("{f} {argument} -> {seen}"),
        "txn" => format!(
            "{f} {}",
            describe_transaction(if is_ok { &operation.value } else { argument_json(operation) })
        ),
        // A single log operation, with the offsets that it returned.
        "send" | "poll" if is_ok && operation.value.starts_with("[[") => {
            describe_transaction(&operation.value).trim_start_matches(':').to_owned()
        }
        _ => format!("{f} {argument}"),
    };
    let folded = match operation.folded {
        0 => String::new(),
        count => format!(" ({count} additions)"),
    };
    match (operation.outcome, &operation.seen) {
        (Outcome::Fail, Some(seen)) if seen == "null" => format!("{text} (failed, found no value)"),
        (Outcome::Fail, Some(seen)) => {
            format!("{text} (failed, saw {})", printable(seen, SHOWN_CHARS_MAX))
        }
        (Outcome::Fail, None) => format!("{text} (failed)"),
        _ => format!("{text}{folded}"),
    }
}

/// Describes a compare-and-set by its pair of values, such as `cas [1,2]`. If the new value is
/// null, the operation is a conditional delete, such as `delete if 1`.
pub(super) fn describe_cas(pair_json: &str) -> String {
    match ModelValue::from_json(pair_json).pair() {
        Some((expected, ModelValue::Null)) if expected != ModelValue::Null => {
            format!("delete if {}", printable(&expected.to_string(), SHOWN_CHARS_MAX))
        }
        _ => format!("cas {}", printable(pair_json, SHOWN_CHARS_MAX)),
    }
}

fn argument_json(operation: &WitnessRow) -> &str {
    operation.asked.as_deref().unwrap_or("null")
}

/// Formats a transaction, such as `r x 1, w y 2` for `[["r","x",1],["w","y",2]]`.
fn describe_transaction(json: &str) -> String {
    let Some(parts) = ModelValue::from_json(json).items() else {
        return printable(json, SHOWN_CHARS_MAX);
    };
    let describe_part = |part: &ModelValue| match part.items().as_deref() {
        Some([f, key, ModelValue::Null]) if matches!(f.name().as_str(), "w" | "write") => {
            format!("delete {}", key.name())
        }
        Some(items) => items.iter().map(ModelValue::name).collect::<Vec<_>>().join(" "),
        None => part.to_string(),
    };
    let parts: Vec<String> = parts.iter().map(describe_part).collect();
    printable(&parts.join(", "), 2 * SHOWN_CHARS_MAX)
}
